import { expect, test } from "vitest";
import type { DataType, Field } from "../../src/types.js";
import {
  RowReader,
  toCell,
  toParams,
  withJsonCasts,
} from "../../src/values.js";

function read(
  data_type: DataType,
  cell: unknown,
  timestamps: "date" | "number" = "date",
) {
  const fields: Field[] = [{ name: "c", data_type, index: 0 }];
  return new RowReader(fields, { timestamps }).object([cell]).c;
}

test("cells are converted according to their column type", () => {
  expect(read("BigInt", "-9223372036854775808")).toBe(-(2n ** 63n));
  expect(read("Double", "NaN")).toBeNaN();
  expect(read("Float", "-Infinity")).toBe(Number.NEGATIVE_INFINITY);
  expect(read("Double", 0.1)).toBe(0.1);
  expect(read("Timestamp", -1_000)).toEqual(new Date(-1));
  expect(read("Timestamp", -1_000, "number")).toBe(-1_000);
  expect(read("Date", 19_000)).toBe(19_000);
  expect(read("Bytes", [0, 255])).toEqual(Uint8Array.of(0, 255));
  expect(read({ Decimal: { precision: 10, scale: 2 } }, "12.50")).toBe("12.50");
  expect(read({ Embedding: 2 }, [1, "NaN"])).toEqual([1, Number.NaN]);
  expect(read("Text", "NaN")).toBe("NaN");
});

test("null stays null whatever the type", () => {
  for (const type of [
    "BigInt",
    "Double",
    "Timestamp",
    "Bytes",
    "Text",
  ] as const)
    expect(read(type, null)).toBeNull();
});

test("columns with the same name keep their own types", () => {
  const fields: Field[] = [
    { name: "id", data_type: "BigInt", index: 0 },
    { name: "id", data_type: "Text", index: 1 },
  ];
  const reader = new RowReader(fields, { timestamps: "date" });
  expect(reader.object(["1", "lobby"])).toEqual({ id: 1n, id_2: "lobby" });
});

test("values are encoded without loss", () => {
  expect(toCell(2n ** 63n - 1n)).toBe("9223372036854775807");
  expect(toCell(Number.NaN)).toBe("NaN");
  expect(toCell(new Date(5))).toBe(5_000);
  expect(toCell(new Date("1970-01-20"))).toBe("1970-01-20T00:00:00.000Z");
  expect(toCell(new Date("no date"))).toBe("NaN");
  expect(toCell(Uint8Array.of(1, 2))).toEqual([1, 2]);
  expect(toCell(new DataView(Uint8Array.of(1, 2).buffer, 1))).toEqual([2]);
  expect(toCell(Float32Array.of(0.5))).toEqual([0.5]);
  expect(toCell(undefined)).toBeNull();
  expect(toCell({ a: 1 })).toBe('{"a":1}');
  expect(toCell([1n, [2n]])).toEqual(["1", ["2"]]);
  expect(toParams([])).toBeUndefined();
  expect(toParams([1n, "x", undefined])).toBe('[1,"x",null]');
  expect(toParams([-(2n ** 63n), 2n ** 64n, BigInt64Array.of(1n)])).toBe(
    '[-9223372036854775808,"18446744073709551616",["1"]]',
  );
  expect(toParams([2n ** 63n])).toBe("[9223372036854775808]");
});

test("an array with a number beyond 2^53 is JSON text with an exponent", () => {
  const sent = (value: unknown) => JSON.parse(toParams([value]) as string)[0];
  expect(sent([2 ** 60, 1, 2n, null, [-(2 ** 53)]])).toBe(
    '[1.152921504606847e+18,1,"2",null,[-9.007199254740992e+15]]',
  );
  expect(sent(new Set([2 ** 60]))).toBe("[1.152921504606847e+18]");
  expect(sent([2 ** 53 - 1, 1e300])).toEqual([2 ** 53 - 1, 1e300]);
});

