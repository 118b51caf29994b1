// Infers column names and types from an imported file.
import type { FileRows } from "./read-file";

/** Patterns that match only if the conversion is lossless. For example, `007` and a 30-digit number remain TEXT. */
const SCALAR_TYPES: [string, RegExp][] = [
  ["BIGINT", /^-?(0|[1-9]\d{0,17}|[1-8]\d{18})$/],
  ["DOUBLE", /^-?(?=[\d.]{1,16}$)(0|[1-9]\d*)(\.\d+)?$/],
  ["BOOLEAN", /^(true|false)$/i],
];
const TIME_TYPES: [string, RegExp][] = [
  ["DATE", /^\d{4}-\d\d-\d\d$/],
  ["TIMESTAMP", /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.]*$/],
  ["DATETIME", /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d[\d:.]*(Z|[+-][\d:]+)$/],
];

export function guessType(
  { headers, rows, stringColumns }: FileRows,
  column: number,
): string {
  const texts = rows.flatMap((cells) => cells[column] || []);
  // If the file format has its own number and boolean types, a string is never inferred as one of those.
  const types = stringColumns?.includes(headers[column] as string)
    ? TIME_TYPES
    : [...SCALAR_TYPES, ...TIME_TYPES];
  return (
    types.find(
      ([, form]) => texts.length > 0 && texts.every((text) => form.test(text)),
    )?.[0] ?? "TEXT"
  );
}

/** Converts a header to snake case: `First Name` and `firstName` both become `first_name`. Only Latin letters lose their accents. */
export function toSnakeCase(header: string): string {
  return header
    .normalize("NFD")
    .replace(/(?<=[a-z])\p{M}+/giu, "")
    .normalize()
    .replace(/([a-z])([A-Z])/g, "$1_$2")
    .toLowerCase()
    .replace(/[^\p{L}\p{M}\p{N}]+/gu, "_")
    .replace(/^_|_$/g, "")
    .replace(/^\d/, "c$&");
}

/** Returns the column that a header names, unless there are several. */
export function matchColumn(
  header: string,
  names: string[],
): string | undefined {
  if (names.includes(header)) return header;
  const wanted = toSnakeCase(header);
  const similar = names.filter((name) => toSnakeCase(name) === wanted);
  return wanted && similar.length === 1 ? similar[0] : undefined;
}
