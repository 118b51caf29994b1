// Converts between JavaScript values and cells, which are the raw JSON values of the wire format.
import { fromBase64, toBase64 } from "./base64.js";
import type { Edit, SubscriptionCoreEvent } from "./core.js";
import { dateText, timeText } from "./dates.js";
import { KalamError } from "./errors.js";
import { checkExact, jsonSources, readJson, sourceOf } from "./json-values.js";
import {
  isRounded,
  longText,
  parseExactly,
  readDate,
  shortText,
  type TimeCell,
  timeCell,
} from "./timestamps.js";
import type { DataType, Field, Row } from "./types.js";

/** The settings for converting cells to JavaScript values. */
export interface ValueOptions {
  /**
   * The representation of TIMESTAMP and DATETIME: a `Date`, microseconds since the Unix epoch, or an ISO 8601 string.
   */
  timestamps: "date" | "number" | "string";
  bigint?: "bigint" | "string" | undefined;
  values?: "encoded" | "decoded" | undefined;
}

/** The parts of a field that conversion needs. */
export type Column = Pick<Field, "name" | "data_type" | "element_type">;

/** A function that converts one cell. It returns `null` unchanged. */
type Convert = (cell: unknown) => unknown;

const toBigInt: Convert = (cell) =>
  typeof cell === "string" || typeof cell === "number" ? BigInt(cell) : cell;
const toDate: Convert = (cell) =>
  cell === null ? cell : readDate(cell as TimeCell);

const toTimeText: Convert = (cell) =>
  cell === null ? cell : longText(readDate(cell as TimeCell));
// NaN and the infinities arrive as strings, because JSON cannot represent them.
const toNumber: Convert = (cell) =>
  typeof cell === "string" ? Number(cell) : cell;
const toBytes: Convert = (cell) => {
  if (typeof cell === "string") return fromBase64(cell);
  return Array.isArray(cell) ? Uint8Array.from(cell) : cell;
};
const toFileInfo: Convert = (cell) => {
  try {
    return typeof cell === "string" ? JSON.parse(cell) : cell;
  } catch {
    // A UNION can put any text into a column of files.
    return cell;
  }
};
const toNumbers: Convert = (cell) =>
  Array.isArray(cell) ? cell.map(toNumber) : cell;
const toDateText: Convert = (cell) =>
  typeof cell === "number" ? dateText(cell) : cell;
const toTimeOfDay: Convert = (cell) =>
  typeof cell === "number" ? timeText(cell) : cell;

/** Returns the converter for a column, or `undefined` if its cells need no conversion. */
function conversion(field: Column, options: ValueOptions): Convert | undefined {
  const element = elementType(field, options);
  if (!element) return scalarConversion(field.data_type, options);
  const convert = scalarConversion(element, options);
  // A computed array can have several dimensions. Bytes and vectors can be arrays of numbers themselves.
  const isList = convert === toBytes || convert === toNumbers;
  const isElement = (item: unknown[]) =>
    isList && item.every((one) => typeof one === "number");
  const toElement: Convert = (item) => {
    if (Array.isArray(item) && !isElement(item)) return item.map(toElement);
    return convert ? convert(item) : item;
  };
  return (cell) => {
    // A topic's message has the array as JSON text.
    const items = typeof cell === "string" ? parseExactly(cell) : cell;
    if (!Array.isArray(items)) return items;
    const values = items.map(toElement);
    if (element === "Json" && !items.some(Array.isArray))
      jsonSources().set(values, items);
    return values;
  };
}

/** Returns the type of an array's elements, if they are converted. */
function elementType(field: Column, options: ValueOptions) {
  return options.values === "decoded" ? field.element_type : undefined;
}

