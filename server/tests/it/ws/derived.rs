//! Live joins and aggregates, which the server re-executes: their messages, permissions and limits.

mod initial_snapshot;
mod random_workloads;
mod scheduling;
mod search;

use serde_json::{Value, json};

use super::prepared;
use super::test_client::{Client, InitialSnapshot};
use crate::harness::TestNode;

const TABLES: &str = "USE app;
    CREATE SHARED TABLE members (user_id TEXT, room INT, last_read INT DEFAULT 0, PRIMARY KEY (user_id, room));
    CREATE POLICY own ON members FOR SELECT USING (user_id = CURRENT_USER());
    CREATE SHARED TABLE profiles (id TEXT PRIMARY KEY, name TEXT) WITH (ACCESS_LEVEL='PUBLIC');
    CREATE SHARED TABLE messages (room INT, id INT, author TEXT, n INT, PRIMARY KEY (room, id));
    CREATE POLICY read ON messages FOR SELECT USING (room IN (SELECT room FROM app.members WHERE user_id = CURRENT_USER()));
    CREATE USER TABLE markers (room INT PRIMARY KEY, last_read INT);
    CREATE VIEW signed AS SELECT m.room, m.id, m.n, p.name FROM messages m LEFT JOIN profiles p ON p.id = m.author;
    INSERT INTO members (user_id, room) VALUES ('alice', 1), ('bob', 1), ('bob', 2);
    INSERT INTO profiles VALUES ('alice', 'Alice'), ('bob', 'Bob');
    INSERT INTO messages VALUES (1, 1, 'alice', 1), (1, 2, 'bob', 2), (2, 1, 'bob', 3)";

const WITH_NAMES: &str =
    "SELECT m.id, p.name FROM app.messages m JOIN app.profiles p ON p.id = m.author
    WHERE m.room = 1 ORDER BY m.id DESC LIMIT 2";

const UNREAD: &str = "SELECT count(*) AS unread FROM app.messages WHERE room = 1 AND id > 1";

const UNREAD_BY_ROOM: &str = "SELECT m.room, count(*) AS unread FROM app.messages m
    JOIN app.members r ON r.room = m.room AND r.user_id = CURRENT_USER() WHERE m.id > r.last_read GROUP BY m.room";

/// Starts a server on which alice is a member of room 1, and bob of the rooms 1 and 2.
async fn chat() -> TestNode {
    with_users(prepared(&[TABLES]).await).await
}

async fn with_users(node: TestNode) -> TestNode {
    for user in ["alice", "bob"] {
        node.create_user(user, "user").await;
    }
    node
}

async fn post(node: &TestNode, room: u32, id: u32) {
    let sql = format!("INSERT INTO app.messages VALUES ({room}, {id}, 'bob', 0)");
    node.sql_ok("root", &sql).await;
}

/// Returns how often the node has executed live joins and aggregates.
pub async fn executions(node: &TestNode) -> u64 {
    let response = node.metrics().await;
    let mut lines = response.text().lines();
    let value = lines.find_map(|line| line.strip_prefix("kalamdb_live_query_executions_total "));
    value.unwrap().parse().unwrap()
}

/// Returns the named values of a row.
fn cells(row: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| row[*name].clone()).collect()
}

/// Returns the type of a subscription's next change, followed by the named values of its row.
async fn next_change(client: &mut Client, id: &str, names: &[&str]) -> Value {
    let change = client.next_typed(id, "change").await;
    let rows = change.get("rows").unwrap_or(&change["old_values"]);
    json!([change["change_type"], cells(&rows[0], names)])
}

fn key_of(load: &InitialSnapshot) -> Value {
    let key = load.ack["key"].as_array().into_iter().flatten();
    key.map(|field| field["name"].clone()).collect()
}

