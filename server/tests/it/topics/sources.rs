//! Topic sources: which changes become messages, and what the messages contain.

use kalam_link::{Auth, Client};
use serde_json::{Value, json};

use super::{connect, events, run_as, start};
use crate::harness::TestNode;

/// Returns the user, operation and payload (without `_seq`) of every message in a topic.
async fn messages(node: &TestNode, topic: &str) -> Value {
    let sql = format!("CONSUME FROM {topic} FROM EARLIEST");
    let events = events(&connect(node).await, &sql).await;
    Value::from_iter(events.into_iter().map(|mut event| {
        assert!(event.row.remove("_seq").unwrap().is_string());
        json!([event.user, event.op, event.row])
    }))
}

/// Creates a topic with one source per operation.
async fn topic(node: &TestNode, name: &str, table: &str, operations: &[&str], rest: &str) {
    node.sql_ok("root", &format!("CREATE TOPIC {name}")).await;
    for operation in operations {
        let sql = format!("ALTER TOPIC {name} ADD SOURCE {table} ON {operation} {rest}");
        node.sql_ok("root", &sql).await;
    }
}

const ALL: &[&str] = &["INSERT", "UPDATE", "DELETE"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_payload_has_the_row_its_key_or_what_changed() {
    let node = start().await;
    let table = "CREATE TABLE ai.t (id BIGINT PRIMARY KEY, a TEXT, b INT)";
    node.sql_ok("root", table).await;
    for payload in ["key", "full", "diff"] {
        let with = format!("WITH (payload = '{payload}')");
        topic(&node, &format!("ai.{payload}"), "ai.t", ALL, &with).await;
    }
    run_as(&node, "ann", "INSERT INTO ai.t VALUES (1, 'x\"', 1)").await;
    run_as(&node, "ann", "UPDATE ai.t SET b = 2 WHERE id = 1").await;
    run_as(&node, "ann", "DELETE FROM ai.t WHERE id = 1").await;
    let of = |[insert, update, delete]: [&Value; 3]| {
        json!([
            ["ann", "insert", insert],
            ["ann", "update", update],
            ["ann", "delete", delete]
        ])
    };
    let key = json!({"id": "1"});
    let [old, new] = [1, 2].map(|b| json!({"id": "1", "a": "x\"", "b": b}));
    let diff = json!({"id": "1", "b": 2, "_old": {"b": 1}});
    assert_eq!(messages(&node, "ai.key").await, of([&key; 3]));
    assert_eq!(messages(&node, "ai.full").await, of([&old, &new, &new]));
    assert_eq!(messages(&node, "ai.diff").await, of([&old, &diff, &key]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_payload_keeps_no_text_of_a_deleted_row() {
    let node = start().await;
    let rest = "WHERE body <> '' WITH (payload = 'key', ordering_key = 'body')";
    topic(&node, "ai.asked", "ai.notes", &["INSERT"], rest).await;
    run_as(&node, "ann", "INSERT INTO ai.notes VALUES (1, 'private')").await;
    run_as(&node, "ann", "DELETE FROM ai.notes").await;
    let consumed = node
        .sql_ok("root", "CONSUME FROM ai.asked FROM EARLIEST")
        .await;
    assert_eq!(consumed["results"][0]["row_count"], 1);
    assert!(!consumed.to_string().contains("private"), "{consumed}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn where_checks_the_new_row_and_loses_nothing_if_it_fails() {
    let node = start().await;
    let rest = "WHERE 10 / id > 2 AND body <> 'it''s' WITH (payload = 'key')";
    topic(&node, "ai.some", "ai.notes", ALL, rest).await;
    for sql in [
        "INSERT INTO ai.notes VALUES (1, 'a'), (2, 'it''s'), (3, NULL), (9, 'a'), (0, 'a')",
        "UPDATE ai.notes SET body = 'b' WHERE id = 2",
        "UPDATE ai.notes SET body = NULL WHERE id = 1",
        "DELETE FROM ai.notes WHERE id IN (1, 2)",
    ] {
        run_as(&node, "ann", sql).await;
    }
    let expected = [("insert", 1), ("insert", 0), ("update", 2), ("delete", 2)];
    let expected = expected.map(|(op, id)| json!(["ann", op, {"id": id}]));
    assert_eq!(messages(&node, "ai.some").await, json!(expected));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_user_of_a_shared_row_is_its_writer() {
    let node = start().await;
    node.create_user("dora", "dba").await;
    let table = "CREATE SHARED TABLE ai.room (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC', WRITE_LEVEL = 'PUBLIC')";
    node.sql_ok("root", table).await;
    topic(&node, "ai.said", "ai.room", ALL, "").await;
    let together = "BEGIN;
        EXECUTE AS USER 'ann' (INSERT INTO ai.room VALUES (1), (2));
        INSERT INTO ai.room VALUES (3);
        EXECUTE AS USER 'bob' (INSERT INTO ai.room VALUES (4));
        EXECUTE AS USER 'bob' (DELETE FROM ai.room WHERE id = 1);
        COMMIT";
    node.sql_ok("dora", together).await;
    node.sql_ok("bot", "DELETE FROM ai.room WHERE id = 2").await;
    let expected = [
        ("ann", "insert", 2),
        ("dora", "insert", 3),
        ("bob", "insert", 4),
        ("bot", "delete", 2),
    ];
    let expected = expected.map(|(user, op, id)| json!([user, op, {"id": id}]));
    assert_eq!(messages(&node, "ai.said").await, json!(expected));

    let note = "INSERT INTO ai.notes VALUES (1, 'secret')";
    node.sql_ok("root", note).await;
    run_as(&node, "dora", note).await;
    assert_eq!(messages(&node, "ai.news").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_failed_and_retried_writes_produce_no_extra_message() {
    let node = start().await;
    let twice = "INSERT INTO ai.notes VALUES (1, 'a'), (1, 'b')";
    assert_eq!(node.sql("bot", twice).await["status"], "error");
    let request = json!({"sql": "INSERT INTO ai.notes VALUES (2, 'c')", "request_id": "once"});
    for _ in 0..2 {
        assert_eq!(node.post_sql("bot", &request).await["status"], "success");
    }
    let all = events(&connect(&node).await, "CONSUME FROM ai.news FROM 0").await;
    let all = Vec::from_iter(
        all.into_iter()
            .map(|event| json!([event.offset, event.key])),
    );
    assert_eq!(all, [json!([0, {"id": 2}])]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i17_every_delete_of_many_cold_rows_produces_a_message() {
    const ROWS: usize = 300;
    let node = start().await;
    topic(&node, "ai.gone", "ai.notes", &["DELETE"], "").await;
    // More old rows than a write command carries for subscribers.
    let insert = format!(
        "INSERT INTO ai.notes SELECT value, repeat('x', 5000) FROM generate_series(1, {ROWS})"
    );
    run_as(&node, "ann", &insert).await;
    node.sql_ok("root", "STORAGE FLUSH TABLE ai.notes").await;
    let cold = "SELECT table_name FROM system.table_sizes WHERE hot_rows = 0 AND cold_rows > 0";
    while node.sql_ok("root", cold).await["results"][0]["row_count"] == 0 {
        tokio::time::sleep(super::POLL).await;
    }
    run_as(&node, "ann", "DELETE FROM ai.notes WHERE id > 0").await;
    let sql = "CONSUME FROM ai.gone FROM EARLIEST LIMIT 1000";
    let gone = events(&connect(&node).await, sql).await;
    assert_eq!(gone.len(), ROWS);
    assert!(
        gone.iter()
            .all(|event| event.row["body"] == "x".repeat(5000))
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_deleted_on_disconnect_produces_a_delete() {
    let node = start().await;
    node.create_user("cleo", "user").await;
    let table = "CREATE STREAM TABLE ai.here (place TEXT) WITH (TTL_SECONDS = 3600, ACCESS_LEVEL = 'PUBLIC', ON_DISCONNECT = 'DELETE')";
    node.sql_ok("root", table).await;
    topic(&node, "ai.visits", "ai.here", &["INSERT", "DELETE"], "").await;
    let auth = Auth::jwt(node.token("cleo").await);
    let visitor = Client::connect(node.url(), auth).await.unwrap();
    let insert = "INSERT INTO ai.here VALUES ('hall')";
    visitor.query_over_socket(insert, &[]).await.unwrap();
    visitor.close().await;
    let left = events(
        &connect(&node).await,
        "CONSUME FROM ai.visits FROM 1 WAIT 300",
    )
    .await;
    assert_eq!(left[0].key, None);
    let expected = ["insert", "delete"].map(|op| json!(["cleo", op, {"place": "hall"}]));
    assert_eq!(messages(&node, "ai.visits").await, json!(expected));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_row_older_than_the_source_produces_a_delete_on_disconnect() {
    let node = start().await;
    let table = "CREATE STREAM TABLE ai.here (place TEXT) WITH (TTL_SECONDS = 3600, ON_DISCONNECT = 'DELETE')";
    node.sql_ok("root", table).await;
    let visitor = connect(&node).await;
    let insert = "INSERT INTO ai.here VALUES ('hall')";
    visitor.query_over_socket(insert, &[]).await.unwrap();
    topic(&node, "ai.visits", "ai.here", &["DELETE"], "").await;
    visitor.close().await;
    node.sql_ok("bot", "CONSUME FROM ai.visits FROM 0 WAIT 60")
        .await;
    let expected = json!([["bot", "delete", {"place": "hall"}]]);
    assert_eq!(messages(&node, "ai.visits").await, expected);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_follows_its_table_across_a_restart() {
    let node = start().await;
    let table = "CREATE TABLE ai.t (a INT, id INT PRIMARY KEY, n INT)";
    node.sql_ok("root", table).await;
    topic(&node, "ai.large", "ai.t", &["INSERT"], "WHERE n > 5").await;
    let alter = "ALTER TABLE ai.t DROP COLUMN a; ALTER TABLE ai.t ADD COLUMN b INT DEFAULT 9";
    node.sql_ok("root", alter).await;
    run_as(
        &node,
        "ann",
        "INSERT INTO ai.t (id, n) VALUES (1, 1), (2, 6)",
    )
    .await;
    let node = node.restart().await;
    run_as(
        &node,
        "ann",
        "INSERT INTO ai.t (id, n) VALUES (3, 1), (4, 6)",
    )
    .await;
    node.sql_ok("root", &format!("DROP TABLE ai.t; {table}"))
        .await;
    let node = node.restart().await;
    run_as(&node, "ann", "INSERT INTO ai.t (id, n) VALUES (5, 6)").await;
    let expected = [2, 4].map(|id| json!(["ann", "insert", {"id": id, "n": 6, "b": 9}]));
    assert_eq!(messages(&node, "ai.large").await, json!(expected));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i13_a_write_whose_message_is_too_large_is_rejected() {
    let node = start().await;
    // JSON escapes this character with six bytes.
    let large = json!(["\u{1}".repeat(1 << 20)]);
    let sql = "INSERT INTO ai.notes VALUES (1, $1 || $1 || $1)";
    let response = node.sql_params("bot", sql, large).await;
    assert_eq!(response["error"]["code"], "STATEMENT_TOO_LARGE");
    let rows = node.sql_ok("bot", "SELECT id FROM ai.notes").await;
    assert_eq!(rows["results"][0]["row_count"], 0);
    node.stop().await;
}
