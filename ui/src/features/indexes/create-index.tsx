import { Plus, X } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { CheckField, SelectField, TextField } from "~/components/fields";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { applicationTables, useCatalog } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { identifier } from "~/lib/sql-text";

interface IndexColumn {
  name: string;
  isDescending: boolean;
}

const NOT_INDEXABLE = /^(JSON|EMBEDDING)/;

export function CreateIndexDialog({ onClose }: Closable): ReactNode {
  const { values, bind, set, discard } = useForm("new-index", {
    table: "",
    columns: [] as IndexColumn[],
    isUnique: false,
    name: "",
  });
  const catalog = useCatalog();
  const tables = applicationTables(catalog.data).filter(
    ({ kind }) => kind === "USER" || kind === "SHARED",
  );
  const table = tables.find(({ id }) => id === values.table) ?? tables[0];
  const names = (table?.columns ?? [])
    .filter(({ type }) => !NOT_INDEXABLE.test(type))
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
    const name = values.name.trim();
    const list = columns.map(
      ({ name, isDescending }) =>
        `${identifier(name)}${isDescending ? " DESC" : ""}`,
    );
    return `CREATE ${values.isUnique ? "UNIQUE " : ""}INDEX ${name && `${identifier(name)} `}ON ${table.id} (${list.join(", ")})`;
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
          <div className="spread">
            <CheckField
              label="Descending"
              value={column.isDescending}
              onChange={(isDescending) =>
                setColumns(columns.with(position, { ...column, isDescending }))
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
        </div>
      ))}
      <div className="spread">
        <Button
          icon={Plus}
          disabled={!unused}
          onClick={() => unused && setColumns([...columns, ascending(unused)])}
        >
          Add column
        </Button>
        <CheckField
          label={table?.kind === "USER" ? "Unique per user" : "Unique"}
          {...bind("isUnique")}
        />
      </div>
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
