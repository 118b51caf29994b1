// Exports the displayed rows as CSV, JSON or Parquet, without running the query again.
import { parquetWriteBuffer, type SchemaElement } from "hyparquet-writer";
import type { DataType, Field } from "kalam-link";
import { cellText, type RowSet } from "./format-cells";
import { escapeFormula } from "./formula-escaping";

export type ExportFormat = "CSV" | "JSON" | "Parquet";

export function exportRows(set: RowSet, format: ExportFormat): Blob {
  return new Blob({ CSV: csv, JSON: json, Parquet: parquet }[format](set));
}

/** Returns a value's text for a file. Bytes are encoded as base64, as in `kalam export`. */
function fileText(cell: unknown, type: DataType): string | null {
  if (type !== "Bytes" || cell === null) return cellText(cell, type);
  return btoa(
    (cell as number[]).map((byte) => String.fromCharCode(byte)).join(""),
  );
}

/** Writes CSV. NULL is an empty field and the empty string is `""`. The byte order mark tells Excel the encoding. */
function csv({ fields, rows }: RowSet): BlobPart[] {
  const quote = (text: string) =>
    /^\s*$|[",;|\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
  const lines = rows.map((cells) =>
    fields
      .map(({ data_type: type }, index) => {
        const text = fileText(cells[index], type);
        return text === null
          ? ""
          : quote(
              /Text|Json|Bytes/.test(String(type)) ? escapeFormula(text) : text,
            );
      })
      .join(","),
  );
  return [
    `\ufeff${[fields.map(({ name }) => quote(escapeFormula(name))).join(","), ...lines].join("\r\n")}\r\n`,
  ];
}

/** Writes JSON. BIGINT and DECIMAL values are written as strings, so that parsers do not round them. */
function json({ fields, rows }: RowSet): BlobPart[] {
  const names = distinctNames(fields).map((name) => JSON.stringify(name));
  const value = (cell: unknown, type: DataType) => {
    if (type === "Json") return cellText(cell, type);
    return JSON.stringify(
      /Date|Time|Bytes/.test(String(type)) ? fileText(cell, type) : cell,
    );
  };
  const lines = rows.map(
    (cells) =>
      `{${fields.map(({ data_type }, index) => `${names[index]}:${value(cells[index], data_type)}`).join(",")}}`,
  );
  return [`[\n${lines.join(",\n")}\n]\n`];
}

function parquet({ fields, rows }: RowSet): BlobPart[] {
  const schema: SchemaElement[] = [
    { name: "root", num_children: fields.length },
  ];
  const columnData = distinctNames(fields).map((name, index) => {
    const [element, convert] = parquetType((fields[index] as Field).data_type);
    schema.push({ name, repetition_type: "OPTIONAL", ...element });
    return {
      name,
      data: rows.map((cells) =>
        cells[index] === null ? null : convert(cells[index] as never),
      ),
    };
  });
  return [parquetWriteBuffer({ schema, columnData })];
}

function parquetType(
  type: DataType,
): [Partial<SchemaElement>, (cell: never) => unknown] {
  if (typeof type === "object" && "Decimal" in type) {
    const unscaled = (cell: string) => {
      const [whole, fraction = ""] = cell.split(".");
      return BigInt(whole + fraction.padEnd(type.Decimal.scale, "0"));
    };
    return [
      {
        type: "FIXED_LEN_BYTE_ARRAY",
        type_length: 16,
        converted_type: "DECIMAL",
        ...type.Decimal,
      },
      unscaled,
    ];
  }
  switch (type) {
    case "Boolean":
      return [{ type: "BOOLEAN" }, Boolean];
    case "SmallInt":
    case "Int":
      return [{ type: "INT32" }, Number];
    case "BigInt":
      return [{ type: "INT64" }, BigInt];
    case "Float":
      return [{ type: "FLOAT" }, Number];
    case "Double":
      return [{ type: "DOUBLE" }, Number];
    case "Date":
      return [{ type: "INT32", converted_type: "DATE" }, Number];
    case "Time":
    case "Timestamp":
    case "DateTime":
      return [
        {
          type: "INT64",
          logical_type: {
            type: type === "Time" ? "TIME" : "TIMESTAMP",
            unit: "MICROS",
            isAdjustedToUTC: type === "DateTime",
          },
        },
        microseconds,
      ];
    case "Bytes":
      return [
        { type: "BYTE_ARRAY" },
        (cell: number[]) => Uint8Array.from(cell),
      ];
    default:
      return [
        { type: "BYTE_ARRAY", converted_type: "UTF8" },
        (cell) => cellText(cell, type),
      ];
  }
}

function microseconds(cell: number | string): bigint {
  return typeof cell === "number"
    ? BigInt(cell)
    : BigInt(Date.parse(cell)) * 1000n + BigInt(cell.slice(-4, -1));
}

function distinctNames(fields: readonly Field[]): string[] {
  const taken = new Set<string>();
  for (const { name } of fields) {
    let free = name;
    for (let number = 2; taken.has(free); number += 1)
      free = `${name}_${number}`;
    taken.add(free);
  }
  return [...taken];
}
