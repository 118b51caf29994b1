//! Cancellation, timeouts, KILL SESSION, disconnects and shutdown.

use postgres_protocol::message::frontend;
use serde_json::json;

use super::{TABLE, assert_closed, ids, start};
use crate::harness::{FULL_DRAIN, PgClient, TestNode, eventually};

const ENDLESS: &str = "SELECT max(value % 7)::INT FROM generate_series(1, 1000000000000)";

pub(super) async fn cancel(node: &TestNode, (pid, secret): (i32, i32)) {
    let mut request = PgClient::connect(node.postgres_address()).await;
    frontend::cancel_request(pid, secret, &mut request.output);
    request.exchange().await;
}

async fn wait_for_queries(node: &TestNode, count: u64) {
    let sql = "SELECT (count(*) - 1)::INT FROM system.queries";
    eventually("the running queries", async || {
        (node.sql_ok("root", sql).await["results"][0]["rows"][0][0] == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cancel_request_or_a_disconnect_stops_a_query() {
    let (node, mut client) = start(TABLE).await;
    client.start(&format!("INSERT INTO t (id) {ENDLESS}")).await;
    cancel(&node, (client.key.0, !client.key.1)).await;
    wait_for_queries(&node, 1).await;
    cancel(&node, client.key).await;
    assert_eq!(
        client.exchange().await["error"]["message"],
        "canceling statement due to user request"
    );
    wait_for_queries(&node, 0).await;

    cancel(&node, client.key).await;
    assert_eq!(client.ok("SELECT * FROM t").await, json!([]));
    client.start(ENDLESS).await;
    wait_for_queries(&node, 1).await;
    drop(client);
    wait_for_queries(&node, 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_write_that_reports_a_cancellation_has_not_committed() {
    let (node, mut client) = start(TABLE).await;
    let mut acknowledged = Vec::new();
    for id in 0..200 {
        let source = if id % 2 == 0 {
            format!("VALUES ({id})")
        } else {
            format!("SELECT {id}")
        };
        client.start(&format!("INSERT INTO t (id) {source}")).await;
        cancel(&node, client.key).await;
        if client.exchange().await["status"] == "success" {
            acknowledged.push([id]);
        }
    }
    assert_eq!(ids(&node).await, json!(acknowledged));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_timeouts_of_a_connection_apply() {
    let (node, mut client) = start("SET statement_timeout = 50").await;
    assert_eq!(
        client.sql(ENDLESS).await["error"]["message"],
        "canceling statement due to statement timeout"
    );
    client
        .ok("SET idle_in_transaction_session_timeout = '50ms'; BEGIN")
        .await;
    assert_closed(&mut client, "25P03").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn kill_session_and_a_shutdown_close_the_connection() {
    let node = TestNode::start_with(&[FULL_DRAIN]).await;
    let mut client = PgClient::open(&node, "root").await;
    client.ok(TABLE).await;
    let session = client
        .ok("SELECT session_id FROM system.sessions WHERE transport = 'postgres'")
        .await;
    client.start(ENDLESS).await;
    let mut other = PgClient::open(&node, "root").await;
    other
        .ok(&format!(
            "KILL SESSION '{}'",
            session[0][0].as_str().unwrap()
        ))
        .await;
    assert_closed(&mut client, "57P01").await;
    node.stop().await;
    assert_closed(&mut other, "57P01").await;
}
