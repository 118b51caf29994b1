//! The client's protocol state machine: one logical connection that survives reconnects. It handles authentication,
//! subscriptions, queries, the heartbeat and backoff.
//!
//! A session performs no I/O. A driver owns the sockets, timers and credentials, and makes no protocol decisions. It
//! passes each event to [`Session::handle_input`], and then drains [`Session::poll_output`] until [`Output::Wait`]:
//!
//! ```text
//! session.handle_input(input, now);
//! loop {
//!     match session.poll_output(now) {
//!         Output::Wait(deadline) => break,   // sleep until the deadline or the next event
//!         output => perform(output),
//!     }
//! }
//! ```
//!
//! `docs/internals/client-states.md` describes the states, their transitions and the invariants.

mod backoff;
mod handle_messages;
mod heartbeat;
mod input;
mod options;
mod output;
mod queries;
mod state_machine;
mod subscriptions;
mod sync;
mod wire_ids;

use std::collections::{BTreeMap, VecDeque};

pub use input::{
    CredentialsFailure, Delivery, Input, NetworkHint, QueryId, SocketQuery, Subscribe,
};
pub use options::{AuthenticateBy, BackoffOptions, HeartbeatOptions, SessionOptions};
pub use output::{
    CredentialsReason, Dial, DisconnectReason, Load, Output, QueryError, SessionError,
    SessionEvent, SubscriptionError, SubscriptionEvent,
};

use crate::BytesEncoding;
use crate::ids::{SeqId, SubscriptionId, UserId};
use crate::live_rows::LiveRows;
use crate::message::RowOptions;
use crate::subscription::Subscription;
use crate::time::Millis;
use backoff::Backoff;
use queries::Queries;
use state_machine::{Link, ReconnectState};
use sync::Syncs;
use wire_ids::WireIds;

/// The maximum number of subscriptions in a session, including failed ones whose rows are still kept.
pub const SUBSCRIPTIONS_MAX: usize = 1_000;

/// The maximum number of pending queries in a session.
pub const QUERIES_MAX: usize = 1_000;

/// The maximum length of a subscription id. The session may add a suffix to it on the wire.
pub const NAME_BYTES_MAX: usize = 200;

/// The maximum size of a message that a session sends, which matches the server's default limit.
pub const MESSAGE_BYTES_MAX: usize = 1_000_000;

/// The close code that the server sends when a connection's token has expired.
pub const CLOSE_EXPIRED: u16 = 4401;

/// The id of one connection attempt. It increases with each attempt, so that late events from an old socket are
/// ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The state of a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    /// Not started, or disconnected by the application.
    Offline,
    /// Waiting for credentials.
    Asking,
    /// Waiting for the socket to open.
    Opening,
    /// Waiting for the server to accept the credentials.
    Authenticating,
    /// Open and authenticated.
    Ready,
    /// Waiting before the next connection attempt.
    Backoff,
    /// Failed, with no further attempts until [`Input::Connect`].
    Closed,
}

/// The client's protocol state machine. See the [module documentation](self) for how to drive it.
#[derive(Debug)]
pub struct Session {
    options: SessionOptions,
    row_options: RowOptions,
    link: Link,
    reconnect: ReconnectState,
    subscriptions: BTreeMap<SubscriptionId, Subscription>,
    wire_ids: WireIds,
    queries: Queries,
    syncs: Syncs,
    /// The id of the connected database's history. It is empty unless the database was restored or copied.
    history: String,
    /// The JSON text of the last `error` message.
    last_error: String,
    /// The only user that the session may be connected as.
    required_user: Option<UserId>,
    /// The outputs of the last input. The queue is bounded because the driver drains it before the next input.
    outputs: VecDeque<Output>,
}

impl Session {
    /// Creates a disconnected session.
    ///
    /// `seed` determines the backoff jitter. Take it from a random source, so that clients that lost the same server do
    /// not all reconnect at the same time.
    #[must_use]
    pub fn new(options: SessionOptions, seed: u64) -> Self {
        Self {
            reconnect: ReconnectState::new(Backoff::new(options.backoff, seed)),
            options,
            row_options: RowOptions::default(),
            link: Link::Offline,
            subscriptions: BTreeMap::new(),
            wire_ids: WireIds::default(),
            queries: Queries::default(),
            syncs: Syncs::default(),
            history: String::new(),
            last_error: String::new(),
            required_user: None,
            outputs: VecDeque::new(),
        }
    }

