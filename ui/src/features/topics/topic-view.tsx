// Shows one topic: its consumer groups, its messages and its sources.

import { Plus } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge, PageHeader, Section } from "~/components/page-elements";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { count, formatDateTime, plural } from "~/lib/format";
import { useConnection } from "~/lib/session-context";
import { quoted, quotedName } from "~/lib/sql-text";
import { FailedMessages } from "./failed-messages";
import { Peek, peekAtBacklog, peekFrom } from "./peek";
import { RemoveDialog, RetentionDialog, SourceDialog } from "./topic-dialogs";
import {
  attemptLimit,
  describeRetention,
  type Group,
  type Source,
  type Topic,
} from "./topics";

export function TopicView({
  topic,
  onDrop,
}: {
  topic: Topic;
  onDrop: () => void;
}): ReactNode {
  const mayManage = useConnection().isAtLeast("dba");
  const [peek, setPeek] = useState(() => peekFrom(topic));
  const { dialog, show, close } = useDialog();
  const props = { topic, onClose: close };
  const facts = [
    plural(Number(topic.messages), "message"),
    plural(topic.partitions, "partition"),
    `kept for ${describeRetention(topic)}`,
  ];
  return (
    <>
      <PageHeader title={topic.name} about={facts.join(" · ")}>
        {mayManage && (
          <>
            <Button onClick={() => show(<RetentionDialog {...props} />)}>
              Retention
            </Button>
            <Button
              onClick={() => show(<RemoveDialog {...props} verb="Clear" />)}
            >
              Clear topic
            </Button>
            <Button onClick={onDrop}>Drop topic</Button>
          </>
        )}
      </PageHeader>
      <div className="content">
        <Groups
          groups={topic.groups}
          onPeek={(group) => setPeek(peekAtBacklog(topic, group))}
          onDrop={
            mayManage &&
            ((group) => show(<DropGroupDialog {...props} group={group} />))
          }
        />
        {mayManage && <FailedMessages topic={topic} />}
        <Peek topic={topic} sql={peek} onChange={setPeek} />
        <Section
          title="Sources"
          actions={
            mayManage && (
              <Button
                icon={Plus}
                onClick={() => show(<SourceDialog {...props} />)}
              >
                Add source
              </Button>
            )
          }
        >
          <List
            label="Sources"
            items={topic.sources}
            keyOf={({ table, op }) => `${table} ${op}`}
            empty="The topic receives no messages until a dba adds a source."
            columns={{
              table: ({ table }) => <strong>{table}</strong>,
              operation: ({ op }) => <Badge>{op}</Badge>,
              filter: ({ where }) => <code>{where ?? "–"}</code>,
              payload: ({ payload }) => payload,
              "ordering key": ({ ordering_key }) => ordering_key ?? "–",
            }}
            actions={
              mayManage &&
              ((source) => (
                <Button
                  label={`Drop source ${source.table} on ${source.op}`}
                  onClick={() =>
                    show(<DropSourceDialog {...props} source={source} />)
                  }
                >
                  Drop
                </Button>
              ))
            }
          />
        </Section>
      </div>
      {dialog}
    </>
  );
}

function Groups({
  groups,
  onPeek,
  onDrop,
}: {
  groups: Group[];
  onPeek: (group: Group) => void;
  onDrop: false | ((group: Group) => void);
}): ReactNode {
  const number = (value: string | null) =>
    value === null ? "–" : count(value);
  return (
    <Section title="Consumer groups">
      <List
        label="Consumer groups"
        items={groups}
        keyOf={(group) => group.group_id}
        empty="There are no consumer groups. A group appears when its first worker consumes."
        columns={{
          group: (group) => <strong>{group.group_id}</strong>,
          lag: ({ lag }) => (
            <Badge tone={lag === "0" ? "good" : "warning"}>{number(lag)}</Badge>
          ),
          "oldest unacknowledged": (group) => formatDateTime(group.oldest_at),
          "in flight": (group) => number(group.in_flight),
          missed: (group) => number(group.missed),
          skipped: (group) => number(group.skipped),
          failed: ({ failed }) =>
            failed === "0" ? (
              failed
            ) : (
              <Badge tone="bad">{number(failed)}</Badge>
            ),
          "attempt limit": (group) => attemptLimit(group) ?? "–",
        }}
        actions={(group) => (
          <>
            <Button
              label={`Peek at the backlog of ${group.group_id}`}
              disabled={group.lag === "0"}
              onClick={() => onPeek(group)}
            >
              Peek
            </Button>
            {onDrop && (
              <Button
                label={`Drop group ${group.group_id}`}
                onClick={() => onDrop(group)}
              >
                Drop
              </Button>
            )}
          </>
        )}
      />
    </Section>
  );
}

function DropGroupDialog({
  topic,
  group: { group_id },
  onClose,
}: Closable & { topic: Topic; group: Group }): ReactNode {
  return (
    <StatementDialog
      title={`Drop group ${group_id}`}
      action="Drop"
      isDangerous
      sql={() => `ALTER TOPIC ${topic.id} DROP GROUP ${quoted(group_id)}`}
      onClose={onClose}
    >
      <p>
        The group's acknowledgements are deleted. A worker that is still running
        starts a new group, and can receive the same messages again.
      </p>
    </StatementDialog>
  );
}

function DropSourceDialog({
  topic,
  source: { table, op },
  onClose,
}: Closable & { topic: Topic; source: Source }): ReactNode {
  return (
    <StatementDialog
      title="Drop source"
      action="Drop"
      isDangerous
      sql={() =>
        `ALTER TOPIC ${topic.id} DROP SOURCE ${quotedName(table)} ON ${op.toUpperCase()}`
      }
      onClose={onClose}
    >
      <p>
        These changes no longer produce messages. Existing messages are kept.
      </p>
    </StatementDialog>
  );
}
