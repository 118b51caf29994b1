// The health card. Each check has its own query, so one that fails does not hide the others.
import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { Link } from "wouter";
import { Badge, Section } from "~/components/page-elements";
import {
  type ClusterNode,
  type Health,
  healthOf,
  STANDALONE,
} from "~/lib/cluster-nodes";
import { plural } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { useConnection } from "~/lib/session-context";
import { type TableAccess, useTableAccess } from "~/lib/table-access";

type Connector = Record<"type" | "state", string>;
type Server = Record<"status" | "version", string>;
type Group = {
  topic_id: string;
  failed: string | null;
  is_stalled: boolean | null;
};

/** A worker that has never connected has no group, but its attempt limit shows that it is expected. `kalam doctor` has the same condition. */
const IS_STALLED = `(lag > 0 AND oldest_at < NOW() - INTERVAL '5 minutes')
  OR (group_id IS NULL AND messages > 0 AND max_attempts::TEXT <> '{}')`;

const REFRESH = { everyMs: 5_000 };

export function HealthChecks(): ReactNode {
  const { isAtLeast } = useConnection();
  const server = useQuery({
    queryKey: ["health"],
    refetchInterval: REFRESH.everyMs,
    async queryFn({ signal }): Promise<Server> {
      const response = await fetch("/v1/api/healthcheck", { signal });
      if (!response.ok)
        throw new Error(`The server returned status ${response.status}.`);
      return response.json();
    },
  });
  return (
    <Section title="Health">
      <ul className="health" aria-label="Health">
        <Check
          title="Server"
          path={isAtLeast("dba") ? "/metrics" : undefined}
          query={server}
          assess={serverHealth}
        />
        {isAtLeast("dba") && <AdministratorChecks />}
      </ul>
    </Section>
  );
}

function AdministratorChecks(): ReactNode {
  const nodes = useRows<ClusterNode>("SELECT * FROM system.cluster", REFRESH);
  const connectors = useRows<Connector>(
    "SELECT type, state FROM system.connectors",
    REFRESH,
  );
  const jobs = useRows<{ failed: string }>(
    "SELECT count(*) AS failed FROM system.jobs WHERE status = 'retrying' OR (status = 'failed' AND finished_at > NOW() - INTERVAL '24 hours')",
    REFRESH,
  );
  const groups = useRows<Group>(
    `SELECT topic_id, failed, ${IS_STALLED} AS is_stalled FROM system.topics WHERE group_id IS NOT NULL OR ${IS_STALLED}`,
    REFRESH,
  );
  const access = useTableAccess();
  return (
    <>
      <Check
        title="Cluster"
        path="/cluster"
        query={nodes}
        assess={clusterHealth}
      />
      <Check
        title="Table access"
        path="/policies"
        query={access}
        assess={accessHealth}
      />
      <Check
        title="Topics"
        path="/topics"
        query={groups}
        assess={topicHealth}
      />
      <Check
        title="Schedules"
        path="/schedules"
        query={connectors}
        assess={(all) =>
          connectorHealth(all.filter(({ type }) => type === "schedule"))
        }
      />
      <Check
        title="Connectors"
        path="/connectors"
        query={connectors}
        assess={(all) =>
          connectorHealth(all.filter(({ type }) => type !== "schedule"))
        }
      />
      <Check
        title="Jobs"
        path="/storage"
        query={jobs}
        assess={([row]) => jobHealth(Number(row?.failed))}
      />
    </>
  );
}

function Check<T>({
  title,
  path,
  query: { data, error },
  assess,
}: {
  title: string;
  path?: string;
  query: UseQueryResult<T>;
  assess: (data: T) => Health;
}): ReactNode {
  let health: Health = { name: "Loading…", detail: "" };
  if (error) health = { name: "Unknown", tone: "bad", detail: error.message };
  else if (data) health = assess(data);
  return (
    <li>
      <strong>{path ? <Link href={path}>{title}</Link> : title}</strong>
      <p className="muted">{health.detail}</p>
      <Badge tone={health.tone}>{health.name}</Badge>
    </li>
  );
}

function serverHealth({ status, version }: Server): Health {
  return status === "healthy"
    ? { name: "Healthy", tone: "good", detail: `KalamDB ${version}` }
    : {
        name: "Degraded",
        tone: "bad",
        detail:
          "The storage rejects writes, a background worker is failing, or a Raft group has no majority. The server log has the cause.",
      };
}

function clusterHealth(nodes: ClusterNode[]): Health {
  return nodes[0]?.cluster_id === STANDALONE
    ? { name: "Single node", detail: "The data is not replicated." }
    : healthOf(nodes);
}

function accessHealth(tables: TableAccess[]): Health {
  const open = tables.filter(({ level }) => level === "Open").length;
  return open > 0
    ? {
        name: "Warning",
        tone: "warning",
        detail: `Every user can write to ${plural(open, "open table")}.`,
      }
    : { name: "OK", tone: "good", detail: "No open tables found." };
}

function connectorHealth(connectors: Connector[]): Health {
  if (connectors.length === 0) return { name: "None", detail: "" };
  const states = Map.groupBy(connectors, ({ state }) => state);
  const detail = Array.from(
    states,
    ([state, { length }]) => `${length} ${state}`,
  ).join(", ");
  if (states.has("stopped")) return { name: "Stopped", tone: "bad", detail };
  return connectors.every(({ state }) => state === "running")
    ? { name: "OK", tone: "good", detail }
    : { name: "Warning", tone: "warning", detail };
}

function topicHealth(groups: Group[]): Health {
  if (groups.length === 0) return { name: "None", detail: "" };
  const failed = groups.reduce((sum, group) => sum + Number(group.failed), 0);
  const detail = `${plural(failed, "failed message")}.`;
  const stalled = new Set(
    groups.filter((group) => group.is_stalled).map((group) => group.topic_id),
  );
  if (stalled.size > 0)
    return {
      name: "Stalled",
      tone: "bad",
      detail: `Messages of ${[...stalled].join(", ")} are waiting for a worker. ${detail}`,
    };
  return failed > 0
    ? { name: "Warning", tone: "warning", detail }
    : { name: "OK", tone: "good", detail };
}

function jobHealth(failed: number): Health {
  const detail = `${plural(failed, "job")} failed in the last 24 hours.`;
  return failed > 0
    ? { name: "Warning", tone: "warning", detail }
    : { name: "OK", tone: "good", detail };
}
