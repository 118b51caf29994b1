//! The commit log of continuous backups when its destination, the clock or the server misbehaves.

use std::fs;

use hyper::Method;
use serde_json::json;
use tempfile::tempdir;

use super::point_in_time::{CONTINUOUS, logs, now, shipped, start, wait_for_backups};
use super::s3_server::{S3Server, SOURCE};
use super::{COUNT, NOTES, back_up, files, metric, quoted, restore, restored, rows, verify};
use crate::harness::{ClusterProcess, ServerProcess, Session, TestCluster, eventually};
use crate::wrong_clocks::shifted_clock::ShiftedClock;

const GAP: &str = "kalamdb_backup_gap_seconds";

fn insert(id: usize) -> String {
    format!("INSERT INTO notes VALUES ({id}, 'a')")
}

async fn stat(session: &Session, name: &str) -> String {
    let sql = format!("SELECT metric_value FROM system.stats WHERE metric_name = '{name}'");
    rows(session, &sql).await[0][0].as_str().unwrap().to_owned()
}

async fn assert_restores(source: &[&str], count: usize) {
    let copy = restored(source, &Vec::new()).await;
    assert_eq!(
        rows(&copy.session(), COUNT).await,
        json!([[count]]),
        "{source:?}"
    );
}

/// Starts a server that ships to the storage `far`.
async fn start_with_bucket(s3: &S3Server, settings: &[(&str, &str)]) -> ServerProcess {
    let server = ServerProcess::start(
        &[&[CONTINUOUS, ("KALAMDB_BACKUP_STORAGE", "far")], settings].concat(),
    )
    .await;
    server
        .sql_ok(&format!("{}; {NOTES}", s3.create_storage()))
        .await;
    wait_for_backups(&server.session(), 1).await;
    server
}

