//! Every node keeps its own copy of the segments in directory storages.

use std::fs;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use serde_json::json;

use super::{
    DIRECTORY, FLUSH, NO_CACHE, TABLE, TOTALS, error_message, files, insert, run, wait_for_rows,
    wait_for_voters,
};
use crate::harness::{ClusterProcess, TestCluster, eventually, unused_address};
use crate::ws::test_client::Client;

const TIERS: &str = "SELECT hot_rows::INT, cold_rows::INT FROM system.manifest";

fn local(node: &ClusterProcess) -> PathBuf {
    node.data().join("storage")
}

/// Returns the storage at `/proc/self/cwd/disk`. That path leads to another directory in each process, as a path does on
/// separate machines.
fn disk(node: &ClusterProcess) -> PathBuf {
    node.data().with_file_name("disk")
}

/// Waits until every node has the same manifest and one segment in the table's directory, and returns the segment's path
/// within the storage.
async fn wait_for_copies(
    nodes: &[ClusterProcess],
    storage: fn(&ClusterProcess) -> PathBuf,
) -> PathBuf {
    eventually("equal copies", async || {
        let copies = Vec::from_iter(
            nodes
                .iter()
                .map(|node| files(&storage(node).join(DIRECTORY))),
        );
        let names = Vec::from_iter(copies[0].keys());
        let is_complete = names.len() == 2 && names[1] == Path::new("manifest.json");
        (is_complete && copies.iter().all(|copy| *copy == copies[0]))
            .then(|| Path::new(DIRECTORY).join(names[0]))
    })
    .await
}

/// Puts a file where the storage `local` needs a directory, so that the node cannot store segments.
fn block_storage(node: &ClusterProcess) {
    fs::create_dir_all(local(node)).unwrap();
    fs::write(local(node).join("shared"), "").unwrap();
}

