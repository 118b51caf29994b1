//! The PostgreSQL listener. The SQL files and the isolation tests run through it too.

mod application_forms;
mod authentication;
mod calendar_range;
mod catalog;
mod checkpoints;
mod cluster;
mod copy;
mod default_table_type;
mod direct_rows;
mod error_fields;
mod formats;
mod import;
mod interruptions;
mod malformed_input;
mod migration_forms;
mod pg_dump;
mod policies;
mod row_locks;
mod schema_changes;
mod sessions;
mod settings;
mod statements;
mod templates;
mod text_search;
mod time_zones;
mod transactional_ddl;
mod transactions;

use serde_json::Value;

use crate::harness::{PgClient, TestNode};

const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, body TEXT)";

/// Starts a server, connects as root, and runs `setup`.
async fn start(setup: &str) -> (TestNode, PgClient) {
    let node = TestNode::start().await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok(setup).await;
    (node, client)
}

/// Connects tokio-postgres as root, or as a user that the harness has created.
async fn connect(node: &TestNode, user: &str) -> tokio_postgres::Client {
    let url = format!(
        "postgres://{user}:{}@{}/kalamdb",
        node.token(user).await,
        node.postgres_address()
    );
    let (client, connection) = tokio_postgres::connect(&url, tokio_postgres::NoTls)
        .await
        .unwrap();
    tokio::spawn(connection);
    client
}

/// Returns the committed ids of root in `t`.
async fn ids(node: &TestNode) -> Value {
    node.sql_ok("root", "SELECT id FROM t ORDER BY id").await["results"][0]["rows"].take()
}

/// Asserts that the server closes the connection with this SQLSTATE.
async fn assert_closed(client: &mut PgClient, code: &str) {
    let response = client.exchange().await;
    assert_eq!(response["error"]["sqlstate"], code, "{response}");
    assert!(response["transaction"].is_null(), "{response}");
}
