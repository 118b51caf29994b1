import { Plus, X } from "lucide-react";
import { type ReactNode, useId, useState } from "react";
import { useLocation } from "wouter";
import { Button } from "~/components/button";
import { CheckField, SelectField, TextField } from "~/components/fields";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { tablePath, useCatalog } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { useConnection } from "~/lib/session-context";
import { identifier, tableName } from "~/lib/sql-text";
import {
  ColumnFields,
  type ColumnForm,
  definition,
  NEW_COLUMN,
} from "./column-fields";
import {
  ForeignKeyFields,
  type ForeignKeyForm,
  references,
} from "./foreign-key-fields";
import { guessType, toSnakeCase } from "./import/infer-schema";
import type { ParsedFile } from "./import/read-file";
import {
  changedOptions,
  DEFAULT_OPTIONS,
  OptionFields,
  type Options,
} from "./table-options";

const TABLE_TYPES: Record<string, string> = {
  USER: "Each user sees only their own rows.",
  SHARED: "One set of rows, shared by all users.",
  STREAM: "Short-lived events that expire automatically.",
};

interface TableForm extends Options {
  namespace: string;
  name: string;
  kind: string;
  columns: (ColumnForm & ForeignKeyForm & { number: number; isKey: boolean })[];
}

function firstForm(file?: ParsedFile): TableForm {
  const columns = file?.headers.map((header, index) => ({
    ...NEW_COLUMN,
    name: toSnakeCase(header),
    type: guessType(file, index),
  })) ?? [NEW_COLUMN];
  if (!columns.some(({ name }) => name === "id"))
    columns.unshift({
      name: "id",
      type: "BIGINT",
      fallback: "SNOWFLAKE_ID()",
      isRequired: true,
    });
  return {
    ...DEFAULT_OPTIONS,
    namespace: "default",
    name: toSnakeCase(file?.name.split(".")[0] ?? ""),
    kind: "USER",
    columns: columns.map((column, number) => ({
      ...column,
      number,
      isKey: column.name === "id",
    })),
  };
}

function createTable(form: TableForm, namespaces: string[]): string {
  const namespace = required(form.namespace, "a namespace");
  const name = tableName(
    namespace,
    required(form.name, "a name for the table"),
  );
  const lines = form.columns.map(
    (column) => definition(column) + references(column),
  );
  const key = form.columns
    .filter(({ isKey }) => isKey)
    .map(({ name }) => identifier(name.trim()));
  if (key.length > 0) lines.push(`PRIMARY KEY (${key.join(", ")})`);
  const options = changedOptions(form.kind, form, DEFAULT_OPTIONS);
  const first = namespaces.includes(namespace)
    ? ""
    : `CREATE NAMESPACE IF NOT EXISTS ${identifier(namespace)};\n`;
  return `${first}CREATE ${form.kind} TABLE ${name} (\n  ${lines.join(",\n  ")}\n)${options && ` WITH (${options})`}`;
}

/** The dialog that creates a table. If a file is given, the form is prefilled with the file's columns. */
export function CreateTableDialog({
  file,
  onCreated,
  onClose,
}: Closable & { file?: ParsedFile; onCreated: () => void }): ReactNode {
  const [first] = useState(() => firstForm(file));
  const { values, bind, set, discard } = useForm(
    `new-table/${file?.name ?? ""}`,
    first,
  );
  const { columns, kind } = values;
  const [, navigate] = useLocation();
  const list = useId();
  const known = (useCatalog().data ?? [])
    .filter(({ isBuiltIn }) => !isBuiltIn)
    .map(({ name }) => name);
  const mayAddNamespace = useConnection().isAtLeast("dba");
  const done = () => {
    discard();
    navigate(
      tablePath({
        namespace: values.namespace.trim(),
        name: values.name.trim(),
      }),
    );
    onCreated();
  };
  return (
    <StatementDialog
      look="wide"
      title={file ? `New table for ${file.name}` : "New table"}
      action="Create table"
      sql={() =>
        createTable(values, mayAddNamespace ? known : [values.namespace.trim()])
      }
      onDone={done}
      onClose={onClose}
    >
      <div className="side-by-side">
        <TextField label="Table name" {...bind("name")} />
        <TextField label="Namespace" list={list} {...bind("namespace")} />
        <datalist id={list}>
          {known.map((name) => (
            <option key={name} value={name} />
          ))}
        </datalist>
        <SelectField
          label="Table type"
          hint={TABLE_TYPES[kind]}
          options={Object.keys(TABLE_TYPES)}
          {...bind("kind")}
        />
      </div>
      <h3>Columns</h3>
      {columns.map((column, index) => {
        const change = (changes: Partial<typeof column>) =>
          set({ columns: columns.with(index, { ...column, ...changes }) });
        return (
          <fieldset
            key={column.number}
            className="column-fields"
            aria-label={`Column ${index + 1}`}
          >
            <ColumnFields compact column={column} onChange={change} />
            <CheckField
              label="Key"
              value={column.isKey}
              onChange={(isKey) => change({ isKey })}
            />
            <ForeignKeyFields kind={kind} value={column} onChange={change} />
            <Button
              look="quiet"
              icon={X}
              label={`Remove column ${index + 1}`}
              onClick={() => set({ columns: columns.toSpliced(index, 1) })}
            />
          </fieldset>
        );
      })}
      <div>
        <Button
          icon={Plus}
          onClick={() =>
            set({
              columns: [
                ...columns,
                {
                  ...NEW_COLUMN,
                  isKey: false,
                  number: (columns.at(-1)?.number ?? 0) + 1,
                },
              ],
            })
          }
        >
          Add column
        </Button>
      </div>
      <OptionFields kind={kind} bind={bind} />
    </StatementDialog>
  );
}
