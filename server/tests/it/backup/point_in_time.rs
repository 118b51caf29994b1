//! Continuous backups, and restores to a time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};
use tempfile::tempdir;

use super::s3_server::{S3Server, SOURCE};
use super::{
    COUNT, NOTES, back_up, bank, command, failure, files, metric, quoted, restore, restored, rows,
    verify,
};
use crate::harness::{ServerProcess, Session, TestCluster, eventually};
use crate::package_dir;

pub const CONTINUOUS: (&str, &str) = ("KALAMDB_BACKUP_CONTINUOUS", "true");
const LAG: &str = "kalamdb_backup_lag_seconds";

pub async fn start(directory: &Path, settings: &[(&str, &str)]) -> ServerProcess {
    let destination = ("KALAMDB_BACKUP_DIRECTORY", directory.to_str().unwrap());
    let server = ServerProcess::start(&[&[CONTINUOUS, destination], settings].concat()).await;
    wait_for_backups(&server.session(), 1).await;
    server
}

pub async fn wait_for_backups(session: &Session, count: usize) {
    eventually("the first backup of a timeline", async || {
        let listed = session.try_sql("SHOW BACKUPS", Value::Null).await?;
        let listed = listed["results"][0]["rows"].as_array()?;
        (listed.iter().filter(|row| row[1] == "complete").count() >= count).then_some(())
    })
    .await;
}

pub async fn now(session: &Session) -> String {
    time_text(&rows(session, "SELECT now()").await[0][0])
}

/// Runs a write, waits until it is shipped, and returns the time before it.
pub async fn shipped(session: &Session, sql: &str) -> String {
    let before = now(session).await;
    rows(session, sql).await;
    // The log ends at the last commit, so another one must follow.
    let after = rows(session, "SELECT now()").await[0][0].as_i64();
    rows(session, "CREATE NAMESPACE later; DROP NAMESPACE later").await;
    eventually("the commit log", async || {
        let listed = rows(session, "SHOW BACKUPS").await;
        let mut backups = listed.as_array()?.iter();
        backups.any(|row| row[12].as_i64() >= after).then_some(())
    })
    .await;
    before
}

fn time_text(micros: &Value) -> String {
    kalam_backup::iso_8601(kalam_model::Timestamp(micros.as_i64().unwrap()))
}

/// Returns the log files, oldest first.
pub fn logs(directory: &Path) -> Vec<PathBuf> {
    let all = files(&directory.join("log")).into_iter();
    Vec::from_iter(all.filter(|path| path.extension().is_some_and(|end| end == "log")))
}

