//! Sorts and aggregates that do not fit in memory spill to a bounded directory, and leave nothing in it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use arrow::array::AsArray as _;
use arrow::datatypes::Int64Type;
use arrow::ipc::reader::StreamReader;
use serde_json::json;

use super::metric;
use crate::harness::{TestNode, eventually};

const SMALL_MEMORY: (&str, &str) = ("KALAMDB_LIMITS_QUERY_MEMORY_BYTES", "8000000");
const LONG_TIMEOUT: (&str, &str) = ("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000");
const WRITTEN: &str = "kalamdb_spill_written_bytes_total";

/// Starts to stream `rows` rows of about 120 bytes in descending order.
async fn sort(node: &TestNode, user: &str, rows: i64) -> reqwest::Response {
    let sql = format!(
        "SELECT value * 7919 % {rows} AS n, concat(value, repeat('x', 100)) FROM range({rows}) ORDER BY n DESC"
    );
    let request = node.sql_request(user, &json!({"sql": sql})).await;
    let request = request.header("accept", "application/vnd.apache.arrow.stream");
    request.send().await.unwrap()
}

async fn assert_sorted(response: reqwest::Response, rows: i64) {
    assert_eq!(response.status(), 200, "{:?}", response.text().await);
    let bytes = response.bytes().await.unwrap();
    let mut numbers: Vec<i64> = Vec::new();
    for batch in StreamReader::try_new(bytes.as_ref(), None).unwrap() {
        let batch = batch.unwrap();
        numbers.extend_from_slice(batch.column(0).as_primitive::<Int64Type>().values());
    }
    assert!(numbers.into_iter().eq((0..rows).rev()));
}

