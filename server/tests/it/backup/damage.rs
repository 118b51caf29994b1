//! Damaged backups are rejected by file name, and change nothing.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{
    COUNT, back_up, failure, files, quoted, restore, restored, rows, server_with_notes, statuses,
    verify,
};

fn name_of(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

fn flip_byte(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Checks that `verify` and `restore` fail with a message that contains `expected`.
async fn assert_rejected(backups: &Path, expected: &str) {
    let message = verify(backups).await.unwrap_err();
    assert!(message.contains(expected), "{expected}: {message}");
    let empty = tempfile::tempdir().unwrap();
    let source = [backups.to_str().unwrap()];
    let message = restore(&source, empty.path(), &Vec::new())
        .await
        .unwrap_err();
    assert!(message.contains(expected), "{expected}: {message}");
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_flipped_byte_in_any_file_is_found() {
    // The restart writes the rows to SST files.
    let server = server_with_notes(&[]).await.stop_and_start_again().await;
    let (session, dir) = (server.session(), tempfile::tempdir().unwrap());
    back_up(&session, &quoted(dir.path())).await;
    let all = files(dir.path());
    for suffix in [
        ".sst",
        ".log",
        ".parquet",
        "CURRENT",
        "jwt-secret",
        "storage-key",
        ".json",
    ] {
        assert!(
            all.iter().any(|path| name_of(path).ends_with(suffix)),
            "{suffix}"
        );
    }
    for path in &all {
        flip_byte(path);
        assert_rejected(dir.path(), name_of(path)).await;
        flip_byte(path);
    }
    verify(dir.path()).await.unwrap();

    let segment = all
        .iter()
        .find(|path| name_of(path).ends_with(".parquet"))
        .unwrap();
    fs::write(segment, "PAR1").unwrap();
    assert_rejected(dir.path(), &format!("{} is truncated", name_of(segment))).await;
    fs::remove_file(segment).unwrap();
    assert_rejected(dir.path(), &format!("{} is missing", name_of(segment))).await;
    let sql = format!("RESTORE DATABASE FROM {}", quoted(dir.path()));
    assert!(
        failure(&session, &sql, "DATA_CORRUPT")
            .await
            .contains(name_of(segment))
    );
    for name in ["restore-staged", "restore-unfinished"] {
        assert!(!server.data().join(name).exists());
    }

    // The next backup copies the missing file again.
    back_up(&session, &quoted(dir.path())).await;
    let copy = restored(&[dir.path().to_str().unwrap()], &Vec::new()).await;
    assert_eq!(rows(&copy.session(), COUNT).await, json!([[2]]));
}

#[tokio::test]
async fn names_in_a_manifest_cannot_leave_their_directory() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let id = back_up(&server.session(), &quoted(dir.path())).await;
    let path = dir.path().join(format!("manifests/{id}.json"));
    let stored: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    let outside = dir.path().join("outside");
    for (pointer, name) in [
        ("/files/0/name", "../outside"),
        ("/files/0/name", outside.to_str().unwrap()),
        ("/files/0/parts/0/file", "../outside"),
    ] {
        let mut backup = stored["backup"].clone();
        *backup.pointer_mut(pointer).unwrap() = json!(name);
        let crc32c = crc32c::crc32c(backup.to_string().as_bytes());
        fs::write(
            &path,
            json!({"crc32c": crc32c, "backup": backup}).to_string(),
        )
        .unwrap();
        assert_rejected(dir.path(), "lists a file with an invalid name").await;
    }
    assert!(!outside.exists());
    let listed = statuses(&server.session(), &quoted(dir.path())).await;
    assert_eq!(listed, json!(["damaged"]));
}

#[tokio::test]
async fn a_corrupt_segment_fails_the_backup() {
    let (server, dir) = (server_with_notes(&[]).await, tempfile::tempdir().unwrap());
    let stored = files(&server.data().join("storage"));
    let segment = stored
        .iter()
        .find(|path| name_of(path).ends_with(".parquet"))
        .unwrap();
    flip_byte(segment);
    let sql = format!("BACKUP DATABASE TO {}", quoted(dir.path()));
    assert!(
        failure(&server.session(), &sql, "DATA_CORRUPT")
            .await
            .contains(name_of(segment))
    );
    assert!(files(dir.path()).is_empty());
    assert_eq!(
        super::metric(&server, "kalamdb_backup_failures_total").await,
        1.0
    );
}
