// Converts TIMESTAMP and DATETIME values without loss. They count microseconds, which a `Date` cannot store and which a
// number cannot represent exactly beyond the year 2255.

const MICROS_PER_MILLI = 1000;

/**
 * The range in early 1970 in which a microsecond count could be mistaken for another unit. The server rejects such
 * numbers.
 */
const AMBIGUOUS_MS = { from: 36, until: Date.UTC(1970, 2) };

/** Microseconds since the Unix epoch. It is a string where a number would lose precision. */
export type TimeCell = number | string;

/**
 * A base class that lets its subclass add private fields to an existing `Date`. Equality checks ignore such fields, and
 * they are much cheaper than a non-enumerable property.
 */
class OnDate {
  constructor(date: Date) {
    // biome-ignore lint/correctness/noConstructorReturn: returning the date installs the subclass's fields on it.
    return date;
  }
}

/** The sub-millisecond part of a date. It is ignored once the date is set to another time. */
class Micros extends OnDate {
  readonly #ms: number;
  readonly #micros: number;

  constructor(date: Date, micros: number) {
    super(date);
    this.#ms = date.getTime();
    this.#micros = micros;
  }

  static of(date: Date): number {
    return #ms in date && date.#ms === date.getTime() ? date.#micros : 0;
  }
}

const SHARED = Symbol.for("kalam-link.micros");

/** Returns the first copy of the class that was loaded. Each bundle has its own copy, and they must share one. */
function sharedMicros(): typeof Micros {
  const scope = globalThis as { [SHARED]?: typeof Micros };
  scope[SHARED] ??= Micros;
  return scope[SHARED];
}

/** The `toJSON` of a date with microseconds, so that a copy through JSON equals the stored value. */
const EXACT_JSON: PropertyDescriptor = {
  value(this: Date) {
    return shortText(this);
  },
  writable: true,
  configurable: true,
};

/** Returns an ordinary `Date` that also remembers its microseconds. */
export function readDate(cell: TimeCell): Date {
  const isNumber = typeof cell === "number";
  const ms = isNumber
    ? Math.trunc(cell / MICROS_PER_MILLI)
    : Number(BigInt(cell) / 1000n);
  const rest = isNumber
    ? cell - ms * MICROS_PER_MILLI
    : Number(BigInt(cell) % 1000n);
  const date = new Date(rest < 0 ? ms - 1 : ms);
  if (rest === 0) return date;
  new (sharedMicros())(date, rest < 0 ? rest + MICROS_PER_MILLI : rest);
  return Object.defineProperty(date, "toJSON", EXACT_JSON);
}

function microsOf(date: Date): number {
  return sharedMicros().of(date);
}

/** Formats a date as ISO 8601 with six fractional digits. */
export function longText(date: Date): string {
  return date
    .toISOString()
    .replace("Z", `${String(microsOf(date)).padStart(3, "0")}Z`);
}

/** Formats a date as ISO 8601, with three fractional digits if that is exact. Returns `null` for an invalid date. */
export function shortText(date: Date): string {
  return microsOf(date) ? longText(date) : Date.prototype.toJSON.call(date);
}

/** Encodes a date as a parameter. An invalid date becomes NaN, which the server rejects. */
export function timeCell(date: Date): TimeCell {
  const ms = date.getTime();
  const micros = ms * MICROS_PER_MILLI + microsOf(date);
  const isAmbiguous = ms >= AMBIGUOUS_MS.from && ms < AMBIGUOUS_MS.until;
  return isAmbiguous || isRounded(micros) ? shortText(date) : micros;
}

export function isRounded(cell: unknown): boolean {
  return typeof cell === "number" && Math.abs(cell) > Number.MAX_SAFE_INTEGER;
}

/**
 * Parses JSON, but returns unsafe integers as strings. It is much slower than `JSON.parse`, so queries use it only when
 * a timestamp was rounded.
 */
export function parseExactly<T>(json: string): T {
  return JSON.parse(
    replaceNumbers(json, (text) =>
      /^-?\d+$/.test(text) && isRounded(Number(text)) ? `"${text}"` : text,
    ),
  );
}

/** Replaces each number in JSON text. */
export function replaceNumbers(
  json: string,
  replace: (text: string) => string,
): string {
  let isInString = false;
  return json.replace(/\\.|"|[-\d][-+.\deE]*/g, (piece) => {
    if (piece === '"') isInString = !isInString;
    return isInString || piece === '"' ? piece : replace(piece);
  });
}
