//! A low-level WebSocket client that can violate the protocol. It sends frames exactly as given, and validates only
//! what the server sends.

use std::time::Duration;

use kalam_link_core::codec::decode_server;
use kalam_link_core::message::{QueryResult, ServerMessage};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

pub const CONTINUATION: u8 = 0;
pub const TEXT: u8 = 1;
pub const BINARY: u8 = 2;
pub const CLOSE: u8 = 8;
pub const PING: u8 = 9;
pub const PONG: u8 = 10;

/// A generous timeout that turns a hang into a test failure.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// The `Sec-WebSocket-Key`: 16 arbitrary bytes in base64.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";

/// A client frame, which may be deliberately invalid.
#[derive(Clone, Debug)]
pub struct Frame {
    fin: bool,
    reserved: u8,
    opcode: u8,
    masked: bool,
    payload: Vec<u8>,
    declared: Option<u64>,
}

impl Frame {
    pub fn new(opcode: u8, payload: impl Into<Vec<u8>>) -> Self {
        Self {
            fin: true,
            reserved: 0,
            opcode,
            masked: true,
            payload: payload.into(),
            declared: None,
        }
    }

    pub fn close(code: u16, reason: impl AsRef<[u8]>) -> Self {
        let mut payload = code.to_be_bytes().to_vec();
        payload.extend_from_slice(reason.as_ref());
        Self::new(CLOSE, payload)
    }

    /// Clears the FIN bit, so that more fragments follow.
    pub fn more(mut self) -> Self {
        self.fin = false;
        self
    }

    /// Sets the three reserved bits.
    pub fn reserved(mut self, bits: u8) -> Self {
        self.reserved = bits;
        self
    }

    pub fn unmasked(mut self) -> Self {
        self.masked = false;
        self
    }

    /// Declares this payload length, regardless of the actual payload.
    pub fn declared(mut self, bytes: u64) -> Self {
        self.declared = Some(bytes);
        self
    }

    pub fn bytes(&self) -> Vec<u8> {
        const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
        let mut bytes = vec![u8::from(self.fin) << 7 | self.reserved << 4 | self.opcode];
        let mask_bit = u8::from(self.masked) << 7;
        let length = self.declared.unwrap_or(self.payload.len() as u64);
        match length {
            0..=125 => bytes.push(mask_bit | u8::try_from(length).unwrap()),
            126..=0xffff => {
                bytes.push(mask_bit | 126);
                bytes.extend_from_slice(&u16::try_from(length).unwrap().to_be_bytes());
            }
            _ => {
                bytes.push(mask_bit | 127);
                bytes.extend_from_slice(&length.to_be_bytes());
            }
        }
        if self.masked {
            bytes.extend_from_slice(&MASK);
            let masked = self.payload.iter().zip(MASK.iter().cycle());
            bytes.extend(masked.map(|(byte, mask)| byte ^ mask));
        } else {
            bytes.extend_from_slice(&self.payload);
        }
        bytes
    }
}

/// Splits a message into frames with at most `size` bytes of payload.
pub fn fragments(opcode: u8, payload: &[u8], size: usize) -> Vec<Frame> {
    let mut frames: Vec<Frame> = payload
        .chunks(size)
        .map(|chunk| Frame::new(CONTINUATION, chunk).more())
        .collect();
    frames[0].opcode = opcode;
    frames.last_mut().unwrap().fin = true;
    frames
}

/// A message, control frame or disconnect from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    Text(String),
    Ping(Vec<u8>),
    Pong(Vec<u8>),
    /// A close frame with its code, if it has one.
    Close(Option<u16>),
    /// The connection has closed.
    End,
}

impl Received {
    /// Decodes the message in a data frame.
    pub fn message(&self) -> Option<Value> {
        match self {
            Self::Text(text) => Some(serde_json::from_str(text).unwrap()),
            _ => None,
        }
    }
}

/// The HTTP response to a rejected upgrade.
#[derive(Debug)]
pub struct RejectedUpgrade {
    pub status: u16,
    pub head: String,
}

