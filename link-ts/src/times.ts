// TIMESTAMP and DATETIME count microseconds: more than a `Date` has, and beyond the year 2255 more than a number holds.

const MICROS_PER_MILLI = 1000;

/** On a date that was read: its cell. Each bundle of the package finds the same symbol. */
const CELL = Symbol.for("kalam-link.micros");

/** Microseconds of these first weeks of 1970 can look like another unit, which the server refuses. */
const AMBIGUOUS_MS = { from: 36, until: Date.UTC(1970, 2) };

/** Microseconds since 1970; as text where a number would round them. */
export type TimeCell = number | string;

/** The microseconds after the last whole millisecond. */
function restOf(cell: TimeCell): number {
  const rest =
    typeof cell === "number"
      ? cell % MICROS_PER_MILLI
      : Number(BigInt(cell) % 1000n);
  return rest < 0 ? rest + MICROS_PER_MILLI : rest;
}

function millisOf(cell: TimeCell): number {
  const rest = restOf(cell);
  return typeof cell === "number"
    ? (cell - rest) / MICROS_PER_MILLI
    : Number((BigInt(cell) - BigInt(rest)) / 1000n);
}

/** An ordinary `Date`, which remembers its microseconds as long as it is not set to another time. */
export function readDate(cell: TimeCell): Date {
  const date = new Date(millisOf(cell));
  return restOf(cell)
    ? Object.defineProperty(date, CELL, { value: cell })
    : date;
}

function microsOf(date: Date & { [CELL]?: TimeCell }): number {
  const cell = date[CELL];
  return cell !== undefined && millisOf(cell) === date.getTime()
    ? restOf(cell)
    : 0;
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