#[tokio::test]
async fn one_user_and_the_database_return_to_a_time() {
    let dir = tempdir().unwrap();
    let server = start(dir.path(), &[]).await;
    let (session, source) = (server.session(), dir.path().to_str().unwrap());
    let fill = "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); CREATE USER 'ada' WITH PASSWORD 'a long password';
        EXECUTE AS USER 'ada' (INSERT INTO notes VALUES (1, 'cold')); STORAGE FLUSH ALL;
        EXECUTE AS USER 'ada' (INSERT INTO notes VALUES (2, 'hot'))";
    server.sql_ok(fill).await;
    let damage = "EXECUTE AS USER 'ada' (DELETE FROM notes); STORAGE COMPACT ALL; INSERT INTO notes VALUES (3, 'root')";
    let time = shipped(&session, damage).await;

    let all = "SELECT body FROM all_users('notes') ORDER BY id";
    let past = restored(&[source, "--time", &time], &Vec::new()).await;
    assert_eq!(rows(&past.session(), all).await, json!([["cold"], ["hot"]]));
    let latest = restored(&[source], &Vec::new()).await;
    assert_eq!(rows(&latest.session(), all).await, json!([["root"]]));

    let restore_at = |time: &str| format!("RESTORE USER 'ada' FROM '{source}' AT '{time}'");
    let first = rows(&session, "SHOW BACKUPS").await[0][2].take();
    for outside in ["2020-01-01 12:30 UTC", "2999-01-01T00:00:00+02:00"] {
        let message = failure(&session, &restore_at(outside), "INVALID_INPUT").await;
        let range = format!("covers {}", time_text(&first));
        assert!(message.contains(&range), "{message}");
    }
    assert_eq!(rows(&session, all).await, json!([["root"]]));
    server.sql_ok(&restore_at(&time)).await;
    let expected = json!([["cold"], ["hot"], ["root"]]);
    assert_eq!(rows(&session, all).await, expected);

    // An immediate undo waits for the commits that are not shipped yet.
    let undo = restore_at(&now(&session).await);
    let mistake = "EXECUTE AS USER 'ada' (DELETE FROM notes)";
    server.sql_ok(&format!("{mistake}; {undo}")).await;
    assert_eq!(rows(&session, all).await, expected);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_missing_or_damaged_log_file_fails_the_restore() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let mut server = start(dir.path(), &[]).await;
    let fill = format!("{NOTES}; INSERT INTO notes VALUES (1, 'a'); STORAGE FLUSH ALL");
    shipped(&server.session(), &fill).await;
    let earlier = logs(dir.path()).pop().unwrap();
    shipped(&server.session(), "INSERT INTO notes VALUES (2, 'b')").await;
    server.kill();
    verify(dir.path()).await.unwrap();

    let (source, data) = ([dir.path().to_str().unwrap()], target.path().join("data"));
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|end| end == "parquet");
    let segment = files(dir.path()).into_iter().find(is_segment).unwrap();
    for path in [earlier, segment] {
        let intact = fs::read(&path).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for damaged in [Some(&flipped[..]), Some(&intact[..3]), None] {
            damaged
                .map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes))
                .unwrap();
            let message = restore(&source, &data, &Vec::new()).await.unwrap_err();
            assert!(message.contains("damaged") && !data.exists(), "{message}");
            verify(dir.path()).await.unwrap_err();
        }
        fs::write(&path, intact).unwrap();
    }
    let copy = restored(&source, &Vec::new()).await;
    assert_eq!(rows(&copy.session(), COUNT).await, json!([[2]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_shutdown_ships_the_last_commits_and_restarts_expire_no_recent_backup() {
    let dir = tempdir().unwrap();
    let server = start(dir.path(), &[("KALAMDB_BACKUP_KEEP", "1")]).await;
    server
        .sql_ok(&format!("{NOTES}; INSERT INTO notes VALUES (1, 'a')"))
        .await;
    let time = now(&server.session()).await;
    let server = server.stop_and_start_again().await;
    wait_for_backups(&server.session(), 2).await;
    shipped(&server.session(), "DELETE FROM notes").await;
    let copy = restored(
        &[dir.path().to_str().unwrap(), "--time", &time],
        &Vec::new(),
    )
    .await;
    assert_eq!(rows(&copy.session(), COUNT).await, json!([[1]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_log_expires_with_its_backups() {
    let dir = tempdir().unwrap();
    let settings = [
        ("KALAMDB_BACKUP_INTERVAL_SECONDS", "2"),
        ("KALAMDB_BACKUP_KEEP", "2"),
    ];
    let server = start(dir.path(), &settings).await;
    let fill = "CREATE USER TABLE notes (id INT PRIMARY KEY); CREATE USER 'ada' WITH PASSWORD 'a long password';
        EXECUTE AS USER 'ada' (INSERT INTO notes VALUES (1)); STORAGE FLUSH ALL";
    server.sql_ok(fill).await;
    shipped(&server.session(), "DROP USER 'ada' PURGE").await;
    let old = logs(dir.path());
    eventually("the expiry of the user's commits and segment", async || {
        let mut remaining = files(dir.path()).into_iter();
        let is_old = |path: PathBuf| {
            old.contains(&path) || path.extension().is_some_and(|end| end == "parquet")
        };
        (!remaining.any(is_old)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i3_a_bucket_has_the_shipped_commits_after_an_outage_and_a_crash() {
    let s3 = S3Server::start().await;
    let mut server = ServerProcess::start(&[CONTINUOUS, ("KALAMDB_BACKUP_STORAGE", "far")]).await;
    let session = server.session();
    server.sql_ok(&s3.create_storage()).await;
    wait_for_backups(&session, 1).await;
    bank::open(&session, "far").await;
    let load = bank::Workload::start(&session);
    s3.hold(Method::PUT, "/log/");
    s3.wait_until_held().await;
    eventually("the lag", async || {
        (metric(&server, LAG).await >= 2.0).then_some(())
    })
    .await;
    let acknowledged = load.advance().await;
    s3.release();
    shipped(&session, NOTES).await;
    load.stop().await;
    server.kill();
    bank::check(
        &restored(&[SOURCE], &s3.variables()).await.session(),
        acknowledged,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_with_continuous_backups_cannot_be_split() {
    let dir = tempdir().unwrap();
    let settings = [
        CONTINUOUS,
        ("KALAMDB_BACKUP_DIRECTORY", dir.path().to_str().unwrap()),
    ];
    let cluster = TestCluster::start(3, &settings).await;
    let session = cluster.nodes[0].session();
    let message = failure(&session, "CLUSTER SPLIT INTO 2 GROUPS", "UNSUPPORTED").await;
    assert!(message.contains("backup.continuous"), "{message}");
}

#[tokio::test]
async fn continuous_backups_need_a_destination() {
    let variables = vec![(CONTINUOUS.0, CONTINUOUS.1.to_owned())];
    let message = command(&["--check-config"], &variables).await.unwrap_err();
    assert!(message.contains("needs backup.directory"), "{message}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "slow"]
async fn an_incremental_backup_does_not_read_the_copied_files_again() {
    let (server, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
    let body =
        Vec::from_iter((0..32).map(|part| format!("md5((i * 32 + {part})::text)"))).join(" || ");
    let fill =
        format!("{NOTES}; INSERT INTO notes SELECT i, {body} FROM generate_series(1, 4000) s(i)");
    server.sql_ok(&fill).await;
    let server = server.stop_and_start_again().await;
    let read_bytes = || -> u64 {
        let counters = fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap();
        counters.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let large_files = || {
        let mut found = files(&server.data());
        found.retain(|path| fs::metadata(path).is_ok_and(|file| file.len() > 1_000_000));
        found
    };
    // RocksDB rewrites the rows' file once in the background, and the next backup must copy the new file.
    let read = eventually("two backups of the same file", async || {
        let copied = large_files();
        back_up(&server.session(), &quoted(dir.path())).await;
        let write = "UPDATE notes SET body = body || 'a' WHERE id = 1";
        server.sql_ok(write).await;
        let before = read_bytes();
        back_up(&server.session(), &quoted(dir.path())).await;
        let read = read_bytes() - before;
        (copied.len() == 1 && large_files() == copied).then_some(read)
    })
    .await;
    assert!(read < 1_000_000, "{read} bytes were read, of 4 MB");
}

/// The fixture is a backup of an empty database. Its log inserts and flushes a row, inserts another one, and after the
/// restored time deletes the first row and rewrites the table.
#[tokio::test]
async fn i11_the_first_version_of_the_commit_log_stays_readable() {
    let dir = tempdir().unwrap();
    let archive = package_dir().join("tests/fixtures/continuous-backup-1.tar.gz");
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(archive).current_dir(dir.path());
    assert!(unpack.status().unwrap().success());
    verify(dir.path()).await.unwrap();

    let (source, all) = (
        dir.path().to_str().unwrap(),
        "SELECT body FROM t ORDER BY id",
    );
    let past = restored(
        &[source, "--time", "2027-01-03T12:55:55.838044Z"],
        &Vec::new(),
    )
    .await;
    assert_eq!(rows(&past.session(), all).await, json!([["cold"], ["hot"]]));
    // The empty file next to each directory matters only in a bucket.
    let mut hours = files(dir.path());
    hours.retain(|path| path.extension().is_some_and(|end| end == "hour"));
    fs::remove_file(hours.last().unwrap()).unwrap();
    let latest = restored(&[source], &Vec::new()).await;
    assert_eq!(rows(&latest.session(), all).await, json!([["HOT"]]));
}

#[tokio::test]
async fn the_restore_of_a_backup_names_the_commits_that_it_leaves_out() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let server = start(dir.path(), &[]).await;
    let (session, source) = (server.session(), dir.path().to_str().unwrap());
    shipped(&session, NOTES).await;
    let id = rows(&session, "SHOW BACKUPS").await[0][0].take();

    let arguments = [source, "--backup", id.as_str().unwrap()];
    let output = restore(&arguments, &target.path().join("data"), &Vec::new()).await;
    assert!(output.unwrap().contains("restore again with --time 2"));
    let staged = server
        .sql_ok(&format!(
            "RESTORE DATABASE FROM '{source}' BACKUP '{}'",
            arguments[2]
        ))
        .await;
    let message = staged["results"][0]["message"].as_str().unwrap();
    assert!(
        message.contains("repeat the statement with AT '2"),
        "{message}"
    );
}

#[tokio::test]
async fn a_statement_without_a_time_restores_the_last_commit() {
    let dir = tempdir().unwrap();
    let (server, source) = (start(dir.path(), &[]).await, quoted(dir.path()));
    let sql = format!(
        "CREATE USER TABLE notes (id INT PRIMARY KEY); INSERT INTO notes VALUES (1);
        RESTORE USER 'root' FROM {source}; INSERT INTO notes VALUES (2); RESTORE DATABASE FROM {source};
        INSERT INTO notes VALUES (3)"
    );
    server.sql_ok(&sql).await;
    let server = server.start_again().await;
    let ids = rows(&server.session(), "SELECT id FROM notes ORDER BY id").await;
    assert_eq!(ids, json!([[1], [2]]));
}
