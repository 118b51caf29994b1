//! Any number of memberships, which other users may have written, allows exactly the rows that it should (I13, I16).

use serde_json::{Value, json};

use super::{ALL, chat, post, reloaded};
use crate::harness::TestNode;
use crate::ws::test_client::Client;

/// More than the server lists.
const MANY: u32 = 32_800;

async fn rows(node: &TestNode, sql: &str) -> Value {
    let response = node.sql_ok("alice", sql).await;
    let rows = response["results"][0]["rows"].as_array().cloned();
    Value::Array(rows.unwrap_or_default())
}

async fn assert_denied(node: &TestNode, sql: &str) {
    let response = node.sql("alice", sql).await;
    assert_eq!(response["error"]["code"], "PERMISSION_DENIED", "{sql}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn invitations_do_not_lock_a_user_out_of_the_chat_example() {
    let node = TestNode::start().await;
    let example = crate::package_dir().join("../cli/templates/chat");
    for file in [
        "migrations/0001_tables.sql",
        "migrations/0002_policies.sql",
        "migrations/0004_names_unread_drafts.sql",
        "seed.sql",
    ] {
        let sql = std::fs::read_to_string(example.join(file)).unwrap();
        node.sql_ok("root", &sql).await;
    }
    node.create_user("alice", "user").await;
    let invite = format!(
        "INSERT INTO chat_app.rooms SELECT 'r' || value, 'spam', NULL FROM generate_series(1, {MANY});
        INSERT INTO chat_app.invitations SELECT 'r' || value, 'alice', 'ben', 'spam' FROM generate_series(1, {MANY})"
    );
    node.sql_ok("root", &invite).await;
    let join = |room: &str| format!("INSERT INTO chat_app.members (room) VALUES ('{room}')");
    let forget = |room: &str| {
        format!("DELETE FROM chat_app.invitations WHERE room = '{room}' AND guest = CURRENT_USER()")
    };

    let create = "INSERT INTO chat_app.rooms (id, name) VALUES ('mine', 'mine')";
    let message = "INSERT INTO chat_app.messages (room, body) VALUES ('mine', 'hello')";
    let own_room = format!("BEGIN; {create}; {}; {message}; COMMIT", join("mine"));
    node.sql_ok("alice", &own_room).await;
    node.sql_ok("alice", &join("r32800")).await;
    assert_denied(&node, &join("general")).await;

    let first =
        "SELECT * FROM chat_app.invitations WHERE guest = CURRENT_USER() ORDER BY room LIMIT 2";
    let mut alice = Client::open(&node, "alice").await;
    let listed = alice.subscribe("first", first).await;
    assert_eq!(listed.column("room"), ["r1", "r10"]);
    drop(alice);

    // A transaction sees its own changes to the invitations.
    let declined = format!("BEGIN; {}; {}; COMMIT", forget("r1"), join("r1"));
    assert_denied(&node, &declined).await;
    let accepted = format!("BEGIN; {}; {}; COMMIT", forget("r1"), join("r2"));
    node.sql_ok("alice", &accepted).await;
    assert_denied(&node, &join("r1")).await;
    assert_eq!(
        rows(&node, "SELECT room FROM chat_app.members ORDER BY room").await,
        json!([["mine"], ["r2"], ["r32800"]])
    );
    node.stop().await;
}

/// Starts [`chat`], in which alice is also invited to room 3 and to many empty rooms. Only bob is invited to room 2.
/// An invitation allows reading the room's messages if it matches `filter`.
async fn invited(filter: &str) -> TestNode {
    let node = chat().await;
    let setup = format!(
        "CREATE SHARED TABLE app.invitations (guest TEXT, room_id BIGINT, n INT, PRIMARY KEY (guest, room_id, n));
        CREATE POLICY invited ON app.messages FOR SELECT
          USING (room_id IN (SELECT room_id FROM app.invitations WHERE guest = CURRENT_USER() {filter}));
        CREATE POLICY invite ON app.invitations FOR INSERT WITH CHECK (true);
        CREATE POLICY own ON app.invitations FOR SELECT USING (guest = CURRENT_USER());
        CREATE POLICY tidy ON app.messages FOR DELETE USING (true);
        INSERT INTO app.invitations SELECT 'alice', value, 1 FROM generate_series(100, 100 + {MANY});
        INSERT INTO app.invitations VALUES ('alice', 3, 1), ('bob', 2, 1);
        INSERT INTO app.messages (room_id, id) VALUES (3, 1), (3, 2)"
    );
    node.sql_ok("root", &setup).await;
    node
}

async fn check_reads(node: &TestNode) {
    let counts = "SELECT room_id, count(*)::INT FROM app.messages GROUP BY 1 ORDER BY 1";
    assert_eq!(rows(node, counts).await, json!([[1, 3], [3, 2]]));
    let first = "SELECT room_id FROM app.messages WHERE room_id IN (1, 2, 3) AND id = 1 ORDER BY 1";
    assert_eq!(rows(node, first).await, json!([[1], [3]]));
    for (room, expected) in [(1, json!([[2]])), (2, json!([])), (3, json!([[2]]))] {
        for rest in ["AND id = 2", "AND id < 3 ORDER BY id DESC LIMIT 1"] {
            let sql = format!("SELECT id FROM app.messages WHERE room_id = {room} {rest}");
            assert_eq!(rows(node, &sql).await, expected, "{sql}");
        }
    }
}

async fn check_live_queries(node: &TestNode) {
    let mut alice = Client::open(node, "alice").await;
    let all = alice.subscribe("all", ALL).await;
    assert_eq!(all.column("room_id"), [1, 1, 1, 3, 3]);
    for (id, room, count) in [("two", 2, 0), ("three", 3, 2)] {
        let sql = format!("{ALL} WHERE room_id = {room}");
        assert_eq!(alice.subscribe(id, &sql).await.rows.len(), count);
    }
    post(node, 2, 9).await;
    post(node, 3, 9).await;
    for id in ["all", "three"] {
        assert_eq!(alice.changes(id, 1).await[0]["rows"][0]["room_id"], 3);
    }

    let withdraw = "DELETE FROM app.invitations WHERE guest = 'alice' AND room_id = 3 AND n = 1";
    node.sql_ok("root", withdraw).await;
    assert_eq!(reloaded(&mut alice, "all", "rights_changed").await, [1; 3]);
    let three = reloaded(&mut alice, "three", "rights_changed").await;
    assert!(three.is_empty());
    post(node, 3, 10).await;
    post(node, 1, 10).await;
    assert_eq!(alice.changes("all", 1).await[0]["rows"][0]["room_id"], 1);
    alice.assert_quiet().await;
}

async fn check(filter: &str) {
    let node = invited(filter).await;
    check_reads(&node).await;
    let pending = "BEGIN; INSERT INTO app.invitations VALUES ('alice', 2, 1);
        SELECT id FROM app.messages WHERE room_id = 2 AND id = 3; ROLLBACK";
    let response = node.sql_ok("alice", pending).await;
    assert_eq!(response["results"][2]["rows"], json!([[3]]), "{response}");
    let flush = "STORAGE FLUSH TABLE app.invitations; STORAGE FLUSH TABLE app.messages";
    node.sql_ok("root", flush).await;
    check_reads(&node).await;
    check_live_queries(&node).await;

    node.sql_ok("root", "INSERT INTO app.invitations VALUES ('alice', 3, 2)")
        .await;
    node.sql_ok("alice", "DELETE FROM app.messages WHERE true")
        .await;
    let left = node.sql_ok("root", "SELECT DISTINCT room_id FROM app.messages");
    assert_eq!(left.await["results"][0]["rows"], json!([[2]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_many_memberships_that_the_key_can_look_up() {
    check("").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_many_memberships_behind_a_filter() {
    check("AND n > 0").await;
}
