//! Several backups in one destination: shared files, the schedule and its retention, and a second database.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::{
    COUNT, NOTES, back_up, files, metric, quoted, restore, restored, rows, server_with_notes,
    statuses, verify,
};
use crate::harness::{ServerProcess, Session, eventually};

const LAST_SUCCESS: &str = "kalamdb_backup_last_success_timestamp_seconds";

/// Returns 100 KB of text that does not compress well.
fn noise() -> String {
    let mut bytes = vec![0; 75_000];
    getrandom::fill(&mut bytes).unwrap();
    BASE64_STANDARD.encode(bytes)
}

async fn write_note(session: &Session, id: u32) {
    let sql =
        "INSERT INTO notes VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET body = excluded.body";
    let response = session.try_sql(sql, json!([id, noise()])).await.unwrap();
    assert_eq!(response["status"], "success", "{}", response["error"]);
}

/// Takes a backup, and returns the percentage of its bytes that were copied.
async fn copied_percent(session: &Session, destination: &Path) -> u64 {
    let result = rows(
        session,
        &format!("BACKUP DATABASE TO {}", quoted(destination)),
    )
    .await;
    let number = |column: usize| result[0][column].as_str().unwrap().parse::<u64>().unwrap();
    100 * number(5) / number(3)
}

/// Checks that a destination has exactly the parts that its manifests list.
fn assert_no_unused_files(destination: &Path) {
    let mut listed = BTreeSet::<PathBuf>::new();
    for path in files(&destination.join("manifests")) {
        let manifest: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        for file in manifest["backup"]["files"].as_array().unwrap() {
            for part in file["parts"].as_array().unwrap() {
                listed.insert(
                    destination
                        .join("files")
                        .join(part["file"].as_str().unwrap()),
                );
            }
        }
    }
    assert_eq!(files(&destination.join("files")), listed);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_after_a_small_change_copies_little() {
    let (server, dir) = (
        ServerProcess::start(&[]).await,
        tempfile::tempdir().unwrap(),
    );
    server.sql_ok(NOTES).await;
    for id in 0..100 {
        write_note(&server.session(), id).await;
    }
    assert_eq!(copied_percent(&server.session(), dir.path()).await, 100);
    // The rows are in the write-ahead log.
    write_note(&server.session(), 1).await;
    assert!(copied_percent(&server.session(), dir.path()).await < 10);

    // The rows are in a segment of several parts.
    server.sql_ok("STORAGE FLUSH ALL").await;
    let server = server.stop_and_start_again().await;
    let session = server.session();
    back_up(&session, &quoted(dir.path())).await;
    write_note(&session, 2).await;
    assert!(copied_percent(&session, dir.path()).await < 10);
    assert!(
        files(dir.path())
            .iter()
            .any(|path| path.to_str().unwrap().ends_with(".parquet.1"))
    );

    let copy = restored(&[dir.path().to_str().unwrap()], &Vec::new()).await;
    let ends = "SELECT id, left(body, 20), right(body, 20) FROM notes ORDER BY id";
    assert_eq!(
        rows(&copy.session(), ends).await,
        rows(&session, ends).await
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn the_schedule_keeps_its_newest_backups_and_all_others() {
    let dir = tempfile::tempdir().unwrap();
    let (destination, source) = (quoted(dir.path()), dir.path().to_str().unwrap());
    let other = server_with_notes(&[]).await;
    other.sql_ok("INSERT INTO notes VALUES (3, 'other')").await;
    let of_other = back_up(&other.session(), &destination).await;

    let server = server_with_notes(&[
        ("KALAMDB_BACKUP_DIRECTORY", source),
        ("KALAMDB_BACKUP_INTERVAL_SECONDS", "1"),
        ("KALAMDB_BACKUP_KEEP", "2"),
    ])
    .await;
    let session = server.session();
    let (manual, concurrent) = tokio::join!(
        back_up(&session, &destination),
        back_up(&session, &destination)
    );
    assert_ne!(manual, concurrent);
    let completed =
        "SELECT count(*) > 5 FROM system.jobs WHERE job_type = 'backup' AND status = 'completed'";
    eventually("four scheduled backups", async || {
        (rows(&session, completed).await == json!([[true]])).then_some(())
    })
    .await;
    server.stop().await;

    assert_eq!(
        statuses(&other.session(), &destination).await,
        json!(vec!["complete"; 5])
    );
    assert_no_unused_files(dir.path());
    verify(dir.path()).await.unwrap();
    let ambiguous = restore(&[source], &dir.path().join("data"), &Vec::new()).await;
    let message = ambiguous.unwrap_err();
    assert!(message.contains("several databases"), "{message}");
    assert!(message.contains(&of_other), "{message}");
    for (id, count) in [(of_other, 3), (manual, 2)] {
        let copy = restored(&[source, "--backup", &id], &Vec::new()).await;
        assert_eq!(rows(&copy.session(), COUNT).await, json!([[count]]));
    }
}

#[tokio::test]
async fn pruning_waits_for_the_running_backup_of_another_server() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let (session, destination) = (server.session(), quoted(dir.path()));
    back_up(&session, &destination).await;
    let id = "20250101T000000000Z-000000";
    let marker = dir.path().join(format!("manifests/{id}.started"));
    let [part, foreign] = [format!("files/{id}-CURRENT"), "files/notes.txt".to_owned()]
        .map(|name| dir.path().join(name));
    for path in [&part, &foreign] {
        std::fs::write(path, "x").unwrap();
    }
    let now = kalam_model::Timestamp::now();
    for (renewed_at, is_kept) in [(now, true), (now.minus_ms(7_200_000), false)] {
        std::fs::write(
            &marker,
            json!({"node": "other", "renewed_at": renewed_at}).to_string(),
        )
        .unwrap();
        back_up(&session, &destination).await;
        assert_eq!((marker.exists(), part.exists()), (is_kept, is_kept));
    }
    assert!(foreign.exists());
}

#[tokio::test]
async fn the_time_of_the_last_backup_survives_a_restart() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    assert_eq!(metric(&server, LAST_SUCCESS).await, 0.0);
    let before = kalam_model::Timestamp::now().unix_ms() / 1_000;
    let id = back_up(&server.session(), &quoted(dir.path())).await;
    let at = metric(&server, LAST_SUCCESS).await;
    assert!(at >= before as f64);
    let server = server.start_again().await;
    assert_eq!(metric(&server, LAST_SUCCESS).await, at);
    assert_eq!(rows(&server.session(), "SHOW BACKUPS").await[0][0], id);
}
