//! Writes of many rows: they do not block other writes, oversized ones fail early, and TRUNCATE and LIMIT replace them.

mod drafts;
mod rewrites;
mod truncate;

use futures::future::join_all;
use serde_json::{Value, json};

use crate::harness::TestNode;

/// Returns the rows of a response's first result.
fn rows(response: &Value) -> Value {
    response["results"][0]["rows"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i13_an_oversized_write_fails_without_reading_the_remaining_rows() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "50000")]).await;
    let setup = "CREATE SHARED TABLE t (id BIGINT PRIMARY KEY, n INT)";
    node.sql_ok("root", setup).await;
    for first in (1..30_000).step_by(2_000) {
        let series = format!("generate_series({first}, {})", first + 1_999);
        let fill = format!("INSERT INTO t (id) SELECT value FROM {series}");
        node.sql_ok("root", &fill).await;
    }
    node.create_user("importer", "service").await;
    // The last row divides by zero if it is ever read.
    for sql in [
        "DELETE FROM t WHERE 1 / (30000 - id) >= 0",
        "UPDATE t SET n = 1 WHERE 1 / (30000 - id) >= 0",
        "INSERT INTO t (id) SELECT -value FROM generate_series(1, 1000000000000)",
    ] {
        let error = node.sql("importer", sql).await["error"].clone();
        assert_eq!(error["code"], "STATEMENT_TOO_LARGE", "{sql}: {error}");
        let hint = error["hint"].as_str().unwrap();
        assert!(hint.contains("TRUNCATE") && hint.contains("DELETE … LIMIT"));
    }
    node.sql_ok("root", "DELETE FROM t LIMIT 2500").await;
    let count = node.sql_ok("root", "SELECT count(*)::INT FROM t").await;
    assert_eq!(rows(&count), json!([[27_500]]));
    node.stop().await;
}

/// There are more workers than a write has attempts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i10_concurrent_workers_each_claim_a_different_job() {
    let node = TestNode::start().await;
    let setup = "CREATE SHARED TABLE jobs (id INT PRIMARY KEY, worker INT);
        INSERT INTO jobs (id) SELECT value FROM generate_series(1, 100)";
    node.sql_ok("root", setup).await;
    let sql = "UPDATE jobs SET worker = $1 WHERE worker IS NULL ORDER BY id LIMIT 1 RETURNING id";
    let claims = (0..64).map(|worker| node.sql_params("root", sql, json!([worker])));
    let mut claimed = Vec::new();
    for response in join_all(claims).await {
        assert_eq!(response["status"], "success", "{response}");
        claimed.push(rows(&response)[0][0].as_i64().unwrap());
    }
    claimed.sort_unstable();
    assert_eq!(claimed, Vec::from_iter(1..=64));
    node.stop().await;
}
