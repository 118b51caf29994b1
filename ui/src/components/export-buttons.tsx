import { Download } from "lucide-react";
import type { ReactNode } from "react";
import { useCommands } from "~/lib/commands";
import type { ExportFormat } from "~/lib/export";
import type { RowSet } from "~/lib/format-cells";
import { saveFile } from "~/lib/save-file";
import { notify } from "~/lib/toasts";
import { Button } from "./button";

const FORMATS: ExportFormat[] = ["CSV", "JSON", "Parquet"];

async function download(
  set: RowSet,
  name: string,
  format: ExportFormat,
): Promise<void> {
  const { exportRows } = await import("~/lib/export");
  saveFile(exportRows(set, format), `${name}.${format.toLowerCase()}`);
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
