import type { Field, Row } from "./types.js";

/** How cells become values of JavaScript. */
export interface ValueOptions {
  /** TIMESTAMP and DATETIME as `Date` (to the millisecond), or as the number of microseconds since 1970. */
  timestamps: "date" | "number";
}

/** What the values of a column depend on. */
export type Column = Pick<Field, "name" | "data_type">;

/** Leaves null as it is. */
type Convert = (cell: unknown) => unknown;

const MICROS_PER_MILLI = 1000;

const toBigInt: Convert = (cell) =>
  typeof cell === "string" || typeof cell === "number" ? BigInt(cell) : cell;
const toDate: Convert = (cell) =>
  typeof cell === "number" ? new Date(cell / MICROS_PER_MILLI) : cell;
// NaN and the infinities, which JSON does not have.
const toNumber: Convert = (cell) =>
  typeof cell === "string" ? Number(cell) : cell;
const toBytes: Convert = (cell) =>
  Array.isArray(cell) ? Uint8Array.from(cell) : cell;
const toNumbers: Convert = (cell) =>
  Array.isArray(cell) ? cell.map(toNumber) : cell;

/** None for types whose cells are values already. */
function conversion(field: Column, options: ValueOptions): Convert | undefined {
  if (typeof field.data_type !== "string")
    return "Embedding" in field.data_type ? toNumbers : undefined;
  switch (field.data_type) {
    case "BigInt":
      return toBigInt;
    case "Timestamp":
    case "DateTime":
      return options.timestamps === "date" ? toDate : undefined;
    case "Float":
    case "Double":
      return toNumber;
    case "Bytes":
      return toBytes;
    default:
      return undefined;
  }
}

/** Turns rows of one schema into objects with values. */
export class RowReader {
  readonly #columns: [name: string, convert: Convert | undefined][];

  constructor(columns: readonly Column[], options: ValueOptions) {
    this.#columns = columns.map((column) => [
      column.name,
      conversion(column, options),
    ]);
  }

  /** Converts the cells of an object that was just parsed, in place. */
  convert<T = Row>(row: Row): T {
    for (const [name, convert] of this.#columns)
      if (convert && row[name] !== undefined) row[name] = convert(row[name]);
    return row as T;
  }

  /** An object of cells that stand in the order of the schema. Of columns with one name, the last counts. */
  object<T = Row>(cells: unknown[]): T {
    const row: Row = {};
    for (const [index, [name, convert]] of this.#columns.entries())
      row[name] = convert ? convert(cells[index]) : cells[index];
    return row as T;
  }
}

/** A value of JavaScript as it stands in a request. */
export function toCell(value: unknown): unknown {
  if (value === undefined) return null;
  if (typeof value === "bigint") return value.toString();
  if (typeof value === "number" && !Number.isFinite(value))
    return String(value);
  if (value instanceof Date) return dateCell(value);
  if (value instanceof Uint8Array) return Array.from(value);
  if (value instanceof DataView)
    return Array.from(
      new Uint8Array(value.buffer, value.byteOffset, value.byteLength),
    );
  if (ArrayBuffer.isView(value))
    return Array.from(value as unknown as ArrayLike<number>);
  if (Array.isArray(value)) return value.map(toItem);
  // JSON columns take text.
  if (typeof value === "object" && value !== null)
    return JSON.stringify(value, inside);
  return value;
}

/** Microseconds of these first weeks of 1970 can look like another unit, which the server refuses. */
const AMBIGUOUS_MS = { from: 36, until: Date.UTC(1970, 2) };

/** That of a date which is none is refused. */
function dateCell(date: Date): unknown {
  const ms = date.getTime();
  return ms >= AMBIGUOUS_MS.from && ms < AMBIGUOUS_MS.until
    ? date.toISOString()
    : toCell(ms * MICROS_PER_MILLI);
}

/** One of an array, where an object stands as itself: its text would be text in the JSON column too. */
function toItem(item: unknown): unknown {
  const isObject =
    typeof item === "object" &&
    item !== null &&
    !Array.isArray(item) &&
    !ArrayBuffer.isView(item);
  return isObject ? JSON.parse(JSON.stringify(item, inside)) : toCell(item);
}

/** Replaces what JSON has no form for, inside of an object, by its cell. */
function inside(this: Row, name: string, value: unknown): unknown {
  // As it is before its `toJSON`, which a `Buffer` has.
  const own = this[name];
  return typeof own === "bigint" || ArrayBuffer.isView(own)
    ? toCell(own)
    : value;
}

/** Parameters as the JSON array that goes into a request. */
export function toParams(
  params: readonly unknown[] | undefined,
): string | undefined {
  return params?.length ? JSON.stringify(params.map(toCell)) : undefined;
}
