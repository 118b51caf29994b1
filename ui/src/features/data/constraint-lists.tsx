// Shows a table's constraints, and the foreign keys that reference the table.
import type { ReactNode } from "react";
import { Link } from "wouter";
import { List } from "~/components/list";
import { Badge, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { type Table, tablePath } from "~/lib/catalog";
import {
  type Constraint,
  parentOf,
  type TableName,
  useConstraints,
  useReachedReferences,
  useReferences,
} from "./constraints";

export function ConstraintLists({ table }: { table: Table }): ReactNode {
  const constraints = useConstraints(table);
  const references = useReferences(table).data ?? [];
  return (
    <>
      <Section title="Constraints">
        <QueryContent query={constraints}>
          {(constraints) => (
            <List
              label="Constraints"
              items={constraints}
              keyOf={(constraint) => constraint.constraint_name}
              empty="No constraints."
              columns={{
                name: (one) => <strong>{one.constraint_name}</strong>,
                type: (one) => (
                  <Badge>{one.constraint_type.toLowerCase()}</Badge>
                ),
                definition: (one) => <code>{one.definition}</code>,
                references: (one) => <TableLink table={parentOf(one)} />,
              }}
            />
          )}
        </QueryContent>
      </Section>
      {references.length > 0 && (
        <Section title="Referenced by">
          <List
            label="Referenced by"
            items={references}
            keyOf={(one) => `${childName(one)}.${one.constraint_name}`}
            empty="No references."
            columns={{
              table: ({ namespace_id: namespace, table_name: name }) => (
                <TableLink table={{ namespace, name }} />
              ),
              name: (one) => <strong>{one.constraint_name}</strong>,
              definition: (one) => <code>{one.definition}</code>,
            }}
          />
        </Section>
      )}
    </>
  );
}

/** Warns that deleting rows of a table also changes the rows that reference them. */
export function CascadeWarning({ table }: { table: Table }): ReactNode {
  const references = useReachedReferences(table);
  const warning = (action: string, effect: string) => {
    const children = references
      .filter(({ on_delete }) => on_delete === action)
      .map(childName);
    return (
      children.length > 0 && (
        <p>
          This also {effect} {[...new Set(children)].join(", ")}.
        </p>
      )
    );
  };
  return (
    <>
      {warning("CASCADE", "deletes the referencing rows in")}
      {warning("SET NULL", "sets the references to NULL in")}
    </>
  );
}

function childName({ namespace_id, table_name }: Constraint): string {
  return `${namespace_id}.${table_name}`;
}

function TableLink({ table }: { table: TableName | undefined }): ReactNode {
  if (!table) return "–";
  return (
    <Link href={tablePath(table)}>
      {table.namespace}.{table.name}
    </Link>
  );
}
