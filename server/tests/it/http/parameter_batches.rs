//! `POST /v1/api/sql/batch` runs the rows of a request independently.

use serde_json::{Value, json};

use crate::harness::{TestNode, TestResponse};

const INSERT: &str = "EXECUTE AS USER $1 (INSERT INTO notes VALUES ($2, ''))";
const APPEND: &str = "EXECUTE AS USER $1 (UPDATE notes SET body = body || $3 WHERE id = $2)";

/// Returns the counts, or the error code.
async fn send(node: &TestNode, user: &str, sql: &str, rows: Value) -> Value {
    let request = node
        .post("/v1/api/sql/batch")
        .json(&json!({"sql": sql, "rows": rows}));
    let response = TestResponse::of(request.bearer_auth(node.token(user).await)).await;
    match response.status {
        200 => response.json()["counts"].clone(),
        _ => response.json()["error"]["code"].clone(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_each_row_runs_as_its_user_and_fails_alone() {
    let node = TestNode::start().await;
    for (user, role) in [("agent", "service"), ("ann", "user"), ("bob", "user")] {
        node.create_user(user, role).await;
    }
    let schema =
        "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT); ALTER USER 'bob' SET QUOTA 1000;
        CREATE TOPIC changes; ALTER TOPIC changes ADD SOURCE notes ON UPDATE";
    node.sql_ok("root", schema).await;
    node.sql_ok("ann", "INSERT INTO notes VALUES (1, '')").await;
    let rows = json!([
        ["ann", 1],
        ["ann", 2],
        ["ann", 3],
        ["bob", 1],
        ["root", 1],
        [7, 1]
    ]);
    assert_eq!(
        send(&node, "agent", INSERT, rows).await,
        json!([null, 1, 1, 1, null, null])
    );

    let large = "x".repeat(5_000);
    let rows = json!([
        ["ann", 1, "a"],
        ["ann", 1, "repeated"],
        ["ann", 2, "b"],
        ["bob", 1, large],
        ["ann", 9, "missing"],
        ["ann", 3, "c"]
    ]);
    assert_eq!(
        send(&node, "agent", APPEND, rows).await,
        json!([1, null, 1, null, 0, 1])
    );

    for (sql, rows, code) in [
        (APPEND, json!([["ann", 1, "forged"]]), "PERMISSION_DENIED"),
        (APPEND, json!([]), "INVALID_INPUT"),
        ("UPDATE notes SET body = $1", json!([["a"]]), "UNSUPPORTED"),
        ("DROP TABLE notes", json!([[]]), "UNSUPPORTED"),
    ] {
        assert_eq!(send(&node, "bob", sql, rows).await, code, "{sql}");
    }
    for (user, bodies) in [
        ("ann", json!([["a"], ["b"], ["c"]])),
        ("bob", json!([[""]])),
    ] {
        let response = node
            .sql_ok(user, "SELECT body FROM notes ORDER BY id")
            .await;
        assert_eq!(response["results"][0]["rows"], bodies);
    }
    node.stop().await;
}
