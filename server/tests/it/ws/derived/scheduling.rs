//! When live joins and aggregates are executed: not while idle, not for each counted row, and in turns between users.

use serde_json::{Value, json};

use super::{
    TABLES, UNREAD, UNREAD_BY_ROOM, WITH_NAMES, chat, executions, next_change, post, with_users,
};
use crate::harness::{TestNode, eventually};
use crate::ws::prepared_with;
use crate::ws::test_client::Client;

/// Waits until the router has passed on every earlier commit.
async fn wait_for_router(node: &TestNode) {
    let mut root = Client::open(node, "root").await;
    root.subscribe("beat", "SELECT * FROM app.markers").await;
    let beat = "INSERT INTO app.markers VALUES (0, 0) ON CONFLICT (room) DO UPDATE SET last_read = markers.last_read + 1";
    node.sql_ok("root", beat).await;
    root.changes("beat", 1).await;
}

#[tokio::test]
async fn a_query_is_not_executed_until_something_that_it_read_changes() {
    let node = chat().await;
    wait_for_router(&node).await;
    let mut alice = Client::open(&node, "alice").await;
    let grouped = "SELECT author, max(n) FROM app.messages GROUP BY author";
    let personal = "SELECT max(last_read) FROM app.markers";
    for sql in [WITH_NAMES, UNREAD, UNREAD_BY_ROOM, grouped, personal] {
        alice.subscribe(sql, sql).await;
    }
    let before = executions(&node).await;
    let rounds = 5;
    for round in 0..rounds {
        let unrelated = format!(
            "INSERT INTO app.messages VALUES (2, {id}, 'bob', 9);
             INSERT INTO app.profiles VALUES ('user{id}', 'User');
             UPDATE app.members SET last_read = {id} WHERE user_id = 'bob';
             CREATE TABLE app.other{id} (id INT PRIMARY KEY)",
            id = round + 10
        );
        node.sql_ok("root", &unrelated).await;
        wait_for_router(&node).await;
        // This waits for the user's turn behind any execution that the writes have caused.
        alice.subscribe("last", &format!("SELECT {round}")).await;
    }
    assert_eq!(executions(&node).await, before + rounds);
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn a_room_list_is_not_executed_for_a_message_in_another_room() {
    let node = chat().await;
    wait_for_router(&node).await;
    // No policy narrows the reads of root.
    let mut root = Client::open(&node, "root").await;
    let rooms = "SELECT room, (SELECT id FROM app.messages m WHERE m.room = r.room ORDER BY id DESC LIMIT 1) AS last
        FROM app.members r WHERE user_id = 'alice'";
    root.subscribe("rooms", rooms).await;
    let before = executions(&node).await;
    post(&node, 2, 9).await;
    wait_for_router(&node).await;
    // This waits for the user's turn behind any execution that the message has caused.
    root.subscribe("last", "SELECT 1").await;
    assert_eq!(executions(&node).await, before + 1);
    post(&node, 1, 9).await;
    let change = next_change(&mut root, "rooms", &["room", "last"]).await;
    assert_eq!(change, json!(["update", [1, 9]]));
    node.stop().await;
}

#[tokio::test]
async fn a_lateral_join_with_a_limit_is_live() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    let rooms = "SELECT r.room, m.id AS last FROM app.members r
        LEFT JOIN LATERAL (SELECT id FROM app.messages WHERE room = r.room ORDER BY id DESC LIMIT 1) m ON true
        WHERE user_id = 'alice' AND r.room = 1";
    alice.subscribe("rooms", rooms).await;
    post(&node, 1, 9).await;
    for expected in [json!(["delete", [1, 2]]), json!(["insert", [1, 9]])] {
        assert_eq!(
            next_change(&mut alice, "rooms", &["room", "last"]).await,
            expected
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn unread_counters_are_updated_without_an_execution() {
    let node = chat().await;
    wait_for_router(&node).await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("one", UNREAD).await;
    alice.subscribe("all", UNREAD_BY_ROOM).await;
    let mut check = async |sql: &str, unread: u32| {
        node.sql_ok("root", sql).await;
        for (id, unread) in [("one", unread), ("all", unread + 1)] {
            let change = next_change(&mut alice, id, &["unread"]).await;
            assert_eq!(change, json!(["update", [unread.to_string()]]), "{sql}");
        }
    };
    // The first message of a room makes the join read the room's marker.
    check("INSERT INTO app.messages VALUES (1, 3, 'bob', 0)", 2).await;
    let before = executions(&node).await;
    let two =
        "INSERT INTO app.messages VALUES (1, 4, 'bob', 0), (2, 4, 'bob', 0), (1, 5, 'bob', 0)";
    check(two, 4).await;
    let edit_and_delete = "UPDATE app.messages SET n = 1 WHERE room = 1;
        DELETE FROM app.messages WHERE room = 1 AND id = 4";
    check(edit_and_delete, 3).await;
    assert_eq!(executions(&node).await, before);

    let read = "UPDATE app.members SET last_read = 5 WHERE user_id = 'alice'";
    node.sql_ok("root", read).await;
    let change = next_change(&mut alice, "all", &["room"]).await;
    assert_eq!(change, json!(["delete", [1]]));
    post(&node, 1, 6).await;
    let change = next_change(&mut alice, "all", &["room", "unread"]).await;
    assert_eq!(change, json!(["insert", [1, "1"]]));
    node.stop().await;
}

#[tokio::test]
async fn users_with_the_same_result_share_one_execution() {
    let node = chat().await;
    let mut clients = Vec::new();
    for user in ["alice", "bob"] {
        let mut client = Client::open(&node, user).await;
        let sql = "SELECT max(name) AS name FROM app.profiles";
        client.subscribe("s", sql).await;
        clients.push(client);
    }
    let before = executions(&node).await;
    let insert = "INSERT INTO app.profiles VALUES ('zoe', 'Zoe')";
    node.sql_ok("root", insert).await;
    for client in &mut clients {
        let change = next_change(client, "s", &["name"]).await;
        assert_eq!(change, json!(["update", ["Zoe"]]));
    }
    assert_eq!(executions(&node).await, before + 1);
    node.stop().await;
}

/// Waits until exactly these users have a query in flight that does not finish.
async fn wait_for_endless_queries(node: &TestNode, users: Value) {
    let listed =
        "SELECT user_id FROM system.queries WHERE query LIKE 'SELECT max(value%' ORDER BY 1";
    eventually("the endless queries", async || {
        let response = node.sql_ok("root", listed).await;
        let rows = response["results"][0]["rows"].as_array();
        let found: Value = rows
            .into_iter()
            .flatten()
            .map(|row| row[0].clone())
            .collect();
        (found == users).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_kills_a_shared_execution_terminates_only_their_own_subscription() {
    let settings = [("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")];
    let node = with_users(prepared_with(&settings, &[TABLES]).await).await;
    let endless = "SELECT max(value % 2) FROM generate_series(1, 1000000000000)";
    let mut bob = Client::open(&node, "bob").await;
    bob.request("s", endless, json!({})).await;
    wait_for_endless_queries(&node, json!(["bob"])).await;
    let mut alice = Client::open(&node, "alice").await;
    alice.request("s", endless, json!({})).await;
    eventually("both subscriptions", async || {
        let listed = node.sql_ok("root", "SELECT live_id FROM system.live").await;
        (listed["results"][0]["row_count"] == 2).then_some(())
    })
    .await;

    // The query is listed under one id while it is planned, and under another while it runs.
    let listed = "SELECT query_id FROM system.queries WHERE query LIKE 'SELECT max(value%'";
    eventually("the end of bob's subscription", async || {
        let response = node.sql_ok("bob", listed).await;
        if let Some(id) = response["results"][0]["rows"][0][0].as_str() {
            node.sql_in("bob", "app", &format!("KILL QUERY '{id}'"))
                .await;
        }
        let own = node.sql_ok("bob", "SELECT live_id FROM system.live").await;
        (own["results"][0]["row_count"] == 0).then_some(())
    })
    .await;
    assert_eq!(bob.code_of("s").await, "SUBSCRIPTION_FAILED");
    wait_for_endless_queries(&node, json!(["alice"])).await;
    alice.assert_quiet().await;
    drop(alice);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expensive_queries_of_other_users_do_not_hold_up_a_live_query() {
    let settings = [("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", "600000")];
    let node = with_users(prepared_with(&settings, &[TABLES]).await).await;
    node.create_user("carol", "user").await;
    let shared = "SELECT name, count(*) FROM app.profiles GROUP BY name HAVING name = 'Bert'";
    let mut busy = Vec::new();
    for user in ["bob", "carol"] {
        let mut client = Client::open(&node, user).await;
        client.subscribe("shared", shared).await;
        for n in 2..5 {
            let endless = format!(
                "SELECT max(value % {n}) FROM generate_series(1, 1000000000000) WHERE CURRENT_USER() <> ''"
            );
            client.request(&n.to_string(), &endless, json!({})).await;
        }
        busy.push(client);
    }
    // Each user has one turn, however many queries the user has.
    wait_for_endless_queries(&node, json!(["bob", "carol"])).await;

    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("own", WITH_NAMES).await;
    alice.subscribe("shared", shared).await;
    let rename = "UPDATE app.profiles SET name = 'Bert' WHERE id = 'bob'";
    node.sql_ok("root", rename).await;
    for (id, change) in [("own", "update"), ("shared", "insert")] {
        let received = next_change(&mut alice, id, &["name"]).await;
        assert_eq!(received, json!([change, ["Bert"]]));
    }
    for client in &mut busy {
        client.changes("shared", 1).await;
        client.assert_quiet().await;
    }

    // Closing a subscription cancels its execution.
    drop(busy);
    wait_for_endless_queries(&node, json!([])).await;
    node.stop().await;
}
