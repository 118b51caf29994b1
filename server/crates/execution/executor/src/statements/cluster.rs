//! The CLUSTER statements, all of which require an administrator. They run on the node that received them.

pub(super) mod check;
pub(super) mod group_actions;
pub(super) mod membership;
mod recover_group;
mod split;

use kalam_engine::Engine;
use kalam_link_core::Value;
use kalam_model::{Member, MemberId, MemberState};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::overview::ClusterOverview;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::cluster::{COLUMNS, node_row};
use kalam_sql::parse::cluster::ClusterStatement;
use kalam_store::cluster_records::MEMBERS;

use super::users::require_admin;

/// The columns of `system.cluster` that CLUSTER STATUS returns. They fit into a terminal.
const STATUS_COLUMNS: [&str; 6] = [
    "node_id",
    "role",
    "status",
    "api_addr",
    "replication_lag",
    "version",
];

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &ClusterStatement,
) -> Result<StatementResult, Error> {
    use ClusterStatement as S;
    require_admin(env, "manage the cluster")?;
    match statement {
        S::Status => list(env, |column| STATUS_COLUMNS.contains(&column)).await,
        S::List => list(env, |_| true).await,
        S::Join {
            id,
            address,
            api_address,
        } => membership::join(env, *id, address, api_address).await,
        S::Leave { id } => membership::leave(env, *id).await,
        S::Snapshot => group_actions::snapshot(env).await,
        S::Check => check::run(env).await,
        S::TransferLeader { id } => group_actions::transfer_leader(env, *id).await,
        S::Stepdown => group_actions::step_down(env).await,
        S::TriggerElection => group_actions::trigger_election(env).await,
        S::Split(layout) => split::run(env, *layout).await,
        S::RecoverGroup(group) => recover_group::run(env, *group).await,
        S::Rebalance => group_actions::rebalance(env).await,
    }
}

/// Returns some columns of `system.cluster`, and a message with the cluster's health and warnings.
async fn list(
    env: &StatementEnv<'_>,
    is_shown: fn(&str) -> bool,
) -> Result<StatementResult, Error> {
    let overview = overview(env).await?;
    let columns = Vec::from_iter(COLUMNS.iter().copied().filter(|(name, _)| is_shown(name)));
    let mut rows: Vec<Vec<Value>> = Vec::new();
    for node in &overview.nodes {
        let values = node_row(&overview, node).into_iter().zip(COLUMNS);
        let shown = values.filter(|(_, (name, _))| is_shown(name));
        rows.push(shown.map(|(value, _)| value).collect());
    }
    let (id, health, own_id) = (&overview.cluster_id, overview.health(), overview.own_id);
    let mut message = match overview.leader {
        _ if !overview.is_cluster_mode => "This server is a single node".to_owned(),
        Some(_) => format!("Cluster {id} is {health}, as seen from node {own_id}"),
        None => {
            format!("Cluster {id} is {health}: node {own_id} cannot reach a leader with a majority")
        }
    };
    for warning in overview.warnings() {
        message.push_str("\nwarning: ");
        message.push_str(&warning);
    }
    Ok(StatementResult {
        message: Some(message),
        ..env.rows(&columns, &rows)
    })
}

async fn overview(env: &StatementEnv<'_>) -> Result<ClusterOverview, Error> {
    ClusterOverview::gather(&env.state.engine, &env.state.runner.facts).await
}

/// Returns the records of all members, including those that have left.
fn members(engine: &Engine) -> Result<Vec<Member>, Error> {
    Ok(MEMBERS.all(&engine.snapshot())?)
}

fn has_left(engine: &Engine, id: MemberId) -> Result<bool, Error> {
    let member = MEMBERS.get(&engine.snapshot(), &id)?;
    Ok(member.is_some_and(|member| member.state == MemberState::Left))
}

fn node_not_found(id: MemberId) -> Error {
    Error::not_found("node", id)
}
