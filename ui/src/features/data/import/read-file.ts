// Parses an imported file into rows of strings. For files that need parsing options, errors refer to `kalam import`.
import { isLosslessNumber, parse, stringify } from "lossless-json";
import Papa from "papaparse";
import { bytes } from "~/lib/format";
import { readParquet } from "./read-parquet";

export interface FileRows {
  headers: string[];
  rows: (string | null)[][];
  /** The headers of the columns that the file itself marks as strings. CSV has no types. */
  stringColumns?: string[];
}

export interface ParsedFile extends FileRows {
  name: string;
  /** The detected format and encoding, for display. */
  format: string;
  /** The field separator. It is set only for CSV. */
  separator?: string;
  /** The number of each row below the header, if blank lines have been left out. */
  rowNumbers?: number[];
}

/** The whole file is held in the browser's memory. */
const FILE_BYTES_MAX = 100_000_000;
const COLUMNS_MAX = 1_000;
/** Marks a quoted blank cell, because the parser does not report quotes. A file that contains this character is rejected. */
const QUOTED = "\0";

export async function readFile(file: File): Promise<ParsedFile> {
  try {
    if (file.size > FILE_BYTES_MAX)
      throw new Error(`it has more than ${bytes(FILE_BYTES_MAX)}`);
    const read = await readContent(await file.arrayBuffer());
    if (read.rows.length === 0) throw new Error("it has no rows");
    checkWidth(read.headers);
    return { name: file.name, ...read };
  } catch (error) {
    throw new Error(
      `${file.name} was not imported: ${(error as Error).message}. The kalam import command supports more file formats.`,
    );
  }
}

function checkWidth(headers: string[]): void {
  if (headers.length > COLUMNS_MAX)
    throw new Error(`it has more than ${COLUMNS_MAX} columns`);
}

async function readContent(
  content: ArrayBuffer,
): Promise<Omit<ParsedFile, "name">> {
  const mark = String.fromCharCode(...new Uint8Array(content.slice(0, 4)));
  if (mark === "PAR1")
    return { format: "Parquet", ...(await readParquet(content)) };
  const { text, encoding } = decode(content, mark);
  if (text.includes("\0")) throw new Error("it is not CSV, JSON or Parquet");
  return /^\s*[[{]/.test(text)
    ? { format: `JSON in ${encoding}`, ...readJson(text.trim()) }
    : { format: `CSV in ${encoding}`, ...readCsv(text) };
}

function decode(
  content: ArrayBuffer,
  mark: string,
): { text: string; encoding: string } {
  const as = (encoding: string) => ({
    encoding,
    text: new TextDecoder(encoding, { fatal: true }).decode(content),
  });
  if (mark.startsWith("\xff\xfe")) return as("UTF-16LE");
  if (mark.startsWith("\xfe\xff")) return as("UTF-16BE");
  try {
    return as("UTF-8");
  } catch {
    // Most bytes are valid in every legacy encoding, so a wrong guess would store garbled text.
    throw new Error("its encoding is not UTF-8, so save it as “CSV UTF-8”");
  }
}

/**
 * Parses CSV. The header is the first row that is not blank, because a title cannot be told from a header with one name.
 * An empty field is NULL, and `""` is the empty string.
 */
function readCsv(text: string): Omit<ParsedFile, "name" | "format"> {
  const [declaration = "", declared] = /^sep=(.)\r?\n/i.exec(text) ?? [];
  // Normalize mixed line endings, except inside quoted fields.
  const body = text
    .slice(declaration.length)
    .replace(
      /((?<![^,;\t|\r\n])(?:"[^"]*")+)|\r\n?/g,
      (_, quoted) => quoted ?? "\n",
    );
  const firstRows = (delimiter: string) =>
    Papa.parse<string[]>(body, {
      delimiter,
      newline: "\n",
      preview: 50,
      skipEmptyLines: "greedy",
    }).data;
  // The best separator is the one that splits most of the first rows into the same number of fields.
  const score = (delimiter: string) =>
    Math.max(
      0,
      ...[...Map.groupBy(firstRows(delimiter), (cells) => cells.length)].map(
        ([width, rows]) => (width > 1 ? rows.length + width / COLUMNS_MAX : 0),
      ),
    );
  const separator =
    declared ??
    [",", ";", "\t", "|"].reduce((best, other) =>
      score(other) > score(best) ? other : best,
    );
  const {
    data,
    errors: [error],
  } = Papa.parse<string[]>(
    markQuotedBlanks(body, separator).replace(/\n$/, ""),
    {
      delimiter: separator,
      newline: "\n",
    },
  );
  if (error)
    throw new Error(
      `${error.message.toLowerCase()} in row ${(error.row ?? 0) + 1}`,
    );
  const isFilled = (cell: string) => cell.trim() !== "";
  const hasText = (cell: string) => isFilled(cell.replace(QUOTED, ""));
  const first = Math.max(
    0,
    data.findIndex((cells) => cells.some(hasText)),
  );
  const [header = [], ...records] = data.slice(first);
  const names = header.map((name) => name.replace(QUOTED, ""));
  const headers = names
    .slice(0, names.findLastIndex(isFilled) + 1)
    .map((name) => name.trim());
  // A header such as `a, b` means that the space is part of the separator.
  const isPadded =
    headers.length > 1 &&
    header.slice(1, headers.length).every((name) => name.startsWith(" "));
  const cellValue = (cell: string) =>
    cell.startsWith(QUOTED)
      ? cell.slice(1)
      : (isPadded ? cell.trim() : cell) || null;
  const rowNumbers: number[] = [];
  const rows = records.flatMap((cells, index) => {
    const isBlank = !cells.some(isFilled);
    if (isBlank && cells.length < headers.length) return [];
    rowNumbers.push(index + 1);
    if (isBlank) return [headers.map(() => null)];
    if (
      cells.length < headers.length ||
      cells.slice(headers.length).some(hasText)
    )
      throw new Error(
        `row ${index + 1} has ${cells.length} cells and the header has ${headers.length}, so name every column in the first row`,
      );
    return [cells.slice(0, headers.length).map(cellValue)];
  });
  return { headers, rows, rowNumbers, separator };
}

function markQuotedBlanks(csv: string, separator: string): string {
  const escaped = `\\u${separator.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return csv.replace(
    new RegExp(`(?<![^${escaped}\\n])(?:"[^"]*")+`, "g"),
    (cell) => (/^"\s*"$/.test(cell) ? `"${QUOTED}${cell.slice(1)}` : cell),
  );
}

/** Parses a JSON array of objects, or JSON Lines. Numbers keep their full precision. */
function readJson(text: string): FileRows {
  const records = parse(
    text.startsWith("[")
      ? text
      : `[${text.replace(/}[ \t]*[\r\n]\s*{/g, "},{")}]`,
  ) as unknown[];
  const objects = records.map((record, index) => {
    if (
      typeof record !== "object" ||
      !record ||
      Array.isArray(record) ||
      isLosslessNumber(record)
    )
      throw new Error(`entry ${index + 1} is not an object`);
    return new Map(Object.entries(record));
  });
  const headers = [...new Set(objects.flatMap((object) => [...object.keys()]))];
  checkWidth(headers);
  const textOf = (value: unknown) =>
    typeof value === "string" || value === null
      ? value
      : (stringify(value) ?? null);
  return {
    headers,
    stringColumns: headers.filter((name) =>
      objects.some((object) => typeof object.get(name) === "string"),
    ),
    rows: objects.map((object) =>
      headers.map((name) => textOf(object.get(name))),
    ),
  };
}
