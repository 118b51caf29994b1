//! A single node becomes a cluster, which grows, shrinks and replaces nodes while clients write.

use futures::future::join_all;
use serde_json::json;

use super::writers::Writers;
use super::{
    CREATE, assert_start_fails, list_alone, new_node, single_node, wait_for_log, wait_for_members,
};
use crate::harness::{ClusterProcess, Session, TestCluster, USER_PASSWORD, login};

const REMOVED: &str = "was removed from its cluster";

/// Adds nodes, each with a client that writes to it.
async fn grow(cluster: &mut TestCluster, writers: &mut Writers, count: usize) {
    let member = &cluster[cluster.leader().await];
    let mut nodes = Vec::from_iter((0..count).map(|_| new_node(member)));
    join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
    nodes.iter().for_each(|node| writers.add(node));
    cluster.nodes.append(&mut nodes);
}

/// Runs `CLUSTER LEAVE` for a node on another node, and takes the node out of `cluster`.
async fn leave(cluster: &mut TestCluster, index: usize) -> ClusterProcess {
    let node = cluster.nodes.remove(index);
    let sql = format!("CLUSTER LEAVE {}", node.id().unwrap());
    cluster[0].sql_ok(&sql).await;
    node
}

async fn assert_exits_as_removed(mut node: ClusterProcess) {
    assert_eq!(node.wait_for_exit().await.code(), Some(1));
    wait_for_log(&node, 0, REMOVED).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn i12_a_single_node_grows_to_five_nodes_and_shrinks_to_three_under_load() {
    let mut first = single_node();
    first.start().await;
    let setup = format!(
        "{CREATE}; CREATE TABLE diary (id INT PRIMARY KEY); CREATE USER 'ann' WITH PASSWORD '{USER_PASSWORD}' ROLE user;
         EXECUTE AS USER 'ann' (INSERT INTO diary VALUES (1), (2)); STORAGE FLUSH ALL;
         EXECUTE AS USER 'ann' (INSERT INTO diary VALUES (3))"
    );
    first.sql_ok(&setup).await;
    let token = login(&first.session().client, &first.url(), "ann", USER_PASSWORD).await;
    first.stop().await;
    list_alone(&mut first);
    first.start().await;

    let mut writers = Writers::default();
    writers.add(&first);
    let mut cluster = TestCluster { nodes: vec![first] };
    for size in [3, 5] {
        grow(&mut cluster, &mut writers, 2).await;
        wait_for_members(&cluster[0], size, 0).await;
        writers.wait_for_progress().await;
    }

    // Node 1 leaves, so that the other nodes must have their own copies of its rows and files.
    let founder = leave(&mut cluster, 0).await;
    wait_for_members(&cluster[0], 3, 1).await;
    let leader = cluster.leader().await;
    let leader = leave(&mut cluster, leader).await;
    wait_for_members(&cluster[0], 3, 0).await;
    join_all([founder, leader].map(assert_exits_as_removed)).await;

    writers.stop().await;
    for node in &cluster.nodes {
        writers.assert_stored_on(node).await;
        let ann = Session {
            token: token.clone(),
            ..node.session()
        };
        let read = ann.try_sql("SELECT id FROM diary ORDER BY id", json!([]));
        let response = read.await.unwrap();
        let rows = &response["results"][0]["rows"];
        assert_eq!(*rows, json!([[1], [2], [3]]), "{response}");
    }
    cluster[0].assert_replicas_agree(3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn i12_a_dead_leader_is_replaced_and_cannot_return() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    let mut writers = Writers::default();
    cluster.nodes.iter().for_each(|node| writers.add(node));
    writers.wait_for_progress().await;

    let leader = cluster.leader().await;
    cluster[leader].kill();
    grow(&mut cluster, &mut writers, 1).await;
    let mut dead = leave(&mut cluster, leader).await;
    wait_for_members(&cluster[0], 3, 0).await;
    assert_start_fails(&mut dead, &[], REMOVED).await;

    // The cluster tolerates a failure again, for which it needs the vote of the new node.
    cluster[0].kill();
    writers.stop().await;
    writers.assert_stored_on(&cluster[2]).await;
}
