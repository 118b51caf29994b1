import { decompress } from "fzstd";
import {
  parquetMetadata,
  parquetReadObjects,
  parquetSchema,
  type SchemaElement,
} from "hyparquet";
import { stringify } from "lossless-json";
import { cellText, hex, timestampText } from "~/lib/format-cells";
import type { FileRows } from "./read-file";

/** A small Parquet file can decompress to more data than fits in the browser's memory. */
const CELLS_MAX = 20_000_000;
const COMPRESSORS = { ZSTD: (input: Uint8Array) => decompress(input) };
const MICROS_OF_UNIT = { MILLIS: 1_000, MICROS: 1, NANOS: 0.001 };

export async function readParquet(file: ArrayBuffer): Promise<FileRows> {
  const metadata = parquetMetadata(file);
  const columns = parquetSchema(metadata).children.map(({ element }) => ({
    name: element.name,
    isString:
      element.converted_type === "UTF8" || element.converted_type === "ENUM",
    text: readerOf(element),
  }));
  if (Number(metadata.num_rows) * columns.length > CELLS_MAX)
    throw new Error(`it has more than ${CELLS_MAX} cells`);
  const objects = await parquetReadObjects({
    file,
    metadata,
    utf8: false,
    compressors: COMPRESSORS,
    parsers: {
      timestampFromMilliseconds: (millis) => timestampText(millis * 1000n),
      timestampFromMicroseconds: timestampText,
      timestampFromNanoseconds: (nanos) => timestampText(nanos / 1000n),
      dateFromDays: (days) => cellText(days, "Date"),
      jsonFromBytes: (bytes) => new TextDecoder().decode(bytes),
    },
  });
  return {
    headers: columns.map(({ name }) => name),
    stringColumns: columns.flatMap(({ name, isString }) =>
      isString ? name : [],
    ),
    rows: objects.map((object) =>
      columns.map(({ name, text }) =>
        (object[name] ?? null) === null ? null : text(object[name]),
      ),
    ),
  };
}

function readerOf(element: SchemaElement): (value: unknown) => string | null {
  const { logical_type: logical, scale = 0 } = element;
  if (element.converted_type === "DECIMAL") {
    // The library would round a decimal to a double. Without the type annotations, it returns the unscaled integer.
    Object.assign(element, {
      converted_type: undefined,
      logical_type: undefined,
    });
    return (value) =>
      decimalText(
        value instanceof Uint8Array
          ? BigInt.asIntN(8 * value.length, BigInt(`0x0${hex(value)}`))
          : BigInt(value as bigint),
        scale,
      );
  }
  if (element.converted_type === "ENUM")
    return (value) => new TextDecoder().decode(value as Uint8Array);
  if (logical?.type === "TIME")
    return (value) =>
      cellText(
        Math.round(Number(value) * MICROS_OF_UNIT[logical.unit]),
        "Time",
      );
  return (value) => {
    if (value instanceof Uint8Array) return cellText(value, "Bytes");
    return typeof value === "object"
      ? (stringify(value) ?? null)
      : String(value);
  };
}

function decimalText(unscaled: bigint, scale: number): string {
  if (unscaled < 0n) return `-${decimalText(-unscaled, scale)}`;
  const digits = String(unscaled).padStart(scale + 1, "0");
  return scale > 0
    ? `${digits.slice(0, -scale)}.${digits.slice(-scale)}`
    : digits;
}
