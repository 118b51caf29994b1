import { Plus, X } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { CheckField, SelectField, TextField } from "~/components/fields";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { applicationTables, useCatalog } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { identifier, quoted } from "~/lib/sql-text";

interface IndexColumn {
  name: string;
  isDescending: boolean;
}

/** The column types that each index method accepts. */
const COLUMN_TYPES = {
  btree: /^(?!JSON|EMBEDDING|FILE)/,
  fulltext: /^(TEXT|VARCHAR)/,
  vector: /^EMBEDDING/,
};
type Method = keyof typeof COLUMN_TYPES;

const LANGUAGES =
  `simple arabic danish dutch english finnish french german greek hungarian italian norwegian portuguese
  romanian russian spanish swedish tamil turkish`.split(/\s+/);

export function CreateIndexDialog({ onClose }: Closable): ReactNode {
  const { values, bind, set, discard } = useForm("new-index", {
    table: "",
    method: "btree" as Method,
    language: "simple",
    columns: [] as IndexColumn[],
    isUnique: false,
    name: "",
  });
  const { method } = values;
  const isOrdered = method === "btree";
  const catalog = useCatalog();
  const tables = applicationTables(catalog.data).filter(
    ({ kind }) => kind === "USER" || kind === "SHARED",
  );
  const table = tables.find(({ id }) => id === values.table) ?? tables[0];
  const names = (table?.columns ?? [])
    .filter(({ type }) => COLUMN_TYPES[method].test(type))
    .map(({ name }) => name);
  // A column of the draft may have been dropped since.
  const chosen = values.columns.filter(({ name }) => names.includes(name));
  const columns = chosen.length > 0 ? chosen : names.slice(0, 1).map(ascending);
  const unused = names.find((name) =>
    columns.every((column) => column.name !== name),
  );
  const setColumns = (columns: IndexColumn[]) =>
    set({ table: table?.id, columns });
  const sql = () => {
    if (!catalog.data) throw catalog.error ?? new Error("Loading the tables…");
    if (!table) throw new Error("Create a USER or SHARED table first.");
    if (columns.length === 0)
      throw new Error(`${table.id} has no column for a ${method} index.`);
    const name = values.name.trim();
    const list = columns.map(
      ({ name, isDescending }) =>
        `${identifier(name)}${isDescending ? " DESC" : ""}`,
    );
    return [
      values.isUnique ? "CREATE UNIQUE INDEX" : "CREATE INDEX",
      name && identifier(name),
      `ON ${table.id}`,
      !isOrdered && `USING ${method}`,
      `(${list.join(", ")})`,
      method === "fulltext" && `WITH (LANGUAGE = ${quoted(values.language)})`,
    ]
      .filter(Boolean)
      .join(" ");
  };
  return (
    <StatementDialog
      title="New index"
      action="Create index"
      sql={sql}
      onDone={discard}
      onClose={onClose}
    >
      <SelectField
        label="Table"
        options={tables.map(({ id }) => id)}
        value={table?.id ?? ""}
        onChange={(table) => set({ table, columns: [] })}
      />
      <SelectField
        label="Method"
        options={Object.keys(COLUMN_TYPES) as Method[]}
        value={method}
        onChange={(method) => set({ method, columns: [], isUnique: false })}
      />
      {columns.map((column, position) => (
        // biome-ignore lint/suspicious/noArrayIndexKey: a row keeps the focus when another column is chosen in it.
        <div key={position} className="side-by-side">
          <SelectField
            compact
            label={`Column ${position + 1}`}
            options={names}
            value={column.name}
            onChange={(name) =>
              setColumns(columns.with(position, { ...column, name }))
            }
          />
          {isOrdered && (
            <div className="spread">
              <CheckField
                label="Descending"
                value={column.isDescending}
                onChange={(isDescending) =>
                  setColumns(
                    columns.with(position, { ...column, isDescending }),
                  )
                }
              />
              <Button
                look="quiet"
                icon={X}
                label={`Remove column ${position + 1}`}
                disabled={columns.length === 1}
                onClick={() => setColumns(columns.toSpliced(position, 1))}
              />
            </div>
          )}
        </div>
      ))}
      {isOrdered && (
        <div className="spread">
          <Button
            icon={Plus}
            disabled={!unused}
            onClick={() =>
              unused && setColumns([...columns, ascending(unused)])
            }
          >
            Add column
          </Button>
          <CheckField
            label={table?.kind === "USER" ? "Unique per user" : "Unique"}
            {...bind("isUnique")}
          />
        </div>
      )}
      {method === "fulltext" && (
        <SelectField
          label="Language"
          options={LANGUAGES}
          {...bind("language")}
        />
      )}
      <TextField
        label="Name"
        placeholder="Optional"
        hint="The index is built in the background. The build continues if you close this dialog."
        {...bind("name")}
      />
    </StatementDialog>
  );
}

function ascending(name: string): IndexColumn {
  return { name, isDescending: false };
}
