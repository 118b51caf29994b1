// Shows a topic's messages. CONSUME without GROUP leases and acknowledges nothing, so workers are not affected.

import { useQuery } from "@tanstack/react-query";
import type { Field, QueryAnswer } from "kalam-link";
import { type ReactNode, type SubmitEvent, useState } from "react";
import { Button } from "~/components/button";
import { SelectField, TextField } from "~/components/fields";
import { Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { UserGrid } from "~/components/user-name";
import { plural } from "~/lib/format";
import type { RowSet } from "~/lib/format-cells";
import { useConnection } from "~/lib/session-context";
import type { Group, Topic } from "./topics";

type Message = Record<
  "offset" | "timestamp_ms" | "user" | "op" | "table_id" | "payload",
  string
> & { partition_id: number };

const MESSAGES_MAX = 100;
const ALL = "All partitions";

const FIELDS: Field[] = (
  [
    ["partition", "Int"],
    ["offset", "BigInt"],
    ["time", "DateTime"],
    ["user", "Text"],
    ["op", "Text"],
    ["table", "Text"],
    ["payload", "Json"],
  ] as const
).map(([name, data_type], index) => ({ name, data_type, index }));

/** Returns the statement that reads from an offset. By default, it reads the oldest messages of all partitions. */
export function peekFrom(
  topic: Topic,
  partition?: number,
  offset?: bigint,
  limit = MESSAGES_MAX,
): string {
  const within = partition === undefined ? "" : ` PARTITION ${partition}`;
  return `CONSUME FROM ${topic.id}${within} FROM ${offset ?? "EARLIEST"} LIMIT ${limit}`;
}

/** Returns the statements that read each partition from the group's oldest unacknowledged message. */
export function peekAtBacklog(topic: Topic, group: Group): string {
  const positions: (number | null)[] = JSON.parse(group.positions ?? "[]");
  const limit = Math.ceil(MESSAGES_MAX / topic.partitions);
  return positions
    .flatMap((offset, partition) =>
      offset === null ? [] : peekFrom(topic, partition, BigInt(offset), limit),
    )
    .join("; ");
}

export function Peek({
  topic,
  sql,
  onChange,
}: {
  topic: Topic;
  sql: string;
  onChange: (sql: string) => void;
}): ReactNode {
  const { client } = useConnection();
  const [partition, setPartition] = useState(ALL);
  const [offset, setOffset] = useState("");
  const messages = useQuery({
    queryKey: ["peek", sql],
    queryFn: async ({ signal }) =>
      messagesOf(await client.query(sql, [], { signal })),
    gcTime: 0,
  });
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    const next = peekFrom(
      topic,
      partition === ALL ? undefined : Number(partition),
      offset ? BigInt(offset) : undefined,
    );
    if (next === sql) messages.refetch();
    else onChange(next);
  };
  return (
    <Section
      title="Messages"
      actions={
        <form className="actions" onSubmit={submit}>
          {topic.partitions > 1 && (
            <SelectField
              compact
              label="Partition"
              options={[
                ALL,
                ...Array.from({ length: topic.partitions }, (_, index) =>
                  String(index),
                ),
              ]}
              value={partition}
              onChange={setPartition}
            />
          )}
          <TextField
            compact
            label="From offset"
            placeholder="From offset"
            inputMode="numeric"
            pattern="[0-9]*"
            title="An offset is a whole number."
            size={12}
            value={offset}
            onChange={setOffset}
          />
          <Button type="submit" aria-busy={messages.isFetching}>
            Peek
          </Button>
        </form>
      }
    >
      <QueryContent query={messages}>
        {(set) => (
          <>
            {set.rows.length > 0 ? (
              <div className="card-grid">
                <UserGrid label="Messages" set={set} columns={["user"]} />
              </div>
            ) : (
              <p className="none">
                There are no messages from this position on.
              </p>
            )}
            <footer className="bar">
              <output>
                {[
                  `${plural(set.rows.length, "message")} shown`,
                  ...set.notes,
                ].join(" · ")}
              </output>
              <code className="cut" title={sql}>
                {sql}
              </code>
            </footer>
          </>
        )}
      </QueryContent>
    </Section>
  );
}

/** Merges the results of the statements. `notes` reports the messages that the signed-in user may not read. */
function messagesOf(response: QueryAnswer): RowSet & { notes: string[] } {
  const rows = response.results
    .flatMap((_, index) => response.rows<Message>(index))
    .map((message) => [
      message.partition_id,
      message.offset,
      Number(message.timestamp_ms) * 1_000,
      message.user,
      message.op,
      message.table_id,
      message.payload,
    ]);
  return {
    fields: FIELDS,
    rows,
    notes: response.results.flatMap(({ message }) => message ?? []),
  };
}
