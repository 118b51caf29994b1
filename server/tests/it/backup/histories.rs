//! Restored and copied databases, which fork the history.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::tempdir;

use super::point_in_time::{CONTINUOUS, now, shipped, start, wait_for_backups};
use super::{NOTES, back_up, quoted, restore, restored, rows, statuses};
use crate::harness::{ServerProcess, eventually};
use crate::wrong_clocks::shifted_clock::ShiftedClock;
use crate::ws::test_client::Client;

const ADA: &str = "CREATE USER TABLE t (id INT PRIMARY KEY, n INT); CREATE USER 'ada' WITH PASSWORD 'a long password';
    EXECUTE AS USER 'ada' (INSERT INTO t VALUES (1, 5))";
const ROWS: &str = "EXECUTE AS USER 'ada' (SELECT * FROM t)";

fn set(assignment: &str) -> String {
    format!("EXECUTE AS USER 'ada' (UPDATE t SET {assignment})")
}

/// Restores the repository, and starts the copy with settings.
async fn restored_with(directory: &Path, settings: &[(&str, &str)]) -> ServerProcess {
    let copy = restored(&[directory.to_str().unwrap()], &Vec::new()).await;
    let settings = settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    copy.start_again_with_settings(settings.collect()).await
}

/// Returns the history that a client learns when it connects.
async fn history_of(server: &ServerProcess) -> Value {
    let mut client = Client::connect(server.url(), "", Some(server.token())).await;
    client.next().await["history"].take()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_staging_copy_never_becomes_the_backup_of_production() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let (production, source) = (start(dir.path(), &[]).await, dir.path().to_str().unwrap());
    let session = production.session();
    shipped(&session, ADA).await;
    let own = rows(&session, "SHOW BACKUPS").await[0][13].take();
    back_up(&session, &quoted(dir.path())).await;
    let staging = restored_with(
        dir.path(),
        &[CONTINUOUS, ("KALAMDB_BACKUP_DIRECTORY", source)],
    )
    .await;
    wait_for_backups(&session, 3).await;
    shipped(&staging.session(), &set("n = 666")).await;
    back_up(&staging.session(), &quoted(dir.path())).await;
    let newest = rows(&session, "SHOW BACKUPS").await[0].take();
    assert_eq!(
        (&newest[13], &newest[14]),
        (&history_of(&staging).await, &own)
    );

    let too_early = format!("RESTORE USER 'ada' FROM '{source}' AT '2020-01-01'");
    let error = staging.sql(&too_early).await["error"].to_string();
    assert_eq!(
        error.matches(", and ").count(),
        1,
        "one period per history: {error}"
    );

    let own = own.as_str().unwrap();
    let message = restore(&[source], &target.path().join("data"), &Vec::new())
        .await
        .unwrap_err();
    assert!(message.contains(&format!("forked from {own}")), "{message}");
    for (history, n) in [(own, 5), (newest[13].as_str().unwrap(), 666)] {
        let copy = restored(&[source, "--history", history], &Vec::new()).await;
        assert_eq!(rows(&copy.session(), ROWS).await, json!([[1, n]]));
    }

    // A start on an empty disk adds another database.
    let empty = ServerProcess::start(&[]).await;
    back_up(&empty.session(), &quoted(dir.path())).await;
    for (at, n) in [
        (format!("AT '{}'", now(&session).await), 5),
        (String::new(), 6),
    ] {
        let undo = format!(
            "{}; RESTORE USER 'ada' FROM '{source}' {at}; {ROWS}",
            set("n = 6")
        );
        assert_eq!(rows(&session, &undo).await, json!([[1, n]]));
    }
}

