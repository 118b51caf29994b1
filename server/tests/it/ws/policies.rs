//! Live queries with row-level security (I16). Users join and leave rooms, and never receive rows of other rooms.

mod any_column;
mod hidden_row_leaks;
mod hidden_versions;
mod many_memberships;
mod nested;
mod random_policies;
mod random_workloads;
mod reference_model;
mod twin;
mod watcher;

use std::cell::Cell;

use serde_json::{Value, json};

use super::prepared;
use super::test_client::Client;
use crate::harness::{RESULT_CACHE, TestNode};

const ALL: &str = "SELECT * FROM app.messages";

/// Starts a server where alice is a member of room 1, and rooms 1 and 2 each have the messages 1 to 3.
async fn chat() -> TestNode {
    let node = prepared(&[
        "CREATE SHARED TABLE app.members (user_id TEXT, room_id BIGINT, last_read INT, PRIMARY KEY (user_id, room_id))",
        "CREATE SHARED TABLE app.messages (room_id INT, id INT, n INT DEFAULT 1, PRIMARY KEY (room_id, id))",
        "CREATE POLICY read ON app.messages FOR SELECT USING (room_id IN (SELECT room_id FROM app.members WHERE user_id = CURRENT_USER()))",
        "INSERT INTO app.members (user_id, room_id) VALUES ('alice', 1)",
        "INSERT INTO app.messages (room_id, id) VALUES (1, 1), (2, 1), (1, 2), (2, 2), (1, 3), (2, 3)",
    ])
    .await;
    node.create_user("alice", "user").await;
    node
}

async fn start_cluster() -> [TestNode; 3] {
    TestNode::start_cluster(&[RESULT_CACHE]).await
}

/// The nodes of one database, which take turns in serving requests.
struct RoundRobin<'a> {
    nodes: &'a [TestNode],
    turn: Cell<usize>,
}

impl<'a> RoundRobin<'a> {
    const fn new(nodes: &'a [TestNode]) -> Self {
        Self {
            nodes,
            turn: Cell::new(0),
        }
    }

    fn pick(&self) -> &'a TestNode {
        let turn = self.turn.replace(self.turn.get() + 1);
        &self.nodes[turn % self.nodes.len()]
    }
}

async fn post(node: &TestNode, room: u32, id: u32) {
    let sql = format!("INSERT INTO app.messages (room_id, id) VALUES ({room}, {id})");
    node.sql_ok("root", &sql).await;
}

/// Expects a `resync`, and returns the rooms of the reloaded rows.
async fn reloaded(client: &mut Client, id: &str, reason: &str) -> Vec<Value> {
    assert_eq!(client.next_typed(id, "resync").await["reason"], reason);
    client.load(id).await.column("room_id")
}

#[tokio::test]
async fn i16_a_membership_change_resyncs_the_affected_subscriptions() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    assert_eq!(alice.subscribe("all", ALL).await.column("room_id"), [1; 3]);
    alice
        .subscribe("one", &format!("{ALL} WHERE room_id = 1"))
        .await;
    let two = alice
        .subscribe("two", &format!("{ALL} WHERE room_id = 2"))
        .await;
    assert!(two.rows.is_empty());

    let harmless =
        "UPDATE app.members SET last_read = 3; INSERT INTO app.members VALUES ('bob', 1, 0)";
    node.sql_ok("root", harmless).await;
    post(&node, 2, 4).await;
    post(&node, 1, 4).await;
    for id in ["all", "one"] {
        assert_eq!(alice.changes(id, 1).await[0]["rows"][0]["room_id"], 1);
    }

    node.sql_ok("root", "INSERT INTO app.members VALUES ('alice', 2, 0)")
        .await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await.len(), 8);
    assert_eq!(reloaded(&mut alice, "two", "rights_changed").await, [2; 4]);

    let leave = "BEGIN; DELETE FROM app.members WHERE user_id = 'alice' AND room_id = 2;
        INSERT INTO app.messages (room_id, id) VALUES (2, 5); COMMIT";
    node.sql_ok("root", leave).await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await, [1; 4]);
    assert!(
        reloaded(&mut alice, "two", "rights_changed")
            .await
            .is_empty()
    );
    post(&node, 1, 5).await;
    for id in ["all", "one"] {
        assert_eq!(alice.changes(id, 1).await[0]["rows"][0]["id"], 5);
    }
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn i16_a_load_ends_when_its_user_leaves_the_room() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.request("all", ALL, json!({"batch_size": 1})).await;
    alice.next_typed("all", "subscription_ack").await;
    alice.next_typed("all", "initial_data_batch").await;
    node.sql_ok("root", "DELETE FROM app.members WHERE true")
        .await;
    alice.next_batch("all").await;
    assert!(
        reloaded(&mut alice, "all", "rights_changed")
            .await
            .is_empty()
    );
    node.stop().await;
}

