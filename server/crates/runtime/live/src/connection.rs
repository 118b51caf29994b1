//! The server side of one WebSocket connection, as a state machine without I/O. Its inputs are client messages,
//! subscription events and timers. Its outputs are frames to send and work to run.
//!
//! The driver supplies one input and then drains [`Conn::poll_output`] in order. It completes each output before
//! polling the next, so a slow socket applies backpressure to the reading of rows (I7).

mod auth;
mod output_queue;
mod subscription;
mod sync;

use std::collections::VecDeque;
use std::sync::Arc;

use kalam_link_core::codec::{CodecError, Frame, encode_json};
use kalam_link_core::message::{
    ClientMessage, Credentials, LiveErrorCode, Query, RowOptions, ServerMessage,
};
use kalam_link_core::{BytesEncoding, ErrorCode, SubscriptionId, UserId};
use kalam_model::{Caller, ServerError, Timestamp};

use crate::feed::outbound_queue::{ConnQueue, Event, Peer, QueueLimits, Slot};
use crate::feed::row_deltas::DeltaSlots;
use crate::load_job::{ClientInfo, LoadJob, LoadResult, SubscriptionFailure};
use crate::service::Live;
use auth::AuthState;
pub use auth::Identity;
use output_queue::OutputQueue;
use subscription::Subscriptions;
use sync::PendingSync;

/// Placeholder subscription ids for errors that concern no particular subscription.
const ABOUT_SUBSCRIBE: &str = "subscribe";
const ABOUT_PROTOCOL: &str = "protocol";
const ABOUT_RATE: &str = "rate_limit";

const TOO_MANY_MESSAGES: &str = "too many messages per second";

/// The time between the progress reports on a busy connection, whose client sends no pings.
const REPORT_PAUSE_MS: u64 = 5_000;

/// WebSocket close codes from RFC 6455, and one that is specific to KalamDB.
mod close {
    pub(super) const PROTOCOL: u16 = 1_002;
    pub(super) const POLICY: u16 = 1_008;
    pub(super) const TOO_LARGE: u16 = 1_009;
    pub(super) const TRY_AGAIN_LATER: u16 = 1_013;
    /// The token has expired or its account has changed. The client must authenticate again.
    pub(super) const UNAUTHENTICATED: u16 = 4_401;
}

/// The limits and timeouts of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnOptions {
    /// The time that a client has to authenticate.
    pub auth_timeout_ms: u64,
    /// The maximum number of concurrent subscriptions.
    pub subscriptions_max: usize,
    /// The maximum number of client messages per second.
    pub messages_per_second: Option<u32>,
    /// The idle time after which the client is pinged.
    pub ping_after_ms: u64,
    /// The time after an unanswered ping at which the connection is closed.
    pub ping_timeout_ms: u64,
    /// How long a database snapshot is held while waiting for the client to request the next batch.
    pub load_timeout_ms: u64,
    /// The default number of rows per batch.
    pub batch_rows: u32,
    /// The limits on queued changes. They apply to the connection, and to each subscription that is not live yet.
    pub queue_limits: QueueLimits,
}

impl Default for ConnOptions {
    fn default() -> Self {
        Self {
            auth_timeout_ms: 3_000,
            subscriptions_max: 100,
            messages_per_second: None,
            ping_after_ms: 30_000,
            ping_timeout_ms: 10_000,
            load_timeout_ms: 30_000,
            batch_rows: 1_000,
            queue_limits: QueueLimits::default(),
        }
    }
}

/// An action for the driver to perform.
pub enum Output {
    /// Send a message.
    Send(Frame),
    /// Verify the credentials, then call [`Conn::authenticated`] or [`Conn::auth_failed`]. Pass in no further message
    /// until then, because a client may send messages without waiting.
    Authenticate(Credentials),
    /// Look up the account again, then call [`Conn::rechecked`].
    Recheck(UserId),
    /// Run the job on a thread that may block, then call [`Conn::loaded`].
    Load(LoadJob),
    /// Run the query as [`Conn::caller`], then pass the response to [`Conn::send`].
    Query(Query),
    /// Respond to the query with an error.
    RejectQuery { query: Query, error: ServerError },
    /// Pass a read barrier, then call [`Live::send_marker`].
    Sync { id: u64 },
    /// Send a ping frame.
    Ping,
    /// Close the connection. This is the last output.
    Close { code: u16, reason: String },
}

