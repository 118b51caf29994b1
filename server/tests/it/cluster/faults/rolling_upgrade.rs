//! Upgrades a cluster of an older release node by node, under load. `KALAMDB_OLDER_SERVER_BINARY` names that release's
//! server, which `make test-long` builds.

use futures::future::join_all;
use kalam_model::member::CLUSTER_LEVEL;
use kalam_store::{Store, StoreOptions, cluster_records};

use super::workload::Workload;
use crate::harness::{ClusterProcess, TestCluster, eventually};

#[tokio::test]
#[ignore = "needs the server of an older release"]
async fn i6_i11_an_older_cluster_upgrades_under_load() {
    check("0", "SHARED").await;
}

#[tokio::test]
#[ignore = "needs the server of an older release"]
async fn i6_i11_an_older_split_cluster_upgrades_under_load() {
    check("2", "USER").await;
}

async fn check(groups: &str, table_type: &str) {
    let older = std::env::var_os("KALAMDB_OLDER_SERVER_BINARY")
        .expect("KALAMDB_OLDER_SERVER_BINARY names the server of an older release");
    let mut cluster = TestCluster::new(3, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", groups)]);
    let current = cluster[0].binary.clone();
    for node in &mut cluster.nodes {
        node.binary = older.clone().into();
    }
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
    let mut workload = Workload::with_table_type(&cluster, table_type).await;

    for index in 0..3 {
        // Each release reads the segments that the other has written.
        flush(&cluster[index]).await;
        cluster[index].stop().await;
        workload.wait_for_progress().await;
        cluster[index].binary.clone_from(&current);
        cluster[index].start().await;
        // The last node has the older release until its turn, so each release leads the other.
        for leader in [2, index] {
            transfer_leadership(&cluster[leader]).await;
            workload.wait_for_progress().await;
        }
    }

    workload.finish().await;
    cluster[0].assert_replicas_agree(3).await;
    wait_for_newest_level(&mut cluster[0]).await;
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

/// Reads the level from the stopped node's database, because no statement returns it.
async fn wait_for_newest_level(node: &mut ClusterProcess) {
    eventually("the newest cluster level", async || {
        node.stop().await;
        let store = Store::open(&node.data().join("db"), &StoreOptions::default()).unwrap();
        if cluster_records::level(&store.snapshot()).unwrap() == CLUSTER_LEVEL {
            return Some(());
        }
        drop(store);
        node.start().await;
        None
    })
    .await;
}
