//! Autobahn section 9: large messages, many messages and many fragments. The server accepts at most 1 MB per message.

use super::{Case, ExpectedClose, PING_JSON, padded_ping, run};
use crate::harness::TestNode;
use crate::ws::raw_client::{CONTINUATION, Frame, PING, RawSocket, Received, TEXT, fragments};

const MESSAGE_BYTES_MAX: usize = 1_048_576;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn autobahn_9_large_messages() {
    let mut cases = Vec::new();
    for size in [65_536, 262_144, MESSAGE_BYTES_MAX] {
        cases.push(Case::new(format!("9.1 {size} bytes")).ping(size));
    }
    let whole = padded_ping(MESSAGE_BYTES_MAX);
    for size in [64, 256, 1_024, 4_096, 16_384, 65_536, 262_144] {
        let frames = fragments(TEXT, &whole, size);
        let case = Case::new(format!("9.3 in frames of {size}"));
        cases.push(case.frames(&frames).in_one_write().responses(1));
    }
    for size in [64, 128, 256, 512, 1_024, 2_048] {
        let case = Case::new(format!("9.5 in chops of {size}"));
        cases.push(case.ping(MESSAGE_BYTES_MAX).in_chunks(size));
    }
    for size in [16, 64, 256, 1_024, 4_096, 16_384] {
        let case = Case::new(format!("9.7 1,000 messages of {size}"));
        cases.push((0..1_000).fold(case, |case, _| case.ping(size)));
    }
    println!("{} cases", run(cases).await);
}

/// Each message waits for the response to the previous one, as on a slow link.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_9_messages_one_after_another() {
    let node = TestNode::start().await;
    let mut socket = authenticated(&node).await;
    for n in 0..1_000 {
        let size = PING_JSON.len() + n * 7 % 5_000;
        socket
            .send_frame(&Frame::new(TEXT, padded_ping(size)))
            .await;
        assert_eq!(socket.next().await, pong(), "{n}");
    }
    node.stop().await;
}

/// Sends one fragment per round trip, using pings to wait for each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_9_messages_over_many_round_trips() {
    let node = TestNode::start().await;
    let mut socket = authenticated(&node).await;
    let frames = fragments(TEXT, &padded_ping(20_000), 97);
    let (last, before) = frames.split_last().unwrap();
    for (n, frame) in before.iter().enumerate() {
        socket.send_frame(frame).await;
        let payload = n.to_string().into_bytes();
        socket
            .send_frame(&Frame::new(PING, payload.as_slice()))
            .await;
        assert_eq!(socket.next().await, Received::Pong(payload));
    }
    socket.send_frame(last).await;
    assert_eq!(socket.next().await, pong());
    node.stop().await;
}

async fn authenticated(node: &TestNode) -> RawSocket {
    let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
    socket.authenticate(&node.token("root").await).await;
    socket
}

fn pong() -> Received {
    Received::Text(r#"{"type":"pong"}"#.to_owned())
}

/// The data that would exceed the limit is not sent, because unread data could reset the connection and lose the
/// response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_9_messages_over_the_limit_are_rejected() {
    const TOO_LARGE: ExpectedClose = ExpectedClose::Failed(&[1009]);
    let mut cases = Vec::new();
    for bytes in [MESSAGE_BYTES_MAX + 1, 4 << 20, 8 << 20, 16 << 20, 1 << 40] {
        let frame = Frame::new(TEXT, "").declared(bytes as u64);
        let case = Case::new(format!("9 {bytes} bytes"));
        cases.push(case.frame(&frame).ends(TOO_LARGE));
    }
    for size in [1_024, 65_536, MESSAGE_BYTES_MAX] {
        let mut frames = fragments(TEXT, &padded_ping(MESSAGE_BYTES_MAX), size);
        let last = frames.pop().unwrap().more();
        let one_more = Frame::new(CONTINUATION, "x");
        let case = Case::new(format!("9 too large in frames of {size}"));
        cases.push(
            case.frames(&frames)
                .frames([&last, &one_more])
                .in_one_write()
                .ends(TOO_LARGE),
        );
    }
    println!("{} cases", run(cases).await);
}

/// An `error` message gives the details that the close frame cannot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_over_the_limit_gets_an_error_message() {
    let node = TestNode::start_with(&[("KALAMDB_WEBSOCKET_MESSAGE_BYTES_MAX", "100000")]).await;
    let mut socket = authenticated(&node).await;
    socket
        .send_frame(&Frame::new(TEXT, padded_ping(100_000)))
        .await;
    assert_eq!(socket.next().await, pong(), "as large as allowed");
    let frame = Frame::new(TEXT, "").declared(100_001);
    socket.send_frame(&frame).await;
    let error = socket.next().await.message().unwrap();
    assert_eq!(error["type"], "error", "{error}");
    assert_eq!(error["code"], "MESSAGE_TOO_LARGE", "{error}");
    assert_eq!(error["subscription_id"], "protocol", "{error}");
    assert_eq!(socket.next().await, Received::Close(Some(1009)));
    assert_eq!(socket.next().await, Received::End);
    node.stop().await;
}
