//! Server-side WebSocket framing (RFC 6455), without I/O.
//!
//! Header parsing and close codes come from tungstenite, but buffering does not. A tungstenite connection keeps buffers
//! as large as the largest message it has ever handled, which is too costly for thousands of idle sockets.

use std::io::Cursor;

use kalam_link_core::codec::Frame;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

/// Maximum length of an unmasked frame header, as a server sends it.
pub(super) const HEADER_BYTES_MAX: usize = 10;

/// Maximum payload length of a control frame.
const CONTROL_BYTES_MAX: usize = 125;

/// The buffer space reserved for one read.
const READ_BYTES: usize = 8 * 1024;

/// The close codes that the server uses when it initiates a close.
pub(super) mod close {
    pub(in crate::ws) const GOING_AWAY: u16 = 1_001;
    pub(in crate::ws) const PROTOCOL: u16 = 1_002;
    pub(in crate::ws) const NOT_UTF8: u16 = 1_007;
    pub(in crate::ws) const TOO_LARGE: u16 = 1_009;
    pub(in crate::ws) const INTERNAL: u16 = 1_011;
    pub(in crate::ws) const TRY_AGAIN: u16 = 1_013;
}

/// A complete message or control frame from the client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    Message(Frame),
    /// A binary message, which the protocol has no use for.
    Binary,
    Ping(Vec<u8>),
    Pong,
    Close(Option<u16>),
}

/// A protocol violation, after which nothing more can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    TooLarge,
    NotUtf8,
    Protocol(&'static str),
}

impl Violation {
    pub(super) fn close_code(self) -> u16 {
        match self {
            Self::TooLarge => close::TOO_LARGE,
            Self::NotUtf8 => close::NOT_UTF8,
            Self::Protocol(_) => close::PROTOCOL,
        }
    }

    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::TooLarge => "the message is too large",
            Self::NotUtf8 => "the text is not UTF-8",
            Self::Protocol(reason) => reason,
        }
    }
}

/// An incremental parser that assembles messages from bytes. It holds no memory between messages.
#[derive(Default)]
pub(super) struct Reader {
    /// The buffered input. The first `taken` bytes have been consumed.
    input: Vec<u8>,
    taken: usize,
    frame: Option<PartialFrame>,
    message: Option<PartialMessage>,
}

/// A frame whose header has been parsed and whose payload is still being read.
struct PartialFrame {
    opcode: OpCode,
    is_final: bool,
    mask: [u8; 4],
    /// The number of payload bytes consumed so far. `remaining` counts the rest.
    taken: usize,
    remaining: usize,
}

/// A message that has been received in part.
struct PartialMessage {
    is_text: bool,
    bytes: Vec<u8>,
}

impl Reader {
    /// Returns the input buffer, with spare capacity for the next read.
    pub(super) fn read_buffer(&mut self) -> &mut Vec<u8> {
        self.input.reserve(READ_BYTES);
        &mut self.input
    }

    /// Returns the input that follows the last message.
    pub(super) fn unparsed(&self) -> &[u8] {
        &self.input[self.taken..]
    }

    /// Returns the number of bytes that have arrived of an incomplete message.
    pub(super) fn partial_bytes(&self) -> usize {
        self.message
            .as_ref()
            .map_or(0, |message| message.bytes.len())
    }

    /// Returns the full size of the incomplete message, once the header of its last frame has arrived.
    pub(super) fn announced_bytes(&self) -> Option<usize> {
        let frame = self.frame.as_ref()?;
        (frame.is_final && matches!(frame.opcode, OpCode::Data(_)))
            .then(|| self.partial_bytes() + frame.remaining)
    }

    /// Appends bytes that were read elsewhere.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Returns the next message or control frame, or `None` if more input is needed. Must not be called again after a
    /// violation.
    pub(super) fn next(&mut self, bytes_max: usize) -> Result<Option<Incoming>, Violation> {
        loop {
            let mut frame = match self.frame.take() {
                Some(frame) => frame,
                None => match self.read_header(bytes_max)? {
                    Some(frame) => frame,
                    None => return Ok(self.need_more_input()),
                },
            };
            if let OpCode::Control(control) = frame.opcode {
                let Some(payload) = self.control_payload(&frame) else {
                    self.frame = Some(frame);
                    return Ok(self.need_more_input());
                };
                return incoming(control, payload).map(Some);
            }
            self.take_data(&mut frame);
            if frame.remaining > 0 {
                self.frame = Some(frame);
                return Ok(self.need_more_input());
            }
            if frame.is_final {
                let message = self
                    .message
                    .take()
                    .expect("a data frame belongs to a message");
                return message.complete().map(Some);
            }
        }
    }

    /// Parses a frame header. The length is checked before any of the payload is buffered.
    fn read_header(&mut self, bytes_max: usize) -> Result<Option<PartialFrame>, Violation> {
        let mut cursor = Cursor::new(&self.input[self.taken..]);
        let Some((header, length)) = FrameHeader::parse(&mut cursor)
            .map_err(|_| Violation::Protocol("the opcode is reserved"))?
        else {
            return Ok(None);
        };
        self.taken +=
            usize::try_from(cursor.position()).expect("a frame header has only a few bytes");
        let remaining = usize::try_from(length).unwrap_or(usize::MAX);
        self.check(&header, remaining, bytes_max)?;
        Ok(Some(PartialFrame {
            opcode: header.opcode,
            is_final: header.is_final,
            mask: header
                .mask
                .ok_or(Violation::Protocol("a frame has no mask"))?,
            taken: 0,
            remaining,
        }))
    }

