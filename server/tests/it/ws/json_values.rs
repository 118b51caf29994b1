//! JSON values in live queries and in the parameters of a socket's messages.

use serde_json::json;
use tungstenite::Message;

use super::test_client::{Client, is_type};
use crate::harness::TestNode;

async fn start() -> (TestNode, Client) {
    let node = TestNode::start().await;
    let setup = r#"CREATE TABLE t (id INT PRIMARY KEY, j JSON); INSERT INTO t VALUES (1, '{"s":100}'), (2, '{"s":9}'), (3, '{"s":10}')"#;
    node.sql_ok("root", setup).await;
    let client = Client::open(&node, "root").await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parameter_that_cannot_be_decoded_fails_only_its_call() {
    let (node, mut client) = start().await;
    client.subscribe("other", "SELECT id FROM t").await;
    let deep = "[".repeat(128) + &"]".repeat(128);
    for text in [r#"["\ud83d"]"#, "[1e999]", deep.as_str()] {
        let fields = format!(r#""id":"bad","sql":"SELECT id FROM t WHERE j = $1","params":{text}"#);
        let subscribe = format!(r#"{{"type":"subscribe","subscription":{{{fields}}}}}"#);
        client.send_frame(Message::text(subscribe)).await;
        assert_eq!(client.code_of("bad").await, "INVALID_SQL");
        let query = format!(r#"{{"type":"query",{fields}}}"#);
        client.send_frame(Message::text(query)).await;
        let result = client
            .next_where(|message| is_type(message, "query_result"))
            .await;
        assert_eq!(result["error"]["code"], "INVALID_INPUT");
    }
    node.sql_ok("root", "INSERT INTO t (id) VALUES (4)").await;
    assert_eq!(client.changes("other", 1).await[0]["rows"][0]["id"], 4);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_query_reads_an_unpaired_surrogate() {
    let (node, mut client) = start().await;
    client
        .subscribe(
            "s",
            "SELECT id, j ->> 'p' AS p FROM t WHERE j ->> 'p' <> ''",
        )
        .await;
    node.sql_ok("root", r#"INSERT INTO t VALUES (4, '{"p":"\ud83d"}')"#)
        .await;
    assert_eq!(client.changes("s", 1).await[0]["rows"][0]["p"], "\u{fffd}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_query_compares_and_sorts_json_by_value() {
    let (node, mut client) = start().await;
    for (clauses, ids) in [
        ("WHERE j -> 's' > '9' ORDER BY id", json!([1, 3])),
        ("ORDER BY j LIMIT 2", json!([2, 3])),
        ("ORDER BY j -> 's'", json!([2, 3, 1])),
        ("ORDER BY coalesce(j -> 's', '0')", json!([2, 3, 1])),
    ] {
        let snapshot = client
            .subscribe(clauses, &format!("SELECT id FROM t {clauses}"))
            .await;
        assert_eq!(json!(snapshot.column("id")), ids, "{clauses}");
    }
    node.stop().await;
}
