//! The `/v1/api/cluster/health` route: a summary of `system.cluster` for monitoring systems.

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kalam_executor::{ClusterOverview, NodeOverview};
use kalam_link_core::ErrorCode;
use kalam_serving::auth::credentials::authorization;
use kalam_serving::response::{RequestError, json};
use serde::Serialize;
use utoipa::ToSchema;

use super::serve::Peer;
use super::sql::SqlState;

/// The health of the cluster, as the node that was asked sees it.
#[derive(Serialize, ToSchema)]
struct ClusterHealth {
    /// `healthy`, `degraded` if a node needs attention, or `unhealthy` if there is no leader with a majority.
    status: String,
    /// False on a single node.
    is_cluster_mode: bool,
    cluster_id: String,
    /// The node that was asked.
    node_id: u32,
    is_leader: bool,
    leader_id: Option<u32>,
    total_groups: u32,
    groups_leading: u32,
    /// The Raft term, or 0 on a single node.
    current_term: u64,
    nodes: Vec<NodeHealth>,
    warnings: Vec<String>,
}

/// One node. The fields are those of `system.cluster`.
#[derive(Serialize, ToSchema)]
struct NodeHealth {
    node_id: u32,
    role: String,
    status: String,
    rpc_addr: Option<String>,
    api_addr: String,
    is_self: bool,
    is_leader: bool,
    is_voter: bool,
    last_applied_log: Option<u64>,
    /// The number of log entries by which the node is behind the leader.
    replication_lag: Option<u64>,
}

/// Returns the leader, and the status and replication lag of each node. Requires an administrator.
#[utoipa::path(get, path = "/v1/api/cluster/health", operation_id = "cluster_health", tag = "health",
    security(("bearer" = []), ("basic" = [])), responses(
    (status = 200, description = "healthy or degraded", body = ClusterHealth),
    (status = 401, body = super::openapi::SqlResponse),
    (status = 403, body = super::openapi::SqlResponse),
    (status = 503, description = "unhealthy", body = ClusterHealth),
))]
pub(super) async fn show(
    State(state): State<SqlState>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Response {
    match overview(&state, &peer, &headers).await {
        Ok(overview) if overview.leader.is_some() => json(StatusCode::OK, &summary(&overview)),
        Ok(overview) => json(StatusCode::SERVICE_UNAVAILABLE, &summary(&overview)),
        Err(error) => error.into_sql_response(0.0),
    }
}

async fn overview(
    state: &SqlState,
    peer: &Peer,
    headers: &HeaderMap,
) -> Result<ClusterOverview, RequestError> {
    let caller = state
        .auth
        .diagnostic_caller(authorization(headers), peer.0.ip())
        .await?;
    if !caller.role.is_admin() {
        return Err(RequestError::new(
            ErrorCode::PermissionDenied,
            "permission denied: only administrators can read the health of the cluster",
        ));
    }
    Ok(state.statements.executor.cluster_overview().await?)
}

fn summary(overview: &ClusterOverview) -> ClusterHealth {
    let describe = |node: &NodeOverview| NodeHealth {
        node_id: node.id.0,
        role: node.role.as_str().to_owned(),
        status: node.status.as_str().to_owned(),
        rpc_addr: node.rpc_address.clone(),
        api_addr: node.api_address.clone(),
        is_self: node.id == overview.own_id,
        is_leader: overview.leader == Some(node.id),
        is_voter: node.is_voter,
        last_applied_log: node.replica().and_then(|replica| replica.applied),
        replication_lag: node.lag,
    };
    let is_leader = overview.leader == Some(overview.own_id);
    let own = overview
        .nodes
        .iter()
        .find(|node| node.id == overview.own_id);
    ClusterHealth {
        status: overview.health().to_owned(),
        is_cluster_mode: overview.is_cluster_mode,
        cluster_id: overview.cluster_id.clone(),
        node_id: overview.own_id.0,
        is_leader,
        leader_id: overview.leader.map(|leader| leader.0),
        total_groups: overview.layout().groups().len() as u32,
        groups_leading: own.map_or(0, |node| overview.groups_led_by(node) as u32),
        current_term: overview.term.unwrap_or_default(),
        nodes: overview.nodes.iter().map(describe).collect(),
        warnings: overview.warnings(),
    }
}