/// A TCP connection that reads and writes raw WebSocket frames.
pub struct RawSocket {
    stream: TcpStream,
    received: Vec<u8>,
    /// The opcode and payload of a partly received message.
    partial_message: Option<(u8, Vec<u8>)>,
    /// The status line and headers of the upgrade response.
    pub head: String,
}

impl RawSocket {
    /// Upgrades a connection to `url`. `path` begins with `/v1/ws`.
    pub async fn open(
        url: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, RejectedUpgrade> {
        let address = url.trim_start_matches("http://");
        let mut request = format!(
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n"
        );
        for (name, value) in headers {
            request.push_str(&format!("{name}: {value}\r\n"));
        }
        request.push_str("\r\n");
        let mut socket = Self::request(url, request.as_bytes()).await;
        let status: u16 = socket.head.split(' ').nth(1).unwrap().parse().unwrap();
        if status != 101 {
            let head = std::mem::take(&mut socket.head);
            return Err(RejectedUpgrade { status, head });
        }
        let accepted = format!(
            "sec-websocket-accept: {}",
            derive_accept_key(KEY.as_bytes())
        );
        assert!(
            socket
                .head
                .to_lowercase()
                .contains(&accepted.to_lowercase()),
            "{}",
            socket.head
        );
        Ok(socket)
    }

    /// Sends a raw HTTP request, and reads the status line and headers of the response.
    pub async fn request(url: &str, request: &[u8]) -> Self {
        let address = url.trim_start_matches("http://");
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut socket = Self {
            stream,
            received: Vec::new(),
            partial_message: None,
            head: String::new(),
        };
        socket.send(request).await;
        loop {
            if let Some(at) = position(&socket.received, b"\r\n\r\n") {
                let rest = socket.received.split_off(at + 4);
                let head = std::mem::replace(&mut socket.received, rest);
                socket.head = String::from_utf8(head).unwrap();
                return socket;
            }
            let more = socket.fill().await;
            assert!(more, "no response to the upgrade");
        }
    }

    /// Sends `authenticate`.
    pub async fn authenticate(&mut self, token: &str) {
        let message = json!({"type": "authenticate", "method": "jwt", "token": token});
        self.send_frame(&Frame::new(TEXT, message.to_string()))
            .await;
        let response = loop {
            match self.next().await {
                Received::Ping(_) => {}
                response => break response,
            }
        };
        let message = response.message().unwrap_or_else(|| panic!("{response:?}"));
        assert_eq!(message["type"], "auth_success", "{message}");
    }

    /// Sends raw bytes. Write errors are ignored, because the server may close early and the test checks what it sent.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = tokio::time::timeout(HANG_TIMEOUT, self.stream.write_all(bytes))
            .await
            .expect("the server reads the bytes in time");
    }

    pub async fn send_frame(&mut self, frame: &Frame) {
        self.send(&frame.bytes()).await;
    }

    pub async fn send_message(&mut self, message: &Value) {
        self.send_frame(&Frame::new(TEXT, message.to_string()))
            .await;
    }

    /// Sends the bytes in separate writes of `size` bytes.
    pub async fn send_in_chunks(&mut self, bytes: &[u8], size: usize) {
        for chop in bytes.chunks(size) {
            self.send(chop).await;
            tokio::task::yield_now().await;
        }
    }

    /// Returns the next message or control frame.
    pub async fn next(&mut self) -> Received {
        loop {
            while let Some((fin, opcode, payload)) = self.take_frame() {
                if let Some(received) = self.accept(fin, opcode, payload) {
                    return received;
                }
            }
            if !self.fill().await {
                return Received::End;
            }
        }
    }

    /// Returns everything received until the connection closes.
    pub async fn rest(&mut self) -> Vec<Received> {
        let mut all = Vec::new();
        loop {
            match self.next().await {
                Received::End => return all,
                received => all.push(received),
            }
        }
    }

