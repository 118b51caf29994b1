// The user groups of a split cluster: their nodes, their leaders and the moves in progress.
import type { ReactNode } from "react";
import { List } from "~/components/list";
import { Badge, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { useRows } from "~/lib/query-hooks";

/** A row of `system.cluster_groups`. */
interface Replica {
  group_id: string;
  node_id: string;
  slot_from: string;
  slot_to: string;
  state: string;
  placement: "placed" | "incoming" | "outgoing";
}

/** The replicas of one group. */
type Group = [Replica, ...Replica[]];

export function Groups(): ReactNode {
  const replicas = useRows<Replica>(
    "SELECT * FROM system.cluster_groups WHERE group_type = 'user' ORDER BY group_id, node_id",
    { everyMs: 2_000 },
  );
  return (
    <Section title="User groups">
      <QueryContent query={replicas}>
        {(rows) => (
          <List
            label="User groups"
            items={groupsOf(rows)}
            keyOf={([first]) => first.group_id}
            empty="Every node stores all rows. CLUSTER SPLIT spreads the users over the nodes."
            columns={COLUMNS}
          />
        )}
      </QueryContent>
    </Section>
  );
}

const COLUMNS: Record<string, (group: Group) => ReactNode> = {
  group: ([first]) => <strong>{first.group_id}</strong>,
  slots: ([first]) => `${first.slot_from} to ${first.slot_to}`,
  nodes: (group) => nodesOf(group.filter(hasData)),
  leader: (group) => nodesOf(group.filter(isLeader)) || "–",
  status: statusOf,
  move: moveOf,
};

function groupsOf(replicas: Replica[]): Group[] {
  const groups: Group[] = [];
  for (const replica of replicas) {
    const last = groups.at(-1);
    if (last?.[0].group_id === replica.group_id) last.push(replica);
    else groups.push([replica]);
  }
  return groups;
}

function statusOf(group: Group): ReactNode {
  const voters = group.filter(hasData);
  const running = voters.filter(({ state }) => state !== "unknown").length;
  const isAvailable = group.some(isLeader) && running > voters.length / 2;
  if (!isAvailable) return <Badge tone="bad">unavailable</Badge>;
  return (
    <Badge tone={running === voters.length ? "good" : "warning"}>
      {running} of {voters.length} running
    </Badge>
  );
}

function moveOf(group: Group): string {
  const from = nodesOf(group.filter((one) => one.placement === "outgoing"));
  const to = nodesOf(group.filter((one) => one.placement === "incoming"));
  const parts = [from && `from node ${from}`, to && `to node ${to}`];
  return parts.filter(Boolean).join(" ") || "–";
}

function nodesOf(replicas: Replica[]): string {
  return replicas.map((replica) => replica.node_id).join(", ");
}

function hasData(replica: Replica): boolean {
  return replica.placement !== "incoming";
}

function isLeader(replica: Replica): boolean {
  return replica.state === "leader";
}
