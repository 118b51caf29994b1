//! A copy of a data directory gets read-only access to the original's storages, regardless of which one starts first.

use std::fs;
use std::path::Path;

use kalam_store::cold_tier::storage_owner;
use kalam_store::{Store, StoreOptions, Sync};
use serde_json::json;

use super::{FLUSH, TABLE, TOTALS, error_message, insert, replace_by_copy, run, segments_in};
use crate::harness::TestNode;

const SETTINGS: [(&str, &str); 1] = [("KALAMDB_STORAGE_KEEP_REPLACED_HOURS", "0")];

/// Starts a server whose table `t` has ten hot rows and uses the storage `disk`.
async fn node_with_storage(disk: &Path) -> TestNode {
    let node = TestNode::start_with(&SETTINGS).await;
    let create = format!(
        "CREATE STORAGE disk TYPE 'filesystem' PATH '{}'; {TABLE} WITH (STORAGE_ID='disk')",
        disk.display()
    );
    run(&node, &[&create, &insert(1, 10)]).await;
    node
}

/// Stops the server, moves its data directory to `original`, and starts a copy of that directory at the same path.
async fn switch_to_copy(node: TestNode, original: &Path) -> TestNode {
    node.restart_after(|data| {
        fs::rename(data, original).unwrap();
        replace_by_copy(original, data);
    })
    .await
}

/// Starts a server on a data directory that has moved to a new path, as can happen in a re-created container.
async fn start_moved(directory: &Path) -> TestNode {
    let node = TestNode::start_with(&SETTINGS).await;
    node.restart_after(|data| {
        fs::remove_dir_all(data).unwrap();
        fs::rename(directory, data).unwrap();
    })
    .await
}

async fn check_status(node: &TestNode, status: &str) {
    let findings = run(node, &["STORAGE CHECK disk"]).await;
    assert_eq!(findings[0][1], status, "{findings}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_starts_first_leaves_the_files_of_the_original_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, kept) = (dir.path().join("disk"), dir.path().join("original"));
    let node = node_with_storage(&disk).await;
    run(&node, &[FLUSH]).await;
    let files = segments_in(&disk.join("user/root/default.t"));

    let copy = switch_to_copy(node, &kept).await;
    assert_eq!(
        run(&copy, &["DELETE FROM t WHERE id > 5", TOTALS]).await,
        json!([[5, 5]])
    );
    let message = error_message(&copy, "STORAGE COMPACT TABLE t", "STORAGE_UNAVAILABLE").await;
    assert!(
        message.contains("is a copy") && message.contains("TAKE LEASE"),
        "{message}"
    );
    let copy = copy.restart().await;
    check_status(&copy, "read_only").await;
    run(&copy, &["DROP TABLE t", "DROP STORAGE disk"]).await;
    copy.stop().await;
    assert_eq!(segments_in(&disk.join("user/root/default.t")), files);

    let original = start_moved(&kept).await;
    assert_eq!(
        run(&original, &[&insert(11, 11), FLUSH, TOTALS]).await,
        json!([[11, 11]])
    );
    original.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_created_before_the_first_flush_needs_take_lease_too() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, kept) = (dir.path().join("disk"), dir.path().join("original"));
    let copy = switch_to_copy(node_with_storage(&disk).await, &kept).await;
    check_status(&copy, "read_only").await;
    assert!(!disk.exists());

    let own = format!(
        "CREATE STORAGE own TYPE 'filesystem' PATH '{}'",
        dir.path().join("own").display()
    );
    let findings = run(&copy, &[&own, "STORAGE CHECK own"]).await;
    assert_eq!(findings[0][1], "healthy");

    run(&copy, &["ALTER STORAGE disk TAKE LEASE", FLUSH]).await;
    let copy = copy.restart().await;
    check_status(&copy, "healthy").await;
    copy.stop().await;
    let original = start_moved(&kept).await;
    check_status(&original, "read_only").await;
    original.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_a_lease_without_an_owner_keeps_working_and_gets_one() {
    let dir = tempfile::tempdir().unwrap();
    let node = node_with_storage(&dir.path().join("disk")).await;
    run(&node, &[FLUSH]).await;
    // Formats 2 to 4 have the same lease records and lease files, and no owners.
    let remove_owners = |data: &Path| {
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let mut batch = store.batch();
        storage_owner::remove(&mut batch, "disk");
        batch.commit(Sync::Yes).unwrap();
    };
    let upgraded = node.restart_after(remove_owners).await;
    run(&upgraded, &[&insert(11, 11), FLUSH]).await;

    let copy = switch_to_copy(upgraded, &dir.path().join("original")).await;
    check_status(&copy, "read_only").await;
    copy.stop().await;
}
