// The rows of `system.cluster`, and what they say about the cluster as a whole.
import type { Tone } from "~/components/page-elements";

/** One node. The values that only the node itself knows are `null` if it did not respond. */
export interface ClusterNode {
  cluster_id: string;
  node_id: string;
  role: string;
  status: string;
  api_addr: string;
  is_self: boolean;
  is_leader: boolean;
  is_voter: boolean;
  is_leaving: boolean;
  groups_leading: string;
  total_groups: string;
  current_term: string | null;
  replication_lag: string | null;
  catchup_progress_pct: string | null;
  version: string | null;
  uptime_human: string | null;
}

/** The `cluster_id` of a server that is not a member of a cluster. */
export const STANDALONE = "standalone";

export interface Health {
  name: string;
  tone?: Tone;
  detail: string;
}

export function healthOf(nodes: ClusterNode[]): Health {
  const voters = nodes.filter((node) => node.is_voter);
  const active = voters.filter(isActive).length;
  const majority = Math.floor(voters.length / 2) + 1;
  const counted = `${active} of ${voters.length} voters are active.`;
  if (!nodes.some((node) => node.is_leader))
    return {
      name: "No leader",
      tone: "bad",
      detail: `${counted} Reads and writes fail until ${majority} can reach each other and elect a leader.`,
    };
  // A user group has three voters, which can be any of the nodes.
  const isSplit = nodes.some((node) => Number(node.total_groups) > 1);
  const down = nodes.filter((node) => node.status === "offline").length;
  const spare = Math.min(active - majority, isSplit ? 1 - down : active);
  const failure = isSplit
    ? "Some or all rows can become"
    : "The cluster becomes";
  return {
    ...(nodes.every(isActive)
      ? { name: "Healthy", tone: "good" }
      : { name: "Degraded", tone: "warning" }),
    detail:
      spare > 0
        ? `${counted} The cluster stays available if ${spare} of them ${spare === 1 ? "fails" : "fail"}.`
        : `${counted} ${failure} unavailable if one of them fails.`,
  };
}

export function canLead(node: ClusterNode): boolean {
  return node.is_voter && isActive(node) && !node.is_leader && !node.is_leaving;
}

function isActive(node: ClusterNode): boolean {
  return node.status === "active";
}
