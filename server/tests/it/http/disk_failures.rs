//! The errors that clients receive when the disk is corrupt or full.

use std::path::Path;

use kalam_model::{Scope, Value as Cell};
use kalam_store::{Slice, Store, StoreOptions, Sync, hot_tier, key_encoding, system_records};
use serde_json::json;

use crate::harness::{TestNode, TestResponse, eventually};

async fn prepared(settings: &[(&str, &str)]) -> TestNode {
    let node = TestNode::start_with(settings).await;
    node.sql_ok("root", "CREATE NAMESPACE app").await;
    node.sql_ok(
        "root",
        "CREATE TABLE app.t (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    )
    .await;
    node
}

/// Overwrites row 2 of the only table with bytes that do not decode.
fn damage(data: &Path) {
    let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
    let snapshot = store.snapshot();
    let tables = system_records::TABLES.all(&snapshot).unwrap();
    let table = tables
        .iter()
        .find(|table| table.id.to_string() == "app.t")
        .unwrap();
    let slice = Slice::new(table.number, &Scope::Shared);
    let row_key = key_encoding::encode_key(&[&Cell::BigInt(2)]).unwrap();
    let seq = hot_tier::live_seq(&snapshot, &slice, &row_key)
        .unwrap()
        .unwrap();
    let mut batch = store.batch();
    hot_tier::insert(&mut batch, &slice, seq, &row_key, b"no row".to_vec());
    batch.commit(Sync::Yes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i13_a_damaged_row_is_an_error_and_is_not_skipped() {
    let node = prepared(&[]).await;
    node.sql_ok(
        "root",
        "INSERT INTO app.t VALUES (1, 'whole'), (2, 'damaged'), (3, 'whole')",
    )
    .await;
    let node = node.restart_after(damage).await;
    for sql in [
        "SELECT * FROM app.t WHERE id = 2",
        "SELECT * FROM app.t",
        "SELECT body FROM app.t ORDER BY id LIMIT 2",
    ] {
        for accept in ["application/json", "application/x-ndjson"] {
            let request = node
                .sql_request("root", &json!({"sql": sql}))
                .await
                .header("accept", accept);
            let response = TestResponse::of(request).await;
            assert_eq!(
                response.status_and_code(),
                (500, "DATA_CORRUPT".to_owned()),
                "{sql}: {}",
                response.text()
            );
            assert!(
                !response.text().contains("no row"),
                "the error does not reveal stored data"
            );
        }
    }
    let whole = node
        .sql_ok("root", "SELECT body FROM app.t WHERE id IN (1, 3)")
        .await;
    assert_eq!(whole["results"][0]["row_count"], 2);
    node.stop().await;
}

/// Links the next write-ahead log files to a device that is always full.
#[cfg(target_os = "linux")]
fn fill_disk(db: &Path) -> Vec<std::path::PathBuf> {
    let number = |name: &str| {
        name.strip_suffix(".log")
            .and_then(|digits| digits.parse::<u64>().ok())
    };
    let newest = std::fs::read_dir(db)
        .unwrap()
        .filter_map(|entry| number(entry.unwrap().file_name().to_str()?))
        .max();
    let ahead = newest.unwrap() + 1..newest.unwrap() + 1_000;
    let path = |number: u64| db.join(format!("{number:06}.log"));
    ahead
        .map(path)
        .inspect(|path| std::os::unix::fs::symlink("/dev/full", path).unwrap())
        .collect()
}

/// Replaces the links with the empty files that a full disk would have left. One of them is the only log if a flush has
/// finished before the first write failed, and a database without a log is rejected.
#[cfg(target_os = "linux")]
fn free_disk(links: &[std::path::PathBuf]) {
    for link in links.iter().filter(|link| link.is_symlink()) {
        std::fs::remove_file(link).unwrap();
        std::fs::write(link, "").unwrap();
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i12_a_full_disk_rejects_writes_and_loses_nothing() {
    // A small write buffer makes RocksDB switch to a new log file soon.
    let node = prepared(&[("KALAMDB_STORAGE_WRITE_BUFFER_BYTES", "262144")]).await;
    let links = fill_disk(&node.data().join("db"));
    let insert = |id: u64| json!({"sql": "INSERT INTO app.t VALUES ($1, $2)", "params": [id, "x".repeat(20_000)]});
    let mut acknowledged = 0_u64;
    let rejected = loop {
        let response = node.sql_response("root", &insert(acknowledged)).await;
        if response.status != 200 {
            break response;
        }
        acknowledged += 1;
    };
    assert_eq!(
        rejected.status_and_code(),
        (503, "DISK_FULL".to_owned()),
        "{}",
        rejected.text()
    );
    let again = node.sql_response("root", &insert(acknowledged)).await;
    assert_eq!(
        again.status_and_code(),
        (503, "DISK_FULL".to_owned()),
        "{}",
        again.text()
    );
    let count = json!([[acknowledged.to_string()]]);
    let rows = node.sql_ok("root", "SELECT count(*) FROM app.t").await;
    assert_eq!(rows["results"][0]["rows"], count, "reads still work");
    let health = TestResponse::of(node.get("/health")).await;
    assert_eq!(health.json()["status"], "degraded");
    // RocksDB cannot recover here, because the device does not support fsync. Only a restart helps.
    let ready = eventually("the recovery to fail", async || {
        Some(TestResponse::of(node.get("/readyz")).await).filter(|ready| ready.status != 200)
    })
    .await;
    assert_eq!(
        (ready.status, ready.json()),
        (503, json!({"status": "storage_unavailable"}))
    );
    assert_eq!(TestResponse::of(node.get("/livez")).await.status, 200);

    let node = node.restart_after(|_| free_disk(&links)).await;
    let rows = node.sql_ok("root", "SELECT count(*) FROM app.t").await;
    assert_eq!(
        rows["results"][0]["rows"], count,
        "acknowledged writes are intact once the disk has space again"
    );
    assert_eq!(
        node.sql_response("root", &insert(acknowledged))
            .await
            .status,
        200
    );
    node.stop().await;
}