async fn assert_fails(response: reqwest::Response, code: &str, words: &str) {
    assert_ne!(response.status(), 200);
    let text = response.text().await.unwrap();
    assert!(text.contains(code) && text.contains(words), "{text}");
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

async fn wait_until_empty(node: &TestNode, directory: &Path) {
    eventually("the spill files to be deleted", async || {
        let bytes = metric(node, "kalamdb_spill_bytes").await;
        (files(directory).is_empty() && bytes == 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sort_spills_only_if_it_does_not_fit_and_leaves_no_files() {
    let node = TestNode::start_with(&[SMALL_MEMORY, LONG_TIMEOUT]).await;
    let directory = node.data().join("spill");
    assert_sorted(sort(&node, "root", 10_000).await, 10_000).await;
    assert!(!directory.exists());

    assert_sorted(sort(&node, "root", 200_000).await, 200_000).await;
    assert!(metric(&node, WRITTEN).await > 20e6);
    wait_until_empty(&node, &directory).await;

    let unread = sort(&node, "root", 200_000).await;
    let mode = files(&directory)[0]
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    drop(unread);
    wait_until_empty(&node, &directory).await;

    let endless = "SELECT value FROM range(1000000000000) ORDER BY value % 1000003";
    let kill = async {
        let has_files = async || (!files(&directory).is_empty()).then_some(());
        eventually("the sort to spill", has_files).await;
        let listed = "SELECT query_id FROM system.queries WHERE query LIKE 'SELECT value%'";
        let listed = node.sql_ok("root", listed).await;
        let id = listed["results"][0]["rows"][0][0].as_str().unwrap();
        node.sql_ok("root", &format!("KILL QUERY '{id}'")).await;
    };
    let (killed, ()) = tokio::join!(node.sql("root", endless), kill);
    assert!(killed.to_string().contains("KILL QUERY"), "{killed}");
    wait_until_empty(&node, &directory).await;

    let (left_over, foreign) = (directory.join("1.spill"), directory.join("notes.txt"));
    let node = node
        .restart_after(|_| {
            std::fs::write(&left_over, "rows").unwrap();
            std::fs::write(&foreign, "notes").unwrap();
        })
        .await;
    assert_eq!(files(&directory), [foreign]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spilling_does_not_change_results() {
    let small = ("KALAMDB_LIMITS_QUERY_MEMORY_BYTES", "4000000");
    let spilling = TestNode::start_with(&[small, LONG_TIMEOUT]).await;
    let in_memory = TestNode::start_with(&[LONG_TIMEOUT]).await;
    for node in [&spilling, &in_memory] {
        for sql in [
            "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, name TEXT, price DECIMAL(10,2))",
            "INSERT INTO t SELECT value, concat('n', value % 9), value * 1.25 FROM range(150)",
            "STORAGE FLUSH TABLE t",
            "INSERT INTO t (id) SELECT value FROM range(150, 210)",
            "DELETE FROM t WHERE id % 21 = 0",
            // 100,000 rows, in which each `k` occurs about four times, far apart.
            "CREATE VIEW v AS SELECT (value * 210 + id) * 7919 % 25013 AS k, value * 210 + id AS n, name, price \
             FROM t, range(500)",
        ] {
            node.sql_ok("root", sql).await;
        }
    }
    for sql in [
        "SELECT k, count(name), sum(n), avg(price), min(name), median(n) FROM v GROUP BY k ORDER BY k",
        "SELECT n * 7919 % 6007 AS g, string_agg(concat(n, name), ',' ORDER BY n DESC), \
         first_value(n ORDER BY n DESC) FROM v WHERE n < 18000 GROUP BY g ORDER BY g",
        "SELECT count(*), sum(c), count(name) FROM (SELECT n, name, count(*) AS c FROM v GROUP BY ROLLUP (n, name))",
        "SELECT count(*), sum(n) FROM (SELECT DISTINCT name, n FROM v)",
        "SELECT sum(r * k) FROM (SELECT k, row_number() OVER (ORDER BY name, price DESC, n) AS r FROM v)",
        "SELECT count(*), count(t.id) FROM t RIGHT JOIN (SELECT n, max(k) AS k FROM v GROUP BY n) g \
         ON t.id > g.k + 200",
    ] {
        let written = metric(&spilling, WRITTEN).await;
        let (found, expected) =
            tokio::join!(spilling.sql_ok("root", sql), in_memory.sql_ok("root", sql));
        assert!(found["results"] == expected["results"], "{sql}");
        assert!(metric(&spilling, WRITTEN).await > written, "{sql}");
    }
    assert!(!in_memory.data().join("spill").exists());
    spilling.stop().await;
    in_memory.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_user_cannot_take_the_whole_spill_directory() {
    let directory = tempfile::tempdir().unwrap();
    let node = TestNode::start_with(&[
        SMALL_MEMORY,
        LONG_TIMEOUT,
        ("KALAMDB_LIMITS_SPILL_BYTES_MAX", "50000000"),
        ("KALAMDB_DATA_SPILL_DIR", directory.path().to_str().unwrap()),
    ])
    .await;
    node.create_user("alice", "user").await;
    let unread = sort(&node, "alice", 120_000).await;
    assert_eq!(unread.status(), 200);
    let share = "temporary disk space than its user's share of 25000000 bytes";
    let second = sort(&node, "alice", 120_000).await;
    assert_fails(second, "RESULT_TOO_LARGE", share).await;
    assert_sorted(sort(&node, "root", 50_000).await, 50_000).await;
    assert_sorted(unread, 120_000).await;
    wait_until_empty(&node, directory.path()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spilling_can_be_turned_off() {
    let node = TestNode::start_with(&[SMALL_MEMORY, ("KALAMDB_LIMITS_SPILL_BYTES_MAX", "0")]).await;
    let response = sort(&node, "root", 200_000).await;
    assert_fails(response, "RESULT_TOO_LARGE", "bytes of memory").await;
    assert!(!node.data().join("spill").exists());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spilling_does_not_use_the_disk_reserve() {
    let whole_disk = ("KALAMDB_STORAGE_RESERVE_BYTES", "1000000000000000000");
    let node = TestNode::start_with(&[SMALL_MEMORY, whole_disk]).await;
    assert_sorted(sort(&node, "root", 10_000).await, 10_000).await;
    assert_fails(sort(&node, "root", 200_000).await, "DISK_FULL", "reserve").await;
    wait_until_empty(&node, &node.data().join("spill")).await;
    node.stop().await;
}
