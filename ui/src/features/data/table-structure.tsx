import { Pencil, Plus, Settings2, Trash2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { Button } from "~/components/button";
import { TextField } from "~/components/fields";
import { List } from "~/components/list";
import { Badge, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import type { Table } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { identifier } from "~/lib/sql-text";
import {
  ColumnFields,
  type ColumnForm,
  definition,
  NEW_COLUMN,
} from "./column-fields";
import { ConstraintLists } from "./constraint-lists";
import type { Column } from "./row-statements";
import {
  changedOptions,
  DEFAULT_OPTIONS,
  OptionFields,
  type Options,
} from "./table-options";

type Props = Closable & { table: Table };

export function Structure({
  table,
  columns,
}: {
  table: Table;
  columns: Column[];
}): ReactNode {
  const mayAlter =
    useConnection().isAtLeast("dba") && !table.kind.endsWith("VIEW");
  const { dialog, show, close } = useDialog();
  const props = { table, onClose: close };
  return (
    <div className="content">
      <Section
        title="Columns"
        actions={
          mayAlter && (
            <div className="actions">
              <Button
                icon={Plus}
                onClick={() => show(<ColumnDialog {...props} />)}
              >
                Add column
              </Button>
              <Button
                icon={Settings2}
                onClick={() => show(<OptionsDialog {...props} />)}
              >
                Options
              </Button>
              <Button
                icon={Trash2}
                onClick={() => show(<DropDialog {...props} />)}
              >
                Drop table
              </Button>
            </div>
          )
        }
      >
        <List
          label="Columns"
          items={columns}
          keyOf={(column) => column.column_name}
          empty="No columns."
          columns={{
            name: (column) => <strong>{column.column_name}</strong>,
            type: (column) => <code>{column.data_type}</code>,
            default: (column) => <code>{column.default_value ?? "–"}</code>,
            constraint: ({ primary_key, nullable }) =>
              primary_key ? (
                <Badge tone="good">primary key</Badge>
              ) : nullable ? (
                "–"
              ) : (
                <Badge>not null</Badge>
              ),
          }}
          actions={
            mayAlter &&
            ((column) => (
              <>
                <Button
                  look="quiet"
                  icon={Pencil}
                  label={`Change ${column.column_name}`}
                  onClick={() =>
                    show(<ColumnDialog {...props} column={column} />)
                  }
                />
                <Button
                  look="quiet"
                  icon={Trash2}
                  label={`Drop ${column.column_name}`}
                  disabled={column.primary_key}
                  onClick={() =>
                    show(<DropDialog {...props} column={column.column_name} />)
                  }
                />
              </>
            ))
          }
        />
      </Section>
      {!table.kind.endsWith("VIEW") && <ConstraintLists table={table} />}
      {dialog}
    </div>
  );
}

/** Returns the ALTER TABLE actions for a column. The rename comes last, so the form stays valid if a step fails. */
function alterations(before: ColumnForm, after: ColumnForm): string[] {
  const name = identifier(before.name);
  const steps = [
    after.type !== before.type &&
      `MODIFY COLUMN ${name} ${required(after.type, "a type")}`,
    after.fallback !== before.fallback &&
      `ALTER COLUMN ${name} ${after.fallback.trim() ? `SET DEFAULT ${after.fallback}` : "DROP DEFAULT"}`,
    after.isRequired !== before.isRequired &&
      `ALTER COLUMN ${name} ${after.isRequired ? "SET" : "DROP"} NOT NULL`,
    after.name !== before.name &&
      `RENAME COLUMN ${name} TO ${identifier(required(after.name, "a name"))}`,
  ].filter((step) => step !== false);
  if (steps.length === 0) throw new Error("No changes yet.");
  return steps;
}

function ColumnDialog({
  table,
  column,
  onClose,
}: Props & { column?: Column }): ReactNode {
  const before = column && {
    name: column.column_name,
    type: column.data_type,
    fallback: column.default_value ?? "",
    isRequired: !column.nullable,
  };
  const { values, set, discard } = useForm(
    `column/${table.id}/${before?.name ?? ""}`,
    before ?? NEW_COLUMN,
  );
  const sql = () =>
    (before
      ? alterations(before, values)
      : [`ADD COLUMN ${definition(values)}`]
    )
      .map((step) => `ALTER TABLE ${table.id} ${step}`)
      .join(";\n");
  return (
    <StatementDialog
      title={before ? `Change ${before.name}` : "Add column"}
      action="Alter table"
      sql={sql}
      onDone={discard}
      onClose={onClose}
    >
      <ColumnFields column={values} onChange={set} />
    </StatementDialog>
  );
}

function OptionsDialog({ table, onClose }: Props): ReactNode {
  const stored = useRows<{ options: string }>(
    "SELECT options FROM system.tables WHERE namespace_id = $1 AND table_name = $2",
    { params: [table.namespace, table.name] },
  );
  const before: Options = {
    ...DEFAULT_OPTIONS,
    ...JSON.parse(stored.data?.[0]?.options ?? "{}", (name, value) =>
      name ? String(value ?? "") : value,
    ),
  };
  const { values, bind, discard } = useForm(`options/${table.id}`, before);
  return (
    <StatementDialog
      title={`Options for ${table.id}`}
      action="Alter table"
      onDone={discard}
      onClose={onClose}
      sql={() =>
        `ALTER TABLE ${table.id} SET TBLPROPERTIES (${required(changedOptions(table.kind, values, before), "a change")})`
      }
    >
      <QueryContent query={stored}>
        {() => <OptionFields kind={table.kind} bind={bind} />}
      </QueryContent>
    </StatementDialog>
  );
}

function DropDialog({
  table,
  column,
  onClose,
}: Props & { column?: string }): ReactNode {
  const [typed, setTyped] = useState("");
  const [, navigate] = useLocation();
  const name = column ?? table.name;
  const sql = () => {
    if (typed.trim() !== name) throw new Error(`Type ${name} to confirm.`);
    return column
      ? `ALTER TABLE ${table.id} DROP COLUMN ${identifier(column)}`
      : `DROP TABLE ${table.id}`;
  };
  return (
    <StatementDialog
      title={`Drop ${name}`}
      action="Drop"
      isDangerous
      sql={sql}
      onDone={() => column ?? navigate("/data")}
      onClose={onClose}
    >
      <TextField
        label="Name to confirm"
        hint="This removes the data of all users and cannot be undone."
        value={typed}
        onChange={setTyped}
      />
    </StatementDialog>
  );
}
