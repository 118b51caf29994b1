//! Backups that are taken under load restore to the state of one commit, and are independent of the original.

use std::os::unix::fs::PermissionsExt as _;

use futures::future::join_all;
use kalam_testkit::by_form;
use serde_json::json;

use super::bank::{self, Workload};
use super::s3_server::{S3Server, SOURCE};
use super::{back_up, command, failure, files, quoted, restore, restored, rows, statuses, verify};
use crate::harness::{
    ClusterProcess, ServerProcess, Session, TestCluster, eventually, unused_address,
};

/// Replaced segments are deleted as soon as possible.
const SETTINGS: [(&str, &str); 1] = [("KALAMDB_STORAGE_KEEP_REPLACED_HOURS", "0")];

/// Takes backups under load. Returns the id of each, and the number of transfers that were acknowledged before it.
async fn back_up_under_load(session: &Session, destination: &str) -> Vec<(String, u64)> {
    let (workload, mut backups) = (Workload::start(session), Vec::new());
    for _ in 0..by_form(2, 6, 30) {
        let acknowledged = workload.advance().await;
        backups.push((back_up(session, destination).await, acknowledged));
    }
    workload.stop().await;
    backups
}

/// Checks the bank before and after a flush and a compaction.
async fn check_and_rewrite(session: &Session, acknowledged: u64) {
    bank::check(session, acknowledged).await;
    let rewrite = "STORAGE CHECK local EXTENDED; STORAGE FLUSH ALL; STORAGE COMPACT ALL";
    rows(session, rewrite).await;
    bank::check(session, acknowledged).await;
    let storages = rows(session, "SELECT storage_id FROM system.storages").await;
    assert_eq!(storages, json!([["local"]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i3_backups_to_a_directory_are_consistent_and_private() {
    let (original, dir) = (
        ServerProcess::start(&SETTINGS).await,
        tempfile::tempdir().unwrap(),
    );
    let (cold, destination) = (dir.path().join("cold"), dir.path().join("backups"));
    let create = format!(
        "CREATE STORAGE disk TYPE 'filesystem' PATH {}",
        quoted(&cold)
    );
    original.sql_ok(&create).await;
    bank::open(&original.session(), "disk").await;
    let backups = back_up_under_load(&original.session(), &quoted(&destination)).await;
    let token = original.token().to_owned();
    original.stop().await;
    std::fs::remove_dir_all(&cold).unwrap();

    assert_eq!(
        verify(&destination).await.unwrap().lines().count(),
        backups.len()
    );
    for path in files(&destination).iter().chain([&destination]) {
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}", path.display());
    }
    for (id, acknowledged) in &backups {
        let source = [destination.to_str().unwrap(), "--backup", id];
        let server = restored(&source, &Vec::new()).await;
        // The original's token is valid, because the backup contains the key that signed it.
        let session = Session {
            token: token.clone(),
            ..server.session()
        };
        check_and_rewrite(&session, *acknowledged).await;
        let key = server.data().join("jwt-secret").metadata().unwrap();
        assert_eq!(key.permissions().mode() & 0o777, 0o600);
    }
    assert!(!cold.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i3_backups_to_s3_are_consistent_and_a_restored_server_never_uses_the_bucket() {
    let (original, s3) = (
        ServerProcess::start(&SETTINGS).await,
        S3Server::start().await,
    );
    original.sql_ok(&s3.create_storage()).await;
    bank::open(&original.session(), "far").await;
    let backups = back_up_under_load(&original.session(), "STORAGE far").await;
    let listed = statuses(&original.session(), "STORAGE far").await;
    assert_eq!(listed, json!(vec!["complete"; backups.len()]));
    original.stop().await;

    let verified = command(&["verify", SOURCE], &s3.variables()).await.unwrap();
    assert_eq!(verified.lines().count(), backups.len());
    let dir = tempfile::tempdir().unwrap();
    let output = restore(&[SOURCE], &dir.path().join("data"), &s3.variables())
        .await
        .unwrap();
    let (newest, acknowledged) = backups.last().unwrap();
    assert!(
        output.contains(newest) && output.contains("`far`"),
        "{output}"
    );

    let requests = s3.requests();
    let server = ServerProcess::start_on(dir).await;
    check_and_rewrite(&server.session(), *acknowledged).await;
    server.stop().await;
    assert_eq!(s3.requests(), requests);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i3_a_backup_of_a_cluster_becomes_a_new_cluster() {
    let (dir, s3) = (tempfile::tempdir().unwrap(), S3Server::start().await);
    let (manual, scheduled) = (dir.path().join("manual"), dir.path().join("scheduled"));
    let schedule = ("KALAMDB_BACKUP_DIRECTORY", scheduled.to_str().unwrap());
    let original = TestCluster::start(3, &[schedule]).await;
    let session = original[original.follower().await].session();
    rows(&session, &s3.create_storage()).await;
    bank::open(&session, "far").await;
    let backups = back_up_under_load(&session, &quoted(&manual)).await;
    let restore_in_place = format!("RESTORE DATABASE FROM {}", quoted(&manual));
    failure(&session, &restore_in_place, "UNSUPPORTED").await;
    eventually("a scheduled backup", async || {
        (rows(&session, "SHOW BACKUPS").await[0][1] == "complete").then_some(())
    })
    .await;
    let jobs = "SELECT count(*)::INT FROM system.jobs WHERE job_type = 'backup'";
    assert_eq!(rows(&session, jobs).await, json!([[backups.len() + 1]]));
    drop(original);

    let addresses = [(); 3].map(|()| unused_address());
    let mut nodes = addresses
        .each_ref()
        .map(|address| ClusterProcess::new(address, &addresses[..1], &[]));
    let source = [manual.to_str().unwrap()];
    restore(&source, &nodes[0].data(), &Vec::new())
        .await
        .unwrap();
    let requests = s3.requests();
    join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
    check_and_rewrite(&nodes[2].session(), backups.last().unwrap().1).await;
    assert_eq!(
        nodes[1]
            .rows("SELECT count(*)::INT FROM system.cluster")
            .await,
        json!([[3]])
    );
    nodes[1].assert_replicas_agree(3).await;
    assert_eq!(s3.requests(), requests);
}
