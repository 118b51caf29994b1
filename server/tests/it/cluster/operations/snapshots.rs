//! A node whose next entries were purged from the log catches up through a snapshot.

use kalam_store::cold_tier::storage_owner;
use kalam_testkit::by_form;
use serde_json::json;

use super::writers::Writers;
use super::{CREATE, copy, open_database, recover_single, single_node, wait_for_log};
use crate::harness::{ClusterProcess, TestCluster};

const ROWS_PER_STATEMENT: u32 = 10_000;

/// The total size of the rows in the short form. It makes the installation slow enough to be interrupted.
const BYTES_MIN: u32 = 8 << 20;

async fn insert_rows(node: &ClusterProcess, rows: u32) {
    let length = (BYTES_MIN / rows).max(100);
    for first in (1..=rows).step_by(ROWS_PER_STATEMENT as usize) {
        let last = rows.min(first + ROWS_PER_STATEMENT - 1);
        let values =
            format!("SELECT value, repeat('x', {length}) FROM generate_series({first}, {last})");
        node.sql_ok(&format!("INSERT INTO notes {values}")).await;
    }
}

/// Asserts that a node has the rows of [`insert_rows`], and not the row that was deleted before them.
async fn assert_has_rows(node: &ClusterProcess, rows: u32) {
    let sql = "SELECT count(*)::INT, min(id), max(id) FROM notes WHERE id >= 0";
    assert_eq!(node.rows(sql).await, json!([[rows, 1, rows]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn i12_a_node_returns_through_a_snapshot_although_it_is_killed_while_installing() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    let index = cluster.follower().await;
    let mut absent = cluster.nodes.remove(index);
    absent.sql_ok("INSERT INTO notes (id) VALUES (0)").await;
    absent.kill();

    let rows = by_form(2_000, 50_000, 1_000_000);
    cluster[0].sql_ok("DELETE FROM notes WHERE id = 0").await;
    let storage = "CREATE STORAGE disk TYPE 'filesystem' PATH '/proc/self/cwd/disk'";
    cluster[0].sql_ok(storage).await;
    insert_rows(&cluster[0], rows).await;
    let mut writers = Writers::default();
    cluster.nodes.iter().for_each(|node| writers.add(node));
    writers.wait_for_progress().await;
    cluster[0].sql_ok("CLUSTER SNAPSHOT").await;

    let start = absent.log().len();
    absent.spawn(&[]);
    wait_for_log(&absent, start, "installing a snapshot").await;
    absent.kill();
    let mut backup = single_node();
    copy(&absent.data(), &backup.data());
    absent.start().await;
    writers.add(&absent);
    assert_has_rows(&absent, rows).await;
    writers.stop().await;
    writers.assert_stored_on(&absent).await;
    absent.assert_replicas_agree(3).await;

    recover_single(&mut backup).await;
    backup.start().await;
    assert_has_rows(&backup, rows).await;
    backup.kill();
    let database = open_database(&backup);
    // The backup must not write to storages that the cluster still uses.
    assert!(storage_owner::is_copy(&database, "disk").unwrap());
}