    fn check(
        &mut self,
        header: &FrameHeader,
        length: usize,
        bytes_max: usize,
    ) -> Result<(), Violation> {
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(Violation::Protocol("a reserved bit is set"));
        }
        let begin = |is_text| PartialMessage {
            is_text,
            bytes: Vec::new(),
        };
        match (header.opcode, self.message.is_some()) {
            (OpCode::Control(_), _) if length > CONTROL_BYTES_MAX => {
                return Err(Violation::Protocol("a control frame is too long"));
            }
            (OpCode::Control(_), _) if !header.is_final => {
                return Err(Violation::Protocol("a control frame is fragmented"));
            }
            (OpCode::Control(_), _) => return Ok(()),
            (OpCode::Data(Data::Continue), true) => {}
            (OpCode::Data(Data::Continue), false) => {
                return Err(Violation::Protocol(
                    "a continuation frame has no message to continue",
                ));
            }
            (OpCode::Data(_), true) => {
                return Err(Violation::Protocol(
                    "a new message started inside a fragmented message",
                ));
            }
            (OpCode::Data(Data::Text), false) => self.message = Some(begin(true)),
            (OpCode::Data(_), false) => self.message = Some(begin(false)),
        }
        let before = self
            .message
            .as_ref()
            .map_or(0, |message| message.bytes.len());
        if before.saturating_add(length) > bytes_max {
            return Err(Violation::TooLarge);
        }
        Ok(())
    }

    /// Returns the payload of a control frame once all of it has arrived.
    fn control_payload(&mut self, frame: &PartialFrame) -> Option<Vec<u8>> {
        let mut payload = self
            .input
            .get(self.taken..self.taken + frame.remaining)?
            .to_vec();
        self.taken += payload.len();
        unmask(&mut payload, frame.mask, 0);
        Some(payload)
    }

    /// Appends the available part of a frame's payload to its message.
    fn take_data(&mut self, frame: &mut PartialFrame) {
        let available = &self.input[self.taken..];
        let available = &available[..available.len().min(frame.remaining)];
        let message = self
            .message
            .as_mut()
            .expect("a data frame belongs to a message");
        let start = message.bytes.len();
        message.bytes.extend_from_slice(available);
        unmask(&mut message.bytes[start..], frame.mask, frame.taken);
        self.taken += available.len();
        frame.taken += available.len();
        frame.remaining -= available.len();
    }

    /// Shrinks the input buffer while waiting for more input. Always returns `None`.
    fn need_more_input(&mut self) -> Option<Incoming> {
        self.input = self.input[self.taken..].to_vec();
        self.taken = 0;
        None
    }
}

impl PartialMessage {
    fn complete(self) -> Result<Incoming, Violation> {
        if !self.is_text {
            return Ok(Incoming::Binary);
        }
        let text = String::from_utf8(self.bytes).map_err(|_| Violation::NotUtf8)?;
        Ok(Incoming::Message(text))
    }
}

fn incoming(control: Control, payload: Vec<u8>) -> Result<Incoming, Violation> {
    match control {
        Control::Ping => Ok(Incoming::Ping(payload)),
        Control::Close => close_code(&payload).map(Incoming::Close),
        // The header parser has already rejected reserved opcodes.
        Control::Pong | Control::Reserved(_) => Ok(Incoming::Pong),
    }
}

fn close_code(payload: &[u8]) -> Result<Option<u16>, Violation> {
    let (code, reason) = match payload {
        [] => return Ok(None),
        [_] => return Err(Violation::Protocol("the close code is truncated")),
        [high, low, reason @ ..] => (u16::from_be_bytes([*high, *low]), reason),
    };
    if !CloseCode::from(code).is_allowed() {
        return Err(Violation::Protocol("the close code is invalid"));
    }
    std::str::from_utf8(reason).map_err(|_| Violation::NotUtf8)?;
    Ok(Some(code))
}

/// Unmasks `bytes`, which start at `offset` within the frame's payload.
fn unmask(bytes: &mut [u8], mut mask: [u8; 4], offset: usize) {
    mask.rotate_left(offset % 4);
    let [a, b, c, d] = mask;
    let wide = u64::from_ne_bytes([a, b, c, d, a, b, c, d]);
    let (chunks, rest) = bytes.as_chunks_mut::<8>();
    for chunk in chunks {
        *chunk = (u64::from_ne_bytes(*chunk) ^ wide).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask.into_iter().cycle()) {
        *byte ^= mask;
    }
}

/// The type of an outgoing frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    Text,
    Ping,
    Pong,
    Close,
}

/// Returns the header of an unfragmented frame, and the header's length.
pub(super) fn header(kind: FrameKind, payload_bytes: usize) -> ([u8; HEADER_BYTES_MAX], usize) {
    let header = FrameHeader {
        opcode: match kind {
            FrameKind::Text => OpCode::Data(Data::Text),
            FrameKind::Ping => OpCode::Control(Control::Ping),
            FrameKind::Pong => OpCode::Control(Control::Pong),
            FrameKind::Close => OpCode::Control(Control::Close),
        },
        ..FrameHeader::default()
    };
    let mut bytes = [0; HEADER_BYTES_MAX];
    let mut unwritten = bytes.as_mut_slice();
    header
        .format(payload_bytes as u64, &mut unwritten)
        .expect("the buffer fits the longest header");
    let left = unwritten.len();
    (bytes, HEADER_BYTES_MAX - left)
}

/// Builds the payload of a close frame. The reason is truncated to fit.
pub(super) fn close_payload(code: u16, reason: &str) -> Vec<u8> {
    let reason = &reason[..reason.floor_char_boundary(CONTROL_BYTES_MAX - 2)];
    let mut payload = code.to_be_bytes().to_vec();
    payload.extend_from_slice(reason.as_bytes());
    payload
}

#[cfg(test)]
mod tests;
