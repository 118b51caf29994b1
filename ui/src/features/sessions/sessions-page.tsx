import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { LIST_ROWS_MAX, List } from "~/components/list";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { UserName, UserNames } from "~/components/user-name";
import { count, formatDateTime } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { quoted } from "~/lib/sql-text";
import { useUserSearch } from "~/lib/user-names";

type LiveQuery = Record<
  | "live_id"
  | "connection_id"
  | "user_id"
  | "query"
  | "status"
  | "changes"
  | "queue_depth",
  string
>;
type Session = Record<
  "session_id" | "state" | "client_addr" | "opened_at" | "last_seen_at",
  string
> & { user_id: string | null };

const EFFECTS = {
  "live query": "The client receives an error and stops receiving changes.",
  session:
    "The WebSocket closes, but the client can reconnect. To block a user, change their password or drop the account.",
};

export function Page(): ReactNode {
  const { user, isAtLeast } = useConnection();
  const [search, setSearch] = useDraft("search/sessions", "");
  const matching = useUserSearch(search);
  const options = { params: [search], everyMs: 2_000 };
  const queries = useRows<LiveQuery>(
    `SELECT * FROM system.live WHERE ${matching("user_id, query", "user_id")} ORDER BY created_at DESC, live_id LIMIT ${LIST_ROWS_MAX + 1}`,
    options,
  );
  const sessions = useRows<Session>(
    `SELECT * FROM system.sessions WHERE ${matching("user_id, client_addr", "user_id")} ORDER BY opened_at DESC, session_id LIMIT ${LIST_ROWS_MAX + 1}`,
    options,
  );
  const { dialog, show, close } = useDialog();
  const kill = (what: keyof typeof EFFECTS, id: string, owner: string | null) =>
    (owner === user || isAtLeast("dba")) && (
      <Button
        label={`Kill ${what} ${id}`}
        onClick={() =>
          show(
            <StatementDialog
              title={`Kill ${what}`}
              action="Kill"
              isDangerous
              sql={() => `KILL ${what.toUpperCase()} ${quoted(id)}`}
              onClose={close}
            >
              <p>{EFFECTS[what]}</p>
            </StatementDialog>,
          )
        }
      >
        Kill
      </Button>
    );
  return (
    <UserNames
      users={[...(queries.data ?? []), ...(sessions.data ?? [])].map(
        ({ user_id }) => user_id,
      )}
    >
      <PageHeader
        title="Live queries and sessions"
        about="Connected clients and their subscriptions"
      >
        <SearchField
          label="Search users and SQL"
          value={search}
          onChange={setSearch}
        />
      </PageHeader>
      <div className="content">
        <Section title="Live queries">
          <QueryContent query={queries}>
            {(items) => (
              <List
                isSearchable
                label="Live queries"
                items={items}
                keyOf={(one) => one.live_id}
                actions={(one) => kill("live query", one.live_id, one.user_id)}
                empty="No live queries. They appear when an app subscribes, or while Live is open in another window."
                columns={{
                  user: (one) => <UserName user={one.user_id} />,
                  query: (one) => <code>{one.query}</code>,
                  status: ({ status }) => (
                    <Badge tone={status === "live" ? "good" : "warning"}>
                      {status}
                    </Badge>
                  ),
                  changes: (one) => count(one.changes),
                  queued: (one) => count(one.queue_depth),
                  session: (one) => one.connection_id,
                }}
              />
            )}
          </QueryContent>
        </Section>
        <Section title="Sessions">
          <QueryContent query={sessions}>
            {(items) => (
              <List
                isSearchable
                label="Sessions"
                items={items}
                keyOf={(one) => one.session_id}
                actions={(one) => kill("session", one.session_id, one.user_id)}
                empty="No matching sessions. Try a different search."
                columns={{
                  user: (one) =>
                    one.user_id ? <UserName user={one.user_id} /> : "–",
                  session: (one) => one.session_id,
                  state: ({ state }) => (
                    <Badge tone={state === "active" ? "good" : "warning"}>
                      {state}
                    </Badge>
                  ),
                  address: (one) => <code>{one.client_addr}</code>,
                  opened: (one) => formatDateTime(one.opened_at),
                  "last seen": (one) => formatDateTime(one.last_seen_at),
                }}
              />
            )}
          </QueryContent>
        </Section>
      </div>
      {dialog}
    </UserNames>
  );
}