fn unblock_storage(node: &ClusterProcess) {
    fs::remove_file(local(node).join("shared")).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn i14_a_follower_serves_cold_rows_and_a_wiped_volume_is_refilled() {
    let mut cluster = TestCluster::start(3, NO_CACHE).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    // The values make the file larger than one read from another node.
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT, noise TEXT)";
    let noise = ["random()::TEXT"; 16].join(" || ");
    let fill = format!("INSERT INTO t SELECT value, 1, {noise} FROM generate_series(1, 10000)");
    let flushed = run(&cluster[follower], &[create, &fill, FLUSH]).await;
    let parts = format!(
        "SELECT node_id, status FROM system.job_nodes WHERE job_id = '{}' ORDER BY 1",
        flushed[0][0].as_str().unwrap()
    );
    wait_for_rows(
        &cluster[follower],
        &parts,
        json!([["1", "completed"], ["2", "completed"], ["3", "completed"]]),
    )
    .await;
    let file = wait_for_copies(&cluster.nodes, local).await;
    assert!(
        fs::metadata(local(&cluster[follower]).join(file))
            .unwrap()
            .len()
            > 1 << 20
    );

    let session = cluster[follower].session();
    let mut socket = Client::connect(&session.url, "", None).await;
    socket.authenticate(&session.token).await;
    let snapshot = socket
        .subscribe("s", "SELECT id, n FROM t WHERE id = 7")
        .await;
    assert_eq!(snapshot.column("n"), [json!(1)]);
    run(&cluster[follower], &["UPDATE t SET n = 5 WHERE id = 7"]).await;
    assert_eq!(socket.next_typed("s", "change").await["rows"][0]["n"], 5);

    cluster[leader].wipe();
    cluster[leader].start().await;
    assert_eq!(
        run(&cluster[leader], &[TOTALS]).await,
        json!([[10000, 10004]])
    );
    wait_for_voters(&cluster[leader], 3).await;
    wait_for_copies(&cluster.nodes, local).await;

    cluster[follower].kill();
    fs::remove_dir_all(local(&cluster[follower])).unwrap();
    cluster[follower].start().await;
    wait_for_copies(&cluster.nodes, local).await;

    // A new table gets the directory of the dropped one, on every node.
    run(
        &cluster[follower],
        &["DROP TABLE IF EXISTS t", TABLE, &insert(1, 3), FLUSH],
    )
    .await;
    let file = wait_for_copies(&cluster.nodes, local).await;
    assert!(
        fs::metadata(local(&cluster[follower]).join(file))
            .unwrap()
            .len()
            < 1 << 20
    );
    let replicas = run(&cluster[follower], &["CLUSTER CHECK"]).await;
    assert!(
        replicas
            .as_array()
            .unwrap()
            .iter()
            .all(|row| row[4] != "mismatch"),
        "{replicas}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_file_is_lost_only_if_every_node_confirms_that_it_has_no_intact_copy() {
    let mut cluster = TestCluster::start(3, NO_CACHE).await;
    run(&cluster[0], &[TABLE, &insert(1, 10), FLUSH]).await;
    let file = wait_for_copies(&cluster.nodes, local).await;
    let copies = Vec::from_iter(cluster.nodes.iter().map(|node| local(node).join(&file)));
    let intact = fs::read(&copies[0]).unwrap();
    let corrupt = |node: usize| {
        let mut bytes = intact.clone();
        bytes[10] ^= 1;
        fs::write(&copies[node], bytes).unwrap();
    };

    // A read uses the only intact copy, and the reading node restores its own.
    fs::remove_file(&copies[0]).unwrap();
    corrupt(1);
    assert_eq!(run(&cluster[1], &[TOTALS]).await, json!([[10, 10]]));
    eventually("the restored copy", async || {
        (fs::read(&copies[1]).ok()? == intact).then_some(())
    })
    .await;
    corrupt(2);
    let findings = run(&cluster[1], &["STORAGE CHECK local EXTENDED"]).await;
    assert_eq!(findings.as_array().unwrap().len(), 2, "{findings}");
    assert!(copies.iter().all(|copy| fs::read(copy).unwrap() == intact));

    let discard = format!("STORAGE DISCARD local FILE '{}'", file.display());
    cluster[2].kill();
    fs::remove_file(&copies[0]).unwrap();
    corrupt(1);
    error_message(&cluster[0], TOTALS, "STORAGE_UNAVAILABLE").await;
    error_message(&cluster[0], &discard, "STORAGE_UNAVAILABLE").await;

    corrupt(2);
    cluster[2].start().await;
    error_message(&cluster[0], TOTALS, "DATA_CORRUPT").await;
    run(&cluster[0], &[&discard]).await;
    for node in &cluster.nodes {
        assert_eq!(run(node, &[TOTALS]).await, json!([[0, null]]));
        eventually("an empty directory", async || {
            (!local(node).join(DIRECTORY).exists()).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn i12_rows_stay_hot_until_a_majority_has_stored_their_file() {
    let cluster = TestCluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3].map(|index| &cluster[index]);
    followers.into_iter().for_each(block_storage);
    run(&cluster[leader], &[TABLE, &insert(1, 10)]).await;
    error_message(&cluster[leader], FLUSH, "STORAGE_UNAVAILABLE").await;
    assert_eq!(run(&cluster[leader], &[TIERS]).await, json!([]));

    unblock_storage(followers[0]);
    let flushed = run(&cluster[leader], &[FLUSH]).await;
    assert_eq!(run(&cluster[leader], &[TIERS]).await, json!([[0, 10]]));
    assert_eq!(run(followers[1], &[TOTALS]).await, json!([[10, 10]]));
    let failed = format!(
        "SELECT node_id FROM system.job_nodes WHERE job_id = '{}' AND status = 'failed'",
        flushed[0][0].as_str().unwrap()
    );
    wait_for_rows(
        &cluster[leader],
        &failed,
        json!([[followers[1].id().unwrap().to_string()]]),
    )
    .await;

    unblock_storage(followers[1]);
    run(&cluster[leader], &[FLUSH]).await;
    wait_for_copies(&cluster.nodes, local).await;
}

#[tokio::test]
async fn each_node_needs_its_own_directory_for_a_filesystem_storage() {
    let cluster = TestCluster::start(3, NO_CACHE).await;
    let node = &cluster[cluster.follower().await];
    let create = "CREATE STORAGE IF NOT EXISTS disk TYPE 'filesystem' PATH '/proc/self/cwd/disk'";
    run(
        node,
        &[
            create,
            &format!("{TABLE} WITH (STORAGE_ID='disk')"),
            &insert(1, 10),
            FLUSH,
        ],
    )
    .await;
    wait_for_copies(&cluster.nodes, disk).await;

    // An empty mount point is not written to until an administrator confirms that the disk was replaced.
    fs::remove_dir_all(disk(node)).unwrap();
    assert_eq!(run(node, &[TOTALS]).await, json!([[10, 10]]));
    let findings = run(node, &["STORAGE CHECK disk"]).await.to_string();
    assert!(
        findings.contains("not mounted") && !disk(node).exists(),
        "{findings}"
    );
    run(node, &["ALTER STORAGE disk TAKE LEASE"]).await;
    wait_for_copies(&cluster.nodes, disk).await;

    run(
        node,
        &["DROP TABLE IF EXISTS t", "DROP STORAGE IF EXISTS disk"],
    )
    .await;
    for node in &cluster.nodes {
        assert_eq!(
            Vec::from_iter(files(&disk(node)).into_keys()),
            [Path::new(".lock")]
        );
    }

    let mount = tempfile::tempdir().unwrap();
    let create = format!(
        "CREATE STORAGE IF NOT EXISTS mount TYPE 'filesystem' PATH '{}'",
        mount.path().display()
    );
    run(
        node,
        &[
            &create,
            &format!("{TABLE} WITH (STORAGE_ID='mount')"),
            &insert(1, 10),
        ],
    )
    .await;
    let message = error_message(node, FLUSH, "STORAGE_UNAVAILABLE").await;
    assert!(message.contains("another server has used it"), "{message}");
}

#[tokio::test]
#[ignore = "slow"]
async fn new_nodes_vote_only_when_they_have_the_files_of_a_former_single_node() {
    check_new_voters(NO_CACHE).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn new_nodes_of_a_split_cluster_count_as_voters_only_when_they_vote_in_every_group() {
    check_new_voters(&[NO_CACHE, &[("KALAMDB_CLUSTER_INITIAL_GROUPS", "4")]].concat()).await;
}

/// Grows a single node into a cluster of three, and then wipes that node.
async fn check_new_voters(settings: &[(&str, &str)]) {
    let address = unused_address();
    let mut first = ClusterProcess::new(&address, std::slice::from_ref(&address), settings);
    let member_settings = std::mem::take(&mut first.settings);
    first.start().await;
    run(&first, &[TABLE, &insert(1, 10), FLUSH]).await;
    first.stop().await;
    first.settings = member_settings;
    first.start().await;

    let mut others = [(); 2]
        .map(|()| ClusterProcess::new(&unused_address(), std::slice::from_ref(&address), NO_CACHE));
    others.iter().for_each(block_storage);
    join_all(others.iter_mut().map(ClusterProcess::start)).await;
    eventually("the check of the files", async || {
        first.log().contains("lack segment files").then_some(())
    })
    .await;
    let voters = "SELECT count(*)::INT FROM system.cluster WHERE is_voter";
    assert_eq!(run(&first, &[voters]).await, json!([[1]]));
    assert_eq!(run(&others[0], &[TOTALS]).await, json!([[10, 10]]));

    others.iter().for_each(unblock_storage);
    wait_for_voters(&first, 3).await;
    first.wipe();
    wait_for_copies(&others, local).await;
    assert_eq!(
        run(&others[0], &[&insert(11, 20), FLUSH, TOTALS]).await,
        json!([[20, 20]])
    );
}