#[tokio::test]
async fn i6_a_restore_and_a_copy_each_start_a_history_that_restarts_keep() {
    let (original, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
    original.sql_ok(NOTES).await;
    back_up(&original.session(), &quoted(dir.path())).await;
    assert_eq!(history_of(&original).await, Value::Null);

    let fork = restored(&[dir.path().to_str().unwrap()], &Vec::new()).await;
    let history = history_of(&fork).await;
    assert!(history.is_string());
    let mut fork = fork.start_again().await;
    assert_eq!(history_of(&fork).await, history);

    fork.kill();
    let copied = tempdir().unwrap();
    let copying = Command::new("cp")
        .arg("-R")
        .arg(fork.data())
        .arg(copied.path())
        .status();
    assert!(copying.unwrap().success());
    let copy = ServerProcess::start_on(copied).await;
    back_up(&copy.session(), &quoted(dir.path())).await;
    let newest = rows(&copy.session(), "SHOW BACKUPS").await[0].take();
    assert_eq!(
        (&newest[13], &newest[14]),
        (&history_of(&copy).await, &history)
    );
}

/// Runs `discarded`, restores the database to before it, runs `kept`, and restores the user from the discarded period.
/// Returns the error and the user's rows.
async fn restore_user_from_discarded_period(discarded: &str, kept: &str) -> (Value, Value) {
    let (server, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
    let source = quoted(dir.path());
    server.sql_ok(ADA).await;
    let fork = back_up(&server.session(), &source).await;
    server.sql_ok(discarded).await;
    let later = back_up(&server.session(), &source).await;
    server
        .sql_ok(&format!("RESTORE DATABASE FROM {source} BACKUP '{fork}'"))
        .await;
    let server = server.start_again().await;
    server.sql_ok(kept).await;
    let response = server
        .sql(&format!(
            "RESTORE USER 'ada' FROM {source} BACKUP '{later}'"
        ))
        .await;
    (
        response["error"]["message"].clone(),
        rows(&server.session(), ROWS).await,
    )
}

#[tokio::test]
#[ignore = "slow"]
async fn a_column_of_a_discarded_period_fills_no_other_column() {
    let discarded = format!(
        "ALTER TABLE t ADD COLUMN secret TEXT; {}",
        set("n = 6, secret = 'hidden'")
    );
    for kept in [
        "ALTER TABLE t ADD COLUMN title TEXT",
        "ALTER TABLE t ADD COLUMN title TEXT; ALTER TABLE t RENAME COLUMN n TO count",
        "ALTER TABLE t ADD COLUMN title TEXT; ALTER TABLE t ADD COLUMN extra INT; ALTER TABLE t ALTER COLUMN extra TYPE TEXT USING extra || '!'; \
         ALTER TABLE t DROP COLUMN extra",
    ] {
        let (_, rows) = restore_user_from_discarded_period(&discarded, kept).await;
        assert_eq!(rows, json!([[1, 6, null]]), "{kept}");
    }
    let repeated = "ALTER TABLE t ADD COLUMN title TEXT; ALTER TABLE t ADD COLUMN secret TEXT";
    let (_, rows) = restore_user_from_discarded_period(&discarded, repeated).await;
    assert_eq!(rows, json!([[1, 6, null, "hidden"]]));
}

#[tokio::test]
async fn two_different_conversions_are_not_mistaken_for_the_same() {
    let convert = |factor| format!("ALTER TABLE t ALTER COLUMN n TYPE INT USING n * {factor}");
    let (message, rows) = restore_user_from_discarded_period(&convert(1000), &convert(100)).await;
    assert!(
        message
            .as_str()
            .unwrap()
            .contains("cannot restore default.t (converted"),
        "{message}"
    );
    assert_eq!(rows, json!([[1, 500]]));
}

#[tokio::test]
#[ignore = "slow"]
async fn the_backups_of_another_history_expire_only_once_it_is_replaced() {
    let dir = tempdir().unwrap();
    let (source, clock) = (dir.path().to_str().unwrap(), ShiftedClock::new());
    let schedule = [
        ("KALAMDB_BACKUP_DIRECTORY", source),
        ("KALAMDB_BACKUP_KEEP", "1"),
        ("KALAMDB_BACKUP_INTERVAL_SECONDS", "600"),
    ];
    let original = ServerProcess::start(&schedule).await;
    wait_for_backups(&original.session(), 1).await;
    let copy = restored_with(dir.path(), &[&schedule[..], &clock.settings()].concat()).await;
    let completed = async |server: &ServerProcess| {
        eventually("the first scheduled backup", async || {
            let sql =
                "SELECT 1 FROM system.jobs WHERE job_type = 'backup' AND status = 'completed'";
            (rows(&server.session(), sql).await != json!([])).then_some(())
        })
        .await;
        statuses(&server.session(), &quoted(dir.path())).await
    };
    assert_eq!(completed(&copy).await, json!(["complete", "complete"]));

    original.stop().await;
    clock.set_error_days(1);
    let copy = copy.start_again().await;
    assert_eq!(completed(&copy).await, json!(["complete", "complete"]));

    // A restore in place replaces its history immediately.
    copy.sql_ok(&format!("RESTORE DATABASE FROM '{source}'"))
        .await;
    let replacement = copy.start_again().await;
    assert_eq!(
        completed(&replacement).await,
        json!(["complete", "complete"])
    );
}

/// Starts a server on a copy of a data directory, with a schedule that keeps one backup in `destination`.
async fn start_copy_of(data: &Path, destination: &str) -> ServerProcess {
    let copied = tempdir().unwrap();
    let copying = Command::new("cp")
        .arg("-R")
        .args([data, copied.path()])
        .status();
    assert!(copying.unwrap().success());
    let settings = [
        ("KALAMDB_BACKUP_DIRECTORY", destination),
        ("KALAMDB_BACKUP_KEEP", "1"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let copy = ServerProcess::start_on(copied).await;
    let copy = copy.start_again_with_settings(settings.into()).await;
    eventually("the first scheduled backup", async || {
        let sql = "SELECT 1 FROM system.jobs WHERE job_type = 'backup' AND status = 'completed'";
        (rows(&copy.session(), sql).await != json!([])).then_some(())
    })
    .await;
    copy
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_that_is_undone_or_only_tried_on_a_copy_replaces_nothing() {
    for is_installed in [true, false] {
        let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
        let source = dir.path().to_str().unwrap();
        let mut server = ServerProcess::start(&[("KALAMDB_BACKUP_DIRECTORY", source)]).await;
        wait_for_backups(&server.session(), 1).await;
        let first = rows(&server.session(), "SHOW BACKUPS").await[0].take();
        let sql = format!("{ADA}; RESTORE DATABASE FROM '{source}'");
        server.sql_ok(&sql).await;
        let abandoned = target.path().join("data");
        if is_installed {
            server = server.start_again_with_settings(Vec::new()).await;
            server.kill();
            fs::rename(server.data(), &abandoned).unwrap();
            let mut entries = fs::read_dir(&abandoned).unwrap().flatten();
            let replaced =
                entries.find(|one| one.file_name().to_str().unwrap().starts_with("replaced-"));
            fs::rename(replaced.unwrap().path(), server.data()).unwrap();
            server = server.start_again().await;
            back_up(&server.session(), &quoted(dir.path())).await;
            start_copy_of(&abandoned, source).await;
        } else {
            back_up(&server.session(), &quoted(dir.path())).await;
            server.kill();
            start_copy_of(&server.data(), source).await;
        }

        let own = first[13].as_str().unwrap();
        let message = restore(&[source], &target.path().join("restored"), &Vec::new()).await;
        assert!(message.unwrap_err().contains(&format!("history {own}")));
        let copy = restored(&[source, "--history", own], &Vec::new()).await;
        assert_eq!(rows(&copy.session(), ROWS).await, json!([[1, 5]]));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restore_names_the_purged_users_that_it_revives() {
    let (dir, target) = (tempdir().unwrap(), tempdir().unwrap());
    let (server, source) = (start(dir.path(), &[]).await, dir.path().to_str().unwrap());
    let session = server.session();
    for name in ["early", "in_backup", "in_log", "kept"] {
        server
            .sql_ok(&format!(
                "CREATE USER '{name}' WITH PASSWORD 'a long password'"
            ))
            .await;
    }
    server.sql_ok("DROP USER 'early' PURGE").await;
    let time = shipped(&session, "DROP USER 'in_backup' PURGE").await;
    back_up(&session, &quoted(dir.path())).await;
    shipped(&session, "DROP USER 'in_log' PURGE").await;

    let expected = "exist again: 'in_backup', 'in_log';";
    let output = restore(
        &[source, "--time", &time, "--revive-accounts"],
        &target.path().join("data"),
        &Vec::new(),
    )
    .await;
    assert!(output.as_ref().unwrap().contains(expected), "{output:?}");
    let response = server
        .sql_ok(&format!(
            "RESTORE DATABASE FROM '{source}' AT '{time}' REVIVE ACCOUNTS"
        ))
        .await;
    assert!(
        response["results"][0]["message"]
            .as_str()
            .unwrap()
            .contains(expected),
        "{response}"
    );
}
