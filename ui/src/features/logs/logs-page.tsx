import { ScrollText } from "lucide-react";
import type { ReactNode } from "react";
import { ExportButtons } from "~/components/export-buttons";
import { CheckField, SearchField, Switcher } from "~/components/fields";
import { Grid } from "~/components/grid/grid";
import { NodeBadge } from "~/components/node-badge";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { plural } from "~/lib/format";
import { useForm } from "~/lib/input-drafts";
import { searchCondition, useRowSet } from "~/lib/query-hooks";

const LINES_MAX = 1_000;

const LOGS = {
  "Audit log": {
    table: "audit_log",
    columns:
      "actor_user_id, action, target, result, as_user, ip_address, request_id",
    problems: "result NOT IN ('success', 'allowed')",
    about:
      "Changes to accounts and tables, and statements run on behalf of other users, appear here.",
  },
  "Server log": {
    table: "server_logs",
    columns: "level, message, target, thread",
    problems: "level IN ('WARN', 'ERROR')",
    about: "The log.level setting controls what the server logs.",
  },
};

export function Page(): ReactNode {
  const {
    values: { log, search, onlyProblems },
    bind,
  } = useForm("logs", {
    log: "Audit log" as keyof typeof LOGS,
    search: "",
    onlyProblems: false,
  });
  const { table, columns, problems, about } = LOGS[log];
  const lines = useRowSet(
    `SELECT timestamp, ${columns} FROM system.${table} WHERE ${searchCondition(columns)} AND ${onlyProblems ? problems : "TRUE"} ORDER BY timestamp DESC LIMIT ${LINES_MAX}`,
    { params: [search], everyMs: 5_000 },
  );
  return (
    <>
      <PageHeader title="Logs" about="Audit events and server messages">
        {log === "Server log" && <NodeBadge />}
        <Switcher
          label="Log"
          options={["Audit log", "Server log"]}
          {...bind("log")}
        />
      </PageHeader>
      <div className="bar">
        <SearchField label="Search the log" {...bind("search")} />
        <CheckField label="Only problems" {...bind("onlyProblems")} />
      </div>
      <QueryContent query={lines}>
        {(set) =>
          set.rows.length === 0 ? (
            <Empty icon={ScrollText} title="No log entries">
              {search || onlyProblems
                ? "Nothing matches. Try a broader search."
                : about}
            </Empty>
          ) : (
            <>
              <Grid key={log} label={log} set={set} />
              <footer className="bar">
                {set.rows.length === LINES_MAX && "Latest "}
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
