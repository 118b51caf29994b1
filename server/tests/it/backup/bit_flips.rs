//! A flipped bit in any file of a database or a backup never gives a restore that succeeds with other rows.
//!
//! Each seed flips one bit in each kind of file.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use kalam_store::{Error, Store, StoreOptions};
use kalam_testkit::by_form;
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use super::{back_up, failure, files, quoted, restore, rows, verify};
use crate::files::{FileClient, USER_TABLE};
use crate::harness::ServerProcess;
use crate::text_generator::SeededRng;

/// The kinds of files that a backup copies, each as a part of its path.
const COPIED: [&str; 8] = [
    ".log",
    ".sst",
    "MANIFEST-",
    "OPTIONS-",
    "CURRENT",
    ".parquet",
    "jwt-secret",
    "storage-key",
];
const ONLY_IN_DATABASE: [&str; 4] = ["/files/", "manifest.json", "SYNCED", "IDENTITY"];
const ONLY_IN_BACKUP: [&str; 2] = ["-upload-", ".json"];

/// The rows, the table definitions and the uploaded files of a database.
type Contents = (Value, Value, Vec<Vec<u8>>);

fn seeds() -> Range<u64> {
    1..by_form(2, 3, 26)
}

/// Starts a server with rows in a segment, in SST files and in the write-ahead log.
async fn filled_server() -> ServerProcess {
    let server = ServerProcess::start(&[]).await;
    server.sql_ok(USER_TABLE).await;
    write(&server, 1).await;
    server.sql_ok("STORAGE FLUSH ALL").await;
    write(&server, 2).await;
    let server = server.stop_and_start_again().await;
    write(&server, 3).await;
    server
}

/// Makes several commits. The last one changes no row.
async fn write(server: &ServerProcess, round: u32) {
    FileClient(server.session())
        .insert(round, &round.to_be_bytes())
        .await;
    let sql = format!(
        "INSERT INTO docs (id) SELECT value FROM range({round}000, {round}700);
        DELETE FROM docs WHERE id = 100{round}; CREATE TABLE t{round} (id INT PRIMARY KEY)"
    );
    server.sql_ok(&sql).await;
}

async fn contents(server: &ServerProcess) -> Contents {
    let session = server.session();
    (
        rows(&session, "SELECT id FROM docs ORDER BY id").await,
        rows(
            &session,
            "SELECT table_name FROM system.table_sizes ORDER BY 1",
        )
        .await,
        FileClient(session).contents().await,
    )
}

fn copy_of(data: &Path) -> TempDir {
    let dir = tempdir().unwrap();
    for path in files(data) {
        let copy = dir
            .path()
            .join("data")
            .join(path.strip_prefix(data).unwrap());
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(path, copy).unwrap();
    }
    dir
}

/// Returns the non-empty files of one kind with their sizes, smallest first.
fn of_kind(directory: &Path, kind: &str) -> Vec<(u64, PathBuf)> {
    let sized = files(directory)
        .into_iter()
        .filter_map(|path| Some((path.metadata().ok()?.len(), path)));
    let mut found = Vec::from_iter(
        sized.filter(|(bytes, path)| *bytes > 0 && path.to_str().unwrap().contains(kind)),
    );
    assert!(!found.is_empty(), "no {kind} in {:?}", files(directory));
    found.sort();
    found
}

/// Flips a bit in place, so that a running server is affected. As on a failing disk, the modification time stays.
fn flip(path: &Path, bit: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let (mut byte, modified) = ([0_u8], file.metadata().unwrap().modified().unwrap());
    file.read_exact_at(&mut byte, bit / 8).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << (bit % 8))], bit / 8)
        .unwrap();
    file.set_modified(modified).unwrap();
}

fn flip_random(directory: &Path, kind: &str, random: &mut SeededRng) -> (PathBuf, u64) {
    let mut found = of_kind(directory, kind);
    let (bytes, path) = found.remove(random.below(found.len() as u64) as usize);
    let bit = random.below(bytes * 8);
    eprintln!("flipping bit {bit} of {}", path.display());
    flip(&path, bit);
    (path, bit)
}

/// Returns whether the newest backup can be restored. If so, the result must have the `expected` contents.
async fn try_restore(backups: &Path, expected: &Contents) -> bool {
    let dir = tempdir().unwrap();
    let outcome = restore(
        &[backups.to_str().unwrap()],
        &dir.path().join("data"),
        &Vec::new(),
    )
    .await;
    if outcome.is_ok() {
        // The keys have no checksums, and a start rejects one that is not UTF-8.
        for key in ["data/jwt-secret", "data/storage-key"] {
            fs::remove_file(dir.path().join(key)).unwrap();
        }
        assert!(contents(&ServerProcess::start_on(dir).await).await == *expected);
    }
    outcome.is_ok()
}

