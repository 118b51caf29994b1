//! Reads frames from a socket, decodes their messages and passes them to its `Conn`.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use kalam_executor::{RequestReservation, RoundedParams, rounded_params, write_out_rounded};
use kalam_link_core::codec::{CodecError, decode_client_with_transaction};
use kalam_link_core::message::ClientMessage;
use kalam_link_core::{ErrorCode, SubscriptionId};
use kalam_model::{ServerError, Timestamp};
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;

use super::{CONGESTED_BYTES, Socket, SocketEnd};
use crate::ws::frames::{FrameKind, Incoming, Violation, close_payload};
use crate::ws::row_encoding::RowEncoding;

/// The fields that identify a `query` or `subscribe` message. Its other fields are skipped without being decoded.
#[derive(Deserialize)]
struct MessageIds {
    r#type: String,
    id: Option<String>,
    transaction: Option<String>,
    subscription: Option<SubscriptionIds>,
}

/// The `sync` message, which is always JSON. [`ClientMessage`] is a released type that cannot gain variants.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum SyncMessage {
    Sync { id: u64 },
}

/// The field of a `subscribe` message that [`ClientMessage`] lacks.
#[derive(Deserialize)]
struct RowChecksum {
    seq_sum: Option<u64>,
}

/// The identifying part of the field `subscription`.
#[derive(Deserialize)]
struct SubscriptionIds {
    id: SubscriptionId,
}

impl Socket {
    /// Reads once and handles the buffered messages. Returns false if there was nothing to read.
    pub(super) fn read(&mut self, cx: &mut Context<'_>) -> bool {
        self.conn.close_if_expired(Timestamp::now());
        self.drain(CONGESTED_BYTES);
        if self.end_reason.is_some() {
            return true;
        }
        if self.waits_for_memory() {
            return self.poll_memory(cx);
        }
        if self.needs_input {
            match self.poll_read(cx) {
                Poll::Pending => return false,
                // The node that relays the socket is shutting down.
                Poll::Ready(Ok(0)) if self.stream.tcp().is_none() => {
                    self.stopping = true;
                    return true;
                }
                Poll::Ready(Err(_) | Ok(0)) => {
                    self.end_reason = Some(SocketEnd::Gone);
                    return true;
                }
                Poll::Ready(Ok(_)) => {
                    self.conn.frame_received(Timestamp::now());
                    self.needs_input = false;
                }
            }
        }
        while self.may_read() && !self.waits_for_memory() {
            match self.reader.next(self.bytes_max()) {
                Ok(Some(incoming)) => {
                    self.handle_incoming(incoming);
                    self.drain(CONGESTED_BYTES);
                }
                Ok(None) => {
                    self.needs_input = true;
                    self.admit_partial_message();
                    break;
                }
                Err(violation) => self.fail(violation),
            }
        }
        true
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // Check readiness first, so that an idle socket allocates no read buffer.
        ready!(self.stream.poll_read_ready(cx))?;
        pin!(self.stream.read_buf(self.reader.read_buffer())).poll(cx)
    }

    fn bytes_max(&self) -> usize {
        if self.conn.is_authenticated() {
            self.sockets.message_bytes_max
        } else {
            self.sockets.unauthenticated_bytes_max
        }
    }

    fn handle_incoming(&mut self, incoming: Incoming) {
        match incoming {
            Incoming::Message(frame) => self.admit_message(frame),
            Incoming::Binary => {
                self.large_message = None;
                self.sockets.metrics.socket_message_in();
                self.conn.handle_bad_message(&CodecError::UnsupportedData);
            }
            Incoming::Ping(payload) => self.send_queue.push(FrameKind::Pong, payload),
            Incoming::Pong => {}
            Incoming::Close(code) => {
                let payload = code.map_or_else(Vec::new, |code| close_payload(code, ""));
                self.send_queue.push(FrameKind::Close, payload);
                self.end_reason = Some(SocketEnd::Closed);
            }
        }
    }

    pub(super) fn handle_message(&mut self, frame: &str, memory: RequestReservation) {
        self.sockets.metrics.socket_message_in();
        match decode_client_with_transaction(frame) {
            Ok((mut message, transaction)) => {
                self.transaction = transaction;
                if matches!(message, ClientMessage::Query(_)) {
                    self.query_memory = memory;
                }
                self.rounded = rounded(&mut message, frame);
                if let ClientMessage::Authenticate(_) = message {
                    if let Some(handshake) = &mut self.handshake {
                        handshake.record_message(frame);
                    }
                    match RowEncoding::of_message(frame) {
                        Ok(encoding) => encoding.apply(&mut self.conn),
                        Err(message) => return self.conn.auth_failed(message),
                    }
                }
                self.pass_to_conn(message, frame);
            }
            Err(error) => match serde_json::from_slice::<SyncMessage>(frame.as_bytes()) {
                Ok(SyncMessage::Sync { id }) if self.conn.is_authenticated() => {
                    self.conn.handle_sync(id, Timestamp::now());
                }
                _ => self.reject_undecodable(frame, &error),
            },
        }
    }

    /// Passes on a decoded message, together with the `seq_sum` that its frame has.
    fn pass_to_conn(&mut self, message: ClientMessage, frame: &str) {
        let mut seq_sum = None;
        if let ClientMessage::Subscribe { subscription } = &message
            && self.conn.is_authenticated()
            && subscription.id.is_valid()
        {
            let Ok(checksum) = serde_json::from_str::<RowChecksum>(frame) else {
                let message = "`seq_sum` must be an unsigned 64-bit integer";
                return self.conn.reject_subscription(&subscription.id, message);
            };
            seq_sum = checksum.seq_sum;
        }
        self.conn
            .handle_message_with(message, seq_sum, Timestamp::now());
    }

    /// Fails only the query or subscription if the message is valid JSON with a value that cannot be represented, such as
    /// an unpaired surrogate. After a close, the client would reconnect and send the same message again.
    fn reject_undecodable(&mut self, frame: &str, error: &CodecError) {
        let has_bad_value = matches!(error, CodecError::Json(cause) if cause.is_syntax());
        let ids = serde_json::from_str::<MessageIds>(frame).ok();
        let Some(ids) = ids.filter(|_| has_bad_value && self.conn.is_authenticated()) else {
            return self.conn.handle_bad_message(error);
        };
        let message = "the SQL text or a parameter has an unpaired surrogate, a number that is out of range, or too many levels of nesting";
        match (ids.r#type.as_str(), ids.id, ids.subscription) {
            ("query", Some(id), _) => {
                self.transaction = ids.transaction;
                self.reject(id, ServerError::new(ErrorCode::InvalidInput, message));
            }
            ("subscribe", _, Some(SubscriptionIds { id })) if id.is_valid() => {
                self.conn.reject_subscription(&id, message)
            }
            _ => self.conn.handle_bad_message(error),
        }
    }

    fn fail(&mut self, violation: Violation) {
        if violation == Violation::TooLarge {
            self.conn.handle_oversized();
            self.drain(usize::MAX);
        }
        if self.end_reason.is_none() {
            self.close(violation.close_code(), violation.reason());
        }
    }
}

/// Finds the parameters that JSON parsing rounded. For a query, returns them. For a subscription, restores their exact
/// digits in place.
fn rounded(message: &mut ClientMessage, frame: &str) -> Option<Box<RoundedParams>> {
    match message {
        ClientMessage::Query(query) => rounded_params(query.params.as_deref()?, frame.as_bytes()),
        ClientMessage::Subscribe { subscription } => {
            write_out_rounded(subscription.params.as_mut()?, frame.as_bytes());
            None
        }
        _ => None,
    }
}
