//! `--recover-single`, and members whose database is damaged.

use std::fs;
use std::path::PathBuf;

use futures::future::join_all;
use kalam_store::system_records::{AT_RISK, AtRisk, EmptyKey};
use kalam_store::{Family, Reader as _, Sync};
use serde_json::json;

use super::writers::Writers;
use super::{
    CREATE, IDS, address, assert_start_fails, list_alone, open_database, recover_single, set,
    single_node, wait_for_log, wait_for_members,
};
use crate::harness::{ClusterProcess, TestCluster};
use crate::ws::test_client::Client;

/// A string that a test can find in the write-ahead log.
const MARKER: &str = "the marked row";

/// Starts a cluster of one node, in which row 1 is cold.
async fn only_member() -> ClusterProcess {
    let mut node = single_node();
    node.start().await;
    let setup = format!("{CREATE}; INSERT INTO notes (id) VALUES (1); STORAGE FLUSH ALL");
    node.sql_ok(&setup).await;
    node.stop().await;
    list_alone(&mut node);
    node.start().await;
    node
}

/// Inserts a row with the marker. It has the marker twice, because a block boundary of the log can split one.
async fn insert_marked_row(node: &ClusterProcess) {
    let sql = format!("INSERT INTO notes VALUES (2, '{MARKER}{MARKER}')");
    node.sql_ok(&sql).await;
}

/// Returns the write-ahead log with the marker, its bytes, and the position of the last marker. That marker is in the
/// commit that applied the row, which follows the commit of the Raft log entry.
fn find_marker(node: &ClusterProcess) -> (PathBuf, Vec<u8>, usize) {
    let files = fs::read_dir(node.data().join("db")).unwrap();
    let mut logs = files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.find_map(|path| {
        let bytes = fs::read(&path).unwrap();
        let mut parts = bytes.windows(MARKER.len());
        let position = parts.rposition(|part| part == MARKER.as_bytes())?;
        Some((path, bytes, position))
    })
    .unwrap()
}

async fn connect(node: &ClusterProcess) -> Client {
    let mut client = Client::connect(&node.url(), "", Some(&node.session().token)).await;
    assert_eq!(client.next().await["type"], "auth_success");
    client
}

#[tokio::test]
#[ignore = "slow"]
async fn i12_the_survivor_of_two_wiped_disks_becomes_a_new_cluster() {
    let mut cluster = TestCluster::start(3, &[]).await;
    cluster[0].sql_ok(CREATE).await;
    let mut writers = Writers::default();
    writers.add(&cluster[2]);
    writers.stop().await;
    let mut survivor = cluster.nodes.remove(2);
    survivor.kill();

    // The empty nodes form no cluster, whether or not the survivor is up.
    let unreachable = format!("waiting: cannot reach {}", address(&survivor));
    cluster.nodes.iter_mut().for_each(ClusterProcess::wipe);
    let starts = Vec::from_iter(cluster.nodes.iter().map(|node| node.log().len()));
    cluster.nodes.iter_mut().for_each(|node| node.spawn(&[]));
    wait_for_log(&cluster[0], starts[0], &unreachable).await;
    survivor.spawn(&[]);
    wait_for_log(&cluster[0], starts[0], "cannot reach a majority").await;
    survivor.stop().await;

    let settings = survivor.settings.clone();
    recover_single(&mut survivor).await;
    survivor.settings = settings;
    let own = address(&survivor);
    set(&mut survivor, "KALAMDB_CLUSTER_PEERS", &own);
    survivor.start().await;
    join_all(
        cluster
            .nodes
            .iter_mut()
            .map(ClusterProcess::wait_until_ready),
    )
    .await;
    wait_for_members(&survivor, 3, 0).await;
    for (node, start) in cluster.nodes.iter().zip(starts) {
        writers.assert_stored_on(node).await;
        assert!(!node.log()[start..].contains("formed a cluster"));
    }
}

#[tokio::test]
async fn i6_a_recovery_applies_the_rest_of_the_log_and_makes_subscribers_resync() {
    let mut node = only_member().await;
    let all = "SELECT * FROM default.notes";
    let from = connect(&node).await.subscribe("s", all).await.last_seq();
    insert_marked_row(&node).await;
    node.kill();
    // A power failure loses the commit that applied the row, because only the Raft log entry was synced.
    let (path, bytes, position) = find_marker(&node);
    fs::write(path, &bytes[..position]).unwrap();
    fs::remove_file(node.data().join("db/SYNCED")).unwrap();

    // This is the first commit of a recovery, which is then interrupted.
    let mut batch = open_database(&node).batch();
    AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Everything);
    batch.commit(Sync::Yes).unwrap();
    assert_start_fails(&mut node, &[], "run --recover-single again").await;

    recover_single(&mut node).await;
    recover_single(&mut node).await;
    let snapshot = open_database(&node).snapshot();
    assert_eq!(snapshot.first(Family::Raft, &[0]..&[255]).unwrap(), None);
    assert_eq!(snapshot.first(Family::Meta, &[50]..&[53]).unwrap(), None);
    drop(snapshot);
    node.start().await;
    assert_eq!(node.rows(IDS).await, json!([[1], [2]]));
    assert!(!node.log().contains("a segment file is missing"));
    let mut client = connect(&node).await;
    client.request("s", all, json!({"from": from})).await;
    let resync = client.next_typed("s", "resync").await;
    assert_eq!(resync["reason"], "below_resume_floor");
}

#[tokio::test]
async fn i12_a_member_with_a_damaged_log_must_rejoin_or_leave_its_cluster() {
    let mut node = only_member().await;
    insert_marked_row(&node).await;
    for id in 3..6 {
        let sql = format!("INSERT INTO notes (id) VALUES ({id})");
        node.sql_ok(&sql).await;
    }
    node.kill();
    let (path, mut bytes, position) = find_marker(&node);
    bytes[position] ^= 1;
    fs::write(path, bytes).unwrap();
    fs::remove_dir_all(node.data().join("storage")).unwrap();

    for _ in ["with cluster settings", "without them"] {
        assert_start_fails(
            &mut node,
            &[],
            "rejoins its cluster with an empty directory",
        )
        .await;
        assert_start_fails(&mut node, &["--recover"], "forget writes").await;
        node.settings.clear();
    }
    assert_start_fails(&mut node, &["--recover-single"], "is corrupt at byte").await;
    node.spawn(&["--recover-single", "--recover"]);
    assert!(node.wait_for_exit().await.success());
    wait_for_log(&node, 0, "a segment file is missing").await;
    wait_for_log(&node, 0, "shared/default.notes/batch-").await;
    node.start().await;
    let hot = node.rows("SELECT id FROM notes WHERE id IN (2, 3)").await;
    assert_eq!(hot, json!([[2]]));
}

#[tokio::test]
async fn a_recovery_creates_no_database_in_a_wrong_directory() {
    let mut node = single_node();
    assert_start_fails(&mut node, &["--recover-single"], "contains no database").await;
    assert!(!node.data().exists());
}
