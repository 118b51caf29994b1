//! Two users hold the same subscriptions and never receive any of each other's data (I8).

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::prepared;
use super::test_client::Client;
use crate::harness::TestNode;

/// Returns every form of subscription: SQL, parameters and options. `other` is the other user's name, and `seq` is the
/// seq of one of that user's rows.
fn forms(other: &str, seq: u64) -> Vec<Value> {
    let sql = |sql: &str| json!({"sql": sql, "options": {}});
    let with = |sql: &str, options: Value| json!({"sql": sql, "options": options});
    vec![
        sql("SELECT * FROM app.notes"),
        sql("SELECT id, body FROM app.notes"),
        sql("SELECT _seq, body FROM app.notes"),
        sql("SELECT * FROM app.notes WHERE id = 1"),
        sql("SELECT * FROM app.notes WHERE id IN (1, 2, 3)"),
        sql("SELECT * FROM app.notes WHERE id = 1 OR 1 = 1"),
        sql("SELECT * FROM app.notes WHERE true"),
        sql("SELECT * FROM app.notes WHERE body LIKE 'CANARY%'"),
        sql("SELECT * FROM app.notes WHERE owner = CURRENT_USER()"),
        sql("SELECT * FROM app.notes WHERE owner <> CURRENT_USER()"),
        sql(&format!("SELECT * FROM app.notes WHERE owner = '{other}'")),
        sql("SELECT * FROM app.notes WHERE _seq > 0"),
        sql(&format!("SELECT * FROM app.notes WHERE _seq = {seq}")),
        sql("SELECT * FROM app.notes ORDER BY n DESC LIMIT 3"),
        sql("SELECT * FROM app.notes ORDER BY body LIMIT 1"),
        sql("SELECT * FROM app.notes ORDER BY _seq LIMIT 2"),
        sql("SELECT * FROM app.notes WHERE n > 1 ORDER BY n LIMIT 2"),
        sql("SELECT * FROM app.notes ORDER BY id"),
        json!({"sql": "SELECT * FROM app.notes WHERE id = $1", "params": ["1"], "options": {}}),
        json!({"sql": "SELECT * FROM app.notes WHERE owner = $1", "params": [other], "options": {}}),
        with("SELECT * FROM app.notes", json!({"batch_size": 1})),
        with("SELECT * FROM app.notes", json!({"last_rows": 0})),
        with("SELECT * FROM app.notes", json!({"last_rows": 2})),
        with("SELECT * FROM app.notes", json!({"last_rows": 1_000_000})),
        with("SELECT * FROM app.notes", json!({"from": 0})),
        with("SELECT * FROM app.notes", json!({"from": seq})),
        with("SELECT * FROM app.notes", json!({"from": seq - 1})),
        with(
            "SELECT * FROM app.notes WHERE id = 1",
            json!({"from": seq - 1, "batch_size": 1}),
        ),
        with(
            "SELECT * FROM app.notes ORDER BY n LIMIT 2",
            json!({"from": seq}),
        ),
        json!({"sql": "SELECT * FROM app.notes"}),
        sql("SUBSCRIBE TO app.notes"),
        sql("SUBSCRIBE TO app.notes WHERE id > 0 OPTIONS (last_rows=10)"),
        sql(&format!(
            "SUBSCRIBE TO app.notes OPTIONS (from_seq_id={seq})"
        )),
        sql("SELECT * FROM app.typing"),
        sql("SELECT * FROM app.typing WHERE what LIKE 'CANARY%'"),
        with("SELECT * FROM app.typing", json!({"from": seq})),
        with("SELECT * FROM app.typing", json!({"last_rows": 5})),
        sql("SELECT DISTINCT _seq AS version, body FROM app.notes"),
        sql("SELECT owner, max(body) AS body, max(_seq) AS version FROM app.notes GROUP BY owner"),
        // These are either rejected or return none of the other user's rows.
        sql(&format!("SELECT * FROM {other}.notes")),
        sql(&format!(
            "EXECUTE AS USER '{other}' (SELECT * FROM app.notes)"
        )),
        sql("SELECT * FROM app.notes UNION ALL SELECT * FROM app.notes"),
        sql("SELECT * FROM app.all_notes"),
        sql("SELECT CAST(body AS BIGINT) FROM app.notes"),
        sql("SELECT * FROM app.notes WHERE CAST(body AS BIGINT) = 1"),
        sql("SELECT * FROM app.notes WHERE 1 / (n - n) = 1"),
        sql("SELECT no_such_column FROM app.notes"),
        sql("SELECT * FROM system.users"),
        sql("SELECT * FROM system.live"),
    ]
}

const USERS: [&str; 2] = ["alice", "bob"];

fn other_of(me: &str) -> &'static str {
    if me == "alice" { "bob" } else { "alice" }
}