#[tokio::test]
async fn i16_a_resume_becomes_a_resync_after_memberships_policies_or_roles_change() {
    let node = chat().await;
    let from = Client::open(&node, "alice")
        .await
        .subscribe("all", ALL)
        .await
        .last_seq();
    let resume = async |node: &TestNode, token: &str, from: u64| {
        let mut alice = Client::open_by_token(node, token).await;
        alice.request("all", ALL, json!({"from": from})).await;
        alice
    };
    let others =
        "INSERT INTO app.members VALUES ('bob', 1, 0); DELETE FROM app.messages WHERE id = 1;
        UPDATE app.messages SET n = 2 WHERE room_id = 2";
    node.sql_ok("root", others).await;
    let token = node.token("alice").await;
    let load = resume(&node, &token, from).await.load("all").await;
    assert!(load.rows.is_empty());
    let gone = Vec::from_iter(
        load.changes
            .iter()
            .map(|change| &change["old_values"][0]["room_id"]),
    );
    assert_eq!(gone, [1]);

    node.sql_ok("root", "INSERT INTO app.members VALUES ('alice', 2, 0)")
        .await;
    let node = node.restart().await;
    let token = node.token("alice").await;
    let mut alice = resume(&node, &token, load.last_seq()).await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await.len(), 4);

    let from = alice.subscribe("again", ALL).await.last_seq();
    node.sql_ok("root", "DROP POLICY read ON app.messages")
        .await;
    assert!(
        reloaded(&mut alice, "all", "schema_changed")
            .await
            .is_empty()
    );
    let mut alice = resume(&node, &token, from).await;
    assert!(
        reloaded(&mut alice, "all", "schema_changed")
            .await
            .is_empty()
    );

    let from = alice.subscribe("again", ALL).await.last_seq();
    node.sql_ok("root", "ALTER USER 'alice' SET ROLE service")
        .await;
    let node = node.restart().await;
    let mut alice = resume(&node, &node.token("alice").await, from).await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await.len(), 4);
    node.stop().await;
}

#[tokio::test]
async fn i16_bulk_deletes_of_cold_memberships_resync_too() {
    let node = chat().await;
    let many = "ALTER TABLE app.members ADD COLUMN note TEXT;
        INSERT INTO app.members SELECT 'a' || value, 1, 0, repeat('x', 1000) FROM generate_series(1, 2000);
        UPDATE app.members SET note = 'last' WHERE user_id = 'alice';
        STORAGE FLUSH ALL";
    node.sql_ok("root", many).await;
    let mut alice = Client::open(&node, "alice").await;
    assert_eq!(alice.subscribe("all", ALL).await.rows.len(), 3);
    node.sql_ok("root", "DELETE FROM app.members WHERE true")
        .await;
    assert!(
        reloaded(&mut alice, "all", "rights_changed")
            .await
            .is_empty()
    );
    assert_eq!(
        node.sql_ok("alice", ALL).await["results"][0]["row_count"],
        0
    );
    node.stop().await;
}

#[tokio::test]
async fn the_rooms_of_a_user_are_ranges_of_the_key() {
    let node = chat().await;
    let plan = node
        .sql_ok("alice", "EXPLAIN SELECT sum(n) FROM app.messages")
        .await
        .to_string();
    assert!(plan.contains("columns=[n], keys=range"), "{plan}");
    assert!(plan.contains("keys=range, rows_read=3"), "{plan}");
    node.stop().await;
}

#[tokio::test]
async fn i16_a_resume_notices_a_new_role_while_seqs_are_ahead_of_the_clock() {
    use kalam_model::{GroupId, SeqId, Timestamp};
    use kalam_store::{Store, StoreOptions, Sync, system_records};

    let node = chat().await.restart_after(|data| {
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let ahead = SeqId::at_time(Timestamp::now().unix_ms() + 3_600_000);
        let mut batch = store.batch();
        system_records::LAST_SEQ.put(&mut batch, &GroupId::LOCAL, &ahead);
        batch.commit(Sync::Yes).unwrap();
    });
    let node = node.await;
    post(&node, 1, 4).await;
    let from = Client::open(&node, "alice")
        .await
        .subscribe("all", ALL)
        .await
        .last_seq();
    node.sql_ok("root", "ALTER USER 'alice' SET ROLE service")
        .await;
    let node = node.restart().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.request("all", ALL, json!({"from": from})).await;
    assert_eq!(alice.next_of("all").await["type"], "resync");
    assert_eq!(alice.load("all").await.rows.len(), 7);
    node.stop().await;
}
