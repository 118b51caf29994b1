import { ScrollText } from "lucide-react";
import type { ReactNode } from "react";
import { ExportButtons } from "~/components/export-buttons";
import { CheckField, SearchField, Switcher } from "~/components/fields";
import { NodeBadge } from "~/components/node-badge";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { UserGrid } from "~/components/user-name";
import { plural } from "~/lib/format";
import { useForm } from "~/lib/input-drafts";
import { useRowSet } from "~/lib/query-hooks";
import { useUserSearch } from "~/lib/user-names";

const LINES_MAX = 1_000;

/** The audit records that a worker causes with each message, which would bury all others. */
const WORKER_RECORD = `action IN ('EXECUTE_AS', 'ISSUE_TOKEN', 'ISSUE_AGENT_TOKEN') AND result IN ('success', 'allowed')
  AND actor_user_id IN (SELECT user_id FROM system.users WHERE role = 'service')`;

const LOGS = {
  "Audit log": {
    table: "audit_log",
    sortedBy: "timestamp",
    users: ["actor_user_id", "target", "as_user"],
    columns:
      "actor_user_id, action, target, result, as_user, ip_address, request_id",
    problems: "result NOT IN ('success', 'allowed')",
    about:
      "Changes to accounts and tables, and statements run on behalf of other users, appear here.",
  },
  "Failed statements": {
    table: "failed_statements",
    sortedBy: "failed_at",
    users: ["user_id", "as_user"],
    columns:
      "user_id, error_code, error, query, operation, as_user, ip_address, request_id",
    problems: undefined,
    about:
      "Failed statements, subscriptions and sign-ins appear here, without their values.",
  },
  "Slow statements": {
    table: "slow_statements",
    sortedBy: "finished_at",
    users: ["user_id"],
    columns: "user_id, duration_ms, query, operation, error_code, request_id",
    problems: undefined,
    about: "The log.slow_query_ms setting controls which statements are slow.",
  },
  Totals: {
    table: "statements",
    sortedBy: "total_ms",
    users: [],
    columns: "calls, mean_ms, max_ms, query, operation, row_count, node_id",
    problems: undefined,
    about: "The calls and time of each statement and live query appear here.",
  },
  "Server log": {
    table: "server_logs",
    sortedBy: "timestamp",
    users: [],
    columns: "level, message, target, thread",
    problems: "level IN ('WARN', 'ERROR')",
    about: "The log.level setting controls what the server logs.",
  },
};

export function Page(): ReactNode {
  const {
    values: { log, search, onlyProblems, showsWorkers },
    bind,
  } = useForm("logs", {
    log: "Audit log" as keyof typeof LOGS,
    search: "",
    onlyProblems: false,
    showsWorkers: false,
  });
  const { table, sortedBy, users, columns, problems, about } = LOGS[log];
  const matching = useUserSearch(search);
  const shown =
    log === "Audit log" && !showsWorkers ? `NOT (${WORKER_RECORD})` : "TRUE";
  const lines = useRowSet(
    `SELECT ${sortedBy}, ${columns} FROM system.${table} WHERE ${matching(columns, ...users)} AND ${(onlyProblems && problems) || shown} ORDER BY ${sortedBy} DESC LIMIT ${LINES_MAX}`,
    { params: [search], everyMs: 5_000 },
  );
  return (
    <>
      <PageHeader
        title="Logs"
        about="Audit events, statements and server messages"
      >
        {log === "Server log" && <NodeBadge />}
        <Switcher
          label="Log"
          options={Object.keys(LOGS) as (keyof typeof LOGS)[]}
          {...bind("log")}
        />
      </PageHeader>
      <div className="bar">
        <SearchField label="Search the log" {...bind("search")} />
        {problems && (
          <CheckField label="Only problems" {...bind("onlyProblems")} />
        )}
        {log === "Audit log" && (
          <CheckField
            label="Show impersonation by services"
            {...bind("showsWorkers")}
          />
        )}
      </div>
      <QueryContent query={lines}>
        {(set) =>
          set.rows.length === 0 ? (
            <Empty icon={ScrollText} title="No log entries">
              {search || (onlyProblems && problems)
                ? "Nothing matches. Try a broader search."
                : about}
            </Empty>
          ) : (
            <>
              <UserGrid key={log} label={log} set={set} columns={users} />
              <footer className="bar">
                {set.rows.length === LINES_MAX &&
                  (log === "Totals" ? "Top " : "Latest ")}
                {plural(set.rows.length, "line")}
                <ExportButtons set={set} name={table} />
              </footer>
            </>
          )
        }
      </QueryContent>
    </>
  );
}