#[tokio::test]
async fn a_join_sends_the_difference_between_two_results_as_one_commit() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    let load = alice.subscribe("s", WITH_NAMES).await;
    assert_eq!(load.column("name"), ["Bob", "Alice"]);
    assert_eq!(load.ack["schema"].as_array().unwrap().len(), 2);
    assert_eq!(load.ack["order_by"][0]["column"], "id");
    assert!(load.ack["limit"].is_u64(), "clients must not resume it");

    let rename = "UPDATE app.profiles SET name = 'Bert' WHERE id = 'bob'";
    node.sql_ok("root", rename).await;
    let renamed = next_change(&mut alice, "s", &["id", "name"]).await;
    assert_eq!(renamed, json!(["update", [2, "Bert"]]));

    post(&node, 1, 3).await;
    let changes = alice.changes("s", 2).await;
    assert_eq!(changes[0]["change_type"], "delete");
    let left = cells(&changes[0]["old_values"][0], &["_key_1", "id"]);
    assert_eq!(left, json!([1, 1]));
    assert_eq!(changes[1]["rows"][0]["id"], 3);
    assert_eq!(changes[0]["more"], true);
    assert_eq!(changes[1].get("more"), None);
    alice.assert_quiet().await;
    node.stop().await;
}

/// The results are PostgreSQL's. `contacts` has more rows than a direct read may take.
#[tokio::test]
async fn a_join_of_three_tables_keeps_its_conditions() {
    let tables = "USE app;
        CREATE TABLE teams (id INT PRIMARY KEY, lead INT); INSERT INTO teams VALUES (1, 1), (2, NULL), (3, 2);
        CREATE TABLE people (id INT PRIMARY KEY, boss INT); INSERT INTO people VALUES (1, NULL), (2, 1);
        CREATE TABLE contacts (id INT PRIMARY KEY, team INT NOT NULL, owner INT);
        INSERT INTO contacts SELECT i, i % 3 + 1, i % 2 + 1 FROM generate_series(1, 5000) s(i)";
    let node = prepared(&[tables]).await;
    let mut root = Client::open(&node, "root").await;
    for (id, joins, count) in [
        (
            "a",
            "app.teams t JOIN app.people p ON p.boss IS NOT DISTINCT FROM t.lead JOIN app.contacts c ON c.team = t.id",
            3333,
        ),
        (
            "b",
            "app.contacts c CROSS JOIN app.teams t JOIN app.people p ON p.id = c.owner AND p.boss = t.id - c.team",
            1667,
        ),
    ] {
        let sql = format!("SELECT count(*)::int AS n FROM {joins}");
        let load = root.subscribe(id, &sql).await;
        assert_eq!(load.rows[0]["n"], count, "{sql}");
    }
    node.stop().await;
}

#[tokio::test]
async fn each_form_of_query_has_a_unique_key() {
    let node = chat().await;
    let mut root = Client::open(&node, "root").await;
    for (sql, key) in [
        (WITH_NAMES, json!(["_key_1", "id"])),
        (UNREAD, json!([])),
        ("SELECT avg(n) FROM messages", json!([])),
        (UNREAD_BY_ROOM, json!(["room"])),
        (
            "SELECT max(id) FROM messages GROUP BY author",
            json!(["_key_1"]),
        ),
        (
            "SELECT m.* FROM messages m JOIN members r ON r.room = m.room",
            json!(["room", "id", "_key_1", "_key_2"]),
        ),
        ("SELECT name FROM signed", json!(["name", "_row"])),
        (
            "SELECT unnest(ARRAY[n, n]) AS n FROM messages",
            json!(["n", "_row"]),
        ),
        (
            "SELECT room, array_agg(id ORDER BY id) AS ids FROM messages GROUP BY room ORDER BY ids",
            json!(["_row"]),
        ),
    ] {
        let load = root.subscribe("s", &format!("USE app; {sql}")).await;
        assert_eq!(key_of(&load), key, "{sql}");
    }
    let lists = "SELECT array_agg(id ORDER BY id) AS ids FROM app.messages WHERE room = 1";
    assert_eq!(
        root.subscribe("s", lists).await.rows[0]["ids"],
        json!([1, 2])
    );
    node.stop().await;
}

