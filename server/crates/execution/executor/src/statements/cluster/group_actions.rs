//! CLUSTER SNAPSHOT and the statements that move the leadership. Each returns one row per affected Raft group, which says
//! whether the action succeeded there.

use std::time::{Duration, Instant};

use futures::future::join_all;
use kalam_engine::Engine;
use kalam_engine::cluster::Cluster;
use kalam_link_core::{DataType, Value};
use kalam_model::{AuditRecord, MemberId, Placement, RaftGroup};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::node_ids::own_id;
use kalam_query_runtime::cluster::node_tasks::{HandOver, PurgeLog, run_on};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::optional_text;
use kalam_store::raft_groups;

use super::{has_left, members, node_not_found};

/// How long REBALANCE waits for moves, which continue afterwards.
const REBALANCE_WAIT_MAX: Duration = Duration::from_secs(10);

/// It is above the interval at which the leader plans moves, so placements that stay the same for this long are final.
const REBALANCE_POLL_INTERVAL: Duration = Duration::from_millis(1_200);

pub(crate) const COLUMNS: &[(&str, DataType)] = &[
    ("action", DataType::Text),
    ("group_id", DataType::BigInt),
    ("success", DataType::Boolean),
    ("error", DataType::Text),
    ("leader_id", DataType::BigInt),
];

/// Purges the log on every node. A single node has no log.
pub(super) async fn snapshot(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let action = GroupAction::begin(env, "snapshot", "cluster").await?;
    let mut failures = Vec::new();
    if let Some(cluster) = env.state.engine.cluster() {
        let nodes = cluster.replicas();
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
    let groups = env.state.engine.layout().groups();
    action
        .report_groups(env, groups.map(|group| (group, failure.clone())).collect())
        .await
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
    let action = GroupAction::begin(env, "transfer-leader", &format!("node {id}")).await?;
    let failure = hand_over(engine, Some(id)).await?;
    action.report(env, failure).await
}

pub(super) async fn step_down(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let action = GroupAction::begin(env, "stepdown", "cluster").await?;
    let failure = hand_over(&env.state.engine, None).await?;
    action.report(env, failure).await
}

/// Makes this node the candidate of an election. The leader has to agree, because the other voters ignore a candidate
/// while they hear from a leader.
pub(super) async fn trigger_election(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let id = own_id(&env.state.engine);
    let action = GroupAction::begin(env, "trigger-election", &format!("node {id}")).await?;
    let failure = hand_over(&env.state.engine, Some(id)).await?;
    action.report(env, failure).await
}

/// Moves the main group's leadership if its node has left. User groups are balanced automatically, so the statement waits for that.
pub(super) async fn rebalance(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let action = GroupAction::begin(env, "rebalance", "cluster").await?;
    let (engine, mut failure) = (&*env.state.engine, None);
    if let Some(cluster) = engine.cluster()
        && has_left(engine, confirmed_leader(cluster).await?)?
    {
        failure = hand_over(engine, None).await?;
    }
    let (deadline, mut settled) = (
        env.deadline.min(Instant::now() + REBALANCE_WAIT_MAX),
        Vec::new(),
    );
    loop {
        let placements = raft_groups::placements(&engine.snapshot())?;
        let obstacles = Vec::from_iter(
            placements
                .iter()
                .map(|placement| (placement.group, imbalance(engine, placement))),
        );
        let is_balanced = obstacles.iter().all(|(_, obstacle)| obstacle.is_none());
        if (is_balanced && placements == settled) || Instant::now() >= deadline {
            let outcomes = [(RaftGroup::MAIN, failure)]
                .into_iter()
                .chain(obstacles)
                .collect();
            return action.report_groups(env, outcomes).await;
        }
        settled = placements;
        tokio::time::sleep(REBALANCE_POLL_INTERVAL).await;
    }
}

/// Returns what a user group still lacks.
fn imbalance(engine: &Engine, placement: &Placement) -> Option<String> {
    if placement.is_moving() {
        let nodes = Vec::from_iter(placement.target.iter().map(ToString::to_string)).join(", ");
        return Some(format!("the group is moving to the nodes {nodes}"));
    }
    let leader = placement.preferred_leader?;
    (engine.cluster()?.leader_of(placement.group) != Some(leader))
        .then(|| format!("node {leader} leads the group once it is reachable and up to date"))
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
pub(crate) async fn confirmed_leader(cluster: &dyn Cluster) -> Result<MemberId, Error> {
    const ATTEMPTS_MAX: u32 = 20;
    const PAUSE: Duration = Duration::from_millis(50);
    for _ in 0..ATTEMPTS_MAX {
        cluster.catch_up(Duration::ZERO).await?;
        if let Some(leader) = cluster.leader() {
            return Ok(leader.member);
        }
        // An election has begun since the confirmation. The next attempt waits for its winner.
        tokio::time::sleep(PAUSE).await;
    }
    Err(kalam_engine::Error::NoLeader.into())
}

/// An action whose attempt is in the audit log. The action is no command, so no record can commit together with it.
struct GroupAction {
    name: &'static str,
    attempt: AuditRecord,
}

impl GroupAction {
    async fn begin(
        env: &StatementEnv<'_>,
        name: &'static str,
        target: &str,
    ) -> Result<Self, Error> {
        let action = format!("CLUSTER_{}", name.to_uppercase().replace('-', "_"));
        let attempt = env.audit_record(&action, target, AuditRecord::BEGUN);
        env.state.engine.audit(attempt.clone()).await?;
        Ok(Self { name, attempt })
    }

    /// Works like [`report_groups`](Self::report_groups), for an action on the main group.
    async fn report(
        self,
        env: &StatementEnv<'_>,
        failure: Option<String>,
    ) -> Result<StatementResult, Error> {
        self.report_groups(env, vec![(RaftGroup::MAIN, failure)])
            .await
    }

    /// Audits the outcome, and returns the result with each group's failure, if any.
    async fn report_groups(
        self,
        env: &StatementEnv<'_>,
        groups: Vec<(RaftGroup, Option<String>)>,
    ) -> Result<StatementResult, Error> {
        let Self { name, attempt } = self;
        let details = groups.iter().find_map(|(_, failure)| failure.clone());
        let result = details.as_ref().map_or("success", |_| "failed").to_owned();
        let record = AuditRecord {
            result,
            details,
            ..attempt
        };
        env.state.engine.audit(record).await?;
        let row = |(group, failure): (RaftGroup, Option<String>)| {
            // The record went through the main group's current leader, so this node knows that leader.
            let leader = match env.state.engine.cluster() {
                Some(cluster) => cluster.leader_of(group),
                None => Some(own_id(&env.state.engine)),
            };
            vec![
                Value::Text(name.to_owned()),
                Value::BigInt(group.0.into()),
                Value::Boolean(failure.is_none()),
                optional_text(failure.as_deref()),
                leader.map_or(Value::Null, |leader| Value::BigInt(leader.0.into())),
            ]
        };
        Ok(env.rows(COLUMNS, &Vec::from_iter(groups.into_iter().map(row))))
    }
}
