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
  | "used_bytes"
  | "hot_bytes"
  | "cold_bytes"
  | "file_bytes"
  | "response_bytes"
  | "topic_bytes"
  | "deleted_file_bytes"
  | "connections"
  | "subscription_bytes"
  | "queued_bytes"
  | "filter_ms"
  | "unowned_bytes",
  string
> &
  Record<"quota_bytes" | "retained_limit_bytes", string | null>;

const limit = (value: string | null) =>
  value === null ? "Unlimited" : bytes(value);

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
            <>
              <List
                label="Storage usage"
                items={items}
                keyOf={() => user}
                empty="The user stores nothing."
                columns={{
                  used: (row) => bytes(row.used_bytes),
                  quota: (row) => limit(row.quota_bytes),
                  hot: (row) => bytes(row.hot_bytes),
                  cold: (row) => bytes(row.cold_bytes),
                  files: (row) => bytes(row.file_bytes),
                }}
              />
              <List
                label="Retained data"
                items={items}
                keyOf={() => user}
                empty="Nothing is retained."
                columns={{
                  "stored responses": (row) => bytes(row.response_bytes),
                  "topic messages": (row) => bytes(row.topic_bytes),
                  "deleted files": (row) => bytes(row.deleted_file_bytes),
                  limit: (row) => limit(row.retained_limit_bytes),
                }}
              />
              <List
                label="Usage on this node"
                items={items}
                keyOf={() => user}
                empty="The user is not connected."
                columns={{
                  connections: (row) => row.connections,
                  subscriptions: (row) => bytes(row.subscription_bytes),
                  "send queues": (row) => bytes(row.queued_bytes),
                  "filter time": (row) => `${row.filter_ms} ms`,
                  "rows without an owner": (row) => bytes(row.unowned_bytes),
                }}
              />
            </>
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
