//! A cluster replaces dead nodes without an operator, and survives the loss of a zone.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde_json::json;

use super::moves::{Witness, check_disks, check_uploads, create_witnesses, groups};
use super::workload::Workload;
use crate::harness::{ClusterProcess, TestCluster, eventually, unused_address};

/// Waits until every user group and the main group's voters span exactly the zones of the running nodes, and include no other node.
async fn wait_until_healed(cluster: &TestCluster) -> BTreeMap<u64, BTreeSet<u64>> {
    let running = cluster.nodes.iter().filter(|node| node.is_running());
    let zones = BTreeMap::from_iter(
        running.map(|node| (node.id().unwrap(), &node.settings["KALAMDB_CLUSTER_ZONE"])),
    );
    let is_spread = |nodes: &BTreeSet<u64>| {
        BTreeSet::from_iter(nodes.iter().map(|id| zones.get(id)))
            == BTreeSet::from_iter(zones.values().map(Some))
    };
    eventually("groups in every zone", async || {
        let placed = cluster[0].wait_until_balanced().await;
        let response = cluster[0]
            .sql("SELECT node_id::INT FROM system.cluster WHERE is_voter")
            .await;
        let voters = response["results"][0]["rows"]
            .as_array()?
            .iter()
            .map(|row| row[0].as_u64())
            .collect::<Option<_>>()?;
        (is_spread(&voters)
            && placed
                .values()
                .all(|nodes| nodes.len() == 3 && is_spread(nodes)))
        .then_some(placed)
    })
    .await
}

/// Waits until every running node returns the hot and the cold row of every user.
async fn wait_until_served(cluster: &TestCluster, witnesses: &BTreeMap<u64, Witness>) {
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        for Witness { token, canary, .. } in witnesses.values() {
            let sql = "UPDATE canaries SET body = body WHERE id = 2; SELECT body FROM canaries ORDER BY id";
            let rows = eventually("a user's rows", async || {
                let response = node.sql_as(token, sql).await;
                response["results"][1].get("rows").cloned()
            });
            assert_eq!(rows.await, json!([[canary], [format!("{canary}!!")]]));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_survives_a_zone_outage_and_then_the_loss_of_two_nodes() {
    let (peers, groups) = ([(); 6].map(|()| unused_address()), groups().to_string());
    let nodes = peers
        .iter()
        .zip(["a", "b", "c", "a", "b", "c"])
        .map(|(address, zone)| {
            let settings = [
                ("KALAMDB_CLUSTER_ZONE", zone),
                ("KALAMDB_CLUSTER_INITIAL_GROUPS", &groups),
                ("KALAMDB_CLUSTER_REPLACE_AFTER_SECONDS", "3"),
            ];
            ClusterProcess::new(address, &peers, &settings)
        });
    let mut cluster = TestCluster {
        nodes: nodes.collect(),
    };
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
    wait_until_healed(&cluster).await;
    let witnesses = create_witnesses(&cluster[0]).await;
    Workload::create_tables(&cluster, "USER").await;
    let mut workload = Workload::of_user(&cluster, &witnesses[&1].token).await;

    cluster[2].kill();
    cluster[5].kill();
    wait_until_served(&cluster, &witnesses).await;
    wait_until_healed(&cluster).await;
    let zones = "SELECT zone FROM system.cluster WHERE status = 'offline'";
    eventually("the zone of the offline nodes", async || {
        (cluster[0].sql(zones).await["results"][0]["rows"] == json!([["c"], ["c"]])).then_some(())
    })
    .await;
    let stopped = cluster.nodes.iter_mut().filter(|node| !node.is_running());
    join_all(stopped.map(ClusterProcess::start)).await;
    wait_until_healed(&cluster).await;

    let mut lost = Vec::new();
    for _ in 0..2 {
        lost.push(cluster.nodes.pop().unwrap().id().unwrap());
        workload.wait_for_progress().await;
        wait_until_healed(&cluster).await;
    }
    wait_until_served(&cluster, &witnesses).await;
    workload.finish_on(0..4).await;
    check_disks(&cluster, &wait_until_healed(&cluster).await, &witnesses).await;
    check_uploads(&cluster[0], witnesses).await;

    for id in lost {
        eventually("the removal of a dead node", async || {
            let response = cluster[0].sql(&format!("CLUSTER LEAVE {id}")).await;
            (response["results"][0]["rows"][0][2] == "done").then_some(())
        })
        .await;
    }
    cluster[0].assert_replicas_agree(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_with_five_replicas_survives_two_failures_at_once() {
    let mut cluster = TestCluster::start(
        5,
        &[("KALAMDB_CLUSTER_INITIAL_GROUPS", &groups().to_string())],
    )
    .await;
    cluster[0].wait_until_balanced().await;
    let witnesses = create_witnesses(&cluster[0]).await;
    cluster[4].stop().await;
    cluster[4]
        .settings
        .insert("KALAMDB_CLUSTER_REPLICAS".to_owned(), "5".to_owned());
    cluster[4].start().await;
    eventually("five replicas", async || {
        let placed = cluster[0].wait_until_balanced().await;
        placed.values().all(|nodes| nodes.len() == 5).then_some(())
    })
    .await;
    cluster.nodes.truncate(3);
    wait_until_served(&cluster, &witnesses).await;
    check_uploads(&cluster[0], witnesses).await;
}
