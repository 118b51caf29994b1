//! Autobahn sections 1 to 4: frame sizes, pings and pongs, reserved bits and opcodes. Also covers unmasked frames,
//! which Autobahn cannot send.

use super::{Case, ExpectedClose, PING_JSON, PROTOCOL_ERROR, padded_ping, run};
use crate::harness::TestNode;
use crate::ws::raw_client::{BINARY, CLOSE, Frame, PING, PONG, RawSocket, Received, TEXT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_1_framing() {
    let mut cases = Vec::new();
    let empty = Frame::new(TEXT, "");
    // An empty frame is valid, but it is not a protocol message.
    cases.push(Case::new("1.1.1").frame(&empty).ends(PROTOCOL_ERROR));
    for (number, size) in (2..).zip([125, 126, 127, 128, 65_535, 65_536]) {
        cases.push(Case::new(format!("1.1.{number}")).ping(size));
    }
    for chop in [997, 1_000, 32_768] {
        let case = Case::new(format!("1.1.8 in chops of {chop}"));
        cases.push(case.ping(65_536).in_chunks(chop));
    }
    cases.push(Case::new("1.1 byte by byte").ping(300).in_chunks(1));
    println!("{} cases", run(cases).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_2_pings_and_pongs() {
    let binary = [0x00, 0xff, 0xfe, 0xfd, 0xfc, 0xfb, 0x00, 0xff];
    let ping = |payload: &[u8]| Frame::new(PING, payload);
    let ping_case =
        |number: &str, payload: &[u8]| Case::new(number).frame(&ping(payload)).pong(payload);
    let mut cases = vec![
        ping_case("2.1", b""),
        ping_case("2.2", b"Hello, world!"),
        ping_case("2.3", &binary),
        ping_case("2.4", &[0xfe; 125]),
        Case::new("2.5")
            .frame(&ping(&[0xfe; 126]))
            .ends(PROTOCOL_ERROR),
        ping_case("2.6", &[0xfe; 125]).in_chunks(1),
        Case::new("2.7").frame(&Frame::new(PONG, "")),
        Case::new("2.8").frame(&Frame::new(PONG, "unsolicited pong payload")),
        Case::new("2.9")
            .frame(&Frame::new(PONG, "unsolicited pong payload"))
            .frame(&ping(b"ping payload"))
            .pong("ping payload"),
    ];
    let ten = (0..10).fold(Case::new("2.10"), |case, n| {
        let payload = format!("payload-{n}");
        case.frame(&ping(payload.as_bytes())).pong(payload)
    });
    for way in ten.in_each_way() {
        cases.push(way);
    }
    println!("{} cases", run(cases).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_3_reserved_bits() {
    let wrong = |opcode: u8, bits: u8| Frame::new(opcode, PING_JSON).reserved(bits);
    let then_ping = |case: Case, bits: u8| {
        case.ping(100)
            .frame(&wrong(TEXT, bits))
            .frame(&Frame::new(PING, ""))
            .ends(PROTOCOL_ERROR)
    };
    let mut cases = Vec::new();
    for bits in 1..=7 {
        let failing =
            |number: &str| Case::new(format!("{number} bits {bits}")).ends(PROTOCOL_ERROR);
        cases.extend([
            failing("3.1").frame(&wrong(TEXT, bits)),
            then_ping(failing("3.2"), bits).in_one_write(),
            then_ping(failing("3.3"), bits),
            then_ping(failing("3.4"), bits).in_chunks(1),
            failing("3.5").frame(&wrong(BINARY, bits)),
            failing("3.6").frame(&wrong(PING, bits)),
            failing("3.7").frame(&Frame::close(1000, "").reserved(bits)),
        ]);
    }
    println!("{} cases", run(cases).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_4_reserved_opcodes() {
    let mut cases = Vec::new();
    for (section, opcodes) in [("4.1", 3..=7), ("4.2", 11..=15)] {
        for opcode in opcodes {
            let case = |number: u8, frame: &Frame| {
                Case::new(format!("{section}.{number} opcode {opcode}"))
                    .ends(PROTOCOL_ERROR)
                    .frame(frame)
            };
            let (empty, full) = (Frame::new(opcode, ""), Frame::new(opcode, PING_JSON));
            let after_a_ping = |number: u8, frame: &Frame| {
                Case::new(format!("{section}.{number} opcode {opcode}"))
                    .ping(100)
                    .frame(frame)
                    .frame(&Frame::new(PING, ""))
                    .ends(PROTOCOL_ERROR)
            };
            cases.extend([
                case(1, &empty),
                case(2, &full),
                after_a_ping(3, &empty),
                after_a_ping(4, &full).in_one_write(),
                after_a_ping(5, &full).in_chunks(1),
            ]);
        }
    }
    println!("{} cases", run(cases).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unmasked_frames_are_rejected() {
    let cases = [TEXT, BINARY, PING, PONG, CLOSE].map(|opcode| {
        Case::new(format!("opcode {opcode} without a mask"))
            .frame(&Frame::new(opcode, "").unmasked())
            .ends(PROTOCOL_ERROR)
    });
    run(cases.into()).await;
    let message = Case::new("a message without a mask")
        .frame(&Frame::new(TEXT, PING_JSON).unmasked())
        .ends(PROTOCOL_ERROR);
    run(vec![message]).await;
}

/// A payload length has at most 63 bits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_of_an_impossible_length_are_rejected() {
    let cases = [1 << 63, u64::MAX, i64::MAX.unsigned_abs()].map(|bytes| {
        Case::new(format!("a frame of {bytes} bytes"))
            .frame(&Frame::new(TEXT, "{").declared(bytes))
            .ends(ExpectedClose::Failed(&[1002, 1009]))
    });
    run(cases.into()).await;
}

/// Autobahn sections 12 and 13. The server negotiates no extension.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_12_extensions_are_declined() {
    let node = TestNode::start().await;
    for offer in [
        "permessage-deflate",
        "permessage-deflate; client_max_window_bits; server_no_context_takeover",
        "x-webkit-deflate-frame, permessage-bzip2",
    ] {
        let offers = [("Sec-WebSocket-Extensions", offer)];
        let mut socket = RawSocket::open(&node.url(), "/v1/ws", &offers)
            .await
            .unwrap();
        let head = socket.head.to_lowercase();
        assert!(!head.contains("sec-websocket-extensions"), "{head}");
        socket.authenticate(&node.token("root").await).await;
        socket.send_frame(&Frame::new(TEXT, PING_JSON)).await;
        assert_eq!(
            socket.next().await,
            Received::Text(r#"{"type":"pong"}"#.to_owned())
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binary_messages_are_rejected() {
    let node = TestNode::start().await;
    for payload in [padded_ping(15), vec![0xc1], Vec::new()] {
        let mut socket = RawSocket::open(&node.url(), "/v1/ws", &[]).await.unwrap();
        socket.authenticate(&node.token("root").await).await;
        socket.send_frame(&Frame::new(BINARY, payload)).await;
        let response = socket.next().await.message().unwrap();
        assert_eq!(response["type"], "error", "{response}");
        assert_eq!(response["code"], "UNSUPPORTED_DATA", "{response}");
        assert_eq!(response["subscription_id"], "protocol", "{response}");
    }
    node.stop().await;
}
