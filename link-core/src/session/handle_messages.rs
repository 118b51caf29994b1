//! Decodes frames from the server and dispatches their messages.

use super::state_machine::{Link, Socket};
use super::wire_ids::RESERVED;
use super::{DisconnectReason, Output, Session, SessionEvent, SubscriptionError};
use crate::codec::{DecodeError, decode_with_deltas, encode_client};
use crate::ids::SubscriptionId;
use crate::message::{Change, ClientMessage, LiveErrorCode, Params, ServerMessage};
use crate::time::Millis;

/// Whether a change is the last one of its commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Commit {
    Continues,
    Ended,
}

impl Session {
    pub(super) fn frame(&mut self, frame: &str, now: Millis) {
        let deltas = match &mut self.link {
            Link::Authenticating { .. } => None,
            Link::Ready(ready) => {
                ready.heartbeat.record_frame(now);
                Some(&mut ready.deltas)
            }
            _ => return,
        };
        match decode_with_deltas(frame, deltas) {
            Ok(message) => self.message(message, frame, now),
            // A message type from a newer server is safe to ignore.
            Err(DecodeError::UnknownKind(_)) => {}
            Err(error) => self.unreadable(&error, now),
        }
    }

    /// Reconnects after an undecodable frame. Continuing could skip a change, whereas a new connection resumes before
    /// it.
    fn unreadable(&mut self, error: &DecodeError, now: Millis) {
        let reason = DisconnectReason::Protocol {
            message: error.to_string(),
        };
        self.lost(reason, Socket::PROTOCOL, now);
    }

    fn message(&mut self, message: ServerMessage, frame: &str, now: Millis) {
        match message {
            ServerMessage::AuthSuccess(success) => self.auth_success(success, now),
            ServerMessage::AuthError { message } => self.auth_error(message, now),
            ServerMessage::AuthExpiring { .. } => self.auth_expiring(now),
            ServerMessage::SubscriptionAck(ack) => {
                let wire = ack.subscription_id.clone();
                self.with_subscription(&wire, |subscription| {
                    subscription.on_ack(ack, now);
                });
            }
            ServerMessage::InitialDataBatch {
                subscription_id,
                rows,
                batch_control,
            } => {
                let mut request = None;
                self.with_subscription(&subscription_id, |subscription| {
                    request = subscription.on_batch(rows, batch_control, now);
                });
                if let Some(request) = request {
                    self.send(&request);
                }
            }
            ServerMessage::Change(change) => self.change(change, Commit::Ended, now),
            ServerMessage::PartialChange(change) => self.change(change, Commit::Continues, now),
            ServerMessage::Commit { subscription_id } => {
                self.with_subscription(&subscription_id, |subscription| {
                    subscription.on_commit(now);
                })
            }
            ServerMessage::Resync {
                subscription_id,
                reason,
            } => self.with_subscription(&subscription_id, |subscription| {
                subscription.on_resync(reason, now);
            }),
            ServerMessage::Error(error) => {
                frame.clone_into(&mut self.last_error);
                self.server_error(&error.subscription_id, error.code, error.message, now);
            }
            ServerMessage::Synced { id } => self.on_synced(id),
            ServerMessage::Progress { seqs } => {
                for (wire, seq) in seqs {
                    self.with_subscription(&wire, |subscription| subscription.on_progress(seq));
                }
            }
            ServerMessage::Pong => {}
            ServerMessage::QueryResult(result) => {
                if let Some((id, outcome)) = self.queries.complete(result) {
                    self.event(SessionEvent::Query { id, outcome });
                }
            }
        }
    }

    fn change(&mut self, change: Change, commit: Commit, now: Millis) {
        let wire = change.subscription_id.clone();
        self.with_subscription(&wire, |subscription| {
            subscription.on_change(change, now);
            if commit == Commit::Ended {
                subscription.on_commit(now);
            }
        });
    }

    fn server_error(
        &mut self,
        wire: &SubscriptionId,
        code: LiveErrorCode,
        message: String,
        now: Millis,
    ) {
        if self.wire_ids.name(wire).is_some() {
            self.end_subscription(wire, SubscriptionError::Server { code, message }, now);
        } else if RESERVED.contains(&wire.as_str()) {
            self.event(SessionEvent::ServerRefused { code, message });
            if code == LiveErrorCode::RateLimitExceeded {
                // The server dropped a message, so a subscription could wait forever. Reconnect to recover.
                self.lost(DisconnectReason::RateLimited, Socket::NORMAL, now);
            }
        }
    }

    /// Sends a message if the socket is open, and drops it otherwise.
    pub(super) fn send(&mut self, message: &ClientMessage<Params>) {
        if let Link::Authenticating { .. } | Link::Ready(_) = self.link {
            let (connection, frame) = (self.reconnect.connection, encode_client(message));
            self.outputs.push_back(Output::Send { connection, frame });
        }
    }
}
