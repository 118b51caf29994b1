// Converts DATE and TIME values to and from ISO 8601.

const DAY_MS = 86_400_000;

/** The Gregorian calendar repeats after 400 years. */
const CYCLE = { years: 400, days: 146_097 };

/** Formats days since 1970. A DATE has a wider range than a `Date`, so only its position in the cycle goes through one. */
export function dateText(days: number): string {
  const cycles = Math.floor(days / CYCLE.days);
  const date = new Date((days - cycles * CYCLE.days) * DAY_MS);
  const year = date.getUTCFullYear() + cycles * CYCLE.years;
  const sign = year < 0 ? "-" : year > 9999 ? "+" : "";
  const digits = String(Math.abs(year)).padStart(sign ? 6 : 4, "0");
  return sign + digits + date.toISOString().slice(4, 10);
}

/** Formats microseconds since midnight, with six fractional digits unless they are zero. */
export function timeText(micros: number): string {
  const seconds = new Date(micros / 1_000).toISOString().slice(11, 19);
  const fraction = micros % 1_000_000;
  return fraction ? `${seconds}.${String(fraction).padStart(6, "0")}` : seconds;
}

/** Returns the microseconds since midnight of a string such as `09:30`, and any other cell unchanged. */
export function timeMicros(cell: unknown): unknown {
  const parts = /^(\d\d):(\d\d)(?::(\d\d(?:\.\d+)?))?$/.exec(String(cell));
  if (!parts) return cell;
  const [, hours, minutes, seconds = 0] = parts;
  const whole = Number(hours) * 3_600 + Number(minutes) * 60;
  return Math.round((whole + Number(seconds)) * 1_000_000);
}
