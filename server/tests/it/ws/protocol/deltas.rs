//! Updates as `delta` messages. Only clients that request them receive them.

use kalam_link_core::codec::{DELTA_SLOTS, DeltaDecoder};
use kalam_link_core::message::ServerMessage;
use serde_json::{Value, json};

use super::{NOTES, prepared, prepared_with, root};
use crate::harness::TestNode;
use crate::ws::test_client::{Client, Serialization, all_features};

/// Two subscribers of one query, of which one has requested deltas.
struct Pair {
    plain: Client,
    with_deltas: Client,
    decoder: DeltaDecoder,
}

impl Pair {
    async fn subscribe(node: &TestNode, user: &str, sql: &str) -> Self {
        let (token, mut plain) = (node.token(user).await, Client::open(node, user).await);
        let mut with_deltas = Client::connect(&node.url(), "", None).await;
        let login = json!({"type": "authenticate", "method": "jwt", "token": token, "protocol": all_features(), "deltas": true});
        with_deltas.send(login).await;
        assert_eq!(with_deltas.next().await["type"], "auth_success");
        plain.subscribe("s", sql).await;
        with_deltas.subscribe("s", sql).await;
        Self {
            plain,
            with_deltas,
            decoder: DeltaDecoder::default(),
        }
    }

    /// Returns the next delta, and checks that it yields the rows that the other client has received.
    async fn next_delta(&mut self) -> Value {
        let expected = self.plain.next_typed("s", "change").await;
        let delta = self.with_deltas.next_typed("s", "delta").await;
        let decoded: ServerMessage = self.decoder.decode(&delta.to_string()).unwrap();
        assert_eq!(json!(decoded), expected);
        delta
    }
}

fn insert(table: &str, rows: usize) -> String {
    format!("INSERT INTO {table} SELECT value, repeat('x', 200), 0 FROM generate_series(1, {rows})")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i6_every_kind_of_live_query_sends_only_what_has_changed() {
    let node = prepared_with(
        &[("KALAMDB_DURABILITY", "relaxed")],
        &[NOTES, &insert("app.notes", 1)],
    )
    .await;
    for sql in [
        "SELECT * FROM app.notes",
        "SELECT * FROM app.notes ORDER BY id DESC LIMIT 5",
        "SELECT a.id, a.body, b.n FROM app.notes a JOIN app.notes b ON b.id = a.id",
    ] {
        root(&node, "STORAGE FLUSH TABLE app.notes").await;
        let mut pair = Pair::subscribe(&node, "root", sql).await;
        // Enough writes that most are committed and routed inline.
        for round in 0..40 {
            root(
                &node,
                r#"UPDATE app.notes SET body = body || 'é"' WHERE id = 1"#,
            )
            .await;
            let delta = pair.next_delta().await;
            assert_eq!(delta["append"], json!({"body": "é\""}), "{sql}");
            assert_eq!(
                (delta["old"].is_object(), &delta["set"]),
                (round == 0, &Value::Null),
                "{sql}"
            );
        }
        root(&node, "UPDATE app.notes SET n = n + 1").await;
        let delta = pair.next_delta().await;
        assert!(
            delta["set"]["n"].is_number() && !delta.to_string().contains("body"),
            "{delta}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicted_row_is_sent_again() {
    let node = prepared(&[NOTES, &insert("app.notes", DELTA_SLOTS + 1)]).await;
    let mut pair = Pair::subscribe(&node, "root", "SELECT * FROM app.notes").await;
    let first_updates = (1..=DELTA_SLOTS + 1).map(|id| (id, true));
    for (id, has_old) in first_updates.chain([(2, false), (1, true), (2, false), (3, true)]) {
        root(
            &node,
            &format!("UPDATE app.notes SET n = n + 1 WHERE id = {id}"),
        )
        .await;
        assert_eq!(pair.next_delta().await["old"].is_object(), has_old, "{id}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i16_a_delta_never_refers_to_a_hidden_version() {
    let node = prepared(&[
        "CREATE SHARED TABLE app.docs (id BIGINT PRIMARY KEY, body TEXT, n INT)",
        "CREATE POLICY visible ON app.docs FOR SELECT USING (n = 0)",
        &insert("app.docs", 1),
    ])
    .await;
    node.create_user("ann", "user").await;
    let mut pair = Pair::subscribe(&node, "ann", "SELECT * FROM app.docs").await;
    for _ in 0..2 {
        root(&node, "UPDATE app.docs SET body = body || '.'").await;
        assert!(pair.next_delta().await["old"].is_object());
        for set in [
            "n = 1, body = body || 'secret'",
            "n = 0, body = repeat('x', 200)",
        ] {
            root(&node, &format!("UPDATE app.docs SET {set}")).await;
            let change = pair.with_deltas.next_typed("s", "change").await;
            assert_eq!(change, pair.plain.next_typed("s", "change").await);
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_query_string_requests_deltas_except_with_messagepack() {
    let node = prepared(&[NOTES, &insert("app.notes", 1)]).await;
    let token = node.token("root").await;
    for (name, serialization, expected) in [
        ("json", Serialization::Json, "delta"),
        ("msgpack", Serialization::Msgpack, "change"),
    ] {
        let query = format!("?serialization={name}&features=seq,pong&deltas=true");
        let mut client = Client::connect(&node.url(), &query, Some(&token)).await;
        assert_eq!(client.next().await["type"], "auth_success");
        client.set_serialization(serialization);
        client.subscribe("s", "SELECT * FROM app.notes").await;
        root(&node, "UPDATE app.notes SET n = n + 1").await;
        assert_eq!(client.next_of("s").await["type"], expected);
    }
    node.stop().await;
}
