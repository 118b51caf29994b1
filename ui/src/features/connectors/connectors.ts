// Loads the sinks, sources and schedules.
import type { UseQueryResult } from "@tanstack/react-query";
import { useRows } from "~/lib/query-hooks";
import { quotedName } from "~/lib/sql-text";

const KEYWORDS = {
  webhook_sink: "SINK",
  kafka_sink: "SINK",
  kafka_source: "SOURCE",
  schedule: "SCHEDULE",
};

/** A row of `system.connectors`. */
export type Connector = Record<
  "connector_id" | "owner" | "options" | "positions" | "skipped" | "missed",
  string
> &
  Record<
    | "topic_id"
    | "table_id"
    | "lag"
    | "last_error"
    | "last_error_at"
    | "endpoint"
    | "schedule"
    | "statement"
    | "last_tick_at",
    string | null
  > & {
    type: keyof typeof KEYWORDS;
    state: "running" | "retrying" | "paused" | "stopped" | "unknown";
  };

export function useConnectors(): UseQueryResult<Connector[]> {
  return useRows<Connector>(
    "SELECT * FROM system.connectors ORDER BY connector_id",
    { everyMs: 2_000 },
  );
}

/** Returns the keyword and the name by which statements refer to a connector. */
export function sqlName({ type, connector_id }: Connector): string {
  return `${KEYWORDS[type]} ${quotedName(connector_id)}`;
}
