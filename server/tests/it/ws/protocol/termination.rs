//! The events that end a subscription, resync it or close the socket.

use serde_json::{Value, json};

use super::{BOARD, NOTES, board, ids, keys, post, prepared, root};
use crate::harness::{FULL_DRAIN, TestResponse};
use crate::ws::test_client::{Client, CloseStatus};

const ALL: &str = "SELECT * FROM app.board";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn altering_a_table_resyncs_its_subscriptions() {
    let node = board().await;
    post(&node, 1..=3).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("s", ALL).await;
    root(
        &node,
        "ALTER TABLE app.board ADD COLUMN extra TEXT DEFAULT 'x'",
    )
    .await;
    let resync = client.next_typed("s", "resync").await;
    assert_eq!(
        resync,
        json!({"type": "resync", "subscription_id": "s", "reason": "schema_changed"})
    );
    let load = client.load("s").await;
    assert_eq!(load.column("extra"), [json!("x"), json!("x"), json!("x")]);
    let names: Vec<&Value> = load.ack["schema"]
        .as_array()
        .unwrap()
        .iter()
        .map(|field| &field["name"])
        .collect();
    assert_eq!(names, ["id", "body", "n", "extra"]);
    root(&node, "INSERT INTO app.board (id, extra) VALUES (4, 'y')").await;
    let change = client.next_typed("s", "change").await;
    assert_eq!(change["rows"][0]["extra"], "y");
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn altering_a_table_during_a_load_resyncs() {
    let node = board().await;
    post(&node, 1..=3).await;
    let mut client = Client::open(&node, "root").await;
    client.request("s", ALL, json!({"batch_size": 1})).await;
    client.next_typed("s", "subscription_ack").await;
    client.next_typed("s", "initial_data_batch").await;
    root(
        &node,
        "ALTER TABLE app.board ADD COLUMN extra TEXT DEFAULT 'x'",
    )
    .await;
    client.next_batch("s").await;
    let resync = loop {
        let message = client.next_of("s").await;
        if message["type"] != "initial_data_batch" {
            break message;
        }
    };
    assert_eq!(resync["type"], "resync", "{resync}");
    assert_eq!(client.load("s").await.column("id"), ids([1, 2, 3]));
    node.stop().await;
}

/// A resync is impossible when a column that the subscription names has been dropped.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_a_used_column_ends_the_subscription() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    client
        .subscribe("selected", "SELECT id, n FROM app.board")
        .await;
    client
        .subscribe("filtered", "SELECT id FROM app.board WHERE n > 1")
        .await;
    root(&node, "ALTER TABLE app.board DROP COLUMN n").await;
    for id in ["selected", "filtered"] {
        let message = loop {
            let message = client.next_of(id).await;
            if message["type"] != "resync" {
                break message;
            }
        };
        assert_eq!(message["type"], "error", "{message}");
        let code = message["code"].as_str().unwrap();
        assert!(
            ["INVALID_SQL", "SUBSCRIPTION_FAILED"].contains(&code),
            "{message}"
        );
    }
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_table_ends_its_subscriptions() {
    let node = prepared(&[BOARD, NOTES]).await;
    node.create_user("alice", "user").await;
    let mut client = Client::open(&node, "root").await;
    let mut alice = Client::open(&node, "alice").await;
    for client in [&mut client, &mut alice] {
        client.subscribe("board", ALL).await;
        client.subscribe("notes", "SELECT * FROM app.notes").await;
    }
    client
        .request("loading", ALL, json!({"batch_size": 1}))
        .await;
    client.load("loading").await;
    root(&node, "DROP TABLE app.board").await;
    for client in [&mut client, &mut alice] {
        let error = client.error_of("board").await;
        assert_eq!(
            keys(&error),
            ["code", "message", "request_id", "subscription_id", "type"]
        );
        assert_eq!(error["code"], "NOT_FOUND");
    }
    assert_eq!(client.code_of("loading").await, "NOT_FOUND");
    root(&node, BOARD).await;
    post(&node, [1]).await;
    client.assert_quiet().await;
    root(&node, "DROP NAMESPACE app CASCADE").await;
    for client in [&mut client, &mut alice] {
        assert_eq!(client.code_of("notes").await, "NOT_FOUND");
        client.assert_quiet().await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_that_waits_for_the_schema_starts_after_its_repair() {
    let node = board().await;
    post(&node, [1]).await;
    let mut client = Client::open(&node, "root").await;
    let queries = [
        ("rows", "SELECT id, title FROM app.board"),
        ("derived", "SELECT max(title) AS title FROM app.board"),
    ];
    for (id, sql) in queries {
        let subscription = json!({"id": id, "sql": sql});
        let message =
            json!({"type": "subscribe", "subscription": subscription, "waits_for_schema": true});
        client.send(message).await;
    }
    root(&node, "ALTER TABLE app.board DROP COLUMN n").await;
    client.assert_quiet().await;
    root(&node, "ALTER TABLE app.board RENAME body TO title").await;
    for (id, _) in queries {
        assert_eq!(client.load(id).await.column("title"), [json!("row 1")]);
    }
    // Once a subscription has started, its client learns of the next failure.
    root(&node, "ALTER TABLE app.board DROP COLUMN title").await;
    for (id, _) in queries {
        assert_eq!(client.code_of(id).await, "INVALID_SQL");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_a_rename_reveals_no_hidden_row() {
    let node = board().await;
    node.create_user("alice", "user").await;
    post(&node, 1..=2).await;
    root(&node, "CREATE POLICY p ON app.board USING (n < 2)").await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("s", ALL).await;
    root(&node, "ALTER TABLE app.board RENAME n TO level").await;
    post(&node, [3]).await;
    alice.next_typed("s", "resync").await;
    assert_eq!(alice.load("s").await.column("level"), [json!(1)]);
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_permission_ends_the_subscription() {
    let node = board().await;
    node.create_user("alice", "user").await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("s", ALL).await;
    root(&node, "ALTER TABLE app.board SET ACCESS LEVEL PRIVATE").await;
    assert_eq!(alice.code_of("s").await, "UNAUTHORIZED");
    post(&node, [1]).await;
    alice.assert_quiet().await;
    alice.request("s", ALL, json!({})).await;
    assert_eq!(
        alice.code_of("s").await,
        "NOT_FOUND",
        "as if it did not exist"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_can_be_killed() {
    let node = board().await;
    node.create_user("alice", "user").await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("killed", ALL).await;
    alice.subscribe("left", ALL).await;
    let live = "SELECT live_id, user_id, namespace_id, table_name, query FROM system.live WHERE subscription_id = 'killed'";
    let rows = super::selected(&node, live).await;
    assert_eq!(rows.as_array().unwrap().len(), 1, "{rows}");
    let row = &rows[0];
    assert_eq!(
        (&row[1], &row[2], &row[3]),
        (&json!("alice"), &json!("app"), &json!("board"))
    );
    let kill = format!("KILL LIVE QUERY '{}'", row[0].as_str().unwrap());
    let rejected = node.sql("alice", "KILL LIVE QUERY 'no-such'").await;
    assert_eq!(rejected["status"], "error");
    let response = node.sql_ok("root", &kill).await;
    let message = response["results"][0]["message"].as_str().unwrap();
    assert!(message.starts_with("Live query killed: "), "{message}");
    assert_eq!(alice.code_of("killed").await, "SUBSCRIPTION_KILLED");
    post(&node, [1]).await;
    let change = alice.next().await;
    assert_eq!(change["subscription_id"], "left");
    alice.assert_quiet().await;
    assert_eq!(
        node.sql("root", &kill).await["status"],
        "error",
        "the subscription no longer exists"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriptions_are_listed_while_they_are_active() {
    let node = board().await;
    node.create_user("alice", "user").await;
    node.create_user("bob", "user").await;
    let count = "SELECT count(*) FROM system.live";
    assert_eq!(super::selected(&node, count).await, json!([["0"]]));
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("one", ALL).await;
    alice.subscribe("two", ALL).await;
    assert_eq!(super::selected(&node, count).await, json!([["2"]]));
    let own = node.sql_ok("alice", count).await;
    assert_eq!(own["results"][0]["rows"], json!([["2"]]));
    let other = node.sql_ok("bob", count).await;
    assert_eq!(other["results"][0]["rows"], json!([["0"]]));
    alice.unsubscribe("one").await;
    alice.ping().await;
    assert_eq!(super::selected(&node, count).await, json!([["1"]]));
    drop(alice);
    while super::selected(&node, count).await != json!([["0"]]) {}
    node.stop().await;
}

/// Changing an account closes its sockets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_an_account_closes_its_sockets() {
    let node = board().await;
    for (name, change) in [
        (
            "changed_password",
            "ALTER USER 'changed_password' SET PASSWORD 'another-password-of-tests'",
        ),
        (
            "changed_role",
            "ALTER USER 'changed_role' SET ROLE 'service'",
        ),
        ("dropped", "DROP USER 'dropped'"),
    ] {
        node.create_user(name, "user").await;
        let mut first = Client::open(&node, name).await;
        let mut second = Client::open(&node, name).await;
        for client in [&mut first, &mut second] {
            client.subscribe("s", ALL).await;
        }
        root(&node, change).await;
        for client in [&mut first, &mut second] {
            let (messages, CloseStatus(code)) = client.read_until_closed().await;
            assert!(code.is_some(), "{name}: {messages:?}");
            let changes = messages
                .iter()
                .filter(|message| message["type"] == "change");
            assert_eq!(changes.count(), 0, "{name}");
        }
    }
    let mut client = Client::open(&node, "root").await;
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoking_a_token_closes_its_sockets() {
    let node = board().await;
    node.create_user("alice", "user").await;
    let login = async || -> String {
        let body = json!({"user": "alice", "password": crate::harness::USER_PASSWORD});
        let response = TestResponse::of(node.post("/v1/api/auth/login").json(&body)).await;
        response.json()["access_token"].as_str().unwrap().to_owned()
    };
    let (revoked, other) = (login().await, login().await);
    let mut ends = Client::open_by_token(&node, &revoked).await;
    let mut unaffected = Client::open_by_token(&node, &other).await;
    let response = TestResponse::of(node.post("/v1/api/auth/logout").bearer_auth(&revoked)).await;
    assert_eq!(response.status, 200);
    let (_, CloseStatus(code)) = ends.read_until_closed().await;
    assert!(code.is_some());
    unaffected.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_sends_a_close_frame() {
    let node = crate::ws::prepared_with(&[FULL_DRAIN], &[super::BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("s", ALL).await;
    let mut unauthenticated = Client::connect(&node.url(), "", None).await;
    let stopping = tokio::spawn(node.stop());
    let (_, CloseStatus(code)) = client.read_until_closed().await;
    assert!(matches!(code, Some(1001 | 1012)), "{code:?}");
    unauthenticated.read_until_closed().await;
    stopping.await.unwrap();
}
