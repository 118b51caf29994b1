// Quotes SQL identifiers and literals. To prevent SQL injection, user input and stored values must reach a statement
// through these functions or as parameters.

/** Reserved words, which must be quoted when used as identifiers. */
const RESERVED = new Set(
  `all and any array as asc between both by case cast check column concurrently constraint create cross current_catalog current_date
  current_schema current_time current_timestamp current_user default desc distinct else end except exists false fetch for foreign from full group having
  if in index inner intersect interval into is join key lateral left like limit localtime localtimestamp natural not null offset on only or order outer
  primary references returning right select session_user set some struct table then to top trim true union unique user using values when where window with`.split(
    /\s+/,
  ),
);

const NUMBER = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i;

export function identifier(name: string): string {
  return /^[a-z_][a-z0-9_]*$/.test(name) && !RESERVED.has(name)
    ? name
    : `"${name.replaceAll('"', '""')}"`;
}

export function quoted(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

export function isUuid(value: unknown): value is string {
  return (
    typeof value === "string" &&
    /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(value)
  );
}

export function isTextType(type: string): boolean {
  return /^(TEXT|VARCHAR)[^[]*$/.test(type);
}

/** Whether the type has an empty value that is not NULL. */
export function canBeEmpty(type: string): boolean {
  return isTextType(type) || type === "BYTES";
}

export function isNumberType(type: string): boolean {
  return /^(SMALLINT|INT|BIGINT|REAL|DOUBLE|DECIMAL)[^[]*$/.test(type);
}

/**
 * Converts text to a SQL literal of the given type, and throws if the text is invalid. Times, JSON and numeric ranges
 * are left for the server to validate.
 */
export function literal(text: string | null, type: string): string {
  if (text === null) return "NULL";
  if (isTextType(type)) return quoted(text);
  const bare = text.trim();
  const invalid = (expected: string) =>
    new Error(`“${bare.slice(0, 40)}” is not ${expected}`);
  if (isNumberType(type)) {
    if (NUMBER.test(bare))
      return type.endsWith("INT") ? bare.replace(/(?<=\d)\.0*$/, "") : bare;
    if (/^(NaN|-?Infinity)$/.test(bare)) return `CAST('${bare}' AS ${type})`;
    throw invalid("a number like 1234.5");
  }
  if (type === "BOOLEAN") {
    if (/^(true|t|yes|y|1)$/i.test(bare)) return "TRUE";
    if (/^(false|f|no|n|0)$/i.test(bare)) return "FALSE";
    throw invalid("true or false");
  }
  if (type === "BYTES") {
    const digits = bare.replace(/^[\\0]x/, "");
    if (digits.length % 2 === 0 && !/[^\da-f]/i.test(digits))
      return `X'${digits}'`;
    throw invalid("hexadecimal like \\x00ff");
  }
  return quoted(bare);
}

/** Wraps one statement so that it runs on behalf of `user`. An empty name means the signed-in user. */
export function executeAs(user: string, sql: string): string {
  return user ? `EXECUTE AS USER ${quoted(user)} (${sql})` : sql;
}

export function tableName(namespace: string, name: string): string {
  return `${namespace === "default" ? namespace : identifier(namespace)}.${identifier(name)}`;
}

/** Quotes the parts of `namespace.name`, neither of which can contain a dot. */
export function quotedName(qualified: string): string {
  const [namespace = "", name = ""] = qualified.split(".");
  return tableName(namespace, name);
}
