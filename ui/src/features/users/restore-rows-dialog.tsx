// The dialog that returns one user's rows to a time that the continuous backups cover. A dry run precedes the restore.
import { useMutation } from "@tanstack/react-query";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { CheckField, TextField } from "~/components/fields";
import { List } from "~/components/list";
import { ErrorBox, QueryContent } from "~/components/placeholders";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { type BackupPeriod, coveredPeriods } from "~/lib/backups";
import { count } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { quoted, quotedName } from "~/lib/sql-text";

const COUNTS = ["inserted", "updated", "deleted"] as const;

/** A row of `RESTORE USER … DRY RUN`. A skipped table has no counts. */
type TableChanges = { table_name: string } & Record<
  (typeof COUNTS)[number] | "skipped" | "warning",
  string | null
>;

export function RestoreRowsDialog({
  user,
  label,
  destination,
  onClose,
}: Closable & Record<"user" | "label" | "destination", string>): ReactNode {
  const { client } = useConnection();
  const [time, setTime] = useState("");
  const [omitted, setOmitted] = useState<string[]>([]);
  const backups = useRows<BackupPeriod>(`SHOW BACKUPS FROM ${destination}`);
  const restore = () =>
    `RESTORE USER ${quoted(user)} FROM ${destination} AT ${quoted(required(time, "a time"))}`;
  // A dry run copies the backup, so it must not be refetched as a query is.
  const preview = useMutation({
    mutationFn: async () =>
      (await client.query(`${restore()} DRY RUN`))
        .rows<TableChanges>()
        .filter((table) => COUNTS.some((name) => table[name] !== "0")),
  });
  const isChosen = (table: TableChanges) =>
    table.skipped === null && !omitted.includes(table.table_name);
  const sql = () => {
    const statement = restore();
    if (!preview.data) throw new Error("Preview the changes first.");
    const tables = preview.data.filter(isChosen);
    if (tables.length === 0) throw new Error("No table is selected.");
    return `${statement} TABLES (${tables.map((table) => quotedName(table.table_name)).join(", ")})`;
  };
  const countOf = (name: (typeof COUNTS)[number]) => (table: TableChanges) =>
    table[name] === null ? "" : count(table[name]);
  return (
    <StatementDialog
      title={`Restore the rows of ${label}`}
      action="Restore rows"
      isDangerous
      look="wide"
      sql={sql}
      onClose={onClose}
    >
      <p>
        The user's rows of the tables that you select return to their state at
        that time. Later changes to those tables are undone.
      </p>
      <QueryContent query={backups}>
        {(items) => <p className="muted">{coveredPeriods(items)}</p>}
      </QueryContent>
      <TextField
        label="Time"
        hint="In UTC, such as 2026-01-31 18:30:00."
        value={time}
        onChange={(text) => {
          setTime(text);
          preview.reset();
        }}
      />
      <div>
        <Button
          aria-busy={preview.isPending}
          onClick={() => preview.isPending || preview.mutate()}
        >
          Preview changes
        </Button>
      </div>
      <ErrorBox error={preview.error} />
      {preview.data && (
        <List
          label="Rows that the restore changes"
          items={preview.data}
          keyOf={(table) => `${table.table_name} ${table.skipped}`}
          empty="The user's rows have not changed since that time. Try an earlier time."
          columns={{
            table: (table) => (
              <CheckField
                label={table.table_name}
                value={isChosen(table)}
                disabled={table.skipped !== null}
                onChange={(isChecked) =>
                  setOmitted(
                    isChecked
                      ? omitted.filter((name) => name !== table.table_name)
                      : [...omitted, table.table_name],
                  )
                }
              />
            ),
            "to insert": countOf("inserted"),
            "to update": countOf("updated"),
            "to delete": countOf("deleted"),
            note: ({ skipped, warning }) =>
              skipped === null ? warning : `skipped: ${skipped}`,
          }}
        />
      )}
    </StatementDialog>
  );
}
