// Converts the values of patches to their wire form and back. A patch is shown before any column's type is known, so a value
// that JSON has no type for is accompanied by its type.
import { toBase64 } from "../base64.js";
import { isWritable } from "../build-statements.js";
import { timeMicros } from "../dates.js";
import type { TimeCell } from "../timestamps.js";
import type { DataType, Row } from "../types.js";
import {
  type Column,
  RowReader,
  toCell,
  type ValueOptions,
} from "../values.js";

/** The prefix of the field with a column's type. The field with only this name marks a row as patched. */
const TYPE = "\0";

const DAY_MICROS = 86_400_000_000;

function typeOf(value: unknown): DataType | undefined {
  if (typeof value === "bigint") return "BigInt";
  if (value instanceof Date) return "Timestamp";
  if (value instanceof Uint8Array) return "Bytes";
  return value?.constructor === Object ? "Json" : undefined;
}

/** Encodes the values that are not `undefined`. */
export function encodeValues(values: Row): Row {
  const cells: Row = {};
  for (const [name, given] of Object.entries(values)) {
    if (given === undefined) continue;
    const value = given instanceof ArrayBuffer ? new Uint8Array(given) : given;
    cells[name] = value instanceof Uint8Array ? toBase64(value) : toCell(value);
    if (typeOf(value)) cells[TYPE + name] = typeOf(value);
  }
  return cells;
}

/** Encodes the values that a patch writes. */
export function encodeWritten(values: Row): Row {
  return encodeValues(
    Object.fromEntries(
      Object.entries(values).filter(([name]) => isWritable(name)),
    ),
  );
}

/** Rewrites the dates and times of a patched row to the form in which the server would return them. */
export function normalize(
  cells: Row,
  columns: readonly Column[],
  options: ValueOptions,
): Row {
  const isDecoded = options.values === "decoded";
  for (const { name, data_type, element_type } of columns) {
    const cell = cells[name];
    if (cell === undefined) continue;
    cells[name] =
      isDecoded && element_type && Array.isArray(cell)
        ? cell.map((item) => storedElement(item, element_type, options))
        : storedForm(cell, data_type, !!cells[TYPE + name], options);
    if (hasDay(data_type)) delete cells[TYPE + name];
  }
  return cells;
}

function storedElement(
  item: unknown,
  type: DataType,
  options: ValueOptions,
): unknown {
  // The server returns each element of a `JSON[]` as text.
  return type === "Json" && item !== null && typeof item !== "string"
    ? JSON.stringify(item)
    : storedForm(item, type, false, options);
}

function hasDay(type: DataType): boolean {
  return type === "Date" || type === "Timestamp" || type === "DateTime";
}

/** Returns a date or a time as a number, and any other cell unchanged. With `isMicros`, the cell was a `Date`. */
function storedForm(
  cell: unknown,
  type: DataType,
  isMicros: boolean,
  options: ValueOptions,
): unknown {
  const isDecoded = options.values === "decoded";
  if (type === "Time" && isDecoded) return timeMicros(cell);
  if (!hasDay(type)) return cell;
  const isText =
    typeof cell === "string" &&
    !Number.isNaN(Date.parse(cell)) &&
    Number.isNaN(Number(cell));
  const micros = isText ? Date.parse(cell) * 1_000 : cell;
  if (type === "Date")
    return isText || isMicros ? Math.floor(Number(micros) / DAY_MICROS) : cell;
  return isText && isDecoded && options.timestamps !== "number"
    ? exactMicros(cell)
    : micros;
}

/** Parses a timestamp, including the digits that `Date.parse` drops. */
function exactMicros(text: string): TimeCell {
  const rest = /:\d\d\.\d{3}(\d{1,3})/.exec(text)?.[1] ?? "";
  return String(BigInt(Date.parse(text)) * 1000n + BigInt(rest.padEnd(3, "0")));
}

/** Decodes a patched row. The types of `columns` take precedence. */
export function decodeValues(
  cells: Row,
  columns: readonly Column[],
  options: ValueOptions,
): Row {
  const row: Row = {};
  for (const [name, cell] of Object.entries(cells)) {
    if (name.startsWith(TYPE)) continue;
    const column = columns.find((one) => one.name === name) ?? {
      name,
      data_type: (cells[TYPE + name] as DataType) ?? "Text",
    };
    try {
      row[name] = new RowReader([column], options).convert({
        [name]: cell,
      })[name];
    } catch {
      // The value does not have the column's type. It is shown as it is, until the server rejects it.
      row[name] = cell;
    }
  }
  return row;
}

/** Passes a patched row through `map`. Values that `map` leaves alone keep their wire form, by which rows are sorted. */
export function mapCells(
  cells: Row,
  columns: readonly Column[],
  options: ValueOptions,
  map: (row: Row) => Row | undefined,
): Row | undefined {
  const row = decodeValues(
    normalize(cells, columns, options),
    columns,
    options,
  );
  const mapped = map({ ...row });
  if (!mapped) return undefined;
  const result = normalize(encodeValues(mapped), columns, options);
  for (const name of Object.keys(row))
    if (mapped[name] === row[name])
      Object.assign(result, {
        [name]: cells[name],
        [TYPE + name]: cells[TYPE + name],
      });
  return result;
}
