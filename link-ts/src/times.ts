// TIMESTAMP and DATETIME count microseconds: more than a `Date` has, and beyond the year 2255 more than a number holds.

const MICROS_PER_MILLI = 1000;

/** Microseconds of these first weeks of 1970 can look like another unit, which the server refuses. */
const AMBIGUOUS_MS = { from: 36, until: Date.UTC(1970, 2) };

/** Microseconds since 1970; as text where a number would round them. */
export type TimeCell = number | string;

/** Its subclass puts private fields on the date itself: unseen by equality checks, and much cheaper than a hidden property. */
class OnDate {
  constructor(date: Date) {
    // biome-ignore lint/correctness/noConstructorReturn: that is how the date gets the fields.
    return date;
  }
}

/** The microseconds after a date's millisecond. They count as long as it is not set to another time. */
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

/** Each bundle of the package has a copy of the class, and all use the first. */
function sharedMicros(): typeof Micros {
  const scope = globalThis as { [SHARED]?: typeof Micros };
  scope[SHARED] ??= Micros;
  return scope[SHARED];
}

/** An ordinary `Date`, which remembers its microseconds. */
export function readDate(cell: TimeCell): Date {
  const isNumber = typeof cell === "number";
  const ms = isNumber
    ? Math.trunc(cell / MICROS_PER_MILLI)
    : Number(BigInt(cell) / 1000n);
  const rest = isNumber
    ? cell - ms * MICROS_PER_MILLI
    : Number(BigInt(cell) % 1000n);
  const date = new Date(rest < 0 ? ms - 1 : ms);
  if (rest !== 0)
    new (sharedMicros())(date, rest < 0 ? rest + MICROS_PER_MILLI : rest);
  return date;
}

function microsOf(date: Date): number {
  return sharedMicros().of(date);
}

/** ISO 8601 with six digits after the seconds. */
export function longText(date: Date): string {
  return date
    .toISOString()
    .replace("Z", `${String(microsOf(date)).padStart(3, "0")}Z`);
}

/** The same with three, if those say it all; `null` for a date that is none. */
export function shortText(date: Date): string {
  return microsOf(date) ? longText(date) : date.toJSON();
}

/** As a parameter. NaN for a date that is none, which the server refuses. */
export function timeCell(date: Date): TimeCell {
  const ms = date.getTime();
  const micros = ms * MICROS_PER_MILLI + microsOf(date);
  const isAmbiguous = ms >= AMBIGUOUS_MS.from && ms < AMBIGUOUS_MS.until;
  return isAmbiguous || isRounded(micros) ? shortText(date) : micros;
}

export function isRounded(cell: unknown): boolean {
  return typeof cell === "number" && Math.abs(cell) > Number.MAX_SAFE_INTEGER;
}

/** `JSON.parse`, but whole numbers that it would round become text. Much slower: for the rare answer that has such a time. */
export function parseExactly<T>(json: string): T {
  let isInString = false;
  return JSON.parse(
    json.replace(/\\.|"|[-\d][-+.\deE]*/g, (piece) => {
      if (piece === '"') isInString = !isInString;
      return !isInString && /^-?\d+$/.test(piece) && isRounded(Number(piece))
        ? `"${piece}"`
        : piece;
    }),
  );
}