/// The server side of a connection. Dropping it removes all of its subscriptions.
pub struct Conn {
    live: Arc<Live>,
    number: u64,
    queue: Arc<ConnQueue>,
    options: Arc<ConnOptions>,
    auth: AuthState,
    bytes: BytesEncoding,
    deltas: DeltaSlots,
    subscriptions: Subscriptions,
    /// The time from which other traffic carries a progress report.
    progress_at: Timestamp,
    sync: Option<Box<PendingSync>>,
    output: OutputQueue,
    received_at: Timestamp,
    pinged_at: Option<Timestamp>,
    /// The start of the current rate limit second, and the number of messages since then.
    messages: (Timestamp, u32),
}

impl Drop for Conn {
    fn drop(&mut self) {
        self.live.registry.disconnect(self.number);
    }
}

impl Live {
    /// Registers a newly opened connection.
    #[must_use]
    pub fn connect(
        self: &Arc<Self>,
        peer: Peer,
        options: &Arc<ConnOptions>,
        now: Timestamp,
    ) -> Conn {
        Conn::new(Arc::clone(self), peer, Arc::clone(options), now)
    }
}

impl Conn {
    pub(crate) fn new(
        live: Arc<Live>,
        peer: Peer,
        options: Arc<ConnOptions>,
        now: Timestamp,
    ) -> Self {
        let number = live.registry.next_connection();
        let queue = Arc::new(ConnQueue::new(number, options.queue_limits, now));
        live.registry.connect(&queue, peer, now);
        Self {
            auth: AuthState::AwaitingCredentials {
                until: now.plus_ms(options.auth_timeout_ms),
            },
            live,
            number,
            queue,
            options,
            bytes: BytesEncoding::default(),
            deltas: DeltaSlots::default(),
            subscriptions: Subscriptions::default(),
            progress_at: now.plus_ms(REPORT_PAUSE_MS),
            sync: None,
            output: OutputQueue::default(),
            received_at: now,
            pinged_at: None,
            messages: (now, 0),
        }
    }

    /// Returns the connection's event queue. Call [`take_events`](Self::take_events) when it notifies.
    #[must_use]
    pub fn queue(&self) -> &Arc<ConnQueue> {
        &self.queue
    }

