//! Decodes the messages of a client.
//!
//! `pgwire` accepts messages of 1 GiB, replaces invalid UTF-8 and skips unterminated strings, so this module checks a
//! message first.

use bytes::{Buf, BytesMut};
pub(crate) use pgwire::messages::PgWireFrontendMessage as Message;
use pgwire::messages::extendedquery::{self, Describe, Execute, Parse};
use pgwire::messages::simplequery::Query;
use pgwire::messages::startup::{GssEncRequest, SslRequest};
use pgwire::messages::{DecodeContext, ProtocolVersion};

use crate::protocol::error::{Error, sqlstate};
use crate::protocol::values::utf8;

/// The size limit of a message before authentication, and of a message without SQL or data.
const SMALL_BYTES_MAX: usize = 10_000;

/// PostgreSQL's size limit. A greater length means that the stream is corrupt.
const PLAUSIBLE_BYTES_MAX: usize = 1 << 30;

/// The state of a connection, which determines the messages that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Startup,
    Password,
    Ready { bytes_max: usize },
}

/// Returns the size of the first message in an authenticated client's `input`, once its header has arrived.
#[must_use]
pub(crate) fn message_bytes(input: &[u8]) -> Option<usize> {
    Some(1 + u32::from_be_bytes(*input.get(1..)?.first_chunk()?) as usize)
}

/// Returns the size of an oversized message that the connection can survive, and an empty message of the same protocol.
pub(crate) fn discardable(input: &[u8]) -> Option<(usize, Message)> {
    let bytes = message_bytes(input).filter(|bytes| *bytes <= PLAUSIBLE_BYTES_MAX)?;
    match input[0] {
        b'Q' => Some((bytes, Message::Query(Query::new(String::new())))),
        b'P' | b'B' => Some((
            bytes,
            Message::Parse(Parse::new(None, String::new(), Vec::new())),
        )),
        _ => None,
    }
}

/// Removes the first message from `input`, or returns `None` if it is incomplete. An invalid type or length is reported as
/// soon as it arrives. The connection cannot continue after an error, unless the message is [`discardable`].
pub(crate) fn decode(input: &mut BytesMut, phase: Phase) -> Result<Option<Message>, Error> {
    let Some(&tag) = input.first() else {
        return Ok(None);
    };
    if matches!(phase, Phase::Ready { .. })
        && let Some((bytes, message)) = fixed_message(input)
    {
        input.advance(bytes);
        return Ok(Some(message));
    }
    // `strings` is the number of strings with which the body starts.
    let (bytes_max, strings) = match (phase, tag) {
        (Phase::Startup, _) | (Phase::Ready { .. }, b'S' | b'H' | b'X' | b'c') => {
            (SMALL_BYTES_MAX, 0)
        }
        (Phase::Password, b'p') | (Phase::Ready { .. }, b'C' | b'D' | b'E' | b'f') => {
            (SMALL_BYTES_MAX, 1)
        }
        (Phase::Ready { bytes_max }, b'd') => (bytes_max, 0),
        (Phase::Ready { bytes_max }, b'Q') => (bytes_max, 1),
        (Phase::Ready { bytes_max }, b'P' | b'B') => (bytes_max, 2),
        _ => return Err(Error::protocol(format!("unexpected message type {tag}"))),
    };
    let packet = &input[usize::from(phase != Phase::Startup)..];
    let Some(length) = packet
        .first_chunk()
        .map(|length| u32::from_be_bytes(*length) as usize)
    else {
        return Ok(None);
    };
    if length > bytes_max {
        let message = format!("the message has {length} bytes, but the limit is {bytes_max}");
        return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    if length < if phase == Phase::Startup { 8 } else { 4 } {
        return Err(Error::protocol("invalid message length"));
    }
    let Some(mut body) = packet.get(4..length) else {
        return Ok(None);
    };
    for _ in 0..strings {
        let string = std::ffi::CStr::from_bytes_until_nul(body)
            .map_err(|_| Error::protocol("unterminated string in a message"))?;
        body = &body[utf8(string.to_bytes())?.len() + 1..];
    }
    // A zero byte inside SQL would otherwise cut off the rest, such as a WHERE clause.
    let rest_bytes = match tag {
        b'Q' | b'p' => Some(0),
        b'P' => body
            .first_chunk()
            .map(|count| 2 + 4 * usize::from(u16::from_be_bytes(*count))),
        _ => None,
    };
    if rest_bytes.is_some_and(|bytes| bytes != body.len()) {
        return Err(Error::protocol("invalid message format"));
    }
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_startup = phase == Phase::Startup;
    context.awaiting_frontend_ssl = phase == Phase::Startup
        && (SslRequest::is_ssl_request_packet(input)
            || GssEncRequest::is_gss_enc_request_packet(input));
    let message = Message::decode(input, &context).ok().flatten();
    message
        .map(Some)
        .ok_or_else(|| Error::protocol("invalid message format"))
}

/// Recognizes the messages that follow almost every Bind, and returns their size too. Without a name, they need no checks.
#[inline]
fn fixed_message(input: &[u8]) -> Option<(usize, Message)> {
    Some(match *input {
        [b'D', 0, 0, 0, 6, target @ b'P', 0, ..] => {
            (7, Message::Describe(Describe::new(target, None)))
        }
        [b'E', 0, 0, 0, 9, 0, a, b, c, d, ..] => {
            let rows_max = i32::from_be_bytes([a, b, c, d]);
            (10, Message::Execute(Execute::new(None, rows_max)))
        }
        [b'S', 0, 0, 0, 4, ..] => (5, Message::Sync(extendedquery::Sync::new())),
        _ => return None,
    })
}
