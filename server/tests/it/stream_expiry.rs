//! Checks that no way of reading a STREAM table returns an expired row.

use serde_json::json;

use crate::harness::{TestNode, poll_pause};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_typing_event_is_seen_by_no_query() {
    let node = TestNode::start().await;
    let tables = "CREATE USER TABLE conversations (id BIGINT PRIMARY KEY);
        CREATE STREAM TABLE typing_events (
          id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), conversation_id BIGINT, user_id TEXT
        ) WITH (TTL_SECONDS=1);
        CREATE USER 'alice' WITH PASSWORD 'Wonderland-1865'";
    node.sql_ok("root", tables).await;
    let run = async |sql: &str| {
        let response = node
            .sql_with_password("alice", "Wonderland-1865", sql)
            .await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response["results"][0].clone()
    };
    run("INSERT INTO conversations VALUES (1)").await;
    run("INSERT INTO typing_events (conversation_id, user_id) VALUES (1, 'alice')").await;
    while run("SELECT count(*) FROM typing_events").await["rows"] != json!([["0"]]) {
        poll_pause().await;
    }
    for sql in [
        "SELECT * FROM typing_events",
        "SELECT * FROM typing_events WHERE user_id = 'alice'",
        "SELECT t.* FROM typing_events t JOIN conversations c ON c.id = t.conversation_id",
        "SELECT _seq FROM typing_events ORDER BY _seq DESC LIMIT 1",
        "DELETE FROM typing_events WHERE conversation_id = 1",
    ] {
        assert_eq!(run(sql).await["row_count"], 0, "{sql}");
    }
    node.stop().await;
}