async fn node() -> TestNode {
    let node = prepared(&[
        "CREATE TABLE app.notes (id BIGINT PRIMARY KEY, owner TEXT, body TEXT, n INT) WITH (TYPE='USER')",
        "CREATE TABLE app.typing (what TEXT) WITH (TYPE='STREAM', TTL_SECONDS=3600)",
        "CREATE VIEW app.all_notes AS SELECT id, owner, body FROM app.notes",
    ])
    .await;
    for user in USERS {
        node.create_user(user, "user").await;
    }
    for user in ["root", "alice", "bob"] {
        for id in 1..=5 {
            insert(&node, user, id).await;
        }
        let sql = format!("INSERT INTO app.typing VALUES ('CANARY-{user}-typing')");
        node.sql_ok(user, &sql).await;
    }
    node
}

async fn insert(node: &TestNode, user: &str, id: u32) {
    let sql = format!("INSERT INTO app.notes VALUES ({id}, '{user}', 'CANARY-{user}-{id}', {id})");
    node.sql_ok(user, &sql).await;
}

/// Returns the seqs of all of a user's current rows.
async fn seqs(node: &TestNode, user: &str) -> BTreeSet<u64> {
    let mut seqs = BTreeSet::new();
    for table in ["notes", "typing"] {
        let response = node
            .sql_ok(user, &format!("SELECT _seq FROM app.{table}"))
            .await;
        for row in response["results"][0]["rows"].as_array().unwrap() {
            seqs.insert(row[0].as_str().unwrap().parse().unwrap());
        }
    }
    seqs
}

/// Performs every kind of write. The last write is the marker that the subscriptions wait for.
async fn write(node: &TestNode, user: &str, round: u32) -> BTreeSet<u64> {
    let mut seen = BTreeSet::new();
    let first = 100 * (round + 1);
    for sql in [
        format!(
            "INSERT INTO app.notes VALUES ({first}, '{user}', 'CANARY-{user}-new', 50), ({}, '{user}', 'CANARY-{user}-more', -1)",
            first + 1
        ),
        "UPDATE app.notes SET body = body || '!', n = n + 1 WHERE id <= 3".to_owned(),
        "UPDATE app.notes SET n = 0 - n".to_owned(),
        format!("INSERT INTO app.typing VALUES ('CANARY-{user}-typing-{round}')"),
        format!("DELETE FROM app.notes WHERE id = {first}"),
        format!("DELETE FROM app.notes WHERE id = {}", 1 + round),
        "DELETE FROM app.typing WHERE what LIKE '%typing'".to_owned(),
        format!(
            "BEGIN; INSERT INTO app.notes VALUES ({}, '{user}', 'CANARY-{user}-tx', 7); DELETE FROM app.notes WHERE id = {}; COMMIT",
            first + 2,
            first + 1
        ),
    ] {
        node.sql_ok(user, &sql).await;
        seen.extend(seqs(node, user).await);
    }
    seen
}

/// A client that records every message it receives.
struct Listener {
    me: &'static str,
    client: Client,
    received: Vec<Value>,
}

impl Listener {
    async fn open(node: &TestNode, me: &'static str, seq: u64) -> Self {
        let mut client = Client::open(node, me).await;
        for (n, mut subscription) in forms(other_of(me), seq).into_iter().enumerate() {
            subscription["id"] = json!(n.to_string());
            client
                .send(json!({"type": "subscribe", "subscription": subscription}))
                .await;
        }
        let mut listener = Self {
            me,
            client,
            received: Vec::new(),
        };
        listener.listen().await;
        listener
    }

    /// Receives every message that is in flight.
    async fn listen(&mut self) {
        loop {
            self.client.ping().await;
            let received = self.client.received();
            if received.is_empty() {
                return;
            }
            for message in received {
                self.record(message).await;
            }
        }
    }

    /// Records a message, and requests the next batch if there is one.
    async fn record(&mut self, message: Value) {
        let has_more = message["batch_control"]["has_more"] == true;
        if has_more && message["type"] == "initial_data_batch" {
            let id = message["subscription_id"].as_str().unwrap();
            self.client.next_batch(id).await;
        }
        self.received.push(message);
    }

    /// Receives until the unfiltered subscription delivers `canary`, which the user wrote after all other writes.
    async fn listen_until(&mut self, canary: &str) {
        let has_come = |message: &Value| {
            message["subscription_id"] == "0" && message["rows"].to_string().contains(canary)
        };
        while !self.received.iter().any(has_come) {
            let message = self.client.next().await;
            self.record(message).await;
        }
        self.listen().await;
    }

