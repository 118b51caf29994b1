//! CLUSTER CHECK: every replica hashes its replicated keys as of one log entry, and the hashes are compared (I2).

use futures::future::join_all;
use kalam_link_core::{DataType, Value};
use kalam_model::{MemberCommand, MemberId, RaftGroup};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::node_ids::own_id;
use kalam_query_runtime::cluster::node_tasks::{Checksum, HashReplica, hash, run_on};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::{optional_text, unsigned};
use kalam_store::raft_groups;

use super::membership::propose;

pub(crate) const COLUMNS: &[(&str, DataType)] = &[
    ("group_id", DataType::BigInt),
    ("node_id", DataType::BigInt),
    ("log_index", DataType::BigInt),
    ("checksum", DataType::Text),
    ("status", DataType::Text),
    ("error", DataType::Text),
];

/// A node's checksum, or the reason why there is none.
type Outcome = Result<Checksum, String>;

/// Compares the replicas. The statement timeout does not apply, because every node reads its whole database.
pub(super) async fn run(env: &StatementEnv<'_>) -> Result<StatementResult, Error> {
    let (replicas, outcomes) = checksums(env).await?;
    let mut rest = &outcomes[..];
    let groups = replicas
        .chunk_by(|one, next| one.0 == next.0)
        .filter_map(|group| rest.split_off(..group.len()));
    let statuses = Vec::from_iter(groups.flat_map(statuses));
    let (result, message) = if statuses.contains(&"mismatch") {
        tracing::error!("CLUSTER CHECK found replicas with different data");
        ("failed", "The replicas differ")
    } else if statuses.contains(&"unavailable") {
        ("failed", "Some replicas could not be checked")
    } else {
        ("success", "All replicas are equal")
    };
    env.audit("CLUSTER_CHECK", "cluster", result).await?;
    let mut rows = Vec::new();

    for (((group, node), outcome), status) in replicas.into_iter().zip(outcomes).zip(statuses) {
        let checksum = outcome.as_ref().ok().copied();
        rows.push(vec![
            Value::BigInt(group.0.into()),
            Value::BigInt(node.0.into()),
            checksum
                .and_then(|checksum| checksum.log_index)
                .map_or(Value::Null, unsigned),
            optional_text(checksum.map(|checksum| format!("{:016x}", checksum.hash))),
            Value::Text(status.to_owned()),
            optional_text(outcome.err()),
        ]);
    }
    Ok(StatementResult {
        message: Some(message.to_owned()),
        ..env.rows(COLUMNS, &rows)
    })
}

/// Returns the replicas in the order of their groups, and their checksums.
async fn checksums(
    env: &StatementEnv<'_>,
) -> Result<(Vec<(RaftGroup, MemberId)>, Vec<Outcome>), Error> {
    let engine = &*env.state.engine;
    let Some(cluster) = engine.cluster() else {
        let hashed = hash(engine.snapshot(), RaftGroup::MAIN).await;
        let outcome = hashed.map(|hash| Checksum {
            log_index: None,
            hash,
        });
        return Ok((vec![(RaftGroup::MAIN, own_id(engine))], vec![outcome]));
    };
    let placements = raft_groups::placements(&engine.snapshot())?;
    let token = getrandom::u64().map_err(Error::library)?;
    propose(env, MemberCommand::Mark { token }).await?;
    let mut checked = Vec::from_iter(
        cluster
            .replicas()
            .into_iter()
            .map(|node| (RaftGroup::MAIN, node)),
    );
    for placement in placements {
        checked.extend(placement.voters.iter().map(|node| (placement.group, *node)));
    }
    let mut hashing = Vec::new();
    for &(group, node) in &checked {
        hashing.push(async move { run_on(cluster, node, &HashReplica { token, group }).await });
    }
    Ok((checked, join_all(hashing).await))
}

/// Returns the status of each replica. A checksum is correct if more than half of all checksums equal it.
fn statuses(outcomes: &[Outcome]) -> Vec<&'static str> {
    let checksums = || outcomes.iter().flatten();
    let status = |outcome: &Outcome| match outcome {
        Err(_) => "unavailable",
        Ok(own) if checksums().filter(|other| *other == own).count() > checksums().count() / 2 => {
            "ok"
        }
        Ok(_) => "mismatch",
    };
    outcomes.iter().map(status).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(hashes: [Option<u64>; 3], expected: [&str; 3]) {
        let checksum = |hash| Checksum {
            log_index: Some(7),
            hash,
        };
        let outcomes = hashes.map(|hash| hash.map(checksum).ok_or_else(String::new));
        assert_eq!(statuses(&outcomes), expected);
    }

    #[test]
    fn the_majority_decides_which_replicas_differ() {
        check([Some(1), Some(2), Some(1)], ["ok", "mismatch", "ok"]);
        check([Some(1), Some(1), None], ["ok", "ok", "unavailable"]);
        check(
            [Some(1), Some(2), None],
            ["mismatch", "mismatch", "unavailable"],
        );
    }
}
