//! Minimal WebSocket framing for a loopback client, without fragmentation or extensions.

use crate::Failure;

pub const TEXT: u8 = 1;
pub const CLOSE: u8 = 8;
pub const PING: u8 = 9;
pub const PONG: u8 = 10;

/// The start of a `progress` message.
pub const PROGRESS: &[u8] = br#"{"type":"progress","#;
/// Builds an upgrade request for `/v1/ws` that requests deltas.
pub fn upgrade(authorization: &str) -> String {
    format!(
        "GET /v1/ws?deltas=true HTTP/1.1\r\n\
         Host: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nAuthorization: {authorization}\r\n\r\n"
    )
}

/// Returns whether a message carries neither rows nor a response.
pub fn is_bookkeeping(message: &[u8]) -> bool {
    message.starts_with(PROGRESS)
        || message.starts_with(br#"{"type":"commit","#)
        || message.starts_with(br#"{"type":"auth_expiring","#)
}

/// Returns the length of the upgrade response's header, once it is complete.
pub fn upgraded(received: &[u8]) -> Result<Option<usize>, Failure> {
    const END: &[u8; 4] = b"\r\n\r\n";
    let Some(end) = received.windows(END.len()).position(|four| four == END) else {
        return Ok(None);
    };
    if received.starts_with(b"HTTP/1.1 101") {
        Ok(Some(end + END.len()))
    } else {
        Err(format!(
            "the WebSocket upgrade failed: {}",
            String::from_utf8_lossy(received)
        )
        .into())
    }
}

/// The sender of a frame. Only a client masks its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Server,
}

impl Side {
    /// Appends a frame. A client's mask is all zeros, which leaves the payload unchanged.
    pub fn append(self, out: &mut Vec<u8>, opcode: u8, payload: &[u8]) {
        const FINAL: u8 = 0x80;
        let mask_bit = match self {
            Side::Client => 0x80,
            Side::Server => 0,
        };
        out.push(FINAL | opcode);
        match payload.len() {
            length @ 0..=125 => out.push(mask_bit | length as u8),
            length @ 126..=0xffff => {
                out.push(mask_bit | 126);
                out.extend_from_slice(&(length as u16).to_be_bytes());
            }
            length => {
                out.push(mask_bit | 127);
                out.extend_from_slice(&(length as u64).to_be_bytes());
            }
        }
        if self == Side::Client {
            out.extend_from_slice(&[0; 4]);
        }
        out.extend_from_slice(payload);
    }
}

/// A frame parsed from the start of a buffer.
#[derive(Clone, Copy, Debug)]
pub struct ParsedFrame<'a> {
    pub opcode: u8,
    pub payload: &'a [u8],
    /// Total size of the frame, including its header.
    pub bytes: usize,
}

/// Parses the first frame, once it is complete. A client's frame must have an all-zero mask.
pub fn first(received: &[u8]) -> Result<Option<ParsedFrame<'_>>, Failure> {
    let [first, second, rest @ ..] = received else {
        return Ok(None);
    };
    if first & 0xf0 != 0x80 {
        return Err(format!("unsupported fragment or extension in a frame: {first:#x}").into());
    }
    let extended = match second & 0x7f {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    let Some(extension) = rest.get(..extended) else {
        return Ok(None);
    };
    let length = match extended {
        0 => usize::from(second & 0x7f),
        _ => extension
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte)),
    };
    let mask = if second & 0x80 == 0 { 0 } else { 4 };
    let begin = 2 + extended + mask;
    let Some(payload) = received.get(begin..begin + length) else {
        return Ok(None);
    };
    Ok(Some(ParsedFrame {
        opcode: first & 0x0f,
        payload,
        bytes: begin + length,
    }))
}
