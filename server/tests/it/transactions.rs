//! Transactions that span requests on a WebSocket.

mod changes_while_open;
mod contention;
mod isolation_levels;
mod limits;
mod read_committed;
mod replay;
mod savepoints;

use serde_json::Value;

use crate::harness::{SqlSocket, TestNode};

/// Starts a server, and runs `setup` as root.
async fn start(setup: &str) -> TestNode {
    let node = TestNode::start().await;
    node.sql_ok("root", setup).await;
    node
}

/// Opens a socket as `user`, and begins a transaction at the default level, which is SERIALIZABLE.
async fn begin(node: &TestNode, user: &str) -> SqlSocket {
    let mut socket = SqlSocket::open(node, user).await;
    socket.ok("BEGIN").await;
    socket
}

/// Returns the committed rows of a query, as root.
async fn committed(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].take()
}
