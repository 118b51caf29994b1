import { Plus } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { Dialog } from "~/components/dialog";
import { MultilineField, SelectField, TextField } from "~/components/fields";
import { PageHeader } from "~/components/page-elements";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { formatDateTime } from "~/lib/format";
import { useForm } from "~/lib/input-drafts";
import { QUOTED_TEXT } from "~/lib/parameters";
import { useRows } from "~/lib/query-hooks";
import { identifier, quoted, quotedName } from "~/lib/sql-text";
import { ConnectorList } from "./connector-list";
import type { Connector } from "./connectors";

export function Page(): ReactNode {
  const { dialog, show, close } = useDialog();
  const showStatement = ({ connector_id, statement, owner }: Connector) =>
    show(
      <Dialog title={connector_id} look="wide" onClose={close}>
        <div className="stack">
          <Code label="Statement">{statement ?? ""}</Code>
          <p className="muted">The statement runs as {owner}.</p>
        </div>
      </Dialog>,
    );
  return (
    <>
      <PageHeader
        title="Schedules"
        about="Statements that run on a timer or on a topic's messages"
      >
        <Button
          look="primary"
          icon={Plus}
          onClick={() => show(<CreateDialog onClose={close} />)}
        >
          New schedule
        </Button>
      </PageHeader>
      <ConnectorList
        label="Schedules"
        filter={({ type }) => type === "schedule"}
        empty="There are no schedules. Choose New schedule for a rollup, an alert or a periodic cleanup."
        columns={{
          runs: ({ schedule, topic_id, last_tick_at }) => (
            <div>
              {schedule && <div>{schedule}</div>}
              {topic_id && <div>FROM TOPIC {topic_id}</div>}
              {last_tick_at && (
                <small>Last tick {formatDateTime(last_tick_at)}</small>
              )}
            </div>
          ),
        }}
        action={(schedule) => (
          <Button
            label={`SQL of ${schedule.connector_id}`}
            onClick={() => showStatement(schedule)}
          >
            SQL
          </Button>
        )}
      />
      {dialog}
    </>
  );
}

function CreateDialog({ onClose }: Closable): ReactNode {
  const topics = useRows<{ topic_id: string }>(
    "SELECT DISTINCT topic_id FROM system.topics ORDER BY 1",
  );
  const { values, bind, discard } = useForm("new-schedule", {
    name: "",
    kind: "EVERY",
    every: "1 minute",
    cron: "0 3 * * *",
    topic: "",
    statement: "",
  });
  const isCron = values.kind === "CRON";
  const sql = () => {
    const name = required(values.name, "a name")
      .split(".")
      .map(identifier)
      .join(".");
    const timing = (isCron ? values.cron : values.every).trim();
    required(timing || values.topic, "a timing, or choose a topic");
    // A second statement would run immediately instead of on the schedule.
    const code = values.statement.replace(
      new RegExp(`${QUOTED_TEXT}|--[^\\n\\r]*|/\\*.*?\\*/`, "gs"),
      "",
    );
    if (/;\s*\S/.test(code))
      throw new Error("Enter one statement. To run several, call a procedure.");
    return [
      `CREATE SCHEDULE ${name}`,
      timing && `${values.kind} ${quoted(timing)}`,
      values.topic && `FROM TOPIC ${quotedName(values.topic)}`,
      `AS\n${required(values.statement, "a statement")}`,
    ]
      .filter(Boolean)
      .join(" ");
  };
  return (
    <StatementDialog
      title="New schedule"
      action="Create schedule"
      sql={sql}
      onDone={discard}
      onClose={onClose}
    >
      <TextField label="Name" placeholder="namespace.name" {...bind("name")} />
      <div className="side-by-side">
        <SelectField
          label="Timing"
          options={["EVERY", "CRON"]}
          {...bind("kind")}
        />
        <TextField
          label={isCron ? "Cron expression (UTC)" : "Interval"}
          {...bind(isCron ? "cron" : "every")}
        />
      </div>
      <SelectField
        label="Topic"
        hint="The statement reads the topic's new messages from the table batch."
        options={["", ...(topics.data ?? []).map(({ topic_id }) => topic_id)]}
        textOf={(topic) => topic || "None"}
        {...bind("topic")}
      />
      <MultilineField
        label="Statement"
        hint="One INSERT, UPDATE, DELETE or CALL that writes shared tables."
        rows={4}
        onKeyDown={undefined}
        {...bind("statement")}
      />
    </StatementDialog>
  );
}