function scalarConversion(
  type: DataType,
  options: ValueOptions,
): Convert | undefined {
  if (typeof type !== "string")
    return "Embedding" in type ? toNumbers : undefined;
  const isDecoded = options.values === "decoded";
  switch (type) {
    case "Json":
      return isDecoded ? readJson : undefined;
    case "Date":
      return isDecoded ? toDateText : undefined;
    case "Time":
      return isDecoded ? toTimeOfDay : undefined;
    case "BigInt":
      return options.bigint === "string" ? undefined : toBigInt;
    case "Timestamp":
    case "DateTime":
      if (options.timestamps === "string") return toTimeText;
      return options.timestamps === "date" ? toDate : undefined;
    case "Float":
    case "Double":
      return toNumber;
    case "Bytes":
      return toBytes;
    case "File":
      return toFileInfo;
    default:
      return undefined;
  }
}

function hasRounded(cell: unknown): boolean {
  return Array.isArray(cell) ? cell.some(hasRounded) : isRounded(cell);
}

/** Makes column names unique. Duplicates become `name_2`, `name_3`, …, as in the CLI. */
export function distinctNames(columns: readonly Column[]): string[] {
  const written = new Set(columns.map(({ name }) => name));
  const counts = new Map<string, number>();
  return columns.map(({ name }) => {
    let count = (counts.get(name) ?? 0) + 1;
    while (count > 1 && written.has(`${name}_${count}`)) count += 1;
    counts.set(name, count);
    return count > 1 ? `${name}_${count}` : name;
  });
}

/** A converter from the rows of one schema to objects with JavaScript values. */
export class RowReader {
  readonly #columns: [name: string, convert: Convert | undefined][];

  /** The timestamp columns, which must not lose precision. */
  readonly #times: { name: string; index: number }[];

