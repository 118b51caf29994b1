// Finds query parameters (`$1`, `$2`, …) and parses the values that the user types for them.

/** A query and its unparsed parameter values. */
export interface QueryText {
  sql: string;
  params: string[];
  /** The user to run the query as, as typed. If it is missing or blank, the query runs as the signed-in user. */
  asUser?: string;
  /** If this is set, the result is shown as a chart. */
  chart?: ChartSettings;
}

/** The columns that the user has chosen for a chart. */
export type ChartSettings = Partial<Record<"x" | "y" | "split", string>>;

/** More fields would not fit on the screen. Beyond this limit, the server reports the missing parameter. */
const FIELDS_MAX = 100;

/** A regular expression source that matches any string literal or quoted identifier. It needs the `s` flag. */
export const QUOTED_TEXT =
  /\b[eE]'(?:\\.|[^'\\])*'?|'[^']*'?|"[^"]*"?|(\$(?:[A-Za-z_]\w*)?\$).*?(?:\1|$)/
    .source;

/** Matches parameters. It also matches strings, quoted identifiers and comments, so that their contents are skipped. */
const TOKENS = new RegExp(
  String.raw`${QUOTED_TEXT}|--[^\n\r]*|/\*.*?(?:\*/|$)|\$(\d+)`,
  "gs",
);

export function parameterCount(sql: string): number {
  let highest = 0;
  for (const [, , number] of sql.matchAll(TOKENS))
    highest = Math.max(highest, Number(number ?? 0));
  return Math.min(highest, FIELDS_MAX);
}

/**
 * Parses a typed value as JSON, or as a SQL string if it is in single quotes. Anything else is a string, including a
 * number that JavaScript would round.
 */
export function parameterValue(typed: string): unknown {
  if (/^'.*'$/s.test(typed)) return typed.slice(1, -1).replaceAll("''", "'");
  if (/^(null|true|false)$/i.test(typed))
    return JSON.parse(typed.toLowerCase());
  if (typed.startsWith("{")) return typed;
  try {
    return JSON.parse(
      typed.replace(/"(?:\\.|[^"\\])*"|(-?\d[\d.]{15,})/g, (piece, long) =>
        long ? `"${long}"` : piece,
      ),
    );
  } catch {
    return typed;
  }
}

/** Returns the text that {@link parameterValue} parses to this value. */
export function parameterText(value: unknown): string {
  return typeof value === "string" && parameterValue(value) === value
    ? value
    : JSON.stringify(value);
}

/** Returns the user that a query impersonates, or an empty string. */
export function impersonatedUser({ asUser }: QueryText): string {
  return asUser?.trim() ?? "";
}

export function parameterValues({ sql, params }: QueryText): unknown[] {
  return Array.from({ length: parameterCount(sql) }, (_, index) =>
    parameterValue(params[index] ?? ""),
  );
}
