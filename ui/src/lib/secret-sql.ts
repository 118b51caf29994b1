// Recognises SQL that can contain a password or another secret, which must not be stored.

const KEYWORD = /\b(?:password|credentials|secret|authorization|sink)\b/i;

/** A keyword, then everything from the next quote to the next line that ends with a semicolon. */
const SECRET_PART = new RegExp(
  String.raw`(${KEYWORD.source}[^';]*?)(?:'|\$[a-z_]*\$).*?(?=;[ \t\r]*(?:\n|$)|$)`,
  "gis",
);

export const mayHaveSecret = (sql: string): boolean => KEYWORD.test(sql);

/** Replaces the secret parts with `…`, which is a syntax error, so that the incomplete statement cannot run. */
export const withoutSecrets = (sql: string): string =>
  sql.replace(SECRET_PART, "$1…");
