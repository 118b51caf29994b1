// The place that holds the backups. A destination is the SQL after `BACKUP DATABASE TO`: `'/path'` or `STORAGE name`.
import type { ReactNode, SubmitEvent } from "react";
import { Button } from "~/components/button";
import { Dialog } from "~/components/dialog";
import { SelectField, TextField } from "~/components/fields";
import type { Closable } from "~/components/statement-dialog";
import { inStorage, useScheduledDestination } from "~/lib/backups";
import { useDraft, useForm } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";

const DIRECTORY = "A directory on the server";

/** Returns the destination that the user chose last, or else that of the schedule, and a function that changes it. */
export function useDestination(): [
  string | undefined,
  (destination: string) => void,
] {
  const [chosen, choose] = useDraft("backups/destination", "");
  const scheduled = useScheduledDestination();
  return [chosen || scheduled, choose];
}

export function DestinationDialog({
  onChoose,
  onClose,
}: Closable & { onChoose: (destination: string) => void }): ReactNode {
  const storages = useRows<{ storage_id: string }>("SHOW STORAGES");
  const { values, bind } = useForm("backups/form", {
    place: DIRECTORY,
    path: "",
  });
  // The storage `local` is part of the data directory, and would be lost with it.
  const names = (storages.data ?? [])
    .map((one) => one.storage_id)
    .filter((name) => name !== "local");
  const isDirectory = !names.includes(values.place);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    onChoose(
      isDirectory ? quoted(values.path.trim()) : inStorage(values.place),
    );
    onClose();
  };
  return (
    <Dialog title="Backup destination" onClose={onClose}>
      <form onSubmit={submit}>
        <SelectField
          label="Storage"
          options={[DIRECTORY, ...names]}
          {...bind("place")}
        />
        {isDirectory && (
          <TextField
            label="Directory"
            hint="An absolute path outside the data directory. In a cluster, the leader writes to it."
            required
            pattern="\s*/.*"
            {...bind("path")}
          />
        )}
        <footer>
          <Button onClick={onClose}>Cancel</Button>
          <Button type="submit" look="primary">
            Show backups
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}
