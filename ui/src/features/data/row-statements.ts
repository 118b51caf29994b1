// Builds the SQL statements that read and modify a table's rows.
import type { Table } from "~/lib/catalog";
import {
  type Cells,
  cellText,
  type RowSet,
  typeName,
} from "~/lib/format-cells";
import {
  executeAs,
  identifier,
  isTextType,
  literal,
  quoted,
} from "~/lib/sql-text";

/** A column definition, as returned by DESCRIBE. */
export interface Column {
  column_name: string;
  data_type: string;
  nullable: boolean;
  primary_key: boolean;
  default_value: string | null;
}

/** The table that statements operate on, and the user that they run as. */
export interface Target {
  table: Table;
  columns: Column[];
  /** The user to impersonate, or an empty string for the signed-in user. */
  asUser: string;
}

export const OPERATORS = [
  "=",
  "<>",
  "<",
  "<=",
  ">",
  ">=",
  "contains",
  "is null",
  "is not null",
] as const;

export interface Filter {
  column: string;
  operator: (typeof OPERATORS)[number];
  value: string;
}

export interface Order {
  column: string;
  direction: "ascending" | "descending";
}

export function withImpersonation({ asUser }: Target, sql: string): string {
  return executeAs(asUser, sql);
}

/** Returns a SQL literal like {@link literal}, but adds the column name to any error. */
export function valueFor(
  { column_name, data_type }: Column,
  text: string | null,
): string {
  try {
    return literal(text, data_type);
  } catch (error) {
    throw new Error(`${column_name}: ${(error as Error).message}`);
  }
}

export function condition(column: Column, { operator, value }: Filter): string {
  const name = identifier(column.column_name);
  if (operator.startsWith("is")) return `${name} ${operator.toUpperCase()}`;
  if (operator !== "contains")
    return `${name} ${operator} ${valueFor(column, value)}`;
  return `${isTextType(column.data_type) ? name : `CAST(${name} AS TEXT)`} ILIKE ${quoted(`%${value.replace(/[%_\\]/g, "\\$&")}%`)}`;
}

/** Returns the system column that identifies a row, if the table has no primary key or does not enforce it. */
export function systemKey({ table, columns }: Target): string[] {
  if (table.kind === "STREAM") return ["_seq"];
  return table.kind.endsWith("VIEW") ||
    columns.some((column) => column.primary_key)
    ? []
    : ["_row_id"];
}

/** Returns the columns that identify a row. */
function identity(target: Target): string[] {
  const system = systemKey(target);
  return system.length > 0
    ? system
    : target.columns
        .filter((column) => column.primary_key)
        .map((column) => column.column_name);
}

/** Builds a SELECT. Ties are broken by primary key, so that no row appears on two pages. */
export function select(
  target: Target,
  conditions: string[],
  order: Order | null,
  list = "*",
): string {
  const by = identity(target)
    .filter((name) => name !== order?.column)
    .map(identifier);
  if (order)
    by.unshift(
      identifier(order.column) +
        (order.direction === "descending" ? " DESC" : ""),
    );
  return [
    `SELECT ${[list, ...systemKey(target)].join(", ")} FROM ${target.table.id}`,
    conditions.length > 0 && `WHERE ${conditions.join(" AND ")}`,
    by.length > 0 && `ORDER BY ${by.join(", ")}`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** Returns a WHERE condition that matches only this row. */
export function rowCondition(
  target: Target,
  { fields }: RowSet,
  cells: Cells,
): string {
  const names = identity(target);
  return fields
    .filter(({ name }) => names.includes(name))
    .map(
      ({ name, index, data_type }) =>
        `${identifier(name)} = ${literal(cellText(cells[index], data_type), typeName(data_type))}`,
    )
    .join(" AND ");
}

export function insert(
  target: Target,
  columns: Column[],
  rows: string[][],
  { overridesIdentity = false } = {},
): string {
  const names = columns
    .map(({ column_name }) => identifier(column_name))
    .join(", ");
  return withImpersonation(
    target,
    `INSERT INTO ${target.table.id} (${names})${overridesIdentity ? " OVERRIDING SYSTEM VALUE" : ""}\nVALUES ${rows.map((values) => `(${values.join(", ")})`).join(",\n  ")}`,
  );
}

export function update(
  target: Target,
  row: string,
  column: Column,
  text: string | null,
): string {
  return withImpersonation(
    target,
    `UPDATE ${target.table.id}\nSET ${identifier(column.column_name)} = ${valueFor(column, text)}\nWHERE ${row}`,
  );
}

export function remove(target: Target, rows: string[]): string {
  return withImpersonation(
    target,
    `DELETE FROM ${target.table.id}\nWHERE ${rows.join("\n   OR ")}`,
  );
}
