// Converts values from the wire format to text. Each value has one text form for display, editing, export and import.
import type { DataType, Field, FileInfo, QueryAnswer } from "kalam-link";
import { bytes } from "./format";

/** The values of one row, in column order and in the wire format. */
export type Cells = readonly unknown[];

export interface RowSet {
  fields: readonly Field[];
  rows: readonly Cells[];
}

const DAY_MS = 86_400_000;
const PREVIEW_CHARS_MAX = 300;

export function rowSetOf(response: QueryAnswer, statement = 0): RowSet {
  const { schema: fields = [], rows = [] } = response.results[statement] ?? {};
  for (const { name, index, data_type, element_type } of fields) {
    for (const cells of rows)
      cells[index] = withReadableTimes(cells[index], element_type);
    const isRounded = (cells: Cells) =>
      Math.abs(cells[index] as number) > Number.MAX_SAFE_INTEGER;
    if (
      (data_type !== "Timestamp" && data_type !== "DateTime") ||
      !rows.some(isRounded)
    )
      continue;
    // A JavaScript number cannot hold microseconds up to the year 9999. The client's row objects have them as strings.
    const duplicates = fields
      .slice(0, index)
      .filter((field) => field.name === name).length;
    const exact = response.rows(statement);
    for (const [at, cells] of rows.entries())
      cells[index] =
        exact[at]?.[duplicates ? `${name}_${duplicates + 1}` : name];
  }
  return { fields, rows };
}

/** Replaces the numbers in an array of dates or times with their text. */
export function withReadableTimes(value: unknown, type?: DataType): unknown {
  if (typeof type !== "string" || !/Date|Time/.test(type)) return value;
  if (Array.isArray(value))
    return value.map((item) => withReadableTimes(item, type));
  return typeof value === "number" ? cellText(value, type) : value;
}

export function typeName(type: DataType): string {
  if (typeof type === "string") return type.toUpperCase();
  return "Decimal" in type
    ? `DECIMAL(${type.Decimal.precision},${type.Decimal.scale})`
    : `EMBEDDING(${type.Embedding})`;
}

/** Formats microseconds since 1970, or an ISO 8601 string, as `2026-01-31 12:30:00.25`. */
export function timestampText(cell: number | bigint | string): string {
  if (typeof cell === "string")
    return cell.replace("T", " ").replace(/\.?0*Z$/, "");
  const micros = ((BigInt(cell) % 1000n) + 1000n) % 1000n;
  const iso: string | null = new Date(
    Number((BigInt(cell) - micros) / 1000n),
  ).toJSON();
  return iso
    ? timestampText(iso.replace("Z", `${String(micros).padStart(3, "0")}Z`))
    : String(cell);
}

export function hex(bytes: Iterable<number>, separator = ""): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(
    separator,
  );
}

/** Returns the text form of a value, or `null` for NULL. */
export function cellText(cell: unknown, type: DataType): string | null {
  if (cell === null || cell === undefined) return null;
  switch (type) {
    case "Timestamp":
      return timestampText(cell as number);
    case "DateTime":
      return `${timestampText(cell as number)}Z`;
    case "Time":
      return timestampText(cell as number).slice("1970-01-01 ".length);
    case "Date":
      return (
        new Date((cell as number) * DAY_MS).toJSON()?.split("T")[0] ??
        String(cell)
      );
    case "Bytes":
      return `\\x${hex(cell as number[])}`;
    default:
      return typeof cell === "object" ? JSON.stringify(cell) : String(cell);
  }
}

/** Returns the file of a FILE value. A live query has already parsed the value. */
export function fileOf(cell: unknown, type: DataType): FileInfo | undefined {
  if (type !== "File" || !cell) return undefined;
  // A UNION can put any text into a column of files.
  try {
    const file = typeof cell === "string" ? JSON.parse(cell) : cell;
    return typeof file.sha256 === "string" ? file : undefined;
  } catch {
    return undefined;
  }
}

export function fileLabel({ name, size }: FileInfo): string {
  return `${name} (${bytes(size)})`;
}

/** Returns the text for a grid: a file's label, or the start of {@link cellText} with an ellipsis if it was truncated. */
export function cellPreview(cell: unknown, type: DataType): string | null {
  const file = fileOf(cell, type);
  if (file) return fileLabel(file);
  const text = cellText(
    Array.isArray(cell) ? cell.slice(0, PREVIEW_CHARS_MAX) : cell,
    type,
  );
  return text && text.length > PREVIEW_CHARS_MAX
    ? `${text.slice(0, PREVIEW_CHARS_MAX)}…`
    : text;
}
