//! One user's large requests wait or fail on every listener, while other users' requests keep working.

use futures::future::join_all;
use postgres_protocol::message::frontend;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::{metric, wait_for_metric};
use crate::harness::{PgClient, Protocol, TestNode};
use crate::ws::raw_client::{Frame, RawSocket, TEXT};
use crate::ws::test_client::{Client, CloseStatus};

const MEMORY: &str = "kalamdb_request_memory_bytes";

/// The size of a message that takes a user's whole share of the memory for input.
const MESSAGE_BYTES: usize = 512 << 10;

async fn start(wait_ms: &str) -> TestNode {
    let node = TestNode::start_with(&[
        ("KALAMDB_LIMITS_REQUEST_MEMORY_BYTES", "8388608"),
        ("KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS", wait_ms),
        ("KALAMDB_SERVER_BODY_TIMEOUT_MS", "600000"),
    ])
    .await;
    node.sql_ok("root", "CREATE TABLE t (id INT PRIMARY KEY)")
        .await;
    for user in ["alice", "bob"] {
        node.create_user(user, "user").await;
    }
    node
}

fn in_list(ids: usize) -> String {
    let ids = Vec::from_iter((0..ids).map(|id| id.to_string()));
    format!("SELECT id FROM t WHERE id IN ({})", ids.join(","))
}

/// Returns a cheap query that is padded with a comment.
fn padded(bytes: usize) -> String {
    format!("SELECT id /*{}*/ FROM t WHERE id = 1", "x".repeat(bytes))
}

/// Sends only the start of a large HTTP request.
async fn stall_http(node: &TestNode) -> TcpStream {
    let mut stream = TcpStream::connect(node.url().trim_start_matches("http://"))
        .await
        .unwrap();
    let (token, start) = (node.token("alice").await, " ".repeat(20_000));
    let request = format!(
        "POST /v1/api/sql HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nContent-Length: {MESSAGE_BYTES}\r\n\r\n{start}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Checks that an incomplete message holds its memory until its connection closes.
async fn check_held_by<T>(node: &TestNode, connection: T) {
    wait_for_metric(node, MEMORY, |bytes| bytes >= 2.0 * MESSAGE_BYTES as f64).await;
    node.sql_ok("bob", &padded(100_000)).await;
    node.sql_ok("alice", &padded(10_000)).await;
    drop(connection);
    wait_for_metric(node, MEMORY, |bytes| bytes == 0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn incomplete_messages_take_only_their_users_share() {
    let node = start("60000").await;
    check_held_by(&node, join_all((0..4).map(|_| stall_http(&node))).await).await;

    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    socket.authenticate(&node.token("alice").await).await;
    socket
        .send(&Frame::new(TEXT, vec![b' '; MESSAGE_BYTES]).bytes()[..20_000])
        .await;
    check_held_by(&node, socket).await;

    let mut client = PgClient::open(&node, "alice").await;
    frontend::query(&padded(MESSAGE_BYTES), &mut client.output).unwrap();
    client.output.truncate(20_000);
    client.start("").await;
    check_held_by(&node, client).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_request_fails_if_it_gets_no_memory_in_time() {
    let node = start("2000").await;
    let stalled = stall_http(&node).await;
    wait_for_metric(&node, MEMORY, |bytes| bytes > 0.0).await;
    let sql = padded(40_000);
    let (mut socket, mut postgres) = (
        Client::open(&node, "alice").await,
        PgClient::open(&node, "alice").await,
    );
    socket
        .send(json!({"type": "query", "id": "1", "sql": sql}))
        .await;
    postgres.start(&sql).await;

    let response = node.sql_response("alice", &json!({"sql": sql})).await;
    assert_eq!(
        response.status_and_code(),
        (429, "RATE_LIMIT_EXCEEDED".to_owned())
    );
    assert_eq!(response.header("retry-after"), Some("1"));
    assert_eq!(socket.read_until_closed().await.1, CloseStatus(Some(1013)));
    assert_eq!(postgres.exchange().await["error"]["sqlstate"], "53400");
    drop(stalled);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn concurrent_large_statements_take_turns() {
    let node = start("60000").await;
    // Each statement needs more than half of the budget.
    let sql = in_list(3_000);
    node.token("alice").await;
    let on_each_listener = |_| async {
        node.sql_ok("alice", &sql).await;
        assert_eq!(
            Client::open(&node, "alice").await.query(&sql).await["status"],
            "success"
        );
        for protocol in [Protocol::Simple, Protocol::Extended] {
            let response = PgClient::open(&node, "alice")
                .await
                .run(protocol, &sql, &[])
                .await;
            assert_eq!(response["status"], "success", "{response}");
        }
        node.sql_ok("bob", &in_list(300)).await;
    };
    join_all((0..4).map(on_each_listener)).await;
    wait_for_metric(&node, MEMORY, |bytes| bytes == 0.0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_request_that_needs_more_than_the_budget_is_rejected() {
    let node = start("60000").await;
    for body in [
        json!({"sql": in_list(10_000)}),
        json!({"sql": format!("SELECT{}1", " ".repeat(100_000))}),
        json!({"sql": "SELECT id FROM t WHERE id = ANY($1)", "params": [vec![1; 10_000]]}),
        json!({"sql": "SELECT $1", "params": [vec![json!({"a": 1}); 20_000]]}),
    ] {
        let error = node.post_sql("alice", &body).await["error"].take();
        assert_eq!(error["code"], "STATEMENT_TOO_LARGE");
        assert!(
            error["hint"]
                .as_str()
                .unwrap()
                .contains("limits.request_memory_bytes")
        );
    }
    assert_eq!(metric(&node, MEMORY).await, 0.0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prepared_statements_and_live_queries_count_across_connections() {
    let node = start("60000").await;
    let prepare = async |user: &str, bytes: usize| {
        let mut client = PgClient::open(&node, user).await;
        frontend::parse("named", &padded(bytes), [], &mut client.output).unwrap();
        let code = client.sync().await["error"]["sqlstate"].take();
        (client, code)
    };
    let (holder, code) = prepare("alice", 500_000).await;
    assert_eq!(code, json!(null));
    assert_eq!(prepare("alice", 300_000).await.1, "53400");
    assert_eq!(prepare("bob", 300_000).await.1, json!(null));
    let mut socket = Client::open(&node, "alice").await;
    socket.request("s", &padded(20_000), json!({})).await;
    assert_eq!(socket.code_of("s").await, "SUBSCRIPTION_LIMIT_EXCEEDED");

    drop(holder);
    wait_for_metric(&node, MEMORY, |bytes| bytes == 0.0).await;
    socket.subscribe("s", &padded(20_000)).await;
    assert_eq!(prepare("alice", 500_000).await.1, "53400");
    socket.unsubscribe("s").await;
    wait_for_metric(&node, MEMORY, |bytes| bytes == 0.0).await;
    node.stop().await;
}
