//! Wrong settings and wrong data directories cause a clear error or heal. They never create a second cluster.

use std::fs;

use futures::future::join_all;
use serde_json::{Value, json};

use super::{
    CREATE, IDS, address, assert_start_fails, copy, list_alone, new_node, set, single_node,
    wait_for_members,
};
use crate::harness::{
    CLUSTER_SECRET, ClusterProcess, TestCluster, client, eventually, unused_address,
};

const OTHER_SECRET: &str = "another-secret-of-tests-0123456789";

/// Waits until `/readyz` says that a node is not ready because of `reason`.
async fn assert_waits(node: &ClusterProcess, reason: &str) {
    let (client, url) = (client(), format!("{}/readyz", node.url()));
    eventually(reason, async || {
        let response = client.get(&url).send().await.ok()?;
        assert_eq!(response.status(), 503, "{reason}");
        let body: Value = response.json().await.ok()?;
        body["reason"].as_str()?.contains(reason).then_some(())
    })
    .await;
}

/// Restarts a node with another value of one setting.
fn restart_with(node: &mut ClusterProcess, variable: &str, value: &str) {
    node.kill();
    set(node, variable, value);
    node.spawn(&[]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_forms_only_when_all_nodes_have_the_same_secret_and_peers() {
    let peers = [(); 3].map(|()| unused_address());
    let mut nodes = Vec::from_iter(
        peers
            .iter()
            .map(|own| ClusterProcess::new(own, &peers, &[])),
    );
    nodes[0].spawn(&[]);
    nodes[1].spawn(&[]);
    assert_waits(&nodes[0], &format!("cannot reach {}", peers[2])).await;

    restart_with(&mut nodes[2], "KALAMDB_CLUSTER_SECRET", OTHER_SECRET);
    assert_waits(&nodes[0], "it has a different cluster.secret").await;
    assert_waits(&nodes[2], "it has a different cluster.secret").await;

    set(&mut nodes[2], "KALAMDB_CLUSTER_SECRET", CLUSTER_SECRET);
    restart_with(
        &mut nodes[2],
        "KALAMDB_CLUSTER_PEERS",
        &peers[1..].join(","),
    );
    assert_waits(&nodes[0], "has different cluster.peers").await;
    assert_waits(&nodes[2], "has different cluster.peers").await;

    restart_with(&mut nodes[2], "KALAMDB_CLUSTER_PEERS", &peers.join(","));
    join_all(nodes.iter_mut().map(ClusterProcess::wait_until_ready)).await;
    wait_for_members(&nodes[0], 3, 0).await;
    let logs = String::from_iter(nodes.iter().map(ClusterProcess::log));
    assert_eq!(logs.matches("formed a cluster").count(), 1);
}

#[tokio::test]
async fn only_a_node_with_data_may_be_listed_alone_and_it_may_not_join() {
    let mut node = single_node();
    list_alone(&mut node);
    assert_start_fails(&mut node, &[], "could be a member that has lost its disk").await;

    let alone = std::mem::take(&mut node.settings);
    node.start().await;
    node.sql_ok(&format!("{CREATE}; INSERT INTO notes (id) VALUES (1)"))
        .await;
    node.stop().await;
    node.settings = alone.clone();
    let peers = format!("{},{}", address(&node), unused_address());
    set(&mut node, "KALAMDB_CLUSTER_PEERS", &peers);
    assert_start_fails(&mut node, &[], "which joining a cluster would discard").await;

    node.settings = alone;
    node.start().await;
    assert_eq!(node.rows(IDS).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_member_starts_only_with_its_own_directory_and_settings() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    let mut node = cluster.nodes.remove(2);
    node.stop().await;
    let settings = node.settings.clone();

    node.settings.clear();
    assert_start_fails(&mut node, &[], "belongs to node 3 of a cluster").await;
    for (variable, value, message) in [
        (
            "KALAMDB_CLUSTER_ADDRESS",
            unused_address().as_str(),
            "restore the address",
        ),
        (
            "KALAMDB_JWT_SECRET",
            OTHER_SECRET,
            "all nodes need the same value",
        ),
        (
            "KALAMDB_STORAGE_KEY",
            OTHER_SECRET,
            "all nodes need the same value",
        ),
        (
            "KALAMDB_DURABILITY",
            "relaxed",
            "must be `sync` in a cluster",
        ),
        ("KALAMDB_CLUSTER_PEERS", "", "cluster.peers"),
    ] {
        node.settings = settings.clone();
        set(&mut node, variable, value);
        assert_start_fails(&mut node, &[], message).await;
    }
    node.settings = settings.clone();

    let mut other = new_node(&cluster[0]);
    set(&mut other, "KALAMDB_JWT_SECRET", OTHER_SECRET);
    assert_start_fails(&mut other, &[], "jwt.secret").await;

    // A join replaces the member at its address, so a running member's address must be rejected.
    other.settings.remove("KALAMDB_JWT_SECRET");
    set(&mut other, "KALAMDB_CLUSTER_LISTEN", &unused_address());
    restart_with(&mut other, "KALAMDB_CLUSTER_ADDRESS", &address(&cluster[1]));
    assert_waits(&other, "another node listens on cluster.address").await;
    other.wipe();

    copy(&node.data(), &other.data());
    for own in [address(&node), unused_address()] {
        other.settings = settings.clone();
        set(&mut other, "KALAMDB_CLUSTER_ADDRESS", &own);
        assert_start_fails(&mut other, &[], "is a copy of node 3's").await;
    }

    node.start().await;
    assert_eq!(node.id(), Some(3));
    wait_for_members(&node, 3, 0).await;
}

#[tokio::test]
async fn a_member_whose_disk_was_rolled_back_catches_up() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    let index = cluster.follower().await;
    let (node, old) = (&mut cluster[index], tempfile::tempdir().unwrap());
    let database = node.data().join("db");
    node.kill();
    copy(&database.join("."), old.path());
    node.start().await;
    node.sql_ok("INSERT INTO notes (id) VALUES (1), (2)").await;
    node.kill();

    // The directory keeps its inode, as it does when a snapshot of the disk is restored.
    for entry in fs::read_dir(&database).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    copy(&old.path().join("."), &database);
    node.start().await;
    node.sql_ok("INSERT INTO notes (id) VALUES (3)").await;
    assert_eq!(node.rows(IDS).await, json!([[1], [2], [3]]));
    node.assert_replicas_agree(3).await;
}