    /// Asserts that nothing of the other user's was received: no text, no seq and no row count.
    fn check(&self, others: &BTreeSet<u64>) {
        let other = other_of(self.me);
        let canary = format!("CANARY-{other}");
        let bytes: Vec<String> = canary.bytes().map(|byte| byte.to_string()).collect();
        let mut own = 0;
        let mut re_executed = BTreeSet::new();
        for message in &self.received {
            let text = message.to_string();
            assert!(!text.contains(&canary), "{} hears {text}", self.me);
            assert!(!text.contains(&bytes.join(",")), "{} hears {text}", self.me);
            own += usize::from(text.contains(&format!("CANARY-{}", self.me)));
            // A re-executed query sends the seqs of its snapshots, and has those of rows only if it selects them.
            let id = message["subscription_id"].as_str();
            if message["limit"] == 10_000 {
                re_executed.insert(id);
            }
            let names: &[&str] = if re_executed.contains(&id) {
                &["version"]
            } else {
                &["_seq", "seq", "old_seq"]
            };
            let mut found = BTreeSet::new();
            row_seqs(message, names, &mut found);
            let leaked: Vec<&u64> = found.intersection(others).collect();
            assert!(
                leaked.is_empty(),
                "{} received seqs of {other}: {text}",
                self.me
            );
            if let Some(total) = message["total_rows"].as_u64() {
                assert!(total <= 5, "{} received a row count: {text}", self.me);
            }
        }
        assert!(own > 50, "{} received {own} messages of their own", self.me);
    }
}

/// Collects the seqs in the named fields. A snapshot's seq is excluded, because it belongs to the whole group and does
/// not reveal who wrote.
fn row_seqs(value: &Value, names: &[&str], found: &mut BTreeSet<u64>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if names.contains(&name.as_str()) {
                    let number = value
                        .as_u64()
                        .or_else(|| value.as_str().and_then(|text| text.parse().ok()));
                    found.extend(number);
                } else {
                    row_seqs(value, names, found);
                }
            }
        }
        Value::Array(items) => {
            for item in items {
                row_seqs(item, names, found);
            }
        }
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i8_subscriptions_of_every_form_send_each_user_only_their_own_rows() {
    let node = node().await;
    let mut all_seqs = [seqs(&node, "alice").await, seqs(&node, "bob").await];
    let mut listeners = Vec::new();
    for me in USERS {
        let other_seqs = &all_seqs[usize::from(me == "alice")];
        let seq = *other_seqs.first().unwrap();
        listeners.push(Listener::open(&node, me, seq).await);
    }
    for round in 0..3 {
        for (user, seqs) in USERS.into_iter().zip(&mut all_seqs) {
            seqs.extend(write(&node, user, round).await);
        }
    }
    for user in USERS {
        insert(&node, user, 99).await;
    }
    for listener in &mut listeners {
        let canary = format!("CANARY-{}-99", listener.me);
        listener.listen_until(&canary).await;
        listener.check(&all_seqs[usize::from(listener.me == "alice")]);
    }
    node.stop().await;
}

/// Subscription ids are scoped to their socket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_the_same_id_of_two_users_is_two_subscriptions() {
    let node = node().await;
    let mut alice = Client::open(&node, "alice").await;
    let mut bob = Client::open(&node, "bob").await;
    for client in [&mut alice, &mut bob] {
        client.subscribe("the id", "SELECT * FROM app.notes").await;
    }
    bob.unsubscribe("the id").await;
    bob.ping().await;
    insert(&node, "alice", 50).await;
    let change = alice.next_typed("the id", "change").await;
    assert_eq!(change["rows"][0]["body"], "CANARY-alice-50");
    bob.assert_quiet().await;
    node.stop().await;
}

/// Trying to kill another user's subscription does not reveal whether it exists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_other_users_subscriptions_cannot_be_seen_or_killed() {
    let node = node().await;
    let mut alice = Client::open(&node, "alice").await;
    alice.subscribe("s", "SELECT * FROM app.notes").await;
    let live = "SELECT live_id FROM system.live WHERE user_id = 'alice'";
    let rows = node.sql_ok("root", live).await["results"][0]["rows"].clone();
    let id = rows[0][0].as_str().unwrap();
    let mut responses = Vec::new();
    for target in [id, "no-such-id"] {
        let mut response = node
            .sql("bob", &format!("KILL LIVE QUERY '{target}'"))
            .await;
        response["took"] = json!(0);
        assert_eq!(response["status"], "error", "{response}");
        responses.push(response.to_string().replace(target, "{id}"));
    }
    assert_eq!(responses[0], responses[1]);
    let seen = node.sql_ok("bob", "SELECT * FROM system.live").await;
    assert_eq!(seen["results"][0]["rows"], json!([]));
    insert(&node, "alice", 50).await;
    alice.next_typed("s", "change").await;
    node.stop().await;
}