#[tokio::test]
async fn i16_counters_follow_memberships_and_ignore_hidden_rows() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    let mut bob = Client::open(&node, "bob").await;
    let all = "SELECT count(*) AS n FROM app.messages";
    let highest = "SELECT max(n) AS n FROM app.messages";
    assert_eq!(alice.subscribe("count", all).await.column("n"), ["2"]);
    assert_eq!(alice.subscribe("max", highest).await.column("n"), [2]);
    assert_eq!(bob.subscribe("count", all).await.column("n"), ["3"]);

    let mut step = async |sql: &str, count: &str| {
        node.sql_ok("root", sql).await;
        let change = next_change(&mut alice, "count", &["n"]).await;
        assert_eq!(change, json!(["update", [count]]), "{sql}");
    };
    let hidden_and_visible = "INSERT INTO app.messages VALUES (2, 2, 'bob', 9);
        INSERT INTO app.messages VALUES (1, 3, 'bob', 0)";
    step(hidden_and_visible, "3").await;
    let leave = "BEGIN; DELETE FROM app.members WHERE user_id = 'alice';
        INSERT INTO app.messages VALUES (1, 4, 'bob', 8); COMMIT";
    step(leave, "0").await;
    let change = next_change(&mut alice, "max", &["n"]).await;
    assert_eq!(change, json!(["update", [null]]));
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn i19_a_subscriber_of_a_shared_feed_sees_all_earlier_writes() {
    let node = chat().await;
    let sql = "SELECT max(name) AS name FROM app.profiles";
    let mut alice = Client::open(&node, "alice").await;
    let mut bob = Client::open(&node, "bob").await;
    alice.subscribe("s", sql).await;
    for name in ["X", "Y", "Z"] {
        let rename = format!("UPDATE app.profiles SET name = '{name}' WHERE id = 'bob'");
        node.sql_ok("root", &rename).await;
        assert_eq!(bob.subscribe(name, sql).await.column("name"), [name]);
    }
    node.stop().await;
}

#[tokio::test]
async fn changes_wait_for_the_last_batch_and_a_resume_is_a_resync() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    alice
        .request("s", WITH_NAMES, json!({"batch_size": 1}))
        .await;
    alice.next_typed("s", "subscription_ack").await;
    let first = alice.next_typed("s", "initial_data_batch").await;
    assert_eq!(first["rows"][0]["id"], 2);
    post(&node, 1, 3).await;
    let load = alice.subscribe("other", WITH_NAMES).await;
    assert_eq!(load.column("id"), [3, 2]);
    alice.assert_quiet().await;
    alice.next_batch("s").await;
    let last = alice.next_typed("s", "initial_data_batch").await;
    assert_eq!(last["rows"][0]["id"], 1);
    for change in [json!(["delete", [1]]), json!(["insert", [3]])] {
        assert_eq!(next_change(&mut alice, "s", &["id"]).await, change);
    }

    let options = json!({"from": load.last_seq()});
    alice.request("resumed", UNREAD, options).await;
    let resync = alice.next_typed("resumed", "resync").await;
    assert_eq!(resync["reason"], "window_reloaded");
    assert_eq!(alice.load("resumed").await.column("unread"), ["2"]);
    let options = json!({"last_rows": 0});
    assert!(
        alice
            .subscribe_with("s", UNREAD, options)
            .await
            .rows
            .is_empty()
    );
    node.stop().await;
}

#[tokio::test]
async fn i7_large_differences_of_one_commit_all_arrive() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    let sql = "SELECT max(repeat(name, 100000)) AS large FROM app.profiles WHERE id = 'bob'";
    let ids = ["a", "b", "c", "d"];
    for id in ids {
        alice.subscribe(id, sql).await;
    }
    let rename = "UPDATE app.profiles SET name = 'Bert' WHERE id = 'bob'";
    node.sql_ok("root", rename).await;
    let expected = json!(["update", ["Bert".repeat(100_000)]]);
    for id in ids {
        let is_expected = next_change(&mut alice, id, &["large"]).await == expected;
        assert!(is_expected, "{id}");
    }
    alice.assert_quiet().await;
    node.stop().await;
}