  constructor(columns: readonly Column[], options: ValueOptions) {
    this.#columns = distinctNames(columns).map((name, index) => [
      name,
      conversion(columns[index] as Column, options),
    ]);
    this.#times = this.#columns.flatMap(([name], index) => {
      const column = columns[index] as Column;
      const type = elementType(column, options) ?? column.data_type;
      const convert = scalarConversion(type, options);
      return convert === toDate || convert === toTimeText
        ? { name, index }
        : [];
    });
  }

  /** Returns whether JSON parsing has rounded a timestamp in the row. */
  readonly isRounded = (row: Row | unknown[] | undefined): boolean =>
    this.#times.some(({ name, index }) =>
      hasRounded(Array.isArray(row) ? row[index] : row?.[name]),
    );

  /** Converts the cells of a freshly parsed object in place. */
  convert<T = Row>(row: Row): T {
    for (const [name, convert] of this.#columns)
      if (convert && row[name] !== undefined) row[name] = convert(row[name]);
    return row as T;
  }

  /** Builds an object from cells in schema order. */
  object<T = Row>(cells: unknown[]): T {
    const row: Row = {};
    for (const [index, [name, convert]] of this.#columns.entries())
      row[name] = convert ? convert(cells[index]) : cells[index];
    return row as T;
  }
}

/** Returns the event, reparsed from `json` if the first parse rounded a timestamp. */
export function exactEvent(
  event: SubscriptionCoreEvent,
  json: string,
  reader: RowReader | undefined,
): SubscriptionCoreEvent {
  if (!reader) return event;
  const { rows, old_values, reset, edits } = event as {
    rows?: Row[];
    old_values?: Row[];
    reset?: Row[];
    edits?: Edit[];
  };
  const needsReparse =
    (rows ?? reset)?.some(reader.isRounded) ||
    old_values?.some(reader.isRounded) ||
    edits?.some((edit) => reader.isRounded(edit[2]));
  return needsReparse ? parseExactly(json) : event;
}

/** Encodes a JavaScript value as a request parameter. */
export function toCell(given: unknown): unknown {
  const value = toPlain(given);
  if (value === undefined) return null;
  if (typeof value === "bigint") return value.toString();
  if (typeof value === "number" && !Number.isFinite(value))
    return String(value);
  if (value instanceof Date) return toCell(timeCell(value));
  if (ArrayBuffer.isView(value))
    return Array.from<unknown, unknown>(
      bytesOf(value) ?? (value as Float32Array),
      (item) => (typeof item === "bigint" ? toCell(item) : item),
    );
  if (typeof value !== "object" || value === null) return value;
  const source = sourceOf(value, toJson);
  if (source) return source;
  // JSON and FILE columns accept a string.
  const cell = Array.isArray(value) ? value.map(toItem) : toJson(value);
  checkExact(value);
  return cell;
}

function toJson(value: unknown): string {
  return JSON.stringify(value, jsonReplacer);
}

/** Converts a value that `JSON.stringify` would turn into `{}` or quote, and rejects a value that has no data. */
function toPlain(value: unknown): unknown {
  const isObject = typeof value === "object" && value !== null;
  if (value instanceof Date || ArrayBuffer.isView(value)) return value;
  // Unlike `instanceof`, the tag also works for the values of another realm.
  const tag = Object.prototype.toString.call(value).slice(8, -1);
  const { toJSON, then } = Object(value);
  if (isObject && typeof toJSON === "function") return toJSON.call(value);
  if (tag === "Set") return [...(value as Set<unknown>)];
  if (tag === "ArrayBuffer") return new Uint8Array(value as ArrayBuffer);
  if (tag === "Map") {
    const map = value as Map<PropertyKey, unknown>;
    if ([...map.keys()].every((key) => Object(key) !== key))
      return Object.fromEntries(map);
  }
  const isPromise = typeof then === "function";
  const isOpaque = isObject
    ? tag !== "Object" && tag !== "Array" && Object.keys(value).length === 0
    : typeof value === "function" || typeof value === "symbol";
  if (isPromise || isOpaque)
    throw new KalamError({
      code: "INVALID_PARAMETER",
      message: `a parameter has a value of type ${tag}, which cannot be stored`,
      hint: isPromise ? "`await` it" : "convert it to text, bytes or JSON",
    });
  return value;
}

/** Returns the bytes of binary data, and `undefined` for other values. */
function bytesOf(value: unknown): Uint8Array | undefined {
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  return value instanceof Uint8Array || value instanceof DataView
    ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
    : undefined;
}

/** Up to this total, bytes are sent as arrays of numbers, which JSON and EMBEDDING columns accept too. */
const ARRAY_BYTES_MAX = 65_536;

/** Matches a parameter in a cast to BYTES or in a function of bytes, where the server would read base64 as text. */
const BYTES_WITHOUT_COLUMN =
  /\$\d+[\s)]*(::|as\s)\s*(bytea|bytes|binary|blob)\b|(md5|sha\d+|digest|encode|convert_from|length)\s*\([\s(]*\$\d/i;

/** Copies the parameters of a request, for {@link toParams}. Large binary data is sent as base64, which is a third of the size of an array. */
export function toCells(params: readonly unknown[], sql = ""): unknown[] {
  const binary = params.map(bytesOf);
  const total = binary.reduce((sum, bytes) => sum + (bytes?.length ?? 0), 0);
  const isBase64 = total > ARRAY_BYTES_MAX && !BYTES_WITHOUT_COLUMN.test(sql);
  return binary.map((bytes, index) =>
    bytes && isBase64 ? toBase64(bytes) : toParam(params[index]),
  );
}

const JSON_BUILDER =
  /\b(to_jsonb?|jsonb?_(build_array|build_object|agg|object_agg))\s*\(/i;

/** Matches quoted text and comments, an opening bracket with its function, a closing bracket, or the last operand of an argument. */
const CALL_PART =
  /\be'(?:\\[\s\S]|[^'\\])*'|'[^']*'|"[^"]*"|--.*|\/\*[\s\S]*?\*\/|(\$\w*\$)[\s\S]*?\1|((?:\b\w+\s*)?[([])|([)\]])|\$(\d+)(?=\s*[,)])/gi;

/** Casts the object parameters that a function such as `jsonb_build_object` would embed as strings, because they are sent as JSON text. */
export function withJsonCasts(
  sql: string,
  params?: readonly unknown[],
): string {
  if (!params?.length || !params.some(isDocument) || !JSON_BUILDER.test(sql))
    return sql;
  const calls: string[] = [];
  return sql.replace(CALL_PART, (part, _tag, open, close, number, at) => {
    if (open) calls.push(open);
    if (close) calls.pop();
    return number &&
      isDocument(params[number - 1]) &&
      JSON_BUILDER.test(calls[calls.length - 1] ?? "") &&
      /[(,]/.test(sql.slice(0, at).trimEnd().slice(-1))
      ? `${part}::json`
      : part;
  });
}

/** Returns whether a parameter is an object or an array, apart from dates and binary data. */
function isDocument(given: unknown): boolean {
  if (typeof given !== "object") return false;
  const value = toPlain(given);
  return (
    typeof value === "object" &&
    value !== null &&
    !(value instanceof Date || ArrayBuffer.isView(value))
  );
}

/**
 * A `bigint` stays one, so that the server receives an integer. Beyond 64 bits, only a string keeps its digits.
 *
 * A `number` beyond 2^53 may be a rounded id. With an exponent, it is still a DOUBLE, but the server rejects it as a BIGINT.
 * It must be a string, because `id = $1` would compare a number as a DOUBLE, and match the neighbouring ids too.
 * An array with such an integer becomes JSON text, so that a JSON column still stores a number.
 */
function toParam(value: unknown): unknown {
  if (typeof value === "bigint" && value >= -(2n ** 63n) && value < 2n ** 64n)
    return value;
  const cell = toCell(value);
  return hasRoundedId(cell) ? withExponents(cell) : cell;
}

function hasRoundedId(cell: unknown): boolean {
  return Array.isArray(cell)
    ? cell.some(hasRoundedId)
    : isRounded(cell) && Math.abs(cell as number) <= 2 ** 63;
}

function withExponents(cell: unknown): string {
  if (Array.isArray(cell)) return `[${Array.from(cell, withExponents)}]`;
  return hasRoundedId(cell)
    ? (cell as number).toExponential()
    : JSON.stringify(cell ?? null);
}

/** Encodes an array element. Objects stay objects, because a serialized one would be stored as a JSON string. */
function toItem(given: unknown): unknown {
  const item = toPlain(given);
  if (item instanceof Date) return shortText(item);
  if (Array.isArray(item)) return item.map(toItem);
  const isObject =
    typeof item === "object" && item !== null && !ArrayBuffer.isView(item);
  return isObject ? JSON.parse(toJson(item)) : toCell(item);
}

/** A `JSON.stringify` replacer that encodes `bigint` values, binary data and collections. */
function jsonReplacer(this: Row, name: string, value: unknown): unknown {
  // Read the original value, because `value` has been through `toJSON`, which a `Buffer` defines.
  const own = this[name];
  // JSON omits the methods of an object.
  const plain = ArrayBuffer.isView(own)
    ? own
    : typeof value === "object"
      ? toPlain(value)
      : value;
  return typeof plain === "bigint" || ArrayBuffer.isView(plain)
    ? toCell(plain)
    : plain;
}

/** Serializes parameters as a JSON array, or returns `undefined` if there are none. */
export function toParams(
  params: readonly unknown[] | undefined,
  sql?: string,
): string | undefined {
  if (!params?.length) return undefined;
  // React Native and older browsers lack `JSON.rawJSON`.
  const cells = Array.from(toCells(params, sql), (cell) =>
    typeof cell === "bigint" ? cell : JSON.stringify(cell ?? null),
  );
  return `[${cells}]`;
}

/** Like {@link toParams}, but rejects a string that is not valid Unicode. The server would reject its whole batch. */
export function toCheckedParams(
  params: readonly unknown[] | undefined,
  sql?: string,
): string | undefined {
  const json = toParams(params, sql);
  // `JSON.stringify` escapes only the surrogates that are unpaired.
  if (json?.includes("\\ud") && /\\ud[89a-f]/.test(json.replaceAll("\\\\", "")))
    throw new KalamError({
      code: "INVALID_PARAMETER",
      message: "a parameter has an unpaired surrogate",
      hint: "do not cut a string within a character, or call `toWellFormed()`",
    });
  return json;
}
