//! Interactive transactions on the wire: their order, their limits, and the ways in which they are rolled back.

mod rust_client;

use serde_json::{Value, json};

use super::test_client::{Client, is_type};
use super::{prepared, prepared_with};
use crate::harness::{FULL_DRAIN, SqlSocket, TestNode, eventually};

const TABLE: &str = "CREATE TABLE app.t (id INT PRIMARY KEY, n INT)";
const INSERT: &str = "INSERT INTO app.t VALUES (1, 0)";

async fn rows(node: &TestNode, user: &str) -> Value {
    let mut response = node
        .sql_ok(user, "SELECT id, n FROM app.t ORDER BY id")
        .await;
    response["results"][0]["rows"].take()
}

async fn run(client: &mut Client, transaction: &str, sql: &str) -> Value {
    client
        .query_with(sql, json!({"transaction": transaction}))
        .await
}

/// Sends statements without waiting, and returns their responses, which must arrive in order.
async fn pipeline(client: &mut Client, statements: &[&str]) -> Vec<Value> {
    for (id, sql) in statements.iter().enumerate() {
        let id = id.to_string();
        client
            .send(json!({"type": "query", "id": id, "sql": sql, "transaction": "t"}))
            .await;
    }
    let mut responses = Vec::new();
    for id in 0..statements.len() {
        let response = client.next().await;
        assert_eq!(response["id"], id.to_string(), "{response}");
        responses.push(response);
    }
    responses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_statements_run_in_order() {
    let node = prepared(&[TABLE]).await;
    let mut client = Client::open(&node, "root").await;
    // More than the socket queues, and each one matches only after the one before it.
    let updates: Vec<String> = (0..200)
        .map(|n| format!("UPDATE app.t SET n = n + 1 WHERE id = 1 AND n = {n}"))
        .collect();
    let mut statements = vec!["BEGIN", INSERT];
    statements.extend(updates.iter().map(String::as_str));
    statements.extend(["COMMIT", "BEGIN", "DELETE FROM app.t", "ROLLBACK"]);
    let responses = pipeline(&mut client, &statements).await;
    for (sql, response) in statements.into_iter().zip(responses) {
        let is_closed = matches!(sql, "COMMIT" | "ROLLBACK");
        assert_eq!(response["status"], "success", "{sql}: {response}");
        assert_eq!(
            response["transaction"],
            if is_closed { "closed" } else { "open" }
        );
    }
    assert_eq!(rows(&node, "root").await, json!([[1, 200]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_statement_with_a_transaction_id_commits_on_its_own() {
    let node = prepared(&[TABLE]).await;
    let mut client = Client::open(&node, "root").await;
    let statements = [
        INSERT,
        "BEGIN",
        "SELECT * FROM app.absent",
        INSERT,
        "COMMIT",
        INSERT,
    ];
    let responses = pipeline(&mut client, &statements).await;
    let states = Vec::from_iter(responses.iter().map(|response| &response["transaction"]));
    assert_eq!(
        json!(states),
        json!(["closed", "open", "failed", "failed", "closed", "closed"])
    );
    assert_eq!(responses[0]["error"]["details"], "NO_TRANSACTION");
    assert_eq!(responses[4]["status"], "error");

    for id in [String::new(), "x".repeat(129)] {
        let response = run(&mut client, &id, INSERT).await;
        assert_eq!(response["error"]["code"], "INVALID_INPUT");
    }
    client
        .send_unchecked(json!({"type": "query", "id": "q", "sql": INSERT, "transaction": 7}))
        .await;
    assert_eq!(client.code_of("protocol").await, "PROTOCOL");

    // An id belongs to its socket.
    run(&mut client, "t", "BEGIN").await;
    let mut other = Client::open(&node, "root").await;
    assert_eq!(
        run(&mut other, "t", INSERT).await["error"]["details"],
        "NO_TRANSACTION"
    );
    assert_eq!(rows(&node, "root").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_has_up_to_16_independent_transactions() {
    let node = prepared_with(&[FULL_DRAIN], &[TABLE]).await;
    let mut client = Client::open(&node, "root").await;
    for id in 0..16 {
        let sql = format!("BEGIN; INSERT INTO app.t VALUES ({id}, 0)");
        assert_eq!(
            run(&mut client, &id.to_string(), &sql).await["transaction"],
            "open"
        );
    }
    let rejected = run(&mut client, "more", "BEGIN").await;
    assert_eq!(rejected["error"]["code"], "RATE_LIMIT_EXCEEDED");
    assert_eq!(rejected["transaction"], "closed");
    let outside = client.query("SELECT id FROM app.t").await;
    assert_eq!(outside["results"][0]["row_count"], 0, "{outside}");
    assert_eq!(run(&mut client, "3", "COMMIT").await["status"], "success");
    assert_eq!(
        run(&mut client, "more", "BEGIN").await["transaction"],
        "open"
    );
    drop(client);
    // Open transactions do not delay a shutdown, and leave nothing behind.
    let mut open = SqlSocket::open(&node, "root").await;
    open.ok("BEGIN; DELETE FROM app.t").await;
    let (node, ()) = tokio::join!(
        node.restart(),
        async move { open.wait_until_closed().await }
    );
    assert_eq!(rows(&node, "root").await, json!([[3, 0]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_survives_a_renewed_token_but_not_another_users() {
    let node = prepared(&[TABLE]).await;
    node.create_user("alice", "user").await;
    let mut client = Client::open(&node, "alice").await;
    pipeline(&mut client, &["BEGIN", INSERT]).await;
    client.authenticate(&node.token("alice").await).await;
    assert_eq!(run(&mut client, "t", "COMMIT").await["status"], "success");

    pipeline(&mut client, &["BEGIN", "DELETE FROM app.t"]).await;
    let token = node.token("root").await;
    client
        .send(json!({"type": "authenticate", "method": "jwt", "token": token}))
        .await;
    client
        .send(json!({"type": "query", "id": "q", "sql": "COMMIT", "transaction": "t"}))
        .await;
    let (messages, _) = client.read_until_closed().await;
    assert!(
        messages
            .iter()
            .all(|message| is_type(message, "auth_error")),
        "{messages:?}"
    );
    assert_eq!(rows(&node, "alice").await, json!([[1, 0]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_times_out_cannot_commit() {
    let settings = [("KALAMDB_LIMITS_TRANSACTION_TIMEOUT_MS", "200")];
    let node = prepared_with(&settings, &[TABLE]).await;
    let mut socket = SqlSocket::open(&node, "root").await;
    socket.ok("BEGIN").await;
    socket.sql(INSERT).await;
    eventually("the timeout", async || {
        socket.sql("SELECT id FROM app.t WHERE id = 1").await;
        (socket.state() != "open").then_some(())
    })
    .await;
    assert_ne!(socket.code("COMMIT").await, "");
    assert_eq!(socket.state(), "closed");
    assert_eq!(rows(&node, "root").await, json!([]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limited_statement_rolls_its_transaction_back() {
    let settings = [
        ("KALAMDB_SERVER_BEHIND_PROXY", "true"),
        ("KALAMDB_WEBSOCKET_MESSAGES_PER_SECOND", "5"),
    ];
    let node = prepared_with(&settings, &[TABLE]).await;
    let mut client = Client::open(&node, "root").await;
    let mut statements = vec!["BEGIN", INSERT];
    statements.extend(["UPDATE app.t SET n = n + 1 WHERE id = 1"; 100]);
    let responses = pipeline(&mut client, &statements).await;
    let is_limited = |response: &Value| response["error"]["code"] == "RATE_LIMIT_EXCEEDED";
    let first = responses.iter().position(is_limited).unwrap();
    assert!(
        responses[first..]
            .iter()
            .all(|response| response["transaction"] == "closed")
    );
    let commit = eventually("the next second", async || {
        Some(run(&mut client, "t", "COMMIT").await).filter(|response| !is_limited(response))
    })
    .await;
    assert_eq!(commit["error"]["details"], "NO_TRANSACTION");
    assert_eq!(rows(&node, "root").await, json!([]));
    node.stop().await;
}
