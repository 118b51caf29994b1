//! Asks the nodes of a cluster for their state, and has them run their part of a CLUSTER statement.

pub mod node_ids;
pub mod node_report;
pub mod node_tasks;
pub mod overview;

use std::time::Duration;

use kalam_engine::cluster::{Call, Cluster, Target};
use kalam_model::MemberId;

/// How long a system table or a status report waits for the other nodes.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Sends a request to one node. Returns `None` if the node is unreachable or does not respond in time.
pub(crate) async fn ask<C: Call>(
    cluster: &dyn Cluster,
    node: MemberId,
    request: &C,
) -> Option<C::Response> {
    let calling = cluster.call(Target::Member(node), request);
    let response = tokio::time::timeout(RESPONSE_WAIT_MAX, calling).await;
    response.ok()?.ok()
}
