//! Tests of each rule of the WebSocket protocol.

mod bytes_as_base64;
mod changes;
mod cold_tier;
mod deltas;
mod encoding;
mod filters;
mod initial_snapshot;
mod limit_subscriptions;
mod login;
mod overload;
mod resume;
mod select_list;
mod sql_over_socket;
mod subscription_sql;
mod termination;
mod token_renewal;
mod upgrade;

use serde_json::{Value, json};

use super::{prepared, prepared_with};
use crate::harness::TestNode;

/// A shared table that every user can read.
const BOARD: &str = "CREATE TABLE app.board (id BIGINT PRIMARY KEY, body TEXT, n INT) WITH (TYPE='SHARED', ACCESS_LEVEL='PUBLIC')";
/// A USER table.
const NOTES: &str = "CREATE TABLE app.notes (id BIGINT PRIMARY KEY, body TEXT, n INT)";
/// A STREAM table whose rows expire after an hour.
const TYPING: &str = "CREATE TABLE app.typing (what TEXT) WITH (TYPE='STREAM', TTL_SECONDS=3600)";

/// Starts a server with [`BOARD`].
async fn board() -> TestNode {
    prepared(&[BOARD]).await
}

/// Inserts rows with these ids into the board. `n` equals the id.
async fn post(node: &TestNode, ids: impl IntoIterator<Item = u32>) {
    let rows: Vec<String> = ids
        .into_iter()
        .map(|id| format!("({id}, 'row {id}', {id})"))
        .collect();
    let sql = format!("INSERT INTO app.board VALUES {}", rows.join(", "));
    node.sql_ok("root", &sql).await;
}

async fn root(node: &TestNode, sql: &str) {
    node.sql_ok("root", sql).await;
}

/// Runs a SELECT as root and returns its rows.
async fn selected(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].clone()
}

/// Returns the sorted keys of a JSON object.
fn keys(object: &Value) -> Vec<&str> {
    let map = object
        .as_object()
        .unwrap_or_else(|| panic!("no object: {object}"));
    let mut names: Vec<&str> = map.keys().map(String::as_str).collect();
    names.sort_unstable();
    names
}

/// Encodes ids as BIGINT values appear in rows.
fn ids(ids: impl IntoIterator<Item = u32>) -> Vec<Value> {
    ids.into_iter().map(|id| json!(id.to_string())).collect()
}

/// Parses a row's `_seq`, which is a string.
fn seq(row: &Value) -> u64 {
    row["_seq"]
        .as_str()
        .unwrap_or_else(|| panic!("no _seq: {row}"))
        .parse()
        .unwrap()
}
