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
        CREATE SHARED TABLE hidden (id INT PRIMARY KEY);
        CREATE SHARED TABLE news (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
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

    check_rejected_batches(&node).await;
    check_failed_statements(&node).await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_array_is_never_stored_as_its_text() {
    let node = TestNode::start().await;
    let schema = "CREATE SHARED TABLE blobs (id INT PRIMARY KEY, data BYTES)";
    node.sql_ok("root", schema).await;
    for (sql, count) in [
        ("INSERT INTO blobs VALUES ($1, $2::bytea)", json!(null)),
        ("INSERT INTO blobs VALUES ($1, $2)", json!(1)),
    ] {
        let counts = send(&node, "root", sql, json!([[1, [1, 2]]])).await;
        assert_eq!(counts, json!([count]), "{sql}");
    }
    node.stop().await;
}

async fn check_rejected_batches(node: &TestNode) {
    let as_ann = "EXECUTE AS USER 'ann' (INSERT INTO hidden VALUES ($1))";
    for (sql, rows, code) in [
        (APPEND, json!([["ann", 1, "forged"]]), "PERMISSION_DENIED"),
        (APPEND, json!([]), "INVALID_INPUT"),
        ("UPDATE notes SET body = $1", json!([["a"]]), "UNSUPPORTED"),
        ("DROP TABLE notes", json!([[]]), "UNSUPPORTED"),
        (as_ann, json!([[1]]), "PERMISSION_DENIED"),
        (
            "INSERT INTO news VALUES ($1)",
            json!([[1]]),
            "PERMISSION_DENIED",
        ),
        (
            "INSERT INTO hidden VALUES ($1)",
            json!([[1]]),
            "TABLE_NOT_FOUND",
        ),
    ] {
        assert_eq!(send(node, "bob", sql, rows).await, code, "{sql}");
    }
}

/// The row that repeats a key has not failed, so it is not logged.
async fn check_failed_statements(node: &TestNode) {
    let sql = "SELECT user_id, as_user, error_code FROM system.failed_statements WHERE as_user IS NOT NULL ORDER BY failure_id";
    assert_eq!(
        node.sql_ok("root", sql).await["results"][0]["rows"],
        json!([
            ["agent", "root", "PERMISSION_DENIED"],
            ["agent", "ann", "CONSTRAINT_VIOLATION"],
            ["agent", "bob", "QUOTA_EXCEEDED"],
            ["bob", "ann", "PERMISSION_DENIED"],
            ["bob", "ann", "PERMISSION_DENIED"]
        ])
    );
}
