import type { ReactNode } from "react";
import { useRows } from "~/lib/query-hooks";
import { Badge } from "./page-elements";

/** Names the cluster node that a screen's data comes from. It renders nothing on a single server. */
export function NodeBadge(): ReactNode {
  const [node] =
    useRows<{ node_id: string }>(
      "SELECT node_id FROM system.cluster WHERE is_self AND cluster_id <> 'standalone'",
    ).data ?? [];
  return node && <Badge tone="info">Node {node.node_id} only</Badge>;
}