test("objects in arrays stay objects, without loss", () => {
  const at = new Date(5);
  const text = "1970-01-01T00:00:00.005Z";
  const bytes = Buffer.of(1, 2);
  expect(toCell([{ a: 1 }, "x", null])).toEqual([{ a: 1 }, "x", null]);
  expect(toCell([at, [{ id: 1n, at, bytes }]])).toEqual([
    text,
    [{ id: "1", at: text, bytes: [1, 2] }],
  ]);
  expect(toCell({ id: 1n, in: [{ at, bytes }] })).toBe(
    `{"id":"1","in":[{"at":"${text}","bytes":[1,2]}]}`,
  );
});

test("a date keeps its microseconds until it is modified", () => {
  for (const cell of [-1, 9_007_199_254_739_999, -9_007_199_254_739_999]) {
    const date = read("Timestamp", cell) as Date;
    expect(toCell(date)).toBe(cell);
    date.setTime(5);
    expect(toCell(date)).toBe(5_000);
  }
});

test("a date keeps its microseconds in JSON", () => {
  const date = read("Timestamp", 1_769_862_600_123_456) as Date;
  expect(JSON.stringify([date])).toBe('["2026-01-31T12:30:00.123456Z"]');
  expect(date).toStrictEqual(new Date(1_769_862_600_123));
  date.setTime(5);
  expect(date.toJSON()).toBe("1970-01-01T00:00:00.005Z");
});

test("collections, URLs and buffers are converted, also inside other values", () => {
  const [set, url] = [new Set([1n, "a"]), new URL("https://example.test/a")];
  const map = new Map([["k", set]]);
  const { buffer } = Uint8Array.of(1, 2);
  expect([set, map, url, buffer].map(toCell)).toEqual([
    ["1", "a"],
    '{"k":["1","a"]}',
    url.href,
    [1, 2],
  ]);
  const nested = [["1", "a"], { k: ["1", "a"] }, url.href, [1, 2]];
  expect(toCell([set, map, url, buffer])).toEqual(nested);
  expect(toCell({ all: [set, map, url, buffer], none: {}, method() {} })).toBe(
    JSON.stringify({ all: nested, none: {} }),
  );
});

test("a value without data is rejected", () => {
  const opaque = [
    Promise.resolve(1),
    new Blob(["a"]),
    /a/,
    new Error("a"),
    new Map([[{}, 1]]),
    new Set().values(),
  ];
  const all = opaque.flatMap((value) => [value, [value], { value }]);
  for (const value of [...all, () => 1, Symbol("a")])
    expect(() => toCell(value)).toThrow("cannot be stored");
});

test("large bytes are base64 only where a column gives them their type", () => {
  const params = [new Uint8Array(70_000)];
  expect(toParams(params, "INSERT INTO t VALUES ($1)")).toMatch(/^\["AAAA/);
  for (const use of [
    "$1::bytea",
    "($1)::bytea",
    "CAST($1 AS BYTES)",
    "sha256( $1 )",
    "sha256(($1))",
  ])
    expect(toParams(params, `SELECT ${use}`)).toMatch(/^\[\[0,0,/);
});

test("an object is cast only where a function embeds it", () => {
  const params = [{ x: 1 }, "{}", new Date(0)];
  expect(
    withJsonCasts(
      "VALUES ($1, JSONB_BUILD_OBJECT('a)', $1, 'b', $2, 'c', $3), to_json( $1 ), $1)",
      params,
    ),
  ).toBe(
    "VALUES ($1, JSONB_BUILD_OBJECT('a)', $1::json, 'b', $2, 'c', $3), to_json( $1::json ), $1)",
  );
  for (const sql of [
    "to_json($1::text)",
    "to_json(lower($1))",
    "to_json('a' || $1)",
    "'to_json($1)', $$to_json($1)$$ -- to_json($1)",
  ])
    expect(withJsonCasts(sql, params)).toBe(sql);
});
