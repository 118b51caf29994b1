//! CLUSTER RECOVER GROUP, which rebuilds a user group from its last replica. Repeating it has no effect.

use std::time::Duration;

use kalam_engine::recovery_warnings;
use kalam_model::{ApplyResult, MemberCommand, MemberId, Placement, PlacementChange, RaftGroup};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::overview::ClusterOverview;
use kalam_query_runtime::output::result::StatementResult;

use super::membership::{propose, wait_for_leader};
use super::overview;

pub(super) async fn run(
    env: &StatementEnv<'_>,
    group: RaftGroup,
) -> Result<StatementResult, Error> {
    let engine = &env.state.engine;
    engine.cluster().ok_or(Error::SingleNode)?;
    // The CLUSTER LEAVE that precedes a recovery makes the leader change the group's placement too.
    loop {
        match attempt(env, group).await {
            Err(Error::Conflict) => env.check_time()?,
            result => return result,
        }
    }
}

async fn attempt(env: &StatementEnv<'_>, group: RaftGroup) -> Result<StatementResult, Error> {
    let (overview, number) = (overview(env).await?, group.0);
    let placement = overview
        .placements
        .iter()
        .find(|placement| placement.group == group);
    let placement = placement.ok_or_else(|| Error::not_found("user group", number))?;
    if overview.has_majority(placement) {
        return Ok(env.message(format!(
            "Group {number} has a majority, so nothing was changed"
        )));
    }
    let survivor = survivor(&overview, placement).map_err(|reason| Error::CannotRecover {
        group: number,
        reason,
    })?;
    let recover = MemberCommand::Place {
        group,
        revision: placement.revision,
        change: PlacementChange::Recover { survivor },
    };
    let target = format!("group {number} from node {survivor}");
    let recovering = async {
        match propose(env, recover).await? {
            ApplyResult::Done => Ok(()),
            _ => Err(Error::Conflict),
        }
    };
    env.audited("CLUSTER_RECOVER_GROUP", &target, recovering)
        .await?;
    wait_for_leader(env, group).await?;
    let mut message = format!("Group {number} was recovered from the replica on node {survivor}");
    let node = overview.nodes.iter().find(|node| node.id == survivor);
    let report = node.and_then(|node| node.report.as_ref());
    if let Some(outdated) = report.and_then(|report| report.outdated_tables.get(&group)) {
        // The recovery may have changed the catalog.
        env.state.engine.catch_up(Duration::ZERO).await?;
        for warning in recovery_warnings(&env.state.engine.catalog(), outdated) {
            message.push_str("\nwarning: ");
            message.push_str(&warning);
        }
    }
    Ok(env.message(message))
}

/// Returns the node with the longest log. A silent node must have left the cluster, because it may have later writes.
fn survivor(overview: &ClusterOverview, placement: &Placement) -> Result<MemberId, String> {
    let mut logs = Vec::new();
    for node in overview
        .nodes
        .iter()
        .filter(|node| placement.replicas.contains_key(&node.id))
    {
        match node.replica_in(placement.group) {
            Some(replica) => {
                logs.extend(replica.applied.map(|_| (replica.last_log_index, node.id)))
            }
            None if node.is_leaving
                || (node.report.is_some() && !placement.voters.contains(&node.id)) => {}
            None => {
                return Err(format!(
                    "node {0} has a replica and does not respond: start it, or run CLUSTER LEAVE {0}",
                    node.id
                ));
            }
        }
    }
    let longest = logs.into_iter().max();
    longest
        .map(|(_, node)| node)
        .ok_or_else(|| "no running node has its data: restore a backup".to_owned())
}
