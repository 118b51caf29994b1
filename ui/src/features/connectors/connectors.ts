// Loads the sinks and sources.
import type { UseQueryResult } from "@tanstack/react-query";
import { useRows } from "~/lib/query-hooks";
import { quotedName } from "~/lib/sql-text";

/** A row of `system.connectors`. */
export type Connector = Record<
  "connector_id" | "endpoint" | "options" | "positions" | "skipped" | "missed",
  string
> &
  Record<
    "topic_id" | "table_id" | "lag" | "last_error" | "last_error_at",
    string | null
  > & {
    type: "webhook_sink" | "kafka_sink" | "kafka_source";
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
  return `${type === "kafka_source" ? "SOURCE" : "SINK"} ${quotedName(connector_id)}`;
}
