// Loads a table's constraints, and resolves the row that a foreign key references.
import type { UseQueryResult } from "@tanstack/react-query";
import { useLocation } from "wouter";
import type { CellLink } from "~/components/grid/grid";
import { type Table, tablePath } from "~/lib/catalog";
import {
  type Cells,
  cellText,
  type RowSet,
  typeName,
} from "~/lib/format-cells";
import { useReplaceDraft } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { identifier, literal, tableName } from "~/lib/sql-text";
import type { Target } from "./row-statements";

/** A row of `system.constraints`. The referenced table is NULL unless it is the visible parent of a foreign key. */
export interface Constraint {
  namespace_id: string;
  table_name: string;
  constraint_name: string;
  constraint_type: "PRIMARY KEY" | "UNIQUE" | "CHECK" | "FOREIGN KEY";
  column_names: string;
  definition: string;
  referenced_namespace_id: string | null;
  referenced_table_name: string | null;
  referenced_column_names: string | null;
  on_delete: string | null;
}

export type TableName = Pick<Table, "namespace" | "name">;

/** Returns the constraints of a table, with the primary key first. */
export function useConstraints(table: Table): UseQueryResult<Constraint[]> {
  return useRows<Constraint>(
    "SELECT * FROM system.constraints WHERE namespace_id = $1 AND table_name = $2 ORDER BY constraint_type <> 'PRIMARY KEY', constraint_name",
    { params: [table.namespace, table.name] },
  );
}

/** Returns the foreign keys that reference a table. */
export function useReferences(table: Table): UseQueryResult<Constraint[]> {
  return useRows<Constraint>(
    "SELECT * FROM system.constraints WHERE referenced_namespace_id = $1 AND referenced_table_name = $2 ORDER BY namespace_id, table_name, constraint_name",
    { params: [table.namespace, table.name] },
  );
}

/** Returns the foreign keys that a delete from a table reaches, also through cascades. */
export function useReachedReferences(table: Table): Constraint[] {
  const all = useRows<Constraint>(
    "SELECT * FROM system.constraints WHERE referenced_table_name IS NOT NULL ORDER BY namespace_id, table_name, constraint_name",
  ).data;
  const to = (namespace: string, name: string) =>
    (all ?? []).filter(
      (key) =>
        key.referenced_namespace_id === namespace &&
        key.referenced_table_name === name,
    );
  const reached = new Set(to(table.namespace, table.name));
  // The loop also visits the keys that it adds.
  for (const { on_delete, namespace_id, table_name } of reached)
    if (on_delete === "CASCADE")
      for (const key of to(namespace_id, table_name)) reached.add(key);
  return [...reached];
}

export function parentOf(constraint: Constraint): TableName | undefined {
  const { referenced_namespace_id: namespace, referenced_table_name: name } =
    constraint;
  return namespace && name ? { namespace, name } : undefined;
}

/** Returns the name of the draft that holds a table's filters, sort order and page. */
export function rowsDraft(tableId: string, asUser: string): string {
  return `rows/${tableId}/${asUser}`;
}

export interface ForeignKey {
  parent: TableName;
  columns: string[];
  referenced: string[];
}

/** Returns a function that finds a column's foreign key. Of several foreign keys, the narrowest applies. */
export function useForeignKeys(
  table: Table,
): (column: string) => ForeignKey | undefined {
  const keys = (useConstraints(table).data ?? [])
    .flatMap((constraint) => {
      const parent = parentOf(constraint);
      const columns = constraint.column_names.split(", ");
      const referenced = constraint.referenced_column_names?.split(", ") ?? [];
      return parent ? { parent, columns, referenced } : [];
    })
    .sort((a, b) => a.columns.length - b.columns.length);
  return (column) => keys.find(({ columns }) => columns.includes(column));
}

/** Returns a function that links a cell to the row that it references. */
export function useForeignKeyLinks(
  { table, asUser }: Target,
  { fields }: RowSet,
): (cells: Cells, column: number) => CellLink | undefined {
  const [, navigate] = useLocation();
  const replaceDraft = useReplaceDraft();
  const foreignKeyOf = useForeignKeys(table);
  return (cells, column) => {
    const key = foreignKeyOf(fields[column]?.name ?? "");
    if (!key) return undefined;
    const { parent, columns, referenced } = key;
    const conditions: string[] = [];
    for (const [position, name] of columns.entries()) {
      const field = fields.find((field) => field.name === name);
      const text = field ? cellText(cells[field.index], field.data_type) : null;
      // A foreign key that contains a NULL references no row.
      if (!field || text === null) return undefined;
      conditions.push(
        `${identifier(referenced[position] as string)} = ${literal(text, typeName(field.data_type))}`,
      );
    }
    const id = tableName(parent.namespace, parent.name);
    return {
      label: `Open the referenced row in ${id}`,
      follow() {
        replaceDraft(rowsDraft(id, asUser), { conditions });
        navigate(tablePath(parent));
      },
    };
  };
}