    fn accept(&mut self, fin: bool, opcode: u8, payload: Vec<u8>) -> Option<Received> {
        match opcode {
            CLOSE | PING | PONG => {
                assert!(fin && payload.len() <= 125, "a control frame is small");
                Some(control(opcode, payload))
            }
            TEXT | BINARY => {
                assert!(self.partial_message.is_none(), "a message inside another");
                if fin {
                    return Some(data(opcode, payload));
                }
                self.partial_message = Some((opcode, payload));
                None
            }
            CONTINUATION => {
                let (_, buffered) = self
                    .partial_message
                    .as_mut()
                    .expect("a continuation frame follows a fragment");
                buffered.extend_from_slice(&payload);
                if !fin {
                    return None;
                }
                self.partial_message
                    .take()
                    .map(|(opcode, all)| data(opcode, all))
            }
            opcode => panic!("the server sent opcode {opcode}"),
        }
    }

    /// Takes the next frame from the buffer, if it is complete.
    fn take_frame(&mut self) -> Option<(bool, u8, Vec<u8>)> {
        let [first, second, ..] = *self.received.as_slice() else {
            return None;
        };
        assert_eq!(first & 0x70, 0, "reserved bits from the server");
        assert_eq!(second & 0x80, 0, "a mask from the server");
        let (length, header) = match second & 0x7f {
            126 => (u64::from(u16::from_be_bytes(self.header_bytes()?)), 4),
            127 => (u64::from_be_bytes(self.header_bytes()?), 10),
            length => (u64::from(length), 2),
        };
        let end = header + usize::try_from(length).unwrap();
        if self.received.len() < end {
            return None;
        }
        let rest = self.received.split_off(end);
        let frame = std::mem::replace(&mut self.received, rest);
        Some((first & 0x80 != 0, first & 0x0f, frame[header..].to_vec()))
    }

    fn header_bytes<const N: usize>(&self) -> Option<[u8; N]> {
        self.received.get(2..2 + N)?.try_into().ok()
    }

    /// Reads more input. Returns false at the end of the stream.
    async fn fill(&mut self) -> bool {
        let read = tokio::time::timeout(HANG_TIMEOUT, self.stream.read_buf(&mut self.received))
            .await
            .expect("the server sends data or closes the connection in time");
        matches!(read, Ok(read) if read > 0)
    }
}

fn position(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes
        .windows(wanted.len())
        .position(|window| window == wanted)
}

fn control(opcode: u8, payload: Vec<u8>) -> Received {
    match (opcode, payload.as_slice()) {
        (PING, _) => Received::Ping(payload),
        (PONG, _) => Received::Pong(payload),
        (_, []) => Received::Close(None),
        (_, [high, low, reason @ ..]) => {
            assert!(std::str::from_utf8(reason).is_ok(), "{reason:?}");
            Received::Close(Some(u16::from_be_bytes([*high, *low])))
        }
        (_, [_]) => panic!("half a close code"),
    }
}

fn data(opcode: u8, payload: Vec<u8>) -> Received {
    assert_eq!(opcode, TEXT, "the server sent a binary message");
    Received::Text(String::from_utf8(payload).unwrap())
}

/// Asserts that a message is one that this server version may send, with no extra fields.
pub fn assert_known(message: &Value) {
    // Decoding a delta requires the connection's earlier deltas, so `protocol::deltas` checks the values.
    if message["type"] == "delta" {
        let known = [
            "type",
            "subscription_id",
            "slot",
            "seq",
            "old",
            "set",
            "append",
            "more",
        ];
        let mut fields = message.as_object().unwrap().keys();
        assert!(
            fields.all(|field| known.contains(&field.as_str())),
            "{message}"
        );
        return;
    }
    let frame = message.to_string();
    let typed = decode_server(&frame).unwrap_or_else(|error| panic!("{error}: {message}"));
    let written = match &typed {
        ServerMessage::QueryResult(reply) => {
            let result: QueryResult = serde_json::from_str(reply.text.as_str()).unwrap();
            let mut written = serde_json::to_value(result).unwrap();
            written["type"] = "query_result".into();
            written
        }
        ServerMessage::PartialChange(change) => {
            let mut written = serde_json::to_value(ServerMessage::Change(change.clone())).unwrap();
            written["more"] = true.into();
            written
        }
        typed => serde_json::to_value(typed).unwrap(),
    };
    assert_eq!(&written, message, "{typed:?}");
}