/// Checks that a backup either fails, or can be restored with the `expected` contents.
async fn check_backup(server: &ServerProcess, backups: &Path, expected: &Contents) {
    let response = server
        .sql(&format!("BACKUP DATABASE TO {}", quoted(backups)))
        .await;
    if response["status"] == "success" {
        assert!(try_restore(backups, expected).await);
    } else {
        assert_eq!(response["error"]["code"], "DATA_CORRUPT", "{response}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_flip_in_a_running_database_reaches_no_full_or_incremental_backup() {
    let mut original = filled_server().await;
    original.kill();
    for seed in seeds() {
        let mut random = SeededRng::seeded(seed);
        for kind in COPIED.into_iter().chain(ONLY_IN_DATABASE) {
            let (server, backups) = (
                ServerProcess::start_on(copy_of(&original.data())).await,
                tempdir().unwrap(),
            );
            write(&server, 4).await;
            if seed % 2 == 1 {
                back_up(&server.session(), &quoted(backups.path())).await;
                write(&server, 5).await;
            }
            let expected = contents(&server).await;
            flip_random(&server.data(), kind, &mut random);
            check_backup(&server, backups.path(), &expected).await;
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_flip_before_a_restart_reaches_no_backup() {
    let mut original = filled_server().await;
    let expected = contents(&original).await;
    original.kill();
    let mut starts = 0;
    for seed in seeds() {
        let mut random = SeededRng::seeded(seed);
        for kind in COPIED.into_iter().chain(ONLY_IN_DATABASE) {
            let (dir, backups) = (copy_of(&original.data()), tempdir().unwrap());
            flip_random(dir.path(), kind, &mut random);
            if let Ok(server) = ServerProcess::try_start_on(dir).await {
                check_backup(&server, backups.path(), &expected).await;
                starts += 1;
            }
        }
    }
    assert!(starts > 0);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_flip_in_a_backup_is_never_restored() {
    let (server, dir) = (filled_server().await, tempdir().unwrap());
    back_up(&server.session(), &quoted(dir.path())).await;
    write(&server, 4).await;
    back_up(&server.session(), &quoted(dir.path())).await;
    let expected = contents(&server).await;
    for seed in seeds() {
        let mut random = SeededRng::seeded(seed);
        for kind in COPIED.into_iter().chain(ONLY_IN_BACKUP) {
            let (path, bit) = flip_random(dir.path(), kind, &mut random);
            verify(dir.path()).await.unwrap_err();
            try_restore(dir.path(), &expected).await;
            server
                .sql(&format!("RESTORE USER 'root' FROM {}", quoted(dir.path())))
                .await;
            assert!(contents(&server).await == expected);
            flip(&path, bit);
        }
    }
    assert!(try_restore(dir.path(), &expected).await);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_corrupt_file_fails_the_backup_and_a_corrupt_log_is_replaced() {
    for kind in [".log", "MANIFEST-", ".sst"] {
        let (server, dir) = (filled_server().await, tempdir().unwrap());
        let (session, expected) = (server.session(), contents(&server).await);
        let (_, path) = of_kind(&server.data(), kind).pop().unwrap();
        flip(&path, 800);
        let sql = format!("BACKUP DATABASE TO {}", quoted(dir.path()));
        let message = failure(&session, &sql, "DATA_CORRUPT").await;
        assert!(
            message.contains(path.file_name().unwrap().to_str().unwrap()),
            "{message}"
        );
        assert!(files(dir.path()).is_empty());
        if kind != ".sst" {
            back_up(&session, &quoted(dir.path())).await;
            assert!(try_restore(dir.path(), &expected).await);
            assert!(contents(&server.start_again().await).await == expected);
        }
    }
}

/// Rewrites a manifest as if a server that did not verify RocksDB's files had copied the parts as they are.
fn accept_damage(backups: &Path, id: &str) {
    let path = backups.join(format!("manifests/{id}.json"));
    let mut backup =
        serde_json::from_slice::<Value>(&fs::read(&path).unwrap()).unwrap()["backup"].take();
    backup["info"]
        .as_object_mut()
        .unwrap()
        .remove("rocksdb_sequence");
    for file in backup["files"].as_array_mut().unwrap() {
        for part in file["parts"].as_array_mut().unwrap() {
            let bytes =
                fs::read(backups.join("files").join(part["file"].as_str().unwrap())).unwrap();
            (part["bytes"], part["crc32c"]) = (json!(bytes.len()), json!(crc32c::crc32c(&bytes)));
        }
    }
    let crc32c = crc32c::crc32c(backup.to_string().as_bytes());
    fs::write(
        path,
        json!({"crc32c": crc32c, "backup": backup}).to_string(),
    )
    .unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn an_unverified_backup_of_a_corrupt_database_is_not_restored() {
    let (server, dir) = (filled_server().await, tempdir().unwrap());
    let (session, expected) = (server.session(), contents(&server).await);
    let id = back_up(&session, &quoted(dir.path())).await;
    let assert_rejected = async || {
        accept_damage(dir.path(), &id);
        assert!(!try_restore(dir.path(), &expected).await);
        let sql = format!("RESTORE USER 'root' FROM {}", quoted(dir.path()));
        failure(&session, &sql, "DATA_CORRUPT").await;
    };
    for kind in [".log", "MANIFEST-", ".sst"] {
        let (_, path) = of_kind(dir.path(), kind).pop().unwrap();
        flip(&path, 800);
        assert_rejected().await;
        assert!(kind == ".sst" || verify(dir.path()).await.unwrap_err().contains(kind));
        flip(&path, 800);
    }
    accept_damage(dir.path(), &id);
    verify(dir.path()).await.unwrap();
    assert!(try_restore(dir.path(), &expected).await);

    let (bytes, log) = of_kind(dir.path(), ".log").pop().unwrap();
    File::options()
        .write(true)
        .open(log)
        .unwrap()
        .set_len(bytes / 2)
        .unwrap();
    assert_rejected().await;
}

#[test]
#[ignore = "slow"]
fn a_start_does_not_mistake_a_corrupt_length_for_the_end_of_the_manifest() {
    let dir = tempdir().unwrap();
    let open = || Store::open(dir.path(), &StoreOptions::default());
    let store = open().unwrap();
    let (record, manifest) = of_kind(dir.path(), "MANIFEST-").pop().unwrap();
    store.flush().unwrap();
    drop(store);
    // The length follows the record's checksum.
    for bit in (record + 4) * 8..(record + 6) * 8 {
        flip(&manifest, bit);
        assert!(matches!(open(), Err(Error::CorruptFile { offset, .. }) if offset == record));
        flip(&manifest, bit);
    }
    open().unwrap();
}
