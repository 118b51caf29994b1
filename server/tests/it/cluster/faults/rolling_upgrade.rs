//! Upgrades clusters of real servers under load. `KALAMDB_OLDER_SERVER_BINARY` names a server with an older protocol, which
//! `make test-long` builds.

use std::ops::ControlFlow;

use futures::future::join_all;
use kalam_model::member::PROTOCOL;
use kalam_model::{RaftGroup, versioned_msgpack};
use kalam_store::raft_records::{self, RaftKey};
use kalam_store::{Store, StoreOptions, cluster_records, raft_groups};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::workload::Workload;
use crate::harness::{ClusterProcess, TestCluster, client, eventually};

#[tokio::test]
#[ignore = "needs the server of an older release"]
async fn i6_i11_a_stopped_older_cluster_upgrades_with_unapplied_entries() {
    check_stopped_cluster("0", "SHARED").await;
}

#[tokio::test]
#[ignore = "needs the server of an older release"]
async fn i6_i11_a_stopped_older_split_cluster_upgrades_with_unapplied_entries() {
    check_stopped_cluster("2", "USER").await;
}

#[tokio::test]
#[ignore = "needs the server of an older release"]
async fn i2_nodes_of_two_protocols_reject_each_other_with_the_upgrade_step() {
    let mut cluster = start_older("0").await;
    cluster[0]
        .sql_ok("CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)")
        .await;
    let current = TestCluster::new(1, &[])[0].binary.clone();

    // A new node beside two old ones.
    cluster[0].stop().await;
    cluster[0].binary.clone_from(&current);
    cluster[0].spawn(&[]);
    wait_for_upgrade_step(&cluster[0]).await;

    // An old node beside two new ones.
    cluster[1].stop().await;
    cluster[1].binary.clone_from(&current);
    cluster[2].kill();
    cluster[1].start().await;
    cluster[2].spawn(&[]);
    wait_for_upgrade_step(&cluster[2]).await;

    cluster[2].kill();
    cluster[2].binary = current;
    cluster[2].start().await;
    assert_eq!(cluster[2].rows("SELECT id FROM t").await, json!([[1]]));
    cluster[2].assert_replicas_agree(3).await;
}

/// `SAME_PROTOCOL_SERVER_BINARY` names the build from which the cluster is upgraded. By default, that is the current build.
#[tokio::test]
#[ignore = "restarts a cluster under load"]
async fn i6_builds_of_one_protocol_upgrade_node_by_node_under_load() {
    let mut cluster = TestCluster::new(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]);
    let current = cluster[0].binary.clone();
    if let Some(previous) = std::env::var_os("SAME_PROTOCOL_SERVER_BINARY") {
        for node in &mut cluster.nodes {
            node.binary = previous.clone().into();
        }
    }
    start_all(&mut cluster).await;
    let mut workload = Workload::with_table_type(&cluster, "USER").await;
    for index in 0..3 {
        // Each build reads the segments that the other has written.
        flush(&cluster[index]).await;
        cluster[index].stop().await;
        workload.wait_for_progress().await;
        cluster[index].binary.clone_from(&current);
        cluster[index].start().await;
        // The last node has the previous build until its turn, so each build leads the other.
        for leader in [2, index] {
            transfer_leadership(&cluster[leader]).await;
            workload.wait_for_progress().await;
        }
    }
    workload.finish().await;
    cluster[0].assert_replicas_agree(3).await;
}

/// Returns the statements that one node applies only after its upgrade. That node catches up between two rounds, so each
/// round has its own objects. The result of a cast to FLOAT has changed, so the node needs a snapshot for the INSERT.
fn missed_statements(round: u32) -> String {
    format!(
        "CREATE SHARED TABLE posts{round} (id SERIAL PRIMARY KEY, body TEXT DEFAULT md5('a') CHECK (length(body) < 99));
        CREATE INDEX ON posts{round} USING fulltext (body);
        CREATE POLICY early ON posts{round} FOR SELECT USING (id < 100);
        CREATE TOPIC news{round}; ALTER TOPIC news{round} ADD SOURCE posts{round} ON INSERT WHERE body <> 'quiet' AND id::FLOAT > 0;
        INSERT INTO posts{round} (body) VALUES ('loud'), ('quiet');
        CREATE USER gone{round} WITH INTERNAL ROLE user; DROP USER gone{round} PURGE"
    )
}

