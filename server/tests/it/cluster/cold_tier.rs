//! The cold tier and erasure in a cluster.

mod buckets;
mod directories;
mod erasure;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::harness::{ClusterProcess, eventually};

/// Disables the cache, so that every read needs a file.
const NO_CACHE: &[(&str, &str)] = &[
    ("KALAMDB_STORAGE_SEGMENT_CACHE_BYTES", "0"),
    ("KALAMDB_STORAGE_ROW_CACHE_BYTES", "0"),
    ("KALAMDB_LIMITS_RESULT_CACHE_BYTES", "0"),
];

const TABLE: &str = "CREATE SHARED TABLE IF NOT EXISTS t (id INT PRIMARY KEY, n INT)";
const DIRECTORY: &str = "shared/default.t";
const FLUSH: &str = "STORAGE FLUSH TABLE t";
const TOTALS: &str = "SELECT count(*)::INT, sum(n)::INT FROM t";

fn insert(first: u32, last: u32) -> String {
    format!(
        "INSERT INTO t (id, n) SELECT value, 1 FROM generate_series({first}, {last}) ON CONFLICT DO NOTHING"
    )
}

/// Returns the response to an idempotent statement. The statement is repeated if an election interrupts it.
async fn respond(node: &ClusterProcess, sql: &str) -> Value {
    eventually(sql, async || {
        let response = node.sql(sql).await;
        let code = response["error"]["code"].as_str();
        let is_interrupted = matches!(code, Some("CLUSTER_UNAVAILABLE" | "LEADER_NOT_AVAILABLE"));
        (!is_interrupted).then_some(response)
    })
    .await
}

/// Runs idempotent statements that must succeed, and returns the rows of the last one.
pub(super) async fn run(node: &ClusterProcess, statements: &[&str]) -> Value {
    let mut rows = Value::Null;
    for sql in statements {
        let mut response = respond(node, sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        rows = response["results"][0]["rows"].take();
    }
    rows
}

/// Runs a statement that must fail with `code`, and returns the error message.
async fn error_message(node: &ClusterProcess, sql: &str, code: &str) -> String {
    let response = respond(node, sql).await;
    assert_eq!(response["error"]["code"], code, "{sql}: {response}");
    response["error"]["message"].as_str().unwrap().to_owned()
}

async fn wait_for_rows(node: &ClusterProcess, sql: &str, rows: Value) {
    eventually(sql, async || {
        (node.sql(sql).await["results"][0]["rows"] == rows).then_some(())
    })
    .await;
}

/// Waits until the cluster has this number of nodes, all of which vote.
async fn wait_for_voters(node: &ClusterProcess, count: u64) {
    let sql = "SELECT count(*) FILTER (WHERE is_voter AND NOT is_leaving)::INT, count(*)::INT FROM system.cluster";
    wait_for_rows(node, sql, json!([[count, count]])).await;
}

/// Returns the contents of all files under a directory, by their relative paths.
pub fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
        found.extend(
            files(&path)
                .into_iter()
                .map(|(inner, bytes)| (name.join(inner), bytes)),
        );
        found.extend(fs::read(&path).ok().map(|bytes| (name, bytes)));
    }
    found
}
