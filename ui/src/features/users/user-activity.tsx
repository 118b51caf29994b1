// The dialog that leads from a user to their rows, sessions and failed statements.
import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { Button } from "~/components/button";
import { Dialog } from "~/components/dialog";
import { List } from "~/components/list";
import { QueryContent } from "~/components/placeholders";
import type { Closable } from "~/components/statement-dialog";
import { useScheduledDestination } from "~/lib/backups";
import { bytes } from "~/lib/format";
import { useReplaceDraft } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { executeAs, quoted } from "~/lib/sql-text";
import { useUserLabels } from "~/lib/user-names";
import { RestoreRowsDialog } from "./restore-rows-dialog";

type Usage = Record<
  "used_bytes" | "hot_bytes" | "cold_bytes" | "file_bytes",
  string
> & { quota_bytes: string | null };

export function UserActivity({
  user,
  onClose,
}: Closable & { user: string }): ReactNode {
  const label = useUserLabels([user])(user);
  const [, navigate] = useLocation();
  const replaceDraft = useReplaceDraft();
  // The administrator's own query would read the rows of all users.
  const usage = useRows<Usage>(
    executeAs(
      user,
      `SELECT * FROM system.storage_usage WHERE user_id = ${quoted(user)}`,
    ),
    { isCostly: true },
  );
  const destination = useScheduledDestination();
  const [isRestoring, setRestoring] = useState(false);
  if (destination && isRestoring) {
    return <RestoreRowsDialog {...{ user, label, destination, onClose }} />;
  }
  const link = (name: string, path: string, draft: string, value: unknown) => (
    <Button
      onClick={() => {
        replaceDraft(draft, value);
        navigate(path);
      }}
    >
      {name}
    </Button>
  );
  return (
    <Dialog title={label} onClose={onClose}>
      <div className="stack">
        <p>
          User name: <code>{user}</code>
        </p>
        <QueryContent query={usage}>
          {(items) => (
            <List
              label="Storage usage"
              items={items}
              keyOf={() => user}
              empty="The user stores nothing."
              columns={{
                used: (row) => bytes(row.used_bytes),
                quota: ({ quota_bytes }) =>
                  quota_bytes === null ? "Unlimited" : bytes(quota_bytes),
                hot: (row) => bytes(row.hot_bytes),
                cold: (row) => bytes(row.cold_bytes),
                files: (row) => bytes(row.file_bytes),
              }}
            />
          )}
        </QueryContent>
        <div className="actions">
          <Button
            onClick={() => navigate(`/data?as=${encodeURIComponent(user)}`)}
          >
            Rows
          </Button>
          {link("Sessions", "/sessions", "search/sessions", label)}
          {link("Failed statements", "/logs", "logs", {
            log: "Failed statements",
            search: label,
          })}
          {destination && (
            <Button onClick={() => setRestoring(true)}>
              Restore to a time
            </Button>
          )}
        </div>
      </div>
    </Dialog>
  );
}
