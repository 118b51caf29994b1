//! Membership changes while the first result of a live join is being sent in batches.

use serde_json::{Value, json};

use super::{WITH_NAMES, chat, next_change};
use crate::ws::test_client::Client;

const LEAVE: &str = "DELETE FROM app.members WHERE user_id = 'alice'";

/// Subscribes, and reads only the first batch, which has one row.
async fn start_loading(client: &mut Client, sql: &str) {
    client.request("s", sql, json!({"batch_size": 1})).await;
    client.next_typed("s", "subscription_ack").await;
    let first = client.next_typed("s", "initial_data_batch").await;
    assert_eq!(first["batch_control"]["has_more"], true);
}

/// Requests the next batch, and returns one column of the snapshot that replaces it.
async fn resynced(client: &mut Client, column: &str) -> Vec<Value> {
    client.next_batch("s").await;
    let resync = client.next_typed("s", "resync").await;
    assert_eq!(resync["reason"], "rights_changed");
    client.load("s").await.column(column)
}

#[tokio::test]
async fn i16_leaving_a_room_stops_the_initial_snapshot() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    let mut bob = Client::open(&node, "bob").await;
    for client in [&mut alice, &mut bob] {
        start_loading(client, WITH_NAMES).await;
    }
    node.sql_ok("root", LEAVE).await;

    assert!(resynced(&mut alice, "id").await.is_empty());
    bob.next_batch("s").await;
    let last = bob.next_typed("s", "initial_data_batch").await;
    assert_eq!(last["rows"][0]["id"], 1);
    for client in [&mut alice, &mut bob] {
        client.assert_quiet().await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_membership_change_that_left_the_result_unchanged_stops_no_later_snapshot() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("first", WITH_NAMES).await;
    let join = "INSERT INTO app.members (user_id, room) VALUES ('alice', 2)";
    node.sql_ok("root", join).await;
    let options = json!({"batch_size": 1});
    let load = alice.subscribe_with("second", WITH_NAMES, options).await;
    assert_eq!(load.column("id"), [2, 1]);

    node.sql_ok("root", LEAVE).await;
    let change = next_change(&mut alice, "second", &["id"]).await;
    assert_eq!(change, json!(["delete", [1]]));
    node.stop().await;
}

#[tokio::test]
async fn i16_only_a_nested_lookup_of_the_user_stops_the_initial_snapshot() {
    let node = chat().await;
    let roommates = "USE app; CREATE INDEX ON members (room);
        CREATE SHARED TABLE notes (author TEXT, id INT, PRIMARY KEY (author, id));
        CREATE POLICY roommates ON notes FOR SELECT USING (author IN (SELECT user_id FROM app.members
            WHERE room IN (SELECT room FROM app.members WHERE user_id = CURRENT_USER()))) WITH (security_invoker = false);
        INSERT INTO notes VALUES ('alice', 1), ('alice', 2), ('bob', 3)";
    node.sql_ok("root", roommates).await;
    let mut alice = Client::open(&node, "alice").await;
    start_loading(&mut alice, "SELECT DISTINCT id FROM app.notes").await;

    let other_room = "DELETE FROM app.members WHERE user_id = 'bob' AND room = 2";
    node.sql_ok("root", other_room).await;
    alice.next_batch("s").await;
    let second = alice.next_typed("s", "initial_data_batch").await;
    assert_eq!(second["rows"][0]["id"], 2);

    let own_room = "DELETE FROM app.members WHERE user_id = 'bob'";
    node.sql_ok("root", own_room).await;
    assert_eq!(resynced(&mut alice, "id").await, [1, 2]);
    node.stop().await;
}