    /// Returns the authenticated caller.
    #[must_use]
    pub fn caller(&self) -> Option<&Caller> {
        self.auth.caller()
    }

    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.caller().is_some()
    }

    /// Returns the encoding of BYTES values.
    #[must_use]
    pub fn bytes_encoding(&self) -> BytesEncoding {
        self.bytes
    }

    /// Applies the options that a client has requested. The encoding of BYTES values is fixed at authentication, so that
    /// all rows of a connection have the same form.
    pub fn set_row_options(&mut self, options: RowOptions) {
        if !self.is_authenticated() {
            self.bytes = options.bytes.unwrap_or(self.bytes);
        }
        self.deltas.is_requested |= options.deltas;
    }

    /// Returns the next action. There is none after [`Output::Close`].
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.output.is_empty() {
            self.advance_sync();
        }
        self.output.pop_front()
    }

    /// Records that a frame of any type was received.
    pub fn frame_received(&mut self, now: Timestamp) {
        self.received_at = now;
        self.pinged_at = None;
        self.queue.frame_received(now);
    }

    /// Handles a client message.
    pub fn handle_message(&mut self, message: ClientMessage, now: Timestamp) {
        if self.auth.is_closed() {
            return;
        }
        if !self.is_authenticated() && !matches!(message, ClientMessage::Authenticate(_)) {
            self.error(
                ABOUT_PROTOCOL,
                LiveErrorCode::AuthRequired,
                "authenticate first",
            );
            return self.close(close::POLICY, "authenticate first");
        }
        if self.check_rate_limit(now) {
            self.dispatch(message, now);
        } else {
            self.reject_message(message);
        }
    }

    /// Rejects a message that exceeds the rate limit. If it has an id, the error carries that id, so that the client's
    /// other queries and subscriptions are unaffected.
    fn reject_message(&mut self, message: ClientMessage) {
        let subscription_id = match message {
            ClientMessage::Query(query) => {
                let error = ServerError::new(ErrorCode::RateLimitExceeded, TOO_MANY_MESSAGES);
                return self.output.push_back(Output::RejectQuery { query, error });
            }
            ClientMessage::Subscribe { subscription, .. } if subscription.id.is_valid() => {
                // The rejected subscription would have replaced the one with the same id.
                self.subscriptions.remove_id(&subscription.id);
                subscription.id
            }
            _ => SubscriptionId::new(ABOUT_RATE),
        };
        self.error(
            subscription_id.as_str(),
            LiveErrorCode::RateLimitExceeded,
            TOO_MANY_MESSAGES,
        );
    }

    fn dispatch(&mut self, message: ClientMessage, now: Timestamp) {
        match message {
            ClientMessage::Authenticate(authenticate) => self.authenticate(authenticate),
            ClientMessage::Subscribe {
                subscription,
                seq_sum,
                waits_for_schema,
            } => self.subscribe(subscription, seq_sum, waits_for_schema, now),
            ClientMessage::NextBatch {
                subscription_id, ..
            } => {
                self.next_batch(&subscription_id, now);
                self.close_if_flooded();
            }
            ClientMessage::Unsubscribe { subscription_id } => {
                self.subscriptions.remove_id(&subscription_id);
            }
            ClientMessage::Sync { id } => self.output.push_back(Output::Sync { id }),
            ClientMessage::Ping => {
                self.report_progress(now);
                self.message(&ServerMessage::Pong);
            }
            ClientMessage::Query(query) => {
                self.output.push_back(Output::Query(query));
                self.report_progress_if_due(now);
            }
        }
    }

    fn check_rate_limit(&mut self, now: Timestamp) -> bool {
        const SECOND_MS: u64 = 1_000;
        let Some(limit) = self.options.messages_per_second else {
            return true;
        };
        let (since, count) = &mut self.messages;
        if now.unix_ms().saturating_sub(since.unix_ms()) >= SECOND_MS {
            (*since, *count) = (now, 0);
        }
        *count += 1;
        *count <= limit
    }

    /// Handles a frame that could not be decoded.
    pub fn handle_bad_message(&mut self, error: &CodecError) {
        if self.auth.is_closed() {
            return;
        }
        match error {
            CodecError::UnsupportedData if self.is_authenticated() => self.error(
                ABOUT_PROTOCOL,
                LiveErrorCode::UnsupportedData,
                &error.to_string(),
            ),
            error if error.is_unknown_message() && self.is_authenticated() => {
                self.error(ABOUT_PROTOCOL, LiveErrorCode::Protocol, &error.to_string());
            }
            _ => {
                self.error(ABOUT_PROTOCOL, LiveErrorCode::Protocol, &error.to_string());
                self.close(close::PROTOCOL, "invalid protocol message");
            }
        }
    }

    /// Rejects a subscription whose message could be decoded only in part. It replaces any with the same id.
    pub fn reject_subscription(&mut self, id: &SubscriptionId, message: &str) {
        self.subscriptions.remove_id(id);
        self.error(id.as_str(), LiveErrorCode::InvalidSql, message);
    }

    /// Handles a message that exceeds the size limit.
    pub fn handle_oversized(&mut self) {
        if self.auth.is_closed() {
            return;
        }
        self.error(
            ABOUT_PROTOCOL,
            LiveErrorCode::MessageTooLarge,
            "the message is too large",
        );
        self.close(close::TOO_LARGE, "the message is too large");
    }

    /// Queues a frame from the driver, such as the response to a query.
    pub fn send(&mut self, frame: Frame) {
        if !self.auth.is_closed() {
            self.output.push_back(Output::Send(frame));
        }
    }

    /// Processes the events in the connection's queue.
    pub fn take_events(&mut self, now: Timestamp) {
        self.drain_queue(now);
        // An event that sends nothing may come from a hidden row, so it must not cause a report (I16).
        if self.sync.is_some() || matches!(self.output.back(), Some(Output::Send(_))) {
            self.report_progress_if_due(now);
        }
    }

    /// Returns false if events remain in the queue, which then notifies again.
    fn drain_queue(&mut self, now: Timestamp) -> bool {
        if self.auth.is_closed() {
            return true;
        }
        let (events, is_drained) = self.queue.take();
        self.handle_events(events, now);
        is_drained
    }

    fn handle_events(&mut self, events: VecDeque<Event>, now: Timestamp) {
        for event in events {
            match event {
                Event::UserChanged => {
                    if let Some(caller) = self.auth.caller() {
                        self.output.push_back(Output::Recheck(caller.user.clone()));
                    }
                }
                Event::SessionKilled => {
                    return self.close(close::POLICY, "terminated by KILL SESSION");
                }
                Event::Reconnect { reason } => return self.close(close::TRY_AGAIN_LATER, reason),
                Event::CatalogChanged => self.retry_suspended(now),
                Event::Change { slot, change } => self.changed(slot, change, now),
                Event::Overflow { slot } => self.overflowed(slot, now),
                Event::TableChanged { slot } => self.table_changed(slot, now),
                Event::PermissionsChanged { slot } => self.permissions_changed(slot, now),
                Event::Derived { slot } => self.derived_notified(slot, now),
                Event::Marker { id } => {
                    self.progress_at = now;
                    self.marker_arrived(id);
                }
                Event::Killed { slot } => self.fail_subscription(
                    slot,
                    LiveErrorCode::SubscriptionKilled,
                    "terminated by KILL LIVE QUERY",
                ),
            }
            self.close_if_flooded();
        }
    }

    /// Handles the timeouts that have elapsed.
    pub fn timer(&mut self, now: Timestamp) {
        if self.auth.is_closed() {
            return;
        }
        self.auth_timer(now);
        self.idle_timer(now);
        self.subscription_timer(now);
    }

    /// Pings an idle client, and closes the connection if the ping times out. The ping always comes first, because
    /// every client appears idle after the whole machine was paused.
    fn idle_timer(&mut self, now: Timestamp) {
        let since_ms = |then: Timestamp| now.unix_ms().saturating_sub(then.unix_ms());
        match self.pinged_at {
            Some(pinged_at) if since_ms(pinged_at) >= self.options.ping_timeout_ms => {
                self.close(close::POLICY, "ping timeout");
            }
            None if since_ms(self.received_at) >= self.options.ping_after_ms => {
                self.pinged_at = Some(now);
                self.output.push_back(Output::Ping);
            }
            _ => {}
        }
    }

    /// Returns when to call [`timer`](Self::timer) next, unless another input arrives first.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        if self.auth.is_closed() {
            return None;
        }
        let idle_deadline = match self.pinged_at {
            Some(pinged_at) => pinged_at.plus_ms(self.options.ping_timeout_ms),
            None => self.received_at.plus_ms(self.options.ping_after_ms),
        };
        [
            Some(idle_deadline),
            self.auth.deadline(),
            self.subscriptions.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn message(&mut self, message: &ServerMessage) {
        let frame = encode_json(message);
        self.output.push_back(Output::Send(frame));
    }

    fn error(&mut self, subscription_id: &str, code: LiveErrorCode, message: &str) {
        self.message(
            &SubscriptionFailure::new(code, message)
                .to_message(SubscriptionId::new(subscription_id), None),
        );
    }

    /// Closes the connection. This is the last output.
    fn close(&mut self, code: u16, reason: &str) {
        self.auth = AuthState::Closed;
        self.subscriptions = Subscriptions::default();
        self.output.push_back(Output::Close {
            code,
            reason: reason.to_owned(),
        });
    }

    fn client(&self, caller: &Caller) -> ClientInfo {
        ClientInfo {
            queue: Arc::clone(&self.queue),
            bytes: self.bytes,
            caller: caller.clone(),
            batch_rows: self.options.batch_rows,
        }
    }

    /// Handles the result of a load job.
    pub fn loaded(&mut self, loaded: LoadResult, now: Timestamp) {
        if !self.auth.is_closed() {
            self.handle_load_result(loaded, now);
        }
    }

    fn load(&mut self, slot: Slot, task: super::load_job::LoadTask, now: Timestamp) {
        let (Some(caller), Some(cancellation)) = (
            self.auth.caller(),
            self.subscriptions.cancellation_token(slot),
        ) else {
            return;
        };
        let job = LoadJob {
            live: Arc::clone(&self.live),
            client: self.client(caller),
            slot,
            cancellation,
            task,
            now,
        };
        self.output.push_back(Output::Load(job));
    }
}
