//! A client cannot keep its socket open after revocation by not reading.

use serde_json::{Value, json};

use super::{rows, socket, until};
use crate::harness::TestNode;

/// The number of 500 KB rows, enough to overflow the OS socket buffers.
const LARGE_ROWS: usize = 60;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn revocation_closes_an_unread_socket_without_sending_newer_rows() {
    let node = TestNode::start().await;
    let board =
        "CREATE SHARED TABLE board (id INT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL='PUBLIC')";
    node.sql_ok("root", board).await;
    node.create_user("ann", "user").await;
    let mut client = socket(&node, &node.token("ann").await).await;
    client.subscribe("s", "SELECT * FROM board").await;
    for id in 0..LARGE_ROWS {
        let insert = "INSERT INTO board VALUES ($1, $2)";
        let params = json!([id, "x".repeat(500_000)]);
        let response = node.sql_params("root", insert, params).await;
        assert_eq!(response["status"], "success", "{response}");
    }
    let drop = "DROP USER 'ann'; INSERT INTO board VALUES (-1, 'newer')";
    node.sql_ok("root", drop).await;
    let sessions = "SELECT count(*) FROM system.sessions";
    until(async || rows(&node, sessions).await == json!([["0"]])).await;
    let (messages, _) = client.read_until_closed().await;
    let is_newer = |message: &Value| message.to_string().contains("newer");
    assert!(!messages.iter().any(is_newer));
    node.stop().await;
}