async fn check_stopped_cluster(groups: &str, table_type: &str) {
    let mut cluster = start_older(groups).await;
    let mut workload = Workload::with_table_type(&cluster, table_type).await;
    flush(&cluster[0]).await;
    let mut round = 0;
    eventually("an unapplied log entry", async || {
        round += 1;
        workload.wait_for_progress().await;
        transfer_leadership(&cluster[0]).await;
        cluster[2].kill();
        workload.wait_for_progress().await;
        cluster[0].sql_ok(&missed_statements(round)).await;
        cluster[1].kill();
        cluster[0].kill();
        if cluster.nodes[..2].iter().any(has_unapplied_entries) {
            return Some(());
        }
        start_all(&mut cluster).await;
        None
    })
    .await;

    let current = TestCluster::new(1, &[])[0].binary.clone();
    for node in &mut cluster.nodes {
        node.binary.clone_from(&current);
    }
    start_all(&mut cluster).await;
    workload.wait_for_progress().await;
    workload.finish().await;
    let found = format!("SELECT body FROM text_search('posts{round}', 'body', 'loud')");
    assert_eq!(cluster[2].rows(&found).await, json!([["loud"]]));
    let consume = format!("CONSUME FROM news{round} FROM 0");
    let consumed = cluster[2].sql_ok(&consume).await;
    assert_eq!(consumed["results"][0]["row_count"], 1, "{consumed}");
    cluster[0].assert_replicas_agree(3).await;
    cluster[0].stop().await;
    assert!(!cluster_records::predates(&open(&cluster[0]).snapshot(), PROTOCOL).unwrap());
}

async fn start_older(groups: &str) -> TestCluster {
    let older = std::env::var_os("KALAMDB_OLDER_SERVER_BINARY")
        .expect("KALAMDB_OLDER_SERVER_BINARY names the server of an older release");
    let mut cluster = TestCluster::new(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", groups)]);
    for node in &mut cluster.nodes {
        node.binary = older.clone().into();
    }
    start_all(&mut cluster).await;
    cluster
}

async fn start_all(cluster: &mut TestCluster) {
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
}

fn open(node: &ClusterProcess) -> Store {
    Store::open_read_only(&node.data().join("db"), &StoreOptions::default()).unwrap()
}

/// Returns whether a log of a stopped node continues after its last applied entry.
fn has_unapplied_entries(node: &ClusterProcess) -> bool {
    let snapshot = open(node).snapshot();
    let mut found = false;
    let groups: Vec<RaftGroup> = raft_groups::layout(&snapshot).unwrap().groups().collect();
    for group in groups {
        let applied = RaftKey::Applied.of(group).get(&snapshot).unwrap().unwrap();
        let ((_term, _leader, index), _): ((u64, u64, u64), IgnoredAny) =
            versioned_msgpack::decode(&applied).unwrap();
        let visit = |_: &[u8]| {
            found = true;
            Ok(ControlFlow::Break(()))
        };
        raft_records::visit_entries(&snapshot, group, index + 1..u64::MAX, visit).unwrap();
    }
    found
}

/// Waits until `/readyz` gives the upgrade step as the reason why the node is not ready.
async fn wait_for_upgrade_step(node: &ClusterProcess) {
    const STEP: &str =
        "stop all nodes, then start each with the new release; to go back, restore a backup";
    let (client, url) = (client(), format!("{}/readyz", node.url()));
    eventually("the upgrade step", async || {
        let response = client.get(&url).send().await.ok()?;
        assert_eq!(response.status(), 503);
        let body: Value = response.json().await.ok()?;
        body["reason"].as_str()?.contains(STEP).then_some(())
    })
    .await;
}

/// Retries, because the previous step can still be changing a group's leader.
async fn flush(node: &ClusterProcess) {
    eventually("a flush", async || {
        (node.sql("STORAGE FLUSH ALL").await["status"] == "success").then_some(())
    })
    .await;
}

async fn transfer_leadership(node: &ClusterProcess) {
    let transfer = format!("CLUSTER TRANSFER LEADER {}", node.id().unwrap());
    eventually("the transfer", async || {
        (node.sql(&transfer).await["results"][0]["rows"][0][2] == true).then_some(())
    })
    .await;
}
