//! Reads frames from a socket, decodes their messages and passes them to its `Conn`.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use kalam_executor::{RequestReservation, RoundedParams, rounded_params, write_out_rounded};
use kalam_link_core::codec::{CodecError, decode_client};
use kalam_link_core::message::ClientMessage;
use kalam_link_core::{ErrorCode, SubscriptionId};
use kalam_model::{ServerError, Timestamp};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::io::AsyncReadExt as _;

use super::{CONGESTED_BYTES, Socket, SocketEnd};
use crate::ws::frames::{FrameKind, Incoming, Violation, close_payload};

/// The fields that identify a `query` or `subscribe` message. Its other fields are skipped without being decoded.
#[derive(Deserialize)]
struct MessageIds {
    r#type: String,
    id: Option<String>,
    transaction: Option<String>,
    subscription: Option<SubscriptionIds>,
    seq_sum: Option<IgnoredAny>,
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
        let mut message = match decode_client(frame) {
            Ok(message) => message,
            Err(error) => return self.reject_undecodable(frame, &error),
        };
        match (&message, &mut self.handshake) {
            (ClientMessage::Query(_), _) => self.query_memory = memory,
            (ClientMessage::Authenticate(_), Some(handshake)) => handshake.record_message(frame),
            _ => {}
        }
        self.rounded = rounded(&mut message, frame);
        self.conn.handle_message(message, Timestamp::now());
    }

    /// Fails only the query or subscription if the message is valid JSON with a value that cannot be represented, such as
    /// an unpaired surrogate or a quoted `seq_sum`. After a close, the client would reconnect and send the same message again.
    fn reject_undecodable(&mut self, frame: &str, error: &CodecError) {
        const BAD_VALUE: &str = "the SQL text or a parameter has an unpaired surrogate, a number that is out of range, or too many levels of nesting";
        let has_bad_value = matches!(error, CodecError::Json(cause) if cause.is_syntax());
        let ids = serde_json::from_str::<MessageIds>(frame).ok();
        let Some(ids) = ids.filter(|_| self.conn.is_authenticated()) else {
            return self.conn.handle_bad_message(error);
        };
        let subscription = ids.subscription.filter(|own| own.id.is_valid());
        match (ids.r#type.as_str(), ids.id, subscription) {
            ("query", Some(id), _) if has_bad_value => {
                let error = ServerError::new(ErrorCode::InvalidInput, BAD_VALUE);
                self.reject(id, ids.transaction, error);
            }
            ("subscribe", _, Some(SubscriptionIds { id })) if has_bad_value => {
                self.conn.reject_subscription(&id, BAD_VALUE);
            }
            ("subscribe", _, Some(SubscriptionIds { id })) if ids.seq_sum.is_some() => {
                self.conn.reject_subscription(&id, &error.to_string());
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
        ClientMessage::Subscribe { subscription, .. } => {
            write_out_rounded(subscription.params.as_mut()?, frame.as_bytes());
            None
        }
        _ => None,
    }
}
