//! CLUSTER SNAPSHOT and the statements that move the leadership. Each returns one row per Raft group, which says
//! whether the action succeeded there.

use std::time::Duration;

use futures::future::join_all;
use kalam_engine::Engine;
use kalam_engine::cluster::Cluster;
use kalam_link_core::{DataType, Value};
use kalam_model::{MemberId, RaftGroup};

use super::{has_left, members, node_not_found};
use crate::cluster::node_ids::own_id;
use crate::cluster::node_tasks::{HandOver, PurgeLog, run_on};
use crate::cluster::replicas;
use crate::error::Error;
use crate::output::result::{self, StatementResult};
use crate::request::statement_env::StatementEnv;
use crate::system::optional_text;

const COLUMNS: &[(&str, DataType)] = &[
    ("action", DataType::Text),
    ("group_id", DataType::BigInt),
    ("success", DataType::Boolean),
    ("error", DataType::Text),
    ("leader_id", DataType::BigInt),
];

/// Purges the log on every node. A single node has no log.
pub(super) async fn snapshot(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let mut failures = Vec::new();
    if let Some(cluster) = env.state.engine.cluster() {
        let nodes = replicas(cluster);
        let purged = join_all(
            nodes
                .iter()
                .map(|node| run_on(cluster, *node, &PurgeLog {})),
        )
        .await;
        for (node, outcome) in nodes.iter().zip(purged) {
            failures.extend(outcome.err().map(|reason| format!("node {node}: {reason}")));
        }
    }
    let failure = (!failures.is_empty()).then(|| failures.join("; "));
    report(env, "snapshot", "cluster", failure).await
}

pub(super) async fn transfer_leader(
    env: &StatementEnv<'_>,
    id: MemberId,
) -> Result<StatementResult, Error> {
    let engine = &*env.state.engine;
    let is_member = match engine.cluster() {
        Some(_) => members(engine)?
            .iter()
            .any(|member| member.id == id && member.is_joined()),
        None => id == own_id(engine),
    };
    if !is_member {
        return Err(node_not_found(id));
    }
    let failure = hand_over(engine, Some(id)).await?;
    report(env, "transfer-leader", &format!("node {id}"), failure).await
}

pub(super) async fn step_down(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let failure = hand_over(&env.state.engine, None).await?;
    report(env, "stepdown", "cluster", failure).await
}

/// Makes this node the candidate of an election. The leader has to agree, because the other voters ignore a candidate
/// while they hear from a leader.
pub(super) async fn trigger_election(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let id = own_id(&env.state.engine);
    let failure = hand_over(&env.state.engine, Some(id)).await?;
    report(env, "trigger-election", &format!("node {id}"), failure).await
}

/// One node leads all groups, so the leadership moves only if that node has left the cluster.
pub(super) async fn rebalance(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let (engine, mut failure) = (&*env.state.engine, None);
    if let Some(cluster) = engine.cluster()
        && has_left(engine, confirmed_leader(cluster).await?)?
    {
        failure = hand_over(engine, None).await?;
    }
    report(env, "rebalance", "cluster", failure).await
}

/// Has the leader hand over to `to`, or to any other voter. Returns the reason if the leadership did not move.
pub(super) async fn hand_over(
    engine: &Engine,
    to: Option<MemberId>,
) -> Result<Option<String>, Error> {
    let Some(cluster) = engine.cluster() else {
        return Ok(to
            .is_none()
            .then(|| "this server is a single node".to_owned()));
    };
    let leader = confirmed_leader(cluster).await?;
    Ok(run_on(cluster, leader, &HandOver { to }).await.err())
}

/// Returns the leader once a majority has confirmed that there is one.
pub(super) async fn confirmed_leader(cluster: &dyn Cluster) -> Result<MemberId, Error> {
    cluster.catch_up(Duration::ZERO).await?;
    let leader = cluster.leader().ok_or(kalam_engine::Error::NoLeader)?;
    Ok(leader.member)
}

/// Writes the audit record of an action, and returns its result.
async fn report(
    env: &StatementEnv<'_>,
    action: &str,
    target: &str,
    failure: Option<String>,
) -> Result<StatementResult, Error> {
    let audited = format!("CLUSTER_{}", action.to_uppercase().replace('-', "_"));
    let outcome = if failure.is_none() {
        "success"
    } else {
        "failed"
    };
    let mut record = env.audit_record(&audited, target, outcome);
    record.details.clone_from(&failure);
    env.state.engine.audit(record).await?;
    // The record went through the current leader, so this node knows that leader.
    let leader = match env.state.engine.cluster() {
        Some(cluster) => cluster.leader().map(|leader| leader.member),
        None => Some(own_id(&env.state.engine)),
    };
    let user_groups = env
        .state
        .engine
        .cluster()
        .map(Cluster::user_group_statuses)
        .unwrap_or_default();
    let leaders = user_groups
        .into_iter()
        .map(|(group, status)| (group, status.leader));
    let row = |(group, leader): (RaftGroup, Option<MemberId>)| {
        vec![
            Value::Text(action.to_owned()),
            Value::BigInt(group.0.into()),
            Value::Boolean(failure.is_none()),
            optional_text(failure.as_deref()),
            leader.map_or(Value::Null, |leader| Value::BigInt(leader.0.into())),
        ]
    };
    Ok(result::rows(
        &env.caller.user,
        result::fields(COLUMNS),
        &Vec::from_iter(
            [(RaftGroup::MAIN, leader)]
                .into_iter()
                .chain(leaders)
                .map(row),
        ),
    ))
}
