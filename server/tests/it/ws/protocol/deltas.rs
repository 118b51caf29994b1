//! Updates as `delta` messages. Only clients that request them receive them.

use kalam_link_core::codec::{DELTA_SLOTS, DeltaDecoder};
use kalam_link_core::message::ServerMessage;
use serde_json::{Value, json};

use super::{NOTES, prepared, prepared_with, root};
use crate::harness::TestNode;
use crate::ws::test_client::Client;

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
        let login =
            json!({"type": "authenticate", "method": "jwt", "token": token, "deltas": true});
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
async fn an_append_to_a_large_row_sends_only_its_suffix() {
    let fill = "INSERT INTO app.notes VALUES (1, repeat('x', 1200000), 0)";
    let node = prepared(&[NOTES, fill]).await;
    for sql in ["SELECT * FROM app.notes", "SELECT * FROM app.notes LIMIT 5"] {
        let mut pair = Pair::subscribe(&node, "root", sql).await;
        // Together, these changes exceed an ordinary queue several times.
        let append = "UPDATE app.notes SET body = body || '.' WHERE id = 1;";
        root(&node, &append.repeat(4)).await;
        for round in 0..4 {
            let delta = pair.next_delta().await;
            assert_eq!(delta["append"], json!({"body": "."}), "{sql}");
            assert_eq!(delta["old"].is_object(), round == 0, "{sql}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_slots_hold_large_rows() {
    let node = prepared(&[NOTES, &insert("app.notes", 5)]).await;
    let mut pair = Pair::subscribe(&node, "root", "SELECT * FROM app.notes").await;
    let (grow, count) = ("body = body || repeat('x', 1100000)", "n = n + 1");
    for (id, set, slot, has_old) in [
        (5, count, 0, true),
        (1, grow, 1, true),
        (2, grow, 2, true),
        (3, grow, 3, true),
        (4, grow, 4, true),
        (1, count, 1, false),
        (5, grow, 2, true),
        (2, count, 3, true),
    ] {
        root(
            &node,
            &format!("UPDATE app.notes SET {set} WHERE id = {id}"),
        )
        .await;
        let delta = pair.next_delta().await;
        let actual = (&delta["slot"], delta["old"].is_object());
        assert_eq!(actual, (&json!(slot), has_old), "{id}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_changes_beyond_the_budget_are_read_from_storage() {
    let settings = [("KALAMDB_WEBSOCKET_LARGE_CHANGES_BYTES", "1000000")];
    let fill = "INSERT INTO app.notes VALUES (1, repeat('x', 600000), 0)";
    let node = prepared_with(&settings, &[NOTES, fill]).await;
    let mut pair = Pair::subscribe(&node, "root", "SELECT * FROM app.notes").await;
    root(&node, "UPDATE app.notes SET n = 7").await;
    let change = pair.with_deltas.next_typed("s", "change").await;
    assert_eq!(change["rows"][0]["n"], 7);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_window_holds_only_the_values_that_it_sends() {
    let node = prepared(&[NOTES]).await;
    let insert = |id| format!("INSERT INTO app.notes VALUES ({id}, repeat('x', 6000000), 0)");
    for id in 1..=3 {
        root(&node, &insert(id)).await;
    }
    let sql = "SELECT * REPLACE (left(body, 200) AS body) FROM app.notes ORDER BY n LIMIT 9";
    let mut pair = Pair::subscribe(&node, "root", sql).await;
    root(&node, "UPDATE app.notes SET n = 1 WHERE id = 2").await;
    let delta = pair.next_delta().await;
    assert_eq!(delta["old"]["body"], "x".repeat(200));
    assert_eq!(delta["set"], json!({"n": 1}));
    for id in 4..=6 {
        root(&node, &insert(id)).await;
        let change = pair.plain.next_typed("s", "change").await;
        assert_eq!(change["rows"][0]["body"], "x".repeat(200));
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
async fn the_query_string_requests_deltas() {
    let node = prepared(&[NOTES, &insert("app.notes", 1)]).await;
    let token = node.token("root").await;
    let mut client = Client::connect(&node.url(), "?deltas=true", Some(&token)).await;
    assert_eq!(client.next().await["type"], "auth_success");
    client.subscribe("s", "SELECT * FROM app.notes").await;
    root(&node, "UPDATE app.notes SET n = n + 1").await;
    client.next_typed("s", "delta").await;
    node.stop().await;
}
