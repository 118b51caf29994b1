//! Writes on any node reach every node, and survive the loss of one.

use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;
use tokio::net::TcpListener;

use crate::harness::{ClusterProcess, TestCluster, TestNode, eventually};

const CREATE: &str = "CREATE SHARED TABLE notes (id BIGINT PRIMARY KEY)";

async fn wait_for_rows(node: &ClusterProcess, count: u64) {
    let expected = json!([[count]]);
    eventually("the rows", async || {
        (node.rows("SELECT count(*)::INT FROM notes").await == expected).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "slow"]
async fn i12_writes_survive_the_loss_of_the_leader_and_a_restart_of_all_nodes() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[2].sql_ok(CREATE).await;
    for (id, node) in cluster.nodes.iter().enumerate() {
        node.sql_ok(&format!("INSERT INTO notes VALUES ({id})"))
            .await;
    }
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster[leader].kill();
    cluster[follower]
        .sql_ok("INSERT INTO notes VALUES (3)")
        .await;
    cluster[leader].start().await;
    wait_for_rows(&cluster[leader], 4).await;

    cluster.nodes.iter_mut().for_each(ClusterProcess::kill);
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
    for node in &mut cluster.nodes {
        wait_for_rows(node, 4).await;
    }
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::stop)).await;
}

#[tokio::test]
async fn a_node_with_a_wiped_disk_rejoins_under_a_new_id() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    cluster[0].sql_ok("INSERT INTO notes VALUES (1), (2)").await;
    cluster[0].wipe();
    cluster[0].start().await;
    assert_eq!(cluster[0].id(), Some(4));
    wait_for_rows(&cluster[0], 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_releases_its_data_directory_when_it_stops() {
    let [first, second, third] = TestNode::start_cluster(&[]).await;
    second.sql_ok("root", CREATE).await;
    let first = first.restart().await;
    first.sql_ok("root", "INSERT INTO notes VALUES (1)").await;
    join_all([first, second, third].map(TestNode::stop)).await;
}

/// A slow machine only lowers the rate of attempts, so it cannot fail this test.
#[tokio::test]
#[ignore = "slow"]
async fn the_leader_backs_off_from_a_node_that_is_down() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let (leader, lost) = (cluster.leader().await, cluster.follower().await);
    cluster[lost].kill();
    let address = &cluster[lost].settings["KALAMDB_CLUSTER_ADDRESS"];
    let listener = TcpListener::bind(address).await.unwrap();
    let closing = async {
        let started = Instant::now();
        for _ in 0..40 {
            drop(listener.accept().await.unwrap());
        }
        started.elapsed()
    };
    let (took, _) = tokio::join!(closing, cluster[leader].sql_ok(CREATE));
    assert!(took > Duration::from_millis(500), "{took:?}");
}
