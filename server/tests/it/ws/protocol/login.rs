//! Socket authentication, by message or on the upgrade request.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{BOARD, board, keys, prepared_with};
use crate::harness::{ROOT_PASSWORD, TestNode, USER_PASSWORD};
use crate::ws::raw_client::{Frame, PING, RawSocket, Received, TEXT};
use crate::ws::test_client::{Client, CloseStatus, is_type};

fn protocol() -> Value {
    json!({"serialization": "json", "compression": "none", "features": ["resync", "auth_expiring", "pong", "seq", "commits"]})
}

async fn basic(node: &TestNode, user: &str, password: &str) -> (Client, Value) {
    let mut client = Client::connect(&node.url(), "", None).await;
    let message =
        json!({"type": "authenticate", "method": "basic", "username": user, "password": password});
    client.send(message).await;
    let response = client.receive().await.unwrap();
    (client, response)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_authenticates_in_band() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    for (user, password, role) in [
        ("root", ROOT_PASSWORD, "system"),
        ("alice", USER_PASSWORD, "user"),
    ] {
        let (mut client, response) = basic(&node, user, password).await;
        let expected = json!({"type": "auth_success", "user_id": user, "user": user, "role": role, "protocol": protocol(), "sync": true});
        assert_eq!(response, expected);
        let response = client.query("SELECT CURRENT_USER()").await;
        assert_eq!(response["results"][0]["rows"], json!([[user]]));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_protocol_is_the_same_whatever_is_requested() {
    let node = TestNode::start().await;
    let requested =
        json!({"serialization": "msgpack", "compression": "gzip", "features": ["pong"]});
    let mut client = Client::connect(&node.url(), "", None).await;
    let token = node.token("root").await;
    let message = json!({"type": "authenticate", "method": "jwt", "token": token, "protocol": requested, "new": 1});
    client.send_unchecked(message).await;
    let response = client.next().await;
    assert_eq!(response["type"], "auth_success", "{response}");
    assert_eq!(response["protocol"], protocol());
    client.assert_quiet().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_on_the_upgrade_gets_auth_success_without_a_message() {
    let node = board().await;
    let token = node.token("root").await;
    for query in ["", "?serialization=msgpack&compression=gzip&features=pong"] {
        let mut client = Client::connect(&node.url(), query, Some(&token)).await;
        let response = client.receive().await.unwrap();
        assert_eq!(response["type"], "auth_success", "{query}");
        assert_eq!(response["user"], "root", "{query}");
        assert_eq!(response["protocol"], protocol(), "{query}");
    }
    node.stop().await;
}

/// The response is identical for every cause, so it does not reveal whether the account exists.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_credentials_close_the_socket() {
    let node = TestNode::start().await;
    node.create_user("alice", "user").await;
    let mut responses = Vec::new();
    for (user, password) in [
        ("alice", "wrong-password"),
        ("nobody", "wrong-password"),
        ("", ""),
        ("root", USER_PASSWORD),
    ] {
        let (mut client, response) = basic(&node, user, password).await;
        assert_eq!(keys(&response), ["message", "type"], "{user}");
        assert_eq!(response["type"], "auth_error", "{user}");
        responses.push(response.to_string());
        let (messages, ending) = client.read_until_closed().await;
        assert_eq!(messages, Vec::<Value>::new());
        assert!(ending.0.is_some(), "with a close frame");
    }
    responses.dedup();
    assert_eq!(responses.len(), 1, "{responses:?}");
    let (_, refresh) = refresh_token(&node).await;
    for token in ["", "abc", "a.b.c", refresh.as_str()] {
        let mut client = Client::connect(&node.url(), "", None).await;
        client
            .send(json!({"type": "authenticate", "method": "jwt", "token": token}))
            .await;
        let (messages, ending) = client.read_until_closed().await;
        assert_eq!(messages.len(), 1, "{messages:?}");
        assert_eq!(messages[0]["type"], "auth_error");
        assert!(ending.0.is_some());
    }
    node.stop().await;
}

async fn refresh_token(node: &TestNode) -> (String, String) {
    let response: Value = node
        .post("/v1/api/auth/login")
        .json(&json!({"user": "root", "password": ROOT_PASSWORD}))
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    let text = |name: &str| response[name].as_str().unwrap().to_owned();
    (text("access_token"), text("refresh_token"))
}

/// The rejection is either an HTTP error before the upgrade or an `auth_error` after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_token_on_the_upgrade_is_rejected() {
    let node = TestNode::start().await;
    for value in ["Bearer abc", "Bearer ", "Bearer", "Digest x"] {
        let headers = [("Authorization", value)];
        match RawSocket::open(&node.url(), "/v1/ws", &headers).await {
            Err(rejected) => assert_eq!(rejected.status, 401, "{value}: {}", rejected.head),
            Ok(mut socket) => {
                let all = socket.rest().await;
                let message = all[0].message().unwrap();
                assert_eq!(message["type"], "auth_error", "{value}: {message}");
            }
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_hits_the_authentication_timeout() {
    let node = TestNode::start_with(&[("KALAMDB_WEBSOCKET_AUTH_TIMEOUT_MS", "50")]).await;
    let mut client = Client::connect(&node.url(), "", None).await;
    let (messages, ending) = client.read_until_closed().await;
    let expected = json!({"type": "auth_error", "message": "Authentication timeout"});
    assert_eq!(messages, [expected]);
    assert!(ending.0.is_some(), "with a close frame");
    node.stop().await;
}

/// Control frames do not extend the authentication timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pings_do_not_count_as_authentication() {
    let node = TestNode::start_with(&[("KALAMDB_WEBSOCKET_AUTH_TIMEOUT_MS", "200")]).await;
    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    let error = loop {
        socket.send_frame(&Frame::new(PING, "x")).await;
        match socket.next().await {
            Received::Pong(_) => {}
            received => break received,
        }
    };
    assert_eq!(error.message().unwrap()["type"], "auth_error");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_authenticated_socket_has_no_authentication_timeout() {
    const TIMEOUT: Duration = Duration::from_millis(100);
    let node = TestNode::start_with(&[("KALAMDB_WEBSOCKET_AUTH_TIMEOUT_MS", "100")]).await;
    let token = node.token("root").await;
    let mut client = Client::connect(&node.url(), "", Some(&token)).await;
    assert_eq!(client.next().await["type"], "auth_success");
    let started = Instant::now();
    while started.elapsed() < 3 * TIMEOUT {
        client.assert_quiet().await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_requests_are_rejected() {
    let node = board().await;
    for message in [
        json!({"type": "subscribe", "subscription": {"id": "s", "sql": "SELECT * FROM app.board"}}),
        json!({"type": "query", "id": "q", "sql": "SELECT 1"}),
        json!({"type": "next_batch", "subscription_id": "s"}),
        json!({"type": "unsubscribe", "subscription_id": "s"}),
        json!({"type": "ping"}),
    ] {
        let mut client = Client::connect(&node.url(), "", None).await;
        client.send(message.clone()).await;
        let response = client.next().await;
        assert_eq!(
            keys(&response),
            ["code", "message", "subscription_id", "type"],
            "{message}"
        );
        assert_eq!(response["type"], "error", "{message}: {response}");
        assert_eq!(response["code"], "AUTH_REQUIRED", "{message}: {response}");
        assert!(
            response["subscription_id"].is_string(),
            "{message}: {response}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unauthenticated_messages_are_limited_to_sixteen_kilobytes() {
    let node = TestNode::start().await;
    let token = node.token("root").await;
    let message = |bytes: usize| {
        let mut text = json!({"type": "authenticate", "method": "jwt", "token": token}).to_string();
        text.push_str(&" ".repeat(bytes - text.len()));
        Frame::new(TEXT, text)
    };
    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    socket.send_frame(&message(16_384)).await;
    let response = socket.next().await.message().unwrap();
    assert_eq!(response["type"], "auth_success", "as large as allowed");
    // An authenticated client may send more.
    let mut text = r#"{"type":"ping"}"#.to_owned();
    text.push_str(&" ".repeat(500_000));
    socket.send_frame(&Frame::new(TEXT, text)).await;
    socket
        .send_message(&json!({"type": "query", "id": "1", "sql": "SELECT 1"}))
        .await;
    for expected in ["pong", "query_result"] {
        assert_eq!(socket.next().await.message().unwrap()["type"], expected);
    }

    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    socket.send_frame(&message(16_385)).await;
    let all = socket.rest().await;
    let last = all.last().unwrap();
    assert_eq!(*last, Received::Close(Some(1009)), "{all:?}");
    let codes: Vec<Value> = all
        .iter()
        .filter_map(Received::message)
        .map(|message| message["code"].clone())
        .collect();
    assert_eq!(codes, ["MESSAGE_TOO_LARGE"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_cannot_switch_accounts() {
    let node = board().await;
    node.create_user("alice", "user").await;
    let mut client = Client::open(&node, "alice").await;
    client.subscribe("s", "SELECT * FROM app.board").await;
    let again = node.token("alice").await;
    client.authenticate(&again).await;
    client.assert_quiet().await;
    let other = node.token("root").await;
    client
        .send(json!({"type": "authenticate", "method": "jwt", "token": other}))
        .await;
    let (messages, CloseStatus(code)) = client.read_until_closed().await;
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(is_type(&messages[0], "auth_error"), "{messages:?}");
    assert!(code.is_some());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_account_can_have_many_sockets() {
    let node = prepared_with(&[], &[BOARD]).await;
    let mut clients = Vec::new();
    for _ in 0..20 {
        let mut client = Client::open(&node, "root").await;
        client
            .subscribe("the same id", "SELECT * FROM app.board")
            .await;
        clients.push(client);
    }
    super::post(&node, [1]).await;
    for client in &mut clients {
        let change = client.next_typed("the same id", "change").await;
        assert_eq!(change["rows"][0]["id"], "1");
    }
    node.stop().await;
}
