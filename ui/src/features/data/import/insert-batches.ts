import { cellText } from "~/lib/format-cells";
import { unescapeFormula } from "~/lib/formula-escaping";
import { canBeEmpty, isNumberType } from "~/lib/sql-text";
import { type Column, insert, type Target, valueFor } from "../row-statements";
import type { ParsedFile } from "./read-file";

export const UNMAPPED = "(choose)";
export const SKIPPED = "(skip)";

const BATCH_CHARS = 200_000;

/** One INSERT statement of an import, and its row count. */
export interface Batch {
  sql: string;
  rows: number;
}

/** The options that the user chose in the import dialog. */
export interface Choices {
  /** The target table column for each column of the file. */
  mapping: string[];
  removesApostrophes: boolean;
}

/** Converts a BYTES value to hex. Files encode bytes as base64, or as hex with PostgreSQL's `\x` prefix. */
function hexadecimal({ column_name }: Column, text: string): string | null {
  if (text.startsWith("\\x")) return text;
  try {
    return cellText(
      Array.from(atob(text), (byte) => byte.charCodeAt(0)),
      "Bytes",
    );
  } catch {
    throw new Error(`${column_name}: “${text.slice(0, 40)}” is not base64`);
  }
}

function cellValue(
  file: ParsedFile,
  column: Column,
  text: string | null,
): string {
  // Tools that quote every CSV field have no other way to write NULL.
  const isNull = text === "" && file.separator && !canBeEmpty(column.data_type);
  if (text === null || isNull) {
    if (column.nullable) return "NULL";
    if (column.default_value) return "DEFAULT";
    throw new Error(`${column.column_name} needs a value`);
  }
  if (column.data_type === "BYTES")
    return valueFor(column, hexadecimal(column, text.trim()));
  // Locales that separate CSV fields with semicolons use a decimal comma, as in 1.234,5.
  if (file.separator !== ";" || !isNumberType(column.data_type))
    return valueFor(column, text);
  if (/^-?[1-9]\d{0,2}[.,]\d{3}$/.test(text.trim()))
    throw new Error(
      `${column.column_name}: ${text} is ambiguous because its separator could mark thousands or decimals; use kalam import to specify the number format`,
    );
  return valueFor(column, text.replace(/^(\s*-?\d+),(\d+\s*)$/, "$1.$2"));
}

/** Returns the number that messages use for a row of the file. */
export function rowNumberOf(file: ParsedFile, index: number): number {
  return file.rowNumbers?.[index] ?? index + 1;
}

/** Builds the INSERT statements for a file. Throws on the first invalid value, before anything is written. */
export function batchesOf(
  target: Target,
  file: ParsedFile,
  { mapping, removesApostrophes }: Choices,
): Batch[] {
  if (mapping.includes(UNMAPPED))
    throw new Error(
      `Choose a target column for “${file.headers[mapping.indexOf(UNMAPPED)]}”.`,
    );
  const sources = mapping.flatMap((name, index) =>
    target.columns
      .filter(({ column_name }) => column_name === name)
      .map((column) => ({ column, index })),
  );
  if (sources.length === 0) throw new Error("Choose at least one column.");
  const batches: Batch[] = [];
  let [rows, chars]: [string[][], number] = [[], 0];
  for (const [number, cells] of file.rows.entries()) {
    try {
      rows.push(
        sources.map(({ column, index }) => {
          const text = cells[index] ?? null;
          return cellValue(
            file,
            column,
            text && removesApostrophes ? unescapeFormula(text) : text,
          );
        }),
      );
    } catch (error) {
      throw new Error(
        `Row ${rowNumberOf(file, number)}, ${(error as Error).message}.`,
      );
    }
    chars += String(rows.at(-1)).length + "(),\n  ".length;
    if (chars < BATCH_CHARS && number < file.rows.length - 1) continue;
    batches.push({
      sql: insert(
        target,
        sources.map(({ column }) => column),
        rows,
        { overridesIdentity: true },
      ),
      rows: rows.length,
    });
    [rows, chars] = [[], 0];
  }
  return batches;
}