#[tokio::test]
async fn a_changed_definition_resyncs_and_a_drop_or_a_kill_terminates() {
    let node = chat().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("view", "SELECT * FROM app.signed").await;
    let replace =
        "CREATE OR REPLACE VIEW app.signed AS SELECT room, id, n, author AS name FROM app.messages";
    node.sql_ok("root", replace).await;
    let resync = alice.next_typed("view", "resync").await;
    assert_eq!(resync["reason"], "schema_changed");
    assert_eq!(alice.load("view").await.column("name"), ["alice", "bob"]);
    node.sql_ok("root", "DROP VIEW app.signed").await;
    assert_eq!(alice.code_of("view").await, "NOT_FOUND");

    alice.subscribe("count", UNREAD).await;
    let listed = "SELECT live_id, table_name, status FROM system.live";
    let listed = node.sql_ok("alice", listed).await;
    let row = &listed["results"][0]["rows"][0];
    assert_eq!([&row[1], &row[2]], ["messages", "live"]);
    let kill = format!("KILL LIVE QUERY '{}'", row[0].as_str().unwrap());
    node.sql_ok("alice", &kill).await;
    assert_eq!(alice.code_of("count").await, "SUBSCRIPTION_KILLED");
    node.stop().await;
}

#[tokio::test]
async fn i13_a_result_that_outgrows_the_limit_or_fails_terminates_its_subscription() {
    let node = chat().await;
    let mut root = Client::open(&node, "root").await;
    let large = "SELECT m.id, s.value FROM app.messages m, generate_series(1, 3000) s";
    assert_eq!(root.subscribe("large", large).await.rows.len(), 9_000);
    let failing = "SELECT count(*) FROM app.messages WHERE 6 / n > 0";
    root.subscribe("failing", failing).await;
    post(&node, 1, 3).await;
    for (id, cause) in [("large", "10000 rows"), ("failing", "zero")] {
        let error = root.error_of(id).await;
        assert_eq!(error["code"], "SUBSCRIPTION_FAILED", "{error}");
        assert!(
            error["message"].as_str().unwrap().contains(cause),
            "{error}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn i8_a_hidden_view_fails_like_a_missing_table() {
    let node = chat().await;
    let create = "CREATE SHARED TABLE app.secret (id INT PRIMARY KEY);
        CREATE VIEW app.signet AS SELECT id FROM app.secret WHERE random() < 2";
    node.sql_ok("root", create).await;
    let mut alice = Client::open(&node, "alice").await;
    for select in ["SELECT * FROM", "SELECT DISTINCT id FROM"] {
        for name in ["app.signet", "app.secret", "app.signes"] {
            let sql = format!("{select} {name}");
            alice.request("s", &sql, json!({})).await;
            let error = alice.error_of("s").await;
            assert_eq!(error["code"], "NOT_FOUND", "{error}");
            assert_eq!(error["message"], format!("table not found: `{name}`"));
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn subscribe_to_returns_a_message_that_keeps_its_namespace() {
    let node = chat().await;
    let sql =
        "SUBSCRIBE TO SELECT count(*) AS n FROM messages m JOIN profiles p ON p.id = m.author";
    let response = node.sql_in("alice", "app", sql).await;
    let text = response["results"][0]["rows"][0][2].as_str().unwrap();
    let subscription: Value = serde_json::from_str(text).unwrap();
    let mut alice = Client::open(&node, "alice").await;
    let message = json!({"type": "subscribe", "subscription": subscription});
    alice.send(message).await;
    let load = alice.load(subscription["id"].as_str().unwrap()).await;
    assert_eq!(load.column("n"), ["2"]);
    node.stop().await;
}
