//! Per-socket limits, and the detection of unresponsive clients.

use serde_json::{Value, json};

use super::{BOARD, board, ids, post, prepared_with};
use crate::harness::{TestNode, eventually, poll_pause};
use crate::ws::raw_client::{CONTINUATION, Frame, PING, PONG, RawSocket, Received, TEXT};
use crate::ws::test_client::Client;
use crate::ws::wait_for_metric;

const ALL: &str = "SELECT * FROM app.board";

async fn check_subscriptions_max(node: &TestNode, max: usize) {
    let mut client = Client::open(node, "root").await;
    for n in 0..max {
        client.subscribe(&n.to_string(), ALL).await;
    }
    client.request("one more", ALL, json!({})).await;
    assert_eq!(
        client.code_of("one more").await,
        "SUBSCRIPTION_LIMIT_EXCEEDED"
    );
    client
        .subscribe("0", "SELECT * FROM app.board WHERE id > 0")
        .await;
    client.unsubscribe("1").await;
    client.subscribe("one more", ALL).await;
    client.request("1", ALL, json!({})).await;
    assert_eq!(client.code_of("1").await, "SUBSCRIPTION_LIMIT_EXCEEDED");
    // The limit applies per socket, and the existing subscriptions continue.
    let mut other = Client::open(node, "root").await;
    other.subscribe("1", ALL).await;
    post(node, [1]).await;
    for n in 2..max {
        let change = client.next_typed(&n.to_string(), "change").await;
        assert_eq!(change["rows"][0]["id"], "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_is_limited_to_a_hundred_subscriptions() {
    let node = board().await;
    check_subscriptions_max(&node, 100).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_subscriptions_is_a_setting() {
    let settings = [("KALAMDB_WEBSOCKET_SUBSCRIPTIONS_MAX", "3")];
    let node = prepared_with(&settings, &[BOARD]).await;
    check_subscriptions_max(&node, 3).await;
    node.stop().await;
}

/// A rejected subscription frees its slot for another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_subscriptions_do_not_count() {
    let settings = [("KALAMDB_WEBSOCKET_SUBSCRIPTIONS_MAX", "2")];
    let node = prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    for n in 0..10 {
        let id = n.to_string();
        client
            .request(&id, "SELECT * FROM app.absent", json!({}))
            .await;
        assert_eq!(client.code_of(&id).await, "NOT_FOUND");
        client.subscribe("s", ALL).await;
    }
    client.subscribe("another", ALL).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceeding_the_message_rate_returns_an_error() {
    let settings = [
        ("KALAMDB_SERVER_HOST", "0.0.0.0"),
        ("KALAMDB_WEBSOCKET_MESSAGES_PER_SECOND", "5"),
    ];
    let node = prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    for _ in 0..100 {
        client.send(json!({"type": "ping"})).await;
    }
    let error = loop {
        let message = client.next().await;
        if message["type"] != "pong" {
            break message;
        }
    };
    assert_eq!(error["type"], "error", "{error}");
    assert_eq!(error["code"], "RATE_LIMIT_EXCEEDED", "{error}");
    assert_eq!(error["subscription_id"], "rate_limit", "{error}");
    let mut other = Client::open(&node, "root").await;
    other.subscribe("s", ALL).await;
    node.stop().await;
}

/// A message that has an id is rejected under that id, and the rest of the socket is unaffected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limited_message_is_rejected_under_its_own_id() {
    let settings = [
        ("KALAMDB_SERVER_HOST", "0.0.0.0"),
        ("KALAMDB_WEBSOCKET_MESSAGES_PER_SECOND", "5"),
    ];
    let node = prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("s", ALL).await;
    for n in 0..100 {
        let id = n.to_string();
        client
            .send(json!({"type": "query", "id": id, "sql": "SELECT 1"}))
            .await;
        client.request(&id, ALL, json!({"last_rows": 0})).await;
    }
    let (mut responses, mut rejected) = (0, Vec::new());
    while responses < 200 {
        let message = client.next().await;
        match message["type"].as_str().unwrap() {
            "query_result" if message["status"] == "error" => {
                rejected.push(message["error"]["code"].clone());
            }
            "error" => {
                assert_ne!(message["subscription_id"], "rate_limit");
                rejected.push(message["code"].clone());
            }
            "query_result" | "subscription_ack" => {}
            _ => panic!("{message}"),
        }
        responses += 1;
    }
    assert!(!rejected.is_empty());
    assert!(rejected.iter().all(|code| code == "RATE_LIMIT_EXCEEDED"));
    post(&node, [1]).await;
    let change = client.next_typed("s", "change").await;
    assert_eq!(change["rows"][0]["id"], "1");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_not_counted_on_a_loopback_address() {
    let settings = [("KALAMDB_WEBSOCKET_MESSAGES_PER_SECOND", "5")];
    let node = prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    for _ in 0..100 {
        client.send(json!({"type": "ping"})).await;
    }
    for _ in 0..100 {
        assert_eq!(client.next().await["type"], "pong");
    }
    node.stop().await;
}

/// A 1 MB text frame is handled like any other. The size of its SQL is subject to the statement limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_subscription_gets_a_response() {
    let node = board().await;
    post(&node, [1]).await;
    let mut client = Client::open(&node, "root").await;
    let sql = format!("{ALL} WHERE body <> '{}'", "x".repeat(900_000));
    client.request("s", &sql, json!({})).await;
    let first = client.next_of("s").await;
    if first["type"] == "subscription_ack" {
        let batch = client.next_typed("s", "initial_data_batch").await;
        assert_eq!(batch["rows"][0]["id"], ids([1])[0]);
    } else {
        assert_eq!(first["type"], "error", "{first}");
    }
    client.assert_quiet().await;
    node.stop().await;
}

/// A socket counts as a connection until it closes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sockets_take_up_connections() {
    // A short idle timeout closes the HTTP client's leftover connection, so that the sockets get both slots.
    let settings = [
        ("KALAMDB_SERVER_CONNECTIONS_MAX", "2"),
        ("KALAMDB_SERVER_HEADER_TIMEOUT_MS", "500"),
    ];
    let node = TestNode::start_with(&settings).await;
    let token = node.token("root").await;
    let first = authenticated_by(&node, &token).await;
    // The count includes the connection that requests the metric.
    for (name, expected) in [("kalamdb_connections", 2.0), ("kalamdb_sockets", 1.0)] {
        wait_for_metric(&node, name, |value| value == expected).await;
    }
    let mut second = authenticated_by(&node, &token).await;
    let url = node.url();
    let third = tokio::spawn(async move { RawSocket::open(&url, "/v1/ws", &[]).await });
    second.send_frame(&Frame::new(PING, "")).await;
    assert_eq!(second.next().await, Received::Pong(Vec::new()));
    assert!(
        !third.is_finished(),
        "the third connection waits for a free slot"
    );
    drop(first);
    let third = third.await.unwrap();
    assert!(third.is_ok(), "{:?}", third.err());
    drop((second, third));
    for (name, expected) in [("kalamdb_connections", 1.0), ("kalamdb_sockets", 0.0)] {
        wait_for_metric(&node, name, |value| value == expected).await;
    }
    node.stop().await;
}

async fn authenticated(node: &TestNode) -> RawSocket {
    authenticated_by(node, &node.token("root").await).await
}

async fn authenticated_by(node: &TestNode, token: &str) -> RawSocket {
    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    socket.authenticate(token).await;
    socket
}

fn quick_pings() -> [(&'static str, &'static str); 2] {
    [
        ("KALAMDB_WEBSOCKET_PING_AFTER_MS", "50"),
        ("KALAMDB_WEBSOCKET_PING_TIMEOUT_MS", "200"),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_peer_is_closed() {
    let node = TestNode::start_with(&quick_pings()).await;
    let mut socket = authenticated(&node).await;
    let all = socket.rest().await;
    assert!(matches!(all[0], Received::Ping(_)), "{all:?}");
    let messages: Vec<Value> = all.iter().filter_map(Received::message).collect();
    assert!(
        messages.iter().all(|message| message["type"] == "error"),
        "{messages:?}"
    );
    node.stop().await;
}

/// While the server cannot send, it does not read either, so the lack of input does not mean that the peer is dead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i7_a_peer_that_does_not_read_for_a_while_is_not_closed() {
    use std::time::{Duration, Instant};
    // 20 MB, which is more than the OS socket buffers hold.
    const RESPONSES: usize = 400;
    // Longer than the ping timeout, which in turn is long enough for a slow machine to respond to the later pings.
    const SILENCE: Duration = Duration::from_secs(4);
    let settings = [
        ("KALAMDB_WEBSOCKET_PING_AFTER_MS", "50"),
        ("KALAMDB_WEBSOCKET_PING_TIMEOUT_MS", "3000"),
    ];
    let node = TestNode::start_with(&settings).await;
    let mut socket = authenticated(&node).await;
    let query = json!({"type": "query", "id": "q", "sql": "SELECT repeat('x', 50000)"});
    for _ in 0..RESPONSES {
        socket.send_message(&query).await;
    }
    let started = Instant::now();
    while started.elapsed() < SILENCE {
        poll_pause().await;
        node.sql_ok("root", "SELECT 1").await;
    }
    let mut responses = 0;
    while responses < RESPONSES {
        let received = socket.next().await;
        if let Some(message) = received.message() {
            assert_eq!(message["type"], "query_result", "{message}");
            responses += 1;
        } else {
            assert!(matches!(received, Received::Ping(_)), "{received:?}");
            socket.send_frame(&Frame::new(PONG, "")).await;
        }
    }
    node.stop().await;
}

/// A pong, a ping and a message fragment each show that the peer is alive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_frame_counts_as_activity() {
    let settings = [
        ("KALAMDB_WEBSOCKET_PING_AFTER_MS", "20"),
        // Long enough that a slow machine does not look like a dead peer.
        ("KALAMDB_WEBSOCKET_PING_TIMEOUT_MS", "20000"),
    ];
    let node = TestNode::start_with(&settings).await;
    let mut socket = authenticated(&node).await;
    let part = Frame::new(CONTINUATION, " ").more();
    let started = Frame::new(TEXT, r#"{"type":"#).more();
    let signs = [
        vec![Frame::new(PONG, ""); 5],
        vec![Frame::new(PING, ""); 5],
        vec![started],
        vec![part; 5],
    ];
    for sign in signs.concat() {
        loop {
            match socket.next().await {
                Received::Ping(_) => break,
                Received::Pong(_) => {}
                received => panic!("{received:?} before {sign:?}"),
            }
        }
        socket.send_frame(&sign).await;
    }
    socket
        .send_frame(&Frame::new(CONTINUATION, r#""ping"}"#))
        .await;
    let last = loop {
        match socket.next().await {
            Received::Ping(_) => {}
            received => break received,
        }
    };
    assert_eq!(last.message().unwrap()["type"], "pong");
    node.stop().await;
}

/// An ordinary client, whose library responds to pings automatically.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_that_responds_to_pings_receives_changes() {
    let settings = [
        ("KALAMDB_WEBSOCKET_PING_AFTER_MS", "10"),
        ("KALAMDB_WEBSOCKET_PING_TIMEOUT_MS", "5000"),
    ];
    let node = prepared_with(&settings, &[BOARD]).await;
    let mut client = Client::open(&node, "root").await;
    client.subscribe("s", ALL).await;
    let reading = client.changes("s", 30);
    let writing = async {
        for id in 1..=30 {
            post(&node, [id]).await;
        }
    };
    let (changes, ()) = tokio::join!(reading, writing);
    assert_eq!(changes.len(), 30);
    node.stop().await;
}

/// Responses that a client does not read use server memory, which is bounded. Other clients keep working.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_are_bounded() {
    const LARGE: &str = "SELECT repeat('x', 1000000)";
    const QUERIES: usize = 60;
    let settings = [("KALAMDB_LIMITS_UNSENT_ANSWERS_BYTES", "8000000")];
    let node = prepared_with(&settings, &[]).await;
    let large_query_succeeds = async || {
        let response = node.sql("root", LARGE).await;
        let code = &response["error"]["code"];
        assert!(code.is_null() || code == "RESULT_TOO_LARGE", "{code}");
        code.is_null()
    };
    // The kernel's buffers can take responses after the last query was rejected. That leaves room in the budget for
    // good, so the attempt is repeated.
    let responded = eventually("a full budget", async || {
        let mut lazy = Client::open(&node, "root").await;
        // The server stops reading a socket whose first response is not read, so a later query might never run.
        let query = |id: usize| json!({"type": "query", "id": id.to_string(), "sql": LARGE});
        lazy.send_together((0..QUERIES).map(query)).await;
        let mut probes = 0;
        while probes < QUERIES && large_query_succeeds().await {
            probes += 1;
        }
        node.sql_ok("root", "SELECT repeat('x', 10000)").await;
        let mut responded = 0;
        for _ in 0..QUERIES {
            let response = lazy.next_where(|it| it["type"] == "query_result").await;
            match response["error"]["code"].as_str() {
                None => responded += 1,
                Some(code) => assert_eq!(code, "RESULT_TOO_LARGE"),
            }
        }
        (probes < QUERIES).then_some(responded)
    })
    .await;
    assert!((6..QUERIES).contains(&responded), "{responded}");
    while !large_query_succeeds().await {}
    node.stop().await;
}
