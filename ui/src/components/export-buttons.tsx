import { Download } from "lucide-react";
import type { ReactNode } from "react";
import { useCommands } from "~/lib/commands";
import type { ExportFormat } from "~/lib/export";
import type { RowSet } from "~/lib/format-cells";
import { notify } from "~/lib/toasts";
import { Button } from "./button";

const FORMATS: ExportFormat[] = ["CSV", "JSON", "Parquet"];
const DOWNLOAD_BEGINS_WITHIN_MS = 60_000;

async function download(
  set: RowSet,
  name: string,
  format: ExportFormat,
): Promise<void> {
  const { exportRows } = await import("~/lib/export");
  const href = URL.createObjectURL(exportRows(set, format));
  Object.assign(document.createElement("a"), {
    href,
    download: `${name}.${format.toLowerCase()}`,
  }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_BEGINS_WITHIN_MS);
}

export function ExportButtons({
  set,
  name,
}: {
  set: RowSet;
  name: string;
}): ReactNode {
  const commands = FORMATS.map((format) => ({
    format,
    name: `Export ${format}`,
    run: () => download(set, name, format).catch(notify),
  }));
  useCommands(commands);
  return (
    <div className="actions">
      {commands.map(({ format, name, run }) => (
        <Button
          key={name}
          look="quiet"
          icon={Download}
          label={name}
          onClick={run}
        >
          {format}
        </Button>
      ))}
    </div>
  );
}
