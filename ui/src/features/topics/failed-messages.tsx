// Lists the failed messages of a topic, and retries or drops them.
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { UserName, UserNames } from "~/components/user-name";
import { formatDateTime, plural } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";
import type { Topic } from "./topics";

type Failure = Record<
  | "group_id"
  | "partition_id"
  | "offset"
  | "user_id"
  | "attempts"
  | "error"
  | "failed_at",
  string
>;

const SHOWN_MAX = 50;

const EFFECTS = {
  Retry:
    "The group receives each message again, after the newer messages of its user.",
  Drop: "The group never handles these messages.",
};

export function FailedMessages({ topic }: { topic: Topic }): ReactNode {
  const groups = topic.groups.filter(({ failed }) => Number(failed) > 0);
  const total = groups.reduce((sum, { failed }) => sum + Number(failed), 0);
  const failures = useRows<Failure>(
    `SELECT * FROM system.failed_messages WHERE topic_id = $1 ORDER BY failed_at DESC LIMIT ${SHOWN_MAX}`,
    { params: [topic.name], everyMs: 5_000 },
  );
  const { dialog, show, close } = useDialog();
  const buttons = (group: string, what: string, clauses = "") =>
    (["Retry", "Drop"] as const).map((verb) => (
      <Button
        key={`${verb} ${group}`}
        label={`${verb} ${what} of ${group}`}
        onClick={() =>
          show(
            <StatementDialog
              title={`${verb} ${what} of ${group}`}
              action={verb}
              isDangerous={verb === "Drop"}
              sql={() =>
                `ALTER TOPIC ${topic.id} ${verb.toUpperCase()} FAILED FOR GROUP ${quoted(group)}${clauses}`
              }
              onClose={close}
            >
              <p>{EFFECTS[verb]}</p>
            </StatementDialog>,
          )
        }
      >
        {clauses ? verb : `${verb} all of ${group}`}
      </Button>
    ));
  return (
    <Section
      title="Failed messages"
      actions={
        <div className="actions">
          {groups.flatMap(({ group_id }) => buttons(group_id, "all"))}
        </div>
      }
    >
      <QueryContent query={failures}>
        {(items) => (
          <UserNames users={items.map(({ user_id }) => user_id)}>
            <List
              label="Failed messages"
              items={items}
              keyOf={(one) =>
                `${one.partition_id} ${one.offset} ${one.group_id}`
              }
              empty="No message has failed."
              columns={{
                user: (one) => <UserName user={one.user_id} />,
                group: (one) => one.group_id,
                offset: (one) => one.offset,
                attempts: (one) => one.attempts,
                failed: (one) => formatDateTime(one.failed_at),
                error: (one) => <code>{one.error}</code>,
              }}
              actions={({ group_id, partition_id, offset }) =>
                buttons(
                  group_id,
                  `message ${offset}`,
                  ` PARTITION ${partition_id} OFFSETS (${offset})`,
                )
              }
            />
          </UserNames>
        )}
      </QueryContent>
      {total > SHOWN_MAX && (
        <p className="none">
          Showing the latest {SHOWN_MAX} of {plural(total, "message")}.
        </p>
      )}
      {dialog}
    </Section>
  );
}
