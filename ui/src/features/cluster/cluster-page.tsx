import type { QueryAnswer } from "kalam-link";
import { Server } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import {
  Badge,
  PageHeader,
  Section,
  type Tone,
} from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import {
  type ClusterNode,
  canLead,
  healthOf,
  STANDALONE,
} from "~/lib/cluster-nodes";
import { count } from "~/lib/format";
import { useRows } from "~/lib/query-hooks";
import { Groups } from "./groups";

const STATUS_TONES: Record<string, Tone> = { active: "good", offline: "bad" };

export function Page(): ReactNode {
  const nodes = useRows<ClusterNode>(
    "SELECT * FROM system.cluster ORDER BY node_id",
    { everyMs: 2_000 },
  );
  return (
    <>
      <PageHeader title="Cluster" about="Nodes, leadership and replication" />
      <QueryContent query={nodes}>
        {(items) =>
          items[0]?.cluster_id === STANDALONE ? (
            <Empty icon={Server} title="This server is a single node">
              A cluster of three nodes stays available when one of them fails.
              To form one, set <code>cluster.address</code>,{" "}
              <code>cluster.peers</code> and <code>cluster.secret</code>. The
              steps are in <code>docs/operations/cluster.md</code>.
            </Empty>
          ) : (
            <Nodes nodes={items} />
          )
        }
      </QueryContent>
    </>
  );
}

function Nodes({ nodes }: { nodes: ClusterNode[] }): ReactNode {
  const { dialog, show, close } = useDialog();
  const health = healthOf(nodes);
  const hasLeader = nodes.some((node) => node.is_leader);
  const transfer = (id: string) =>
    show(
      <StatementDialog
        title={`Make node ${id} the leader`}
        action="Transfer leadership"
        sql={() => `CLUSTER TRANSFER LEADER ${id}`}
        verify={requireSuccess}
        onClose={close}
      >
        <p>
          Requests pause briefly during the transfer. Background jobs restart on
          the new leader, and topic consumers reconnect.
        </p>
      </StatementDialog>,
    );
  return (
    <div className="content">
      <p role="status">
        <Badge tone={health.tone}>{health.name}</Badge> {health.detail}
      </p>
      <Section title="Nodes">
        <List
          label="Nodes"
          items={nodes}
          keyOf={(node) => node.node_id}
          empty="No nodes. Try again in a moment."
          actions={(node) =>
            hasLeader &&
            canLead(node) && (
              <Button
                label={`Make leader: node ${node.node_id}`}
                onClick={() => transfer(node.node_id)}
              >
                Make leader
              </Button>
            )
          }
          columns={COLUMNS}
        />
      </Section>
      <Groups />
      {dialog}
    </div>
  );
}

const COLUMNS: Record<string, (node: ClusterNode) => ReactNode> = {
  node: ({ node_id, is_self }) => (
    <span>
      <strong>{node_id}</strong>
      {is_self && <span className="muted"> (this node)</span>}
    </span>
  ),
  URL: ({ api_addr }) => <code>{api_addr}</code>,
  role: ({ role, is_leader, is_leaving }) => (
    <Badge tone={is_leader ? "info" : undefined}>
      {role}
      {is_leaving && ", leaving"}
    </Badge>
  ),
  status: ({ status, catchup_progress_pct: percent }) => (
    <Badge tone={STATUS_TONES[status] ?? "warning"}>
      {status.replace("_", " ")}
      {percent !== null && `, ${percent}%`}
    </Badge>
  ),
  "lag (entries)": ({ replication_lag: lag }) =>
    lag === null ? "–" : count(lag),
  "groups led": (node) => node.groups_leading,
  term: (node) => node.current_term ?? "–",
  version: (node) => node.version ?? "–",
  uptime: (node) => node.uptime_human ?? "–",
};

/** Throws the reason for a failed transfer, which the statement returns as a row instead of an error. */
function requireSuccess(response: QueryAnswer): void {
  for (const row of response.rows<{ success: boolean; error: string }>())
    if (!row.success) throw new Error(row.error);
}
