// Builds INSERT, UPDATE, DELETE and CALL statements from objects, and validates and quotes names.
import { KalamError } from "./errors.js";
import type { Row } from "./types.js";

/** A statement and its parameters. */
export interface Statement {
  sql: string;
  params: unknown[];
}

/** Matches a table name such as `chat.messages`. Each part may be quoted. */
const TABLE =
  /^("[^"]+"|[\p{L}_][\p{L}\p{N}_$]*)(\.("[^"]+"|[\p{L}_][\p{L}\p{N}_$]*))?$/u;

/** Builds an INSERT. A column that is missing from a row, or `undefined`, gets its default. */
export function insertInto(table: string, rows: Row[]): Statement {
  const columns = [...new Set(rows.flatMap((row) => Object.keys(row)))].filter(
    isWritable,
  );
  if (columns.length === 0) throw invalid("there is nothing to insert");

  const params: unknown[] = [];
  const tuples = rows.map((row) => {
    const places = columns.map((name) =>
      Object.hasOwn(row, name) && row[name] !== undefined
        ? `$${params.push(row[name])}`
        : "DEFAULT",
    );
    return `(${places.join(", ")})`;
  });
  const names = columns.map(quoted).join(", ");
  return {
    sql: `INSERT INTO ${checkTableName(table)} (${names}) VALUES ${tuples.join(", ")} RETURNING *`,
    params,
  };
}

/** Builds an UPDATE. A column that is `undefined` in `set` is left unchanged. */
export function updateSet(table: string, where: Row, set: Row): Statement {
  const params: unknown[] = [];
  const pairs = Object.entries(set)
    .filter(([name, value]) => value !== undefined && isWritable(name))
    .map(([name, value]) => `${quoted(name)} = $${params.push(value)}`);
  if (pairs.length === 0) throw invalid("there is nothing to set");
  const filter = conditions(where, params);
  return {
    sql: `UPDATE ${checkTableName(table)} SET ${pairs.join(", ")} WHERE ${filter}`,
    params,
  };
}

/** Builds an UPDATE that appends to a column with `length` code points. Running it twice appends only once. */
export function appendTo(
  table: string,
  where: Row,
  column: string,
  suffix: string,
  length: number,
): Statement {
  const params: unknown[] = [suffix, length];
  const name = quoted(column);
  return {
    sql: `UPDATE ${checkTableName(table)} SET ${name} = ${name} || $1 WHERE length(${name}) = $2 AND ${conditions(where, params)}`,
    params,
  };
}

export function deleteFrom(table: string, where: Row): Statement {
  const params: unknown[] = [];
  const filter = conditions(where, params);
  return {
    sql: `DELETE FROM ${checkTableName(table)} WHERE ${filter}`,
    params,
  };
}

/** Builds a CALL. An `undefined` argument gets its default, unless a positional argument follows it. */
export function callRoutine(routine: string, args: object = []): Statement {
  if (!TABLE.test(routine))
    throw invalid(`\`${routine}\` is not a routine name`);
  if (Object(args) !== args)
    throw invalid("the arguments must be an object or an array");
  const params: unknown[] = Array.isArray(args) ? [...args] : [];
  while (params.length > 0 && params.at(-1) === undefined) params.pop();
  const places = Array.isArray(args)
    ? params.map((_, index) => `$${index + 1}`)
    : Object.entries(args)
        .filter(([, value]) => value !== undefined)
        .map(([name, value]) => `${quoted(name)} => $${params.push(value)}`);
  return { sql: `CALL ${routine}(${places.join(", ")})`, params };
}

/** Builds a condition such as `a = $1 AND b IS NULL`, and appends its values to `params`. */
export function conditions(where: Row, params: unknown[]): string {
  const entries = Object.entries(where);
  // An empty filter would match every row, which is too dangerous to allow by omission.
  if (entries.length === 0) throw invalid("`where` has no columns");
  return entries
    .map(([name, value]) =>
      value === null
        ? `${quoted(name)} IS NULL`
        : `${quoted(name)} = $${params.push(value)}`,
    )
    .join(" AND ");
}

/** Returns false for a system column, so that a row of a live query can be written back. */
export function isWritable(column: string): boolean {
  return column !== "_seq" && column !== "_row_id";
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** Prefixes an unqualified table name with the namespace. SQL sent over the WebSocket needs qualified names. */
export function qualified(
  table: string,
  namespace: string | undefined,
): string {
  return namespace === undefined || table.includes(".")
    ? table
    : `${quoted(namespace)}.${table}`;
}

/** Returns `table` if it is a valid table name, and throws otherwise. */
export function checkTableName(table: string): string {
  if (!TABLE.test(table)) throw invalid(`\`${table}\` is not a table name`);
  return table;
}

/** Returns the namespace and the name of a table as the server stores them: only a quoted part keeps its case. */
export function parseTableName(table: string, namespace = "default"): string[] {
  const [, first = "", , second] = TABLE.exec(checkTableName(table)) ?? [];
  const stored = (part: string) =>
    part.startsWith('"') ? part.slice(1, -1) : part.toLowerCase();
  return second ? [stored(first), stored(second)] : [namespace, stored(first)];
}

export function invalid(message: string): KalamError {
  return new KalamError({ code: "INVALID_INPUT", message });
}

/** Describes the type of an invalid argument. The value itself could be a secret. */
export function typeName(value: unknown): string {
  return value === null || value === undefined
    ? String(value)
    : `of type ${typeof value}`;
}

/** Rejects SQL that is not a string, which the core cannot read. */
export function checkSql(sql: string): void {
  if (typeof sql !== "string")
    throw invalid(`the SQL must be a string, but is ${typeName(sql)}`);
}
