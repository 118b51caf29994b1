//! The failures of nodes in the stress test. None of them may lose an acknowledged write.

use futures::future::join_all;

use super::database::{Topology, until};
use super::{Checked, Operation, Stress, expect_equal, operations};
use crate::harness::ClusterProcess;

pub fn of(topology: Topology) -> &'static [Operation] {
    match topology {
        Topology::Single => operations![kill_node],
        // An interrupted rewrite or a replaced node can take longer than the short form has.
        _ if !kalam_testkit::is_long() => operations![change_leader],
        Topology::Replicated => operations![kill_node, change_leader, replace_disk],
        Topology::Split => operations![kill_node, change_leader, replace_disk, recover_groups],
    }
}

async fn kill_node(stress: &Stress) -> Checked {
    let mut nodes = stress.database.nodes.lock().await;
    let index = stress.below(nodes.len() as u64) as usize;
    nodes[index].kill();
    nodes[index].start().await;
    Ok(())
}

async fn change_leader(stress: &Stress) -> Checked {
    let _nodes = stress.database.nodes.lock().await;
    stress.database.administer("CLUSTER STEPDOWN").await
}

async fn replace_disk(stress: &Stress) -> Checked {
    let mut nodes = stress.database.nodes.lock().await;
    wait_until_healthy(stress).await?;
    let index = stress.below(nodes.len() as u64) as usize;
    nodes[index].wipe();
    nodes[index].start().await;
    wait_until_healthy(stress).await
}

/// Replaces two disks, and recovers the groups that had both. A recovery may lose the last writes, so writers pause.
async fn recover_groups(stress: &Stress) -> Checked {
    let database = &stress.database;
    let (_jobs, _prices) = (stress.jobs.lock().await, stress.prices.lock().await);
    let mut nodes = database.nodes.lock().await;
    let mut users = Vec::new();
    for user in &stress.users {
        users.push(user.lock().await);
    }
    wait_until_healthy(stress).await?;
    nodes[0].assert_replicas_agree(nodes.len()).await;
    let replicas = nodes[0].wait_until_balanced().await.remove(&1).unwrap();
    nodes.sort_by_key(|node| !replicas.contains(&node.id().unwrap()));
    nodes[..2].iter_mut().for_each(ClusterProcess::wipe);
    join_all(nodes[..2].iter_mut().map(ClusterProcess::start)).await;
    for group in 1..=4 {
        // Unlike `administer`, this does not accept an error that follows an unknown outcome.
        let sql = format!("CLUSTER RECOVER GROUP {group}");
        until(async || database.rows(&database.root, &sql).await).await?;
    }
    for user in &mut users {
        user.verify(database).await?;
    }
    drop(users);
    wait_until_healthy(stress).await
}

async fn wait_until_healthy(stress: &Stress) -> Checked {
    until(async || {
        let status = stress.database.attempt("CLUSTER STATUS").await.to_string();
        expect_equal(&status, status.contains("is healthy"), true)
    })
    .await
}
