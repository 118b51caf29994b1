//! CLUSTER JOIN and CLUSTER LEAVE. They change a member's record, and wait for the leader to change the Raft membership
//! accordingly. Both are idempotent, so repeating one reports its progress.

use std::time::{Duration, Instant};

use kalam_link_core::{DataType, Value};
use kalam_model::member::{FAULT_TOLERANT_VOTERS, main_voter_count};
use kalam_model::{
    ApplyResult, Command, GroupId, MemberCommand, MemberId, MetaCommand, RaftGroup, Rejection,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::node_ids::own_id;
use kalam_query_runtime::cluster::overview::{ClusterOverview, NodeStatus};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::optional_text;

use super::group_actions::{confirmed_leader, hand_over};
use super::{members, node_not_found, overview};

/// How long a statement waits for a change that is in progress.
const WAIT_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) const COLUMNS: &[(&str, DataType)] = &[
    ("action", DataType::Text),
    ("node_id", DataType::BigInt),
    ("status", DataType::Text),
    ("detail", DataType::Text),
];

/// The state of a membership change.
enum Progress {
    Done,
    /// The change completes by itself after the described event.
    Pending(String),
    /// The change needs the described action of an operator.
    Blocked(String),
}

pub(super) async fn join(
    env: &StatementEnv<'_>,
    id: MemberId,
    address: &str,
    api_address: &str,
) -> Result<StatementResult, Error> {
    if env.state.engine.cluster().is_none() {
        return Err(Error::SingleNode);
    }
    let command = MemberCommand::Expect {
        id,
        address: address.to_owned(),
        api_address: api_address.to_owned(),
    };
    let target = format!("node {id} at {address}");
    match env
        .audited("CLUSTER_JOIN", &target, propose(env, command))
        .await?
    {
        ApplyResult::Done => {}
        ApplyResult::Rejected(Rejection::Exists { name }) if name == id.to_string() => {
            return Err(Error::NodeIdTaken { id });
        }
        ApplyResult::Rejected(Rejection::Exists { name }) => {
            return Err(Error::NodeAddressTaken {
                address: address.to_owned(),
                owner: name,
            });
        }
        other => return Err(unexpected(other)),
    }
    wait(env, "join", id, join_progress).await
}

pub(super) async fn leave(env: &StatementEnv<'_>, id: MemberId) -> Result<StatementResult, Error> {
    let engine = &*env.state.engine;
    let Some(cluster) = engine.cluster() else {
        return Err(if id == own_id(engine) {
            Error::SingleNode
        } else {
            node_not_found(id)
        });
    };
    let members = members(engine)?;
    if members.iter().all(|member| member.id != id) {
        return Err(node_not_found(id));
    }
    if !members
        .iter()
        .any(|other| other.id != id && other.is_joined())
    {
        return Err(Error::LastNode { id });
    }
    // The handover only avoids an election: without it, the leader steps down when it removes itself.
    if confirmed_leader(cluster).await? == id
        && cluster.status().voters.len() > 1
        && let Some(reason) = hand_over(engine, None).await?
    {
        tracing::info!(%reason, "the leader leaves without a handover");
    }
    let leaving = propose(env, MemberCommand::Leave { id });
    match env
        .audited("CLUSTER_LEAVE", &format!("node {id}"), leaving)
        .await?
    {
        ApplyResult::Done => wait(env, "leave", id, leave_progress).await,
        ApplyResult::Rejected(Rejection::Stale) => Err(Error::LastNode { id }),
        other => Err(unexpected(other)),
    }
}

pub(super) async fn propose(
    env: &StatementEnv<'_>,
    command: MemberCommand,
) -> Result<ApplyResult, Error> {
    let command = Command::Meta(MetaCommand::Member(command));
    Ok(env.state.engine.propose(GroupId::Meta, command).await?)
}

