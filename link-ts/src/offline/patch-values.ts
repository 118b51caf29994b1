// Converts the values of patches to their wire form and back. A patch is shown before any column's type is known, so a value
// that JSON has no type for is accompanied by its type.
import { toBase64 } from "../base64.js";
import { isWritable } from "../build-statements.js";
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
  return value instanceof Uint8Array ? "Bytes" : undefined;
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
export function normalize(cells: Row, columns: readonly Column[]): Row {
  for (const { name, data_type } of columns) {
    const isDate = data_type === "Date";
    if (!isDate && data_type !== "Timestamp" && data_type !== "DateTime")
      continue;
    const cell = cells[name];
    const isText =
      typeof cell === "string" &&
      !Number.isNaN(Date.parse(cell)) &&
      Number.isNaN(Number(cell));
    if (isDate && (isText || cells[TYPE + name]))
      cells[name] = Math.floor(
        (isText ? Date.parse(cell) * 1_000 : Number(cell)) / DAY_MICROS,
      );
    else if (isText) cells[name] = Date.parse(cell) * 1_000;
    delete cells[TYPE + name];
  }
  return cells;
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
    const data_type =
      columns.find((column) => column.name === name)?.data_type ??
      (cells[TYPE + name] as DataType) ??
      "Text";
    try {
      row[name] = new RowReader([{ name, data_type }], options).convert({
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
  const row = decodeValues(normalize(cells, columns), columns, options);
  const mapped = map({ ...row });
  if (!mapped) return undefined;
  const result = normalize(encodeValues(mapped), columns);
  for (const name of Object.keys(row))
    if (mapped[name] === row[name])
      Object.assign(result, {
        [name]: cells[name],
        [TYPE + name]: cells[TYPE + name],
      });
  return result;
}
