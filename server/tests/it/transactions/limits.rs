//! The time and memory limits of open transactions, and their metrics.

use super::begin;
use crate::harness::{TestNode, eventually};

const SETUP: &str = "CREATE USER TABLE t (id INT PRIMARY KEY, body TEXT)";

async fn wait_for_metric(node: &TestNode, line: &str) {
    eventually(line, async || {
        let response = node.metrics().await;
        let is_found = response.text().lines().any(|found| found == line);
        is_found.then_some(())
    })
    .await;
}

fn insert(id: u32, bytes: usize) -> String {
    format!("INSERT INTO t SELECT {id}, repeat('x', {bytes})")
}

#[tokio::test]
async fn a_silent_transaction_is_rolled_back_at_its_timeout() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_TRANSACTION_TIMEOUT_MS", "200")]).await;
    let mut a = begin(&node, "root").await;
    wait_for_metric(&node, "kalamdb_transaction_timeouts_total 1").await;
    wait_for_metric(&node, "kalamdb_transactions_open 0").await;
    for sql in ["SELECT 1", "COMMIT"] {
        let error = a.sql(sql).await["error"].take();
        assert_eq!(error["code"], "STATEMENT_TIMEOUT", "{sql}: {error}");
        assert_eq!(error["details"], "TRANSACTION_TIMEOUT");
    }
    assert_eq!(a.state(), "closed");
    node.stop().await;
}

#[tokio::test]
async fn memory_is_limited_per_user_and_per_server() {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_TRANSACTION_MEMORY_PER_USER_BYTES", "300000"),
        ("KALAMDB_LIMITS_TRANSACTION_MEMORY_BYTES", "500000"),
    ])
    .await;
    node.sql_ok("root", SETUP).await;
    let mut open = Vec::new();
    for (user, setting) in [
        ("alice", None),
        ("alice", Some("transaction_memory_per_user_bytes")),
        ("bob", None),
        ("carol", Some("transaction_memory_bytes")),
    ] {
        node.create_user(user, "user").await;
        let mut socket = begin(&node, user).await;
        let error = socket.sql(&insert(1, 100_000)).await["error"].take();
        match setting {
            None => assert!(error.is_null(), "{user}: {error}"),
            Some(setting) => {
                assert_eq!(error["code"], "RATE_LIMIT_EXCEEDED", "{user}");
                assert!(error["hint"].as_str().unwrap().contains(setting), "{error}");
            }
        }
        open.push(socket);
    }
    wait_for_metric(&node, "kalamdb_transactions_open 2").await;
    open[0].ok("COMMIT").await;
    wait_for_metric(&node, "kalamdb_transaction_commits_total 1").await;
    drop(open);
    wait_for_metric(&node, "kalamdb_transaction_memory_bytes 0").await;
    node.stop().await;
}

#[tokio::test]
async fn the_write_limit_counts_all_statements_that_were_not_rolled_back() {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_COMMAND_BYTES_MAX", "100000")]).await;
    node.sql_ok("root", SETUP).await;
    node.create_user("alice", "user").await;
    let mut a = begin(&node, "alice").await;
    a.ok("SAVEPOINT empty").await;
    a.ok(&insert(1, 60_000)).await;
    assert_eq!(a.code(&insert(2, 60_000)).await, "STATEMENT_TOO_LARGE");
    a.ok("ROLLBACK TO empty").await;
    a.ok(&insert(2, 60_000)).await;
    a.ok("COMMIT").await;
    node.stop().await;
}
