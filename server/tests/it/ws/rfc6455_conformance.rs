//! RFC 6455 conformance, following the cases and numbering of the Autobahn test suite.
//!
//! Autobahn expects an echo server. These tests instead send a padded `ping` message and expect a `pong` message.

mod closing;
mod fragments;
mod framing;
mod limits;
mod utf8;

use std::fmt::Write as _;

use futures::StreamExt as _;
use serde_json::Value;

use super::raw_client::{Frame, RawSocket, Received, TEXT, assert_known};
use crate::harness::TestNode;

/// The number of cases that run concurrently.
const PARALLEL: usize = 8;

/// The smallest `ping` message in JSON.
const PING_JSON: &str = r#"{"type":"ping"}"#;

/// Builds a `ping` message of `size` bytes.
fn padded_ping(size: usize) -> Vec<u8> {
    let mut text = PING_JSON.as_bytes().to_vec();
    text.resize(size, b' ');
    text
}

/// The expected end of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedClose {
    /// The client closes the socket normally, with no error.
    Normal,
    /// The server closes with one of these codes, unless the socket is already closed.
    Failed(&'static [u16]),
    /// The client has sent a close frame, and the server replies with this code.
    Closed(Option<u16>),
}

const PROTOCOL_ERROR: ExpectedClose = ExpectedClose::Failed(&[1002]);
const INVALID_UTF8: ExpectedClose = ExpectedClose::Failed(&[1007]);

/// A test case: the frames to send and the expected response.
#[derive(Clone, Debug)]
struct Case {
    number: String,
    sent: Vec<Sent>,
    /// The number of `ping` messages that get a response.
    responses: usize,
    /// The expected payloads of the pong frames, in order.
    pongs: Vec<Vec<u8>>,
    end: ExpectedClose,
}

#[derive(Clone, Debug)]
struct Sent {
    bytes: Vec<u8>,
    /// The number of bytes per write.
    chunk_bytes: usize,
}

impl Case {
    fn new(number: impl Into<String>) -> Self {
        Self {
            number: number.into(),
            sent: Vec::new(),
            responses: 0,
            pongs: Vec::new(),
            end: ExpectedClose::Normal,
        }
    }

    /// Sends a frame in a separate write.
    fn frame(mut self, frame: &Frame) -> Self {
        let bytes = frame.bytes();
        let chunk_bytes = bytes.len();
        self.sent.push(Sent { bytes, chunk_bytes });
        self
    }

    fn frames<'a>(self, frames: impl IntoIterator<Item = &'a Frame>) -> Self {
        frames.into_iter().fold(self, Self::frame)
    }

    /// Sends a `ping` message in one frame, and expects a response.
    fn ping(mut self, size: usize) -> Self {
        let frame = Frame::new(TEXT, padded_ping(size));
        self.responses += 1;
        self.frame(&frame)
    }

    /// Sends all frames in a single write.
    fn in_one_write(mut self) -> Self {
        let bytes: Vec<u8> = self.sent.drain(..).flat_map(|sent| sent.bytes).collect();
        self.sent = vec![Sent {
            chunk_bytes: bytes.len(),
            bytes,
        }];
        self
    }

    /// Sends all frames in writes of `size` bytes.
    fn in_chunks(mut self, size: usize) -> Self {
        self = self.in_one_write();
        self.sent[0].chunk_bytes = size;
        self
    }

    fn responses(mut self, count: usize) -> Self {
        self.responses = count;
        self
    }

    fn pong(mut self, payload: impl Into<Vec<u8>>) -> Self {
        self.pongs.push(payload.into());
        self
    }

    fn ends(mut self, end: ExpectedClose) -> Self {
        self.end = end;
        self
    }

    /// Returns variants of the case that are sent frame by frame, in one write, and byte by byte.
    fn in_each_way(self) -> Vec<Self> {
        let way = |case: Self, way: &str| Self {
            number: format!("{} {way}", self.number),
            ..case
        };
        vec![
            way(self.clone(), "frame by frame"),
            way(self.clone().in_one_write(), "in one write"),
            way(self.clone().in_chunks(1), "byte by byte"),
        ]
    }

    async fn run(&self, url: &str, token: &str) {
        let mut socket = RawSocket::open(url, "/v1/ws", &[]).await.unwrap();
        socket.authenticate(token).await;
        for sent in &self.sent {
            socket.send_in_chunks(&sent.bytes, sent.chunk_bytes).await;
        }
        if self.end == ExpectedClose::Normal {
            socket.send_frame(&Frame::close(1000, "")).await;
        }
        let mut actual = ReceivedFrames::default();
        for received in socket.rest().await {
            actual.add(&received, &self.number);
        }
        self.check(&actual);
    }

    fn check(&self, actual: &ReceivedFrames) {
        let number = &self.number;
        assert_eq!(
            actual.responses, self.responses,
            "{number}: responses: {actual:?}"
        );
        assert_eq!(actual.pongs, self.pongs, "{number}: pongs");
        let failed = matches!(self.end, ExpectedClose::Failed(_));
        assert!(failed || actual.errors.is_empty(), "{number}: {actual:?}");
        match (self.end, actual.closed.as_slice()) {
            (ExpectedClose::Normal, [Some(1000)]) => {}
            (ExpectedClose::Failed(codes), [Some(code)]) => {
                assert!(codes.contains(code), "{number}: closed with {code}");
            }
            (ExpectedClose::Closed(code), [closed]) => assert_eq!(*closed, code, "{number}"),
            (end, closed) => panic!("{number}: {closed:?} instead of {end:?}: {actual:?}"),
        }
    }
}

/// The received frames, grouped by kind because control frames may overtake messages.
#[derive(Debug, Default)]
struct ReceivedFrames {
    responses: usize,
    pongs: Vec<Vec<u8>>,
    errors: Vec<Value>,
    /// The codes of the close frames.
    closed: Vec<Option<u16>>,
}

impl ReceivedFrames {
    fn add(&mut self, received: &Received, number: &str) {
        if let Some(message) = received.message() {
            assert_known(&message);
            assert!(
                self.closed.is_empty(),
                "{number}: {message} after the close"
            );
            match message["type"].as_str() {
                Some("pong") => self.responses += 1,
                Some("error") => self.errors.push(message),
                _ => panic!("{number}: {message}"),
            }
            return;
        }
        match received {
            Received::Pong(payload) => self.pongs.push(payload.clone()),
            Received::Close(code) => self.closed.push(*code),
            received => panic!("{number}: {received:?}"),
        }
    }
}

/// Runs the cases against a new server, and returns their number.
async fn run(cases: Vec<Case>) -> usize {
    let node = TestNode::start().await;
    let (url, token) = (node.url(), node.token("root").await);
    futures::stream::iter(&cases)
        .for_each_concurrent(PARALLEL, |case| case.run(&url, &token))
        .await;
    node.sql_ok("root", "SELECT 1").await;
    node.stop().await;
    cases.len()
}

/// Formats bytes as hexadecimal.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