#[tokio::test]
#[ignore = "slow"]
async fn commits_wait_while_the_directory_is_away() {
    let dir = tempdir().unwrap();
    let (path, away) = (dir.path().join("backups"), dir.path().join("away"));
    let server = start(&path, &[]).await;
    let session = server.session();
    shipped(&session, NOTES).await;
    fs::rename(&path, &away).unwrap();
    server.sql_ok(&insert(1)).await;
    eventually("the error", async || {
        stat(&session, "backup_last_error")
            .await
            .contains("directory not found")
            .then_some(())
    })
    .await;
    fs::rename(&away, &path).unwrap();
    let time = shipped(&session, &insert(2)).await;
    assert_restores(&[path.to_str().unwrap(), "--time", &time], 1).await;
    assert_restores(&[path.to_str().unwrap()], 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_log_file_is_reported_and_a_new_backup_follows() {
    let dir = tempdir().unwrap();
    let server = start(dir.path(), &[]).await;
    shipped(&server.session(), NOTES).await;
    let server = server.stop_and_start_again().await;
    let session = server.session();
    wait_for_backups(&session, 2).await;
    shipped(&session, &insert(1)).await;
    assert_eq!(metric(&server, GAP).await, 0.0);

    let lost = logs(dir.path()).pop().unwrap();
    fs::remove_file(&lost).unwrap();
    eventually("the gap", async || {
        (metric(&server, GAP).await > 0.0).then_some(())
    })
    .await;
    assert_eq!(
        stat(&session, "backup_gaps").await.matches(" to ").count(),
        1
    );
    wait_for_backups(&session, 3).await;
    shipped(&session, &insert(2)).await;
    assert_restores(&[dir.path().to_str().unwrap()], 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_file_of_the_newest_backup_is_reported_and_a_new_backup_follows() {
    let dir = tempdir().unwrap();
    let server = start(dir.path(), &[]).await;
    shipped(&server.session(), &format!("{NOTES}; {}", insert(1))).await;
    let mut parts = files(&dir.path().join("files")).into_iter();
    let lost = parts.find(|path| path.to_str().unwrap().contains("MANIFEST"));
    fs::remove_file(lost.unwrap()).unwrap();
    eventually("the gap", async || {
        (metric(&server, GAP).await > 0.0).then_some(())
    })
    .await;
    assert_restores(&[dir.path().to_str().unwrap()], 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_broken_log_names_the_options_for_its_last_state() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let (mut server, source) = (start(dir.path(), &[]).await, dir.path().to_str().unwrap());
    shipped(&server.session(), &format!("{NOTES}; {}", insert(1))).await;
    let earlier = logs(dir.path()).len();
    shipped(&server.session(), &insert(2)).await;
    shipped(&server.session(), &insert(3)).await;
    server.kill();
    fs::remove_file(&logs(dir.path())[earlier]).unwrap();
    let message = restore(&[source], &target.path().join("data"), &Vec::new())
        .await
        .unwrap_err();
    let options = message.split_once(", use ").unwrap().1.split_whitespace();
    assert_restores(&Vec::from_iter([source].into_iter().chain(options)), 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_log_without_its_backup_fails_the_restore_until_a_new_backup_exists() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let (mut server, source) = (start(dir.path(), &[]).await, dir.path().to_str().unwrap());
    let delete_scheduled = |id: &serde_json::Value| {
        fs::remove_file(
            dir.path()
                .join(format!("manifests/{}.json", id.as_str().unwrap())),
        )
        .unwrap();
    };
    let scheduled = rows(&server.session(), "SHOW BACKUPS").await[0][0].take();
    server.sql_ok(&format!("{NOTES}; {}", insert(1))).await;
    let manual = back_up(&server.session(), &quoted(dir.path())).await;
    shipped(&server.session(), &insert(2)).await;
    server.kill();
    delete_scheduled(&scheduled);
    let message = restore(&[source], &target.path().join("data"), &Vec::new())
        .await
        .unwrap_err();
    assert!(
        message.contains(&format!("use --backup {manual}")),
        "{message}"
    );
    assert!(
        verify(dir.path())
            .await
            .unwrap_err()
            .contains("has no backup")
    );

    // A running server notices the loss.
    let server = server.start_again().await;
    wait_for_backups(&server.session(), 2).await;
    shipped(&server.session(), &insert(3)).await;
    delete_scheduled(&rows(&server.session(), "SHOW BACKUPS").await[0][0]);
    eventually("the gap", async || {
        (metric(&server, GAP).await > 0.0).then_some(())
    })
    .await;
    assert_restores(&[source], 3).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn times_are_restored_after_the_clock_is_corrected() {
    let (dir, clock) = (tempdir().unwrap(), ShiftedClock::new());
    let (server, source) = (
        start(dir.path(), &clock.settings()).await,
        dir.path().to_str().unwrap(),
    );
    shipped(&server.session(), NOTES).await;
    // The server follows a step of the system clock only after a while, or at a restart.
    clock.set_error_days(1);
    let server = server.stop_and_start_again().await;
    let session = server.session();
    wait_for_backups(&session, 2).await;
    shipped(&session, &insert(1)).await;

    clock.set_error_days(0);
    let mut suspended = 0;
    eventually("the correction", async || {
        let time = rows(&session, "SELECT now()").await[0][0].as_i64()?;
        let right = kalam_model::Timestamp::now().plus_ms(43_200_000);
        if time > right.0 && server.log().matches("the system clock has jumped").count() > suspended
        {
            suspended += 1;
            clock.set_suspended_seconds(600 * suspended as i64);
        }
        (time < right.0).then_some(())
    })
    .await;
    wait_for_backups(&session, 3).await;
    server.sql_ok(&insert(2)).await;
    let time = now(&session).await;
    server.sql_ok(&insert(3)).await;
    server.stop().await;
    assert_restores(&[source, "--time", &time], 2).await;
    assert_restores(&[source], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn merged_log_files_restore_each_time_with_few_requests() {
    let s3 = S3Server::start().await;
    let server = start_with_bucket(&s3, &[("KALAMDB_BACKUP_SHIPPING_INTERVAL_MS", "1")]).await;
    let (session, mut time) = (server.session(), String::new());
    for id in 1..=250 {
        let before = s3.requests();
        server.sql_ok(&insert(id)).await;
        eventually("the shipment", async || {
            (s3.requests() > before).then_some(())
        })
        .await;
        if id == 30 {
            server.sql_ok("STORAGE FLUSH ALL").await;
            time = now(&session).await;
        }
    }
    let log = server.log();
    server.stop().await;
    let stored = logs(&s3.backups());
    assert!(stored.len() <= 130, "{stored:#?} {log}");
    for (source, count) in [(&[SOURCE, "--time", &time][..], 30), (&[SOURCE], 250)] {
        let before = s3.requests();
        let copy = restored(source, &s3.variables()).await;
        assert!(s3.requests() - before < 100);
        assert_eq!(rows(&copy.session(), COUNT).await, json!([[count]]));
    }
    verify(&s3.backups()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_silent_bucket_delays_no_flush_and_a_crash_no_backup() {
    let s3 = S3Server::start().await;
    let server = start_with_bucket(&s3, &[("KALAMDB_STORAGE_BUCKET_TIMEOUT_MS", "600000")]).await;
    s3.hold(Method::GET, "kalamdb.lease");
    let server = server.start_again().await;
    server.sql_ok(&insert(1)).await;
    s3.wait_until_held().await;
    server.sql_ok("STORAGE FLUSH ALL").await;

    s3.release();
    wait_for_backups(&server.session(), 2).await;
    shipped(&server.session(), &insert(2)).await;
    let copy = restored(&[SOURCE], &s3.variables()).await;
    assert_eq!(rows(&copy.session(), COUNT).await, json!([[2]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn shipping_continues_after_a_storage_is_dropped() {
    let (dir, disk) = (tempdir().unwrap(), tempdir().unwrap());
    let server = start(dir.path(), &[]).await;
    let sql = format!(
        "{NOTES}; CREATE STORAGE disk TYPE 'filesystem' PATH {}; CREATE SHARED TABLE t (id INT PRIMARY KEY) WITH (STORAGE_ID = 'disk');
         INSERT INTO t VALUES (1); STORAGE FLUSH ALL; DROP TABLE t; DROP STORAGE disk; {}",
        quoted(disk.path()),
        insert(1),
    );
    server.sql_ok(&sql).await;
    let dropped_at = rows(&server.session(), "SELECT now()").await[0][0].as_i64();
    eventually("a restorable commit", async || {
        server.sql_ok("UPDATE notes SET body = body || 'a'").await;
        let newest = rows(&server.session(), "SHOW BACKUPS").await[0].take();
        (newest[12].as_i64() > dropped_at).then_some(())
    })
    .await;
    shipped(&server.session(), &insert(2)).await;
    assert_restores(&[dir.path().to_str().unwrap()], 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_that_stops_has_shipped_its_last_write() {
    let dir = tempdir().unwrap();
    let source = dir.path().to_str().unwrap();
    let mut cluster =
        TestCluster::start(3, &[CONTINUOUS, ("KALAMDB_BACKUP_DIRECTORY", source)]).await;
    let leader = cluster.leader().await;
    wait_for_backups(&cluster[leader].session(), 1).await;
    shipped(&cluster[leader].session(), NOTES).await;
    cluster[leader].sql_ok(&insert(1)).await;
    futures::future::join_all(cluster.nodes.iter_mut().map(ClusterProcess::stop)).await;
    assert_restores(&[source], 1).await;
}
