// The dialog that returns one user's rows to a time that the continuous backups cover.
import { type ReactNode, useState } from "react";
import { TextField } from "~/components/fields";
import { QueryContent } from "~/components/placeholders";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { type BackupPeriod, coveredPeriods } from "~/lib/backups";
import { useRows } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";

export function RestoreRowsDialog({
  user,
  label,
  destination,
  onClose,
}: Closable & Record<"user" | "label" | "destination", string>): ReactNode {
  const [time, setTime] = useState("");
  const backups = useRows<BackupPeriod>(`SHOW BACKUPS FROM ${destination}`);
  return (
    <StatementDialog
      title={`Restore the rows of ${label}`}
      action="Restore rows"
      isDangerous
      sql={() =>
        `RESTORE USER ${quoted(user)} FROM ${destination} AT ${quoted(required(time, "a time"))}`
      }
      onClose={onClose}
    >
      <p>
        The user's rows of all USER tables return to their state at that time.
        Later changes are undone.
      </p>
      <QueryContent query={backups}>
        {(items) => <p className="muted">{coveredPeriods(items)}</p>}
      </QueryContent>
      <TextField
        label="Time"
        hint="In UTC, such as 2026-01-31 18:30:00."
        value={time}
        onChange={setTime}
      />
    </StatementDialog>
  );
}