/// Waits until a user group has a leader. The change that precedes the election is committed, so a timeout does not undo it.
pub(super) async fn wait_for_leader(env: &StatementEnv<'_>, group: RaftGroup) -> Result<(), Error> {
    let engine = &env.state.engine;
    while engine
        .cluster()
        .is_some_and(|cluster| cluster.leader_of(group).is_none())
        || engine.lost_groups().contains(&group)
    {
        if Instant::now() >= env.deadline {
            return Err(kalam_engine::Error::OutcomeUnknown.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn unexpected(result: ApplyResult) -> Error {
    kalam_engine::Error::UnexpectedResult(Box::new(result)).into()
}

/// Waits while a change is pending, and returns the statement's result. `progress` receives the overview, the node and
/// all members that have joined.
async fn wait(
    env: &StatementEnv<'_>,
    action: &str,
    id: MemberId,
    progress: fn(&ClusterOverview, MemberId, &[MemberId]) -> Progress,
) -> Result<StatementResult, Error> {
    let deadline = env.deadline.min(Instant::now() + WAIT_MAX);
    let detail = loop {
        let overview = overview(env).await?;
        let joined = members(&env.state.engine)?
            .into_iter()
            .filter(|member| member.is_joined());
        let joined = Vec::from_iter(joined.map(|member| member.id));
        match progress(&overview, id, &joined) {
            Progress::Done => break None,
            Progress::Pending(_) if Instant::now() < deadline => {}
            Progress::Pending(detail) | Progress::Blocked(detail) => break Some(detail),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let row = vec![
        Value::Text(action.to_owned()),
        Value::BigInt(id.0.into()),
        Value::Text(if detail.is_none() { "done" } else { "waiting" }.to_owned()),
        optional_text(detail),
    ];
    Ok(env.rows(COLUMNS, &[row]))
}

fn join_progress(overview: &ClusterOverview, id: MemberId, joined: &[MemberId]) -> Progress {
    let node = overview.nodes.iter().find(|node| node.id == id);
    let Some(node) = node.filter(|_| joined.contains(&id)) else {
        return Progress::Blocked(format!(
            "node {id} has not connected: start it with an empty data directory, and with a member in `cluster.peers`"
        ));
    };
    let voters = overview
        .nodes
        .iter()
        .filter(|node| node.is_voter && !node.is_leaving);
    if node.status != NodeStatus::Active {
        Progress::Pending(format!(
            "node {id} has the status `{}`",
            node.status.as_str()
        ))
    } else if !node.is_voter && voters.count() < main_voter_count(&overview.members, joined) {
        Progress::Pending("the voters change once enough learners have caught up".to_owned())
    } else {
        Progress::Done
    }
}

fn leave_progress(overview: &ClusterOverview, id: MemberId, joined: &[MemberId]) -> Progress {
    let Some(node) = overview.nodes.iter().find(|node| node.id == id) else {
        return Progress::Done;
    };
    let voters = overview.nodes.iter().filter(|node| node.is_voter).count();
    let mut placements = overview
        .placements
        .iter()
        .filter(|placement| placement.replicas.contains_key(&id));
    let groups = placements.clone().count();
    if let Some(lost) = placements.find(|placement| !overview.has_majority(placement)) {
        Progress::Blocked(format!(
            "group {} has no majority: start its nodes, or run CLUSTER RECOVER GROUP",
            lost.group.0
        ))
    } else if !node.is_voter && groups > 0 {
        Progress::Pending(format!(
            "node {id} still has {groups} user group(s), which are moving to other nodes"
        ))
    } else if !node.is_voter {
        Progress::Pending(format!("the leader has not removed node {id} yet"))
    } else if voters >= FAULT_TOLERANT_VOTERS && joined.len() < FAULT_TOLERANT_VOTERS {
        Progress::Blocked(format!(
            "node {id} remains a voter until it is replaced, because fewer than three voters survive no failure: \
             add a node"
        ))
    } else {
        Progress::Pending(format!(
            "node {id} remains a voter until the new voters have caught up"
        ))
    }
}
