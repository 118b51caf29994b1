//! Messages that the server cannot decode, or decodes only in part.

use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

use super::board;
use crate::ws::test_client::{Client, CloseStatus};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undecodable_frame_closes_the_socket() {
    let node = board().await;
    for frame in [
        Message::text(""),
        Message::text("{"),
        Message::text("SELECT 1"),
        Message::text(r#"{"type":"ping"}}"#),
        Message::text("[".repeat(100_000)),
        Message::text(r#"{"type":"ping","x":"\ud800"}"#),
        Message::text("\u{feff}{\"type\":\"ping\"}"),
    ] {
        let mut client = Client::open(&node, "root").await;
        client.send_frame(frame.clone()).await;
        let (messages, ending) = client.read_until_closed().await;
        assert_eq!(ending, CloseStatus(Some(1002)), "{frame:?}");
        for message in messages {
            assert_eq!(message["type"], "error", "{frame:?}: {message}");
            assert_eq!(message["code"], "PROTOCOL", "{frame:?}: {message}");
            assert_eq!(
                message["subscription_id"], "protocol",
                "{frame:?}: {message}"
            );
        }
    }
    node.stop().await;
}

/// Well-formed JSON that is not a protocol message gets an error. The server may or may not close the
/// socket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_message_gets_a_protocol_error() {
    let node = board().await;
    for message in [
        json!(null),
        json!(1),
        json!("ping"),
        json!([]),
        json!({}),
        json!({"type": null}),
        json!({"type": "no_such_type"}),
        json!({"type": "PING"}),
        json!({"type": "auth_success"}),
        json!({"type": "subscribe"}),
        json!({"type": "subscribe", "subscription": null}),
        json!({"type": "subscribe", "subscription": {"id": 1, "sql": "SELECT 1"}}),
        json!({"type": "subscribe", "subscription": {"id": "s"}}),
        json!({"type": "subscribe", "subscription": {"id": "s", "sql": "x", "options": {"last_rows": -1}}}),
        json!({"type": "subscribe", "subscription": {"id": "s", "sql": "x", "options": {"batch_size": "1"}}}),
        json!({"type": "next_batch"}),
        json!({"type": "unsubscribe", "subscription_id": null}),
        json!({"type": "query", "id": "q"}),
        json!({"type": "authenticate"}),
        json!({"type": "authenticate", "method": "oauth"}),
    ] {
        let mut client = Client::open(&node, "root").await;
        client.send_unchecked(message.clone()).await;
        client.send(json!({"type": "ping"})).await;
        let first = match client.receive().await {
            Ok(first) => first,
            Err(ending) => {
                assert_eq!(ending, CloseStatus(Some(1002)), "{message}");
                continue;
            }
        };
        assert_eq!(first["type"], "error", "{message}: {first}");
        assert_eq!(first["code"], "PROTOCOL", "{message}: {first}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_fields_are_skipped() {
    let node = board().await;
    let mut client = Client::open(&node, "root").await;
    client
        .send_unchecked(json!({"type": "ping", "new": {"deep": [1, {"x": null}]}}))
        .await;
    assert_eq!(client.next().await["type"], "pong");
    let subscription =
        json!({"id": "s", "sql": "SELECT * FROM app.board", "options": {"new": 1}, "new": "x"});
    client
        .send_unchecked(json!({"type": "subscribe", "subscription": subscription, "new": []}))
        .await;
    client.load("s").await;
    node.stop().await;
}
