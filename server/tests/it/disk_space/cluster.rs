//! A cluster in which one member has a small disk.

use futures::future::join_all;
use serde_json::json;

use super::small_disk::SmallDisk;
use super::{DISK_MIB, RESERVE_BYTES, ROW_BYTES, SETTINGS};
use super::{create_large_view, random_text, stay_at_reserve, wait_for_status};
use crate::harness::{ClusterProcess, TestCluster, eventually, unused_address};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs permission to create a mount namespace"]
async fn growth_stops_on_all_nodes_when_one_voter_reaches_its_reserve() {
    let disk = SmallDisk::mount(DISK_MIB + 8);
    let peers = [(); 3].map(|()| unused_address());
    let new_node = |address: &String| ClusterProcess::new(address, &peers, &SETTINGS);
    let mut cluster = TestCluster {
        nodes: peers.iter().map(new_node).collect(),
    };
    disk.link(&cluster[2].data());
    join_all(cluster.nodes.iter_mut().map(ClusterProcess::start)).await;
    cluster[0]
        .sql_ok("CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, body TEXT)")
        .await;
    let session = cluster[1].session();
    let insert = async |id: u64| {
        let params = json!([id, random_text(id, ROW_BYTES)]);
        let response = session
            .try_sql("INSERT INTO t VALUES ($1, $2)", params)
            .await;
        response.unwrap()
    };
    let mut rows: u64 = 30;
    for id in 0..rows {
        assert_eq!(insert(id).await["status"], "success");
    }
    // The member gets above its reserve again by purging its Raft log.
    cluster[2].sql_ok("SELECT count(*) FROM t").await;
    disk.leave_free(RESERVE_BYTES - (3 << 20));
    wait_for_status(&cluster[2].url(), "ok").await;
    disk.release();
    wait_for_status(&cluster[1].url(), "ok").await;

    let rejected = loop {
        let response = insert(rows).await;
        if response["status"] != "success" {
            break response;
        }
        rows += 1;
    };
    assert_eq!(rejected["error"]["code"], "DISK_FULL", "{rejected}");
    let message = rejected["error"]["message"].as_str().unwrap();
    let id = cluster[2].id().unwrap();
    assert!(message.contains(&format!("node {id}")), "{message}");

    stay_at_reserve(&cluster[0].url(), &disk).await;
    cluster[0].sql_ok("DELETE FROM t WHERE id = 0").await;
    let count = cluster[2].rows("SELECT count(*) FROM t").await;
    assert_eq!(count, json!([[(rows - 1).to_string()]]));
    disk.release();
    cluster[0].sql_ok("DELETE FROM t").await;
    for node in &cluster.nodes {
        wait_for_status(&node.url(), "ok").await;
    }

    // A member that cannot even store its log exits, and the others continue.
    let mut views = 0;
    let use_up_log = async {
        loop {
            disk.fill();
            session
                .try_sql(&create_large_view(views), json!(null))
                .await;
            views += 1;
        }
    };
    let status = tokio::select! {
        status = cluster[2].wait_for_exit() => status,
        status = use_up_log => status,
    };
    assert_eq!(status.code(), Some(1));
    eventually("the exit message", async || {
        let log = cluster[2].log();
        let last = log.lines().last()?;
        last.ends_with("free disk space, then start the node again")
            .then_some(())
    })
    .await;
    disk.release();
    cluster[2].start().await;
    assert_eq!(
        cluster[2].rows("SELECT count(*) FROM t").await,
        json!([["0"]])
    );
}