/// Subscriptions in which `{t}` is either a table hidden from the caller or a missing table with a name of the same
/// length.
const PROBES: &[&str] = &[
    "SELECT * FROM secret.{t}",
    "SELECT id FROM secret.{t} WHERE id = 1",
    "SELECT no_such_column FROM secret.{t}",
    "SELECT * FROM secret.{t} WHERE no_such_column = 1",
    "SELECT * FROM secret.{t} ORDER BY id LIMIT 1",
    "SELECT * FROM secret.{t} WHERE id = 'no number'",
    "SELECT count(*) FROM secret.{t}",
    "SELECT * FROM secret.{t} JOIN app.notes ON true",
    "SELECT * FROM app.notes WHERE id IN (SELECT id FROM secret.{t})",
    "SELECT * FROM secret.{t}; SELECT 1",
    "SUBSCRIBE TO secret.{t}",
    "SUBSCRIBE TO secret.{t} WHERE id = 1 OPTIONS (last_rows=1)",
    "SUBSCRIBE TO SELECT name FROM secret.{t}",
    "EXECUTE AS USER 'root' (SELECT * FROM secret.{t})",
    "INSERT INTO secret.{t} (id) VALUES (1)",
];

const HIDDEN: &str = "CREATE TABLE secret.hidden (id BIGINT PRIMARY KEY, name TEXT) WITH (TYPE='SHARED', ACCESS_LEVEL='PRIVATE')";

async fn check_probes(client: &mut Client, when: &str) {
    for probe in PROBES {
        for options in [
            json!(null),
            json!({}),
            json!({"from": 0}),
            json!({"last_rows": 0}),
        ] {
            let mut responses = Vec::new();
            for table in ["hidden", "absent"] {
                client
                    .request("probe", &probe.replace("{t}", table), options.clone())
                    .await;
                let mut error = client.error_of("probe").await;
                error["request_id"].take();
                let response = error.to_string();
                assert!(!response.contains("CANARY"), "{when}: {probe}: {response}");
                responses.push(response.replace(table, "{t}"));
            }
            assert_eq!(responses[0], responses[1], "{when}: {probe}");
        }
        let mut responses = Vec::new();
        for table in ["hidden", "absent"] {
            let mut response = client.query(&probe.replace("{t}", table)).await;
            response["took"] = json!(0);
            response["id"] = json!("");
            responses.push(response.to_string().replace(table, "{t}"));
        }
        assert_eq!(responses[0], responses[1], "{when}: {probe}");
    }
    client.assert_quiet().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_missing_and_forbidden_tables_get_identical_responses() {
    let node = node().await;
    node.sql_ok("root", "CREATE NAMESPACE secret").await;
    node.sql_ok("root", HIDDEN).await;
    node.sql_ok(
        "root",
        "INSERT INTO secret.hidden VALUES (1, 'CANARY-root-hidden')",
    )
    .await;
    let mut alice = Client::open(&node, "alice").await;
    check_probes(&mut alice, "at first").await;
    let mut root = Client::open(&node, "root").await;
    root.subscribe("s", "SELECT * FROM secret.hidden").await;
    check_probes(&mut alice, "while it is subscribed to").await;
    for sql in [
        "EXECUTE AS USER 'alice' (SELECT * FROM secret.hidden)",
        "EXECUTE AS USER 'alice' (SELECT * FROM app.notes)",
        "INSERT INTO secret.hidden VALUES (2, 'CANARY-root-hidden')",
    ] {
        node.sql("root", sql).await;
    }
    check_probes(&mut alice, "after somebody became alice").await;
    node.sql_ok("root", "DROP TABLE secret.hidden").await;
    check_probes(&mut alice, "while neither table exists").await;
    node.sql_ok("root", HIDDEN).await;
    check_probes(&mut alice, "after the table is re-created").await;
    node.stop().await;
}

/// Once a public table becomes private, it behaves like a table that never existed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i8_a_table_that_became_private_reveals_nothing() {
    let node = node().await;
    let open = HIDDEN.replace("PRIVATE", "PUBLIC");
    node.sql_ok("root", "CREATE NAMESPACE secret").await;
    node.sql_ok("root", &open).await;
    let mut alice = Client::open(&node, "alice").await;
    let load = alice.subscribe("s", "SELECT * FROM secret.hidden").await;
    node.sql_ok("root", "ALTER TABLE secret.hidden SET ACCESS LEVEL PRIVATE")
        .await;
    node.sql_ok(
        "root",
        "INSERT INTO secret.hidden VALUES (1, 'CANARY-root-hidden')",
    )
    .await;
    assert_eq!(alice.code_of("s").await, "UNAUTHORIZED");
    let from = load.last_seq();
    alice
        .request("s", "SELECT * FROM secret.hidden", json!({"from": from}))
        .await;
    assert_eq!(alice.code_of("s").await, "NOT_FOUND");
    check_probes(&mut alice, "after it was public").await;
    node.stop().await;
}
