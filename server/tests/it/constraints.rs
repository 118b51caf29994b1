//! Constraints under concurrency and crashes, and together with other features. `tests/sql/constraints` has their SQL.

mod add_constraint;
mod cascades;
mod errors;
mod hidden_keys;
mod races;
mod restore;

use serde_json::Value;

use crate::harness::TestNode;

/// Runs a statement that must succeed, and returns the rows of its first result.
async fn rows(node: &TestNode, user: &str, sql: &str) -> Value {
    node.sql_ok(user, sql).await["results"][0]["rows"].take()
}

/// Counts the rows of a FROM clause, as root.
async fn count(node: &TestNode, from: &str) -> u64 {
    let sql = format!("SELECT count(*)::INT FROM {from}");
    rows(node, "root", &sql).await[0][0].as_u64().unwrap()
}

/// Returns whether a statement has succeeded. It may only fail with a constraint violation.
fn succeeds(response: &Value) -> bool {
    let is_success = response["status"] == "success";
    assert!(
        is_success || response["error"]["code"] == "CONSTRAINT_VIOLATION",
        "{response}"
    );
    is_success
}
