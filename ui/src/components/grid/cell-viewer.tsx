import type { Field } from "kalam-link";
import { parse, stringify } from "lossless-json";
import { Copy } from "lucide-react";
import { type ReactNode, useMemo, useState } from "react";
import { plural } from "~/lib/format";
import { cellText, hex, typeName } from "~/lib/format-cells";
import { attempt } from "~/lib/result-or-error";
import { copy } from "~/lib/toasts";
import { Button } from "../button";
import { Code } from "../code";
import { Dialog } from "../dialog";
import { Switcher } from "../fields";

const LINE_BYTES = 16;
const DUMPED_BYTES_MAX = 65_536;

function dump(bytes: Uint8Array): string {
  const lines = [];
  for (
    let at = 0;
    at < Math.min(bytes.length, DUMPED_BYTES_MAX);
    at += LINE_BYTES
  ) {
    const line = bytes.subarray(at, at + LINE_BYTES);
    lines.push(
      `${at.toString(16).padStart(6, "0")}  ${hex(line, " ").padEnd(3 * LINE_BYTES)} ${String.fromCharCode(...line).replace(/[^ -~]/g, "·")}`,
    );
  }
  if (bytes.length > DUMPED_BYTES_MAX)
    lines.push(
      `… and ${plural(bytes.length - DUMPED_BYTES_MAX, "more byte")}. Use Copy to get the whole value.`,
    );
  return lines.join("\n");
}

/** Returns the available renderings of a value, with the most suitable one first. */
function viewsOf(
  cell: unknown,
  { data_type: type }: Field,
): Record<string, string> {
  const text = cellText(cell, type);
  if (text === null) return { Text: "NULL" };
  if (type === "Bytes") {
    const bytes = Uint8Array.from(cell as number[]);
    return { Bytes: dump(bytes), Text: new TextDecoder().decode(bytes) };
  }
  const json =
    /^\s*[[{]/.test(text) && attempt(() => stringify(parse(text), null, 2));
  return {
    ...(typeof json === "string" && { JSON: json }),
    Text: text,
    Bytes: dump(new TextEncoder().encode(text)),
  };
}

export function CellViewer({
  field,
  cell,
  onClose,
  children,
}: {
  field: Field;
  cell: unknown;
  onClose: () => void;
  children?: ReactNode;
}): ReactNode {
  const views = useMemo(() => viewsOf(cell, field), [cell, field]);
  const [view, setView] = useState(Object.keys(views)[0] as string);
  return (
    <Dialog
      title={`${field.name} · ${typeName(field.data_type)}`}
      look="wide"
      onClose={onClose}
    >
      <div className="stack">
        {children}
        <div className="spread">
          <Switcher
            label="View"
            options={Object.keys(views)}
            value={view}
            onChange={setView}
          />
          <Button
            icon={Copy}
            onClick={() => copy(cellText(cell, field.data_type) ?? "")}
          >
            Copy
          </Button>
        </div>
        <Code label="Value">{views[view] ?? ""}</Code>
      </div>
    </Dialog>
  );
}