    /// Handles one event. Drain [`poll_output`](Self::poll_output) until it returns `Wait` before calling this again.
    pub fn handle_input(&mut self, input: Input, now: Millis) {
        match input {
            Input::Connect => self.connect(),
            Input::Disconnect => self.disconnect(now),
            Input::Opened { connection } if self.is_current(connection) => self.opened(now),
            Input::Failed {
                connection,
                status,
                message,
            } if self.is_current(connection) => self.failed(status, message, now),
            Input::Closed {
                connection,
                code,
                reason,
            } if self.is_current(connection) => self.closed(code, reason, now),
            Input::Frame { connection, frame } if self.is_current(connection) => {
                self.frame(&frame, now);
            }
            // Ignore late events from an earlier socket.
            Input::Opened { .. }
            | Input::Failed { .. }
            | Input::Closed { .. }
            | Input::Frame { .. } => {}
            Input::Timer => {
                self.expire_rows(now);
                self.timer(now);
            }
            Input::Credentials(credentials) => self.credentials(credentials, now),
            Input::CredentialsFailed { failure, message } => {
                self.credentials_failed(failure, message, now);
            }
            Input::Subscribe(request) => self.subscribe(request),
            Input::Unsubscribe { id } => self.unsubscribe(&id),
            Input::Pause { id } => self.pause(&id),
            Input::Resume { id } => self.unpause(&id),
            Input::Query(query) => self.query(query, None),
            Input::CancelQuery { id } => self.queries.cancel(id),
            Input::Network(hint) => self.network(hint, now),
        }
    }

    /// Like [`Input::Query`], for a statement of an interactive transaction. Drain the outputs afterwards.
    ///
    /// Transaction ids start at 1 and increase. A transaction ends with its connection: its queries are never sent
    /// again, and its later queries fail with [`QueryError::NotSent`].
    pub fn query_in_transaction(&mut self, query: SocketQuery, transaction: u64) {
        self.query(query, Some(transaction));
    }

    /// Changes the reconnect backoff. A delay that has already started is not affected.
    pub fn set_backoff(&mut self, options: BackoffOptions) {
        self.options.backoff = options;
        self.reconnect.backoff.set_options(options);
    }

    /// Requests this encoding of BYTES values, starting with the next connection.
    pub fn set_bytes_encoding(&mut self, bytes: BytesEncoding) {
        self.row_options.bytes = Some(bytes);
    }

    /// Requests updates as deltas, starting with the next connection. Events still have whole rows.
    pub fn request_deltas(&mut self) {
        self.row_options.deltas = true;
    }

    /// Returns a JSON object that maps a subscription's array columns to their element types, if it has any.
    #[must_use]
    pub fn element_types(&self, id: &SubscriptionId) -> Option<&str> {
        self.subscriptions.get(id)?.element_types.as_deref()
    }

    /// Returns the JSON text of the server's last `error` message. It can have a `hint` and a `position`, which
    /// [`SubscriptionError`] lacks.
    #[must_use]
    pub fn last_error(&self) -> &str {
        &self.last_error
    }

    /// Treats the credentials of any other user as rejected.
    pub(crate) fn require_user(&mut self, user: UserId) {
        self.required_user = Some(user);
    }

    /// Returns the driver's next action, or [`Output::Wait`] if there is none.
    pub fn poll_output(&mut self, now: Millis) -> Output {
        self.outputs
            .pop_front()
            .unwrap_or_else(|| Output::Wait(self.deadline().map(|deadline| deadline.max(now))))
    }

    /// Returns whether [`poll_output`](Self::poll_output) has an action.
    #[must_use]
    pub fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    fn deadline(&self) -> Option<Millis> {
        let expiries = self
            .subscriptions
            .values()
            .filter_map(Subscription::next_expiry);
        self.link.deadline().into_iter().chain(expiries).min()
    }

    /// Returns the state of the connection.
    #[must_use]
    pub fn state(&self) -> LinkState {
        self.link.state()
    }

    /// Returns the rows of a subscription with [`Delivery::Rows`]. A failed subscription keeps its last rows until
    /// [`Input::Unsubscribe`].
    #[must_use]
    pub fn rows(&self, id: &SubscriptionId) -> Option<&LiveRows> {
        self.subscriptions.get(id)?.rows()
    }

    /// Frees the old row versions that [`LiveRows::changes_since`] returns. Call it when all readers are up to date.
    pub fn discard_changes(&mut self, id: &SubscriptionId) {
        if let Some(subscription) = self.subscriptions.get_mut(id) {
            subscription.discard_changes();
        }
    }

    /// Returns the sequence number from which a new subscription to the same query can resume.
    ///
    /// Everything up to this point has been received, which is not always true of the highest sequence number seen.
    /// Returns `None` before the first rows arrive, and for a query with LIMIT.
    #[must_use]
    pub fn resume_point(&self, id: &SubscriptionId) -> Option<SeqId> {
        self.subscriptions.get(id)?.resume_point()
    }

    /// Encodes the rows of a subscription with their resume point. Returns `None` unless the two match.
    pub(crate) fn saved_result(&self, id: &SubscriptionId) -> Option<String> {
        self.subscriptions.get(id)?.save()
    }

    /// Returns whether `connection` is the current socket.
    fn is_current(&self, connection: ConnectionId) -> bool {
        self.reconnect.connection == connection && self.link.has_socket()
    }

    fn event(&mut self, event: SessionEvent) {
        self.outputs.push_back(Output::Event(event));
    }
}

#[cfg(test)]
mod tests;
