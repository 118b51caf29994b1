// Generates a value of each SQL type, as the text to store and as the value that a client with decoded values must return.
import type { Random } from "./random.js";

export type Sample = [text: string, decoded: unknown];

const same = (text: string): Sample => [text, text];
const parsed = (text: string): Sample => [text, JSON.parse(text)];
const pad = (number: number, length = 2) =>
  String(number).padStart(length, "0");

/** Returns a value with the client's list of its inexact numbers. */
const inexact = (value: object, number: unknown) =>
  Object.assign(value, { [Symbol.for("kalam-link.inexact")]: [number] });

const JSON_VALUES: Sample[] = [
  ...["true", "false", "0", "-1.5", "0.30000000000000004"].map(parsed),
  ...["[]", "{}", '[1,"2",[null],{"a":"true"}]', '["[]"]'].map(parsed),
  parsed('{"b":{"__proto__":1,"then":"x","toJSON":"\\"é😀"}}'),
  // These could not be told from other values when they are written.
  ...['"text"', '"123"', '"{}"', '""', "null"].map(same),
  ...["9007199254740993", "0.1234567890123456789"].map(same),
  [
    '{"id":9007199254740993}',
    inexact({ id: "9007199254740993" }, "9007199254740993"),
  ],
  [
    '[-9007199254740993,"1"]',
    inexact(["-9007199254740993", "1"], "-9007199254740993"),
  ],
  [
    "[0.1234567890123456789]",
    inexact([Number("0.1234567890123456789")], Number("0.1234567890123456789")),
  ],
];

function date(random: Random): string {
  const year = random.pick([1, 1969, 1970, 2024, 2080, random.below(10_000)]);
  return `${pad(year, 4)}-${pad(1 + random.below(12))}-${pad(1 + random.below(28))}`;
}

function time(random: Random): string {
  const clock = [24, 60, 60].map((end) =>
    pad(random.pick([0, random.below(end)])),
  );
  const micros = random.pick([0, 1, 999_999, random.below(1_000_000)]);
  return clock.join(":") + (micros ? `.${pad(micros, 6)}` : "");
}

function timestamp(random: Random): Sample {
  const text = `${date(random)}T${time(random)}Z`;
  return [text, new Date(text)];
}

function integer(random: Random, bits: bigint): bigint {
  const end = 2n ** (bits - 1n);
  return random.pick([-end, end - 1n, 0n, BigInt(random.below(30_000))]);
}

const number = (value: number | bigint): Sample => [`${value}`, Number(value)];

/** The types that an array can have as its elements. */
export const SCALARS: Record<string, (random: Random) => Sample> = {
  BOOLEAN: (random) => parsed(random.pick(["true", "false"])),
  SMALLINT: (random) => number(integer(random, 16n)),
  INT: (random) => number(integer(random, 32n)),
  BIGINT: (random) => {
    const value = integer(random, 64n);
    return [`${value}`, value];
  },
  REAL: (random) => number(random.pick([0.1, -3, NaN, Infinity])),
  DOUBLE: (random) =>
    number(random.pick([random.next(), 1e300, NaN, -Infinity])),
  "DECIMAL(38,10)": (random) => same(`${integer(random, 64n)}.5000000001`),
  TEXT: (random) =>
    same(random.pick(["", "null", "[1]", '"a\\', "2024-01-01", "😀"])),
  UUID: (random) =>
    same(`${pad(random.below(1e8), 8)}-0000-4000-8000-00000000000a`),
  BYTES: (random) => {
    const bytes = Uint8Array.from({ length: random.below(4) }, () =>
      random.below(256),
    );
    return [`\\x${Buffer.from(bytes).toString("hex")}`, bytes];
  },
  TIMESTAMP: timestamp,
  DATETIME: timestamp,
  DATE: (random) => same(date(random)),
  TIME: (random) => same(time(random)),
  JSON: (random) => random.pick(JSON_VALUES),
  JSONB: (random) => random.pick(JSON_VALUES),
};

const vector = (random: Random) => parsed(`[${random.below(9)},0.5]`);

export const VECTORS = { "EMBEDDING(2)": vector, VECTOR: vector };

export const ARRAYS = Object.fromEntries(
  Object.entries(SCALARS).map(([type, element]) => [
    `${type}[]`,
    (random: Random): Sample => {
      const items = Array.from({ length: random.below(4) }, () =>
        random.below(5) ? element(random) : undefined,
      );
      const texts = items.map((item) =>
        item ? JSON.stringify(item[0]) : "NULL",
      );
      return [`{${texts}}`, items.map((item) => (item ? item[1] : null))];
    },
  ]),
);
