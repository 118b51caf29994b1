//! The statements that work on all rows of one user, and the report of missing segment files.

mod export;
mod missing_files;
mod restore;
mod restore_tables;

use serde_json::Value;

use crate::harness::TestNode;

/// Runs a statement that must succeed, and returns the rows of its first result.
async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].clone()
}

/// Runs a statement that must fail with `code`, and returns the message.
async fn rejected(node: &TestNode, user: &str, sql: &str, code: &str) -> String {
    let body = node.sql(user, sql).await;
    assert_eq!(body["error"]["code"], code, "{sql}: {body}");
    body["error"]["message"].as_str().unwrap().to_owned()
}

async fn gauge(node: &TestNode, name: &str) -> f64 {
    let response = node.metrics().await;
    let mut lines = response.text().lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap().parse().unwrap()
}

/// Creates the users `ann` and `bob`, and the table `notes`.
async fn set_up(node: &TestNode) {
    node.create_user("ann", "user").await;
    node.create_user("bob", "user").await;
    let table = "CREATE USER TABLE notes (id BIGINT PRIMARY KEY, body TEXT)";
    node.sql_ok("root", table).await;
}
