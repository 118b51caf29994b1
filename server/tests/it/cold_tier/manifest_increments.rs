//! A change to cold rows writes a small increment instead of rewriting a long manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{FLUSH, TABLE, TOTALS, insert, last_rows, segments_in};
use crate::harness::{ServerProcess, eventually};

fn directory(server: &ServerProcess) -> PathBuf {
    server.data().join("storage/user/root/default.t")
}

/// Returns the contents of the increments by file name.
fn increments(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let read = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().unwrap();
        let is_increment = name.starts_with("dead-seqs-") && name.ends_with(".json");
        let json = fs::read(entry.path()).ok().filter(|_| is_increment)?;
        Some((name, json))
    };
    let entries = fs::read_dir(directory).unwrap();
    entries.flatten().filter_map(read).collect()
}

/// Runs a statement, and waits until the manifest and its increments list `dead_rows` rows, each of them once.
async fn change(server: &ServerProcess, sql: &str, dead_rows: usize) {
    server.sql_ok(sql).await;
    let directory = directory(server);
    eventually("the dead rows to be listed", async || {
        let manifest = fs::read(directory.join("manifest.json")).unwrap();
        let manifest: Value = serde_json::from_slice(&manifest).unwrap();
        let mut seqs: Vec<u64> =
            serde_json::from_value(manifest["files"][0]["dead_seqs"].clone()).unwrap();
        for json in increments(&directory).values() {
            let listed: BTreeMap<String, Vec<u64>> = serde_json::from_slice(json).unwrap();
            seqs.extend(listed.into_values().flatten());
        }
        (seqs.len() == dead_rows && BTreeSet::from_iter(&seqs).len() == dead_rows).then_some(())
    })
    .await;
}

/// Starts a server with one segment of 10,000 rows, whose manifest lists 1,100 dead rows and has an increment.
async fn start() -> ServerProcess {
    let server = ServerProcess::start(&[]).await;
    server
        .sql_ok(&[TABLE, &insert(1, 10_000), FLUSH].join("; "))
        .await;
    change(&server, "DELETE FROM t WHERE id <= 1100", 1_100).await;
    change(&server, "DELETE FROM t WHERE id = 1101", 1_101).await;
    assert_eq!(increments(&directory(&server)).len(), 1);
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn changes_to_cold_rows_write_increments_that_recovery_reads() {
    let mut server = start().await;
    let directory = directory(&server);
    let manifest = fs::read(directory.join("manifest.json")).unwrap();
    change(&server, "DELETE FROM t WHERE id <= 1300", 1_300).await;
    change(&server, "DELETE FROM t WHERE id <= 1500", 1_500).await;
    let before = increments(&directory);
    change(&server, "UPDATE t SET n = 2 WHERE id = 1501", 1_501).await;
    let mut written = increments(&directory);
    written.retain(|name, json| before.get(name) != Some(&*json));
    let bytes: usize = written.values().map(Vec::len).sum();
    assert!((1..100).contains(&bytes), "{bytes}");
    assert_eq!(fs::read(directory.join("manifest.json")).unwrap(), manifest);

    server.kill();
    fs::rename(server.data().join("db"), server.data().join("lost")).unwrap();
    let server = server.start_again_with(&["--recover"]).await;
    assert_eq!(
        last_rows(&server.sql_ok(TOTALS).await),
        json!([[8_499, 8_499]])
    );
    server.sql_ok("DROP TABLE t").await;
    eventually("the directory to be removed", async || {
        (!directory.exists()).then_some(())
    })
    .await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_manifest_absorbs_corrupt_and_large_increments_and_a_flush_leaves_none() {
    let server = start().await;
    let directory = directory(&server);
    fs::write(directory.join("dead-seqs-0.json"), "{").unwrap();
    server.sql_ok("DELETE FROM t WHERE id = 1102").await;
    eventually("the corrupt increment to be removed", async || {
        increments(&directory).is_empty().then_some(())
    })
    .await;
    change(&server, "DELETE FROM t WHERE id = 1103", 1_103).await;
    change(&server, "DELETE FROM t WHERE id <= 2300", 2_300).await;
    assert!(increments(&directory).is_empty());
    change(&server, "DELETE FROM t WHERE id = 2301", 2_301).await;
    server.sql_ok(FLUSH).await;
    assert_eq!(segments_in(&directory).len(), 1);
    server.stop().await;
}
