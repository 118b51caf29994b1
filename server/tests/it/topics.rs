//! Topics from the consumers' point of view. Behaviour that sequential statements can show is tested in
//! `tests/sql/topics`.

mod access_control;
mod backlog;
mod chaos;
mod consumer_groups;
mod failed_messages;
mod ordering_keys;
mod retention;
mod routes;
mod rust_client;
mod sources;
mod stale_acks;

use std::time::Duration;

use kalam_link::{Auth, Client, Event};
use serde_json::{Value, json};

use crate::harness::TestNode;

/// The polling interval for conditions.
const POLL: Duration = Duration::from_millis(10);

const SETUP: &str = "CREATE NAMESPACE ai;
    CREATE TABLE ai.notes (id INT PRIMARY KEY, body TEXT);
    CREATE TOPIC ai.news;
    ALTER TOPIC ai.news ADD SOURCE ai.notes ON INSERT;
    CREATE USER 'ann' WITH INTERNAL ROLE user;
    CREATE USER 'bob' WITH INTERNAL ROLE user";

/// Starts a server with [`SETUP`] and the service `bot`.
async fn start() -> TestNode {
    start_with(&[]).await
}

async fn start_with(settings: &[(&str, &str)]) -> TestNode {
    let node = TestNode::start_with(settings).await;
    node.create_user("bot", "service").await;
    node.sql_ok("root", SETUP).await;
    node
}

async fn run_as(node: &TestNode, user: &str, sql: &str) {
    let sql = format!("EXECUTE AS USER '{user}' ({sql})");
    node.sql_ok("root", &sql).await;
}

/// Inserts one note for each of the users in turn, with ids starting at `first`.
async fn write(node: &TestNode, first: u32, users: &[&str]) {
    for (id, user) in (first..).zip(users) {
        let sql = format!("INSERT INTO ai.notes VALUES ({id}, 'note of {user}')");
        run_as(node, user, &sql).await;
    }
}

/// Returns columns of `system.topics` for the group `g` of `ai.news`, or null if the group does not exist yet.
async fn group_columns(node: &TestNode, columns: &str) -> Value {
    let sql = format!(
        "SELECT {columns} FROM system.topics WHERE topic_id = 'ai.news' AND group_id = 'g'"
    );
    node.sql_ok("bot", &sql).await["results"][0]["rows"][0].clone()
}

async fn until_group_has(node: &TestNode, column: &str, value: u64) {
    while group_columns(node, column).await != json!([value.to_string()]) {
        tokio::time::sleep(POLL).await;
    }
}

/// Opens a socket as `bot`.
async fn connect(node: &TestNode) -> Client {
    let auth = Auth::jwt(node.token("bot").await);
    Client::connect(node.url(), auth).await.unwrap()
}

async fn events(client: &Client, sql: &str) -> Vec<Event> {
    let response = client.query_over_socket(sql, &[]).await.unwrap();
    Event::all_of(&response.results[0]).unwrap()
}

/// Consumes as the group `g` and returns the offsets of the delivered messages.
async fn consume_offsets(client: &Client, clauses: &str) -> Vec<u64> {
    let sql = format!("CONSUME FROM ai.news GROUP 'g' FROM EARLIEST {clauses}");
    let events = events(client, &sql).await;
    events.iter().map(|event| event.offset).collect()
}

/// Runs an ACK, NACK or KEEP for the group `g` and returns its `row_count`.
async fn report(client: &Client, verb: &str, rest: &str) -> u64 {
    let sql = format!("{verb} ai.news GROUP 'g' {rest}");
    client.query_over_socket(sql, &[]).await.unwrap().results[0].row_count
}

const NONE: [u64; 0] = [];
