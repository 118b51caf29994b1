import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { JobButton, Jobs } from "~/components/jobs";
import { List } from "~/components/list";
import {
  Badge,
  PageHeader,
  Section,
  type Tone,
} from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { useDialog } from "~/components/use-dialog";
import { type BackupPeriod, coveredPeriods } from "~/lib/backups";
import { bytes, formatDateTime } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { DestinationDialog, useDestination } from "./destination";

interface Backup extends BackupPeriod {
  backup_id: string;
  status: string;
  scheduled: boolean | null;
  bytes: string | null;
  copied_bytes: string | null;
}

const TONES: Record<string, Tone> = {
  complete: "good",
  incomplete: "warning",
  damaged: "bad",
};

const sizeOf = (size: string | null): string =>
  size === null ? "–" : bytes(size);

function Backups({ destination }: { destination: string }): ReactNode {
  // Each refresh reads the manifests, which costs requests in a bucket.
  const backups = useRows<Backup>(`SHOW BACKUPS FROM ${destination}`, {
    everyMs: 15_000,
  });
  return (
    <Section
      title={`Backups in ${destination}`}
      actions={
        <JobButton
          verb="Back up"
          subject="the database"
          sql={`BACKUP DATABASE TO ${destination}`}
        />
      }
    >
      {backups.data && <p className="none">{coveredPeriods(backups.data)}</p>}
      <QueryContent query={backups}>
        {(items) => (
          <List
            label="Backups"
            items={items}
            keyOf={(backup) => backup.backup_id}
            empty="There are no backups here yet. Choose Back up to take the first one."
            columns={{
              backup: (backup) => <code>{backup.backup_id}</code>,
              status: ({ status }) => (
                <Badge tone={TONES[status]}>{status}</Badge>
              ),
              created: (backup) => formatDateTime(backup.created_at),
              type: ({ scheduled }) =>
                scheduled === null ? "–" : scheduled ? "scheduled" : "manual",
              size: (backup) => sizeOf(backup.bytes),
              copied: (backup) => sizeOf(backup.copied_bytes),
            }}
          />
        )}
      </QueryContent>
    </Section>
  );
}

export function Page(): ReactNode {
  const [destination, setDestination] = useDestination();
  const { dialog, show, close } = useDialog();
  return (
    <>
      <PageHeader
        title="Backups"
        about="Consistent copies of the whole database, taken while it runs"
      >
        <Button
          onClick={() =>
            show(
              <DestinationDialog onChoose={setDestination} onClose={close} />,
            )
          }
        >
          Choose destination
        </Button>
      </PageHeader>
      <div className="content">
        {destination ? (
          <Backups key={destination} destination={destination} />
        ) : (
          <Section title="Destination">
            <p className="none">
              Choose a destination, or set backup.directory or backup.storage to
              schedule backups.
            </p>
          </Section>
        )}
        <Jobs
          types={["backup", "restore"]}
          empty="No backup or restore has run since the server started."
        />
      </div>
      {dialog}
    </>
  );
}
