// The fields of "New table" that give a column a foreign key.
import type { ReactNode } from "react";
import { SelectField } from "~/components/fields";
import { applicationTables, useCatalog } from "~/lib/catalog";
import { useRows } from "~/lib/query-hooks";
import { identifier } from "~/lib/sql-text";
import type { Constraint } from "./constraints";

const NONE = "No foreign key";
const ACTIONS = [
  "ON DELETE RESTRICT",
  "ON DELETE CASCADE",
  "ON DELETE SET NULL",
];

export interface ForeignKeyForm {
  /** The referenced table, quoted for use in SQL. */
  parent?: string;
  onDelete?: string;
}

export function references({
  parent,
  onDelete = ACTIONS[0],
}: ForeignKeyForm): string {
  return parent ? ` REFERENCES ${parent} ${onDelete}` : "";
}

/** Offers the tables of the same type whose primary key has one column. Choosing one sets the column's type. */
export function ForeignKeyFields({
  kind,
  value: { parent, onDelete = ACTIONS[0] },
  onChange,
}: {
  kind: string;
  value: ForeignKeyForm;
  onChange: (changes: ForeignKeyForm & { type?: string }) => void;
}): ReactNode {
  const keys = useRows<Constraint>(
    "SELECT * FROM system.constraints WHERE constraint_type = 'PRIMARY KEY'",
  ).data;
  const keyOf = new Map(
    keys?.map((key) => [
      `${key.namespace_id}.${key.table_name}`,
      key.column_names,
    ]),
  );
  const catalog = useCatalog().data;
  const types = new Map<string, string>();
  for (const table of applicationTables(catalog)) {
    const key = keyOf.get(`${table.namespace}.${table.name}`);
    const column = table.columns.find(
      ({ name }) => name === key || identifier(name) === key,
    );
    if (column && table.kind === kind && kind !== "STREAM")
      types.set(table.id, column.type);
  }
  if (types.size === 0 && !parent) return null;
  return (
    <>
      <SelectField
        compact
        label="References"
        options={[...new Set([NONE, ...types.keys(), parent ?? NONE])]}
        value={parent ?? NONE}
        onChange={(id) =>
          onChange(
            types.has(id)
              ? { parent: id, type: types.get(id) }
              : { parent: undefined },
          )
        }
      />
      {parent && (
        <SelectField
          compact
          label="On delete"
          options={ACTIONS}
          value={onDelete ?? ""}
          onChange={(onDelete) => onChange({ onDelete })}
        />
      )}
    </>
  );
}
