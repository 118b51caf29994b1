// Loads the topics, with their sources and consumer groups.
import type { UseQueryResult } from "@tanstack/react-query";
import { plural } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { quotedName } from "~/lib/sql-text";

/** A row of `system.topics`: one consumer group of a topic. A topic without groups has one row, with no `group_id`. */
export type TopicRow = Record<
  "topic_id" | "partitions" | "sources" | "messages" | "max_attempts",
  string
> &
  Record<
    | "retention_hours"
    | "group_id"
    | "lag"
    | "oldest_at"
    | "in_flight"
    | "missed"
    | "skipped"
    | "failed"
    | "positions",
    string | null
  >;

export type Group = TopicRow & { group_id: string };

/** Describes how long a topic keeps its messages. */
export function describeRetention({ retentionHours }: Topic): string {
  return retentionHours === null
    ? "a week, and then until acknowledged"
    : plural(Number(retentionHours), "hour");
}

/** Returns the attempt limit of a consumer group. */
export function attemptLimit({
  max_attempts,
  group_id,
}: Group): number | undefined {
  return new Map<string, number>(Object.entries(JSON.parse(max_attempts))).get(
    group_id,
  );
}

export interface Source {
  table: string;
  op: "insert" | "update" | "delete";
  where: string | null;
  payload: string;
  ordering_key?: string;
}

export interface Topic {
  name: string;
  /** The qualified name, quoted for use in SQL. */
  id: string;
  partitions: number;
  retentionHours: string | null;
  messages: string;
  sources: Source[];
  groups: Group[];
}

export function useTopicRows(): UseQueryResult<TopicRow[]> {
  return useRows<TopicRow>(
    "SELECT * FROM system.topics ORDER BY topic_id, group_id",
    { everyMs: 2_000 },
  );
}

export function topicsOf(rows: TopicRow[]): Topic[] {
  return [...Map.groupBy(rows, (row) => row.topic_id)].map(([name, rows]) => {
    const { partitions, retention_hours, messages, sources } =
      rows[0] as TopicRow;
    return {
      name,
      id: quotedName(name),
      partitions: Number(partitions),
      retentionHours: retention_hours,
      messages,
      sources: JSON.parse(sources),
      groups: rows.filter((row): row is Group => row.group_id !== null),
    };
  });
}
