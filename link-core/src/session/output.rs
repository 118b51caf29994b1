//! The actions, events and errors that a session returns to its driver.

use super::{ConnectionId, QueryId};
use crate::codec::Frame;
use crate::ids::{Role, SubscriptionId, UserId};
use crate::json_text::JsonText;
use crate::message::{BatchControl, Change, LiveErrorCode, ResyncReason, Row, SubscriptionAck};
use crate::time::Millis;

/// An action for the driver to perform.
#[derive(Clone, PartialEq)]
pub enum Output {
    /// Open a socket, and report [`Opened`](super::Input::Opened) or [`Failed`](super::Input::Failed). Any earlier
    /// socket is obsolete.
    Dial(Dial),
    /// Send a frame on the socket.
    Send {
        connection: ConnectionId,
        frame: Frame,
    },
    /// Close the socket, or stop opening it. The session ignores its further events.
    Close {
        connection: ConnectionId,
        /// A close code that browsers allow: 1000, or 4000 and above.
        code: u16,
        reason: &'static str,
    },
    /// Obtain credentials, and report [`Credentials`](super::Input::Credentials) or
    /// [`CredentialsFailed`](super::Input::CredentialsFailed). There is no deadline.
    NeedCredentials(CredentialsReason),
    /// Pass an event to the application.
    Event(SessionEvent),
    /// Wait for the next event. If the deadline passes first, report [`Timer`](super::Input::Timer).
    Wait(Option<Millis>),
}

impl std::fmt::Debug for Output {
    /// Omits the frame's contents, which may include credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Dial(dial) => dial.fmt(f),
            Self::Send { connection, frame } => f
                .debug_struct("Send")
                .field("connection", connection)
                .field("bytes", &frame.len())
                .finish(),
            Self::Close {
                connection,
                code,
                reason,
            } => f
                .debug_struct("Close")
                .field("connection", connection)
                .field("code", code)
                .field("reason", reason)
                .finish(),
            Self::NeedCredentials(reason) => {
                f.debug_tuple("NeedCredentials").field(reason).finish()
            }
            Self::Event(event) => f.debug_tuple("Event").field(event).finish(),
            Self::Wait(deadline) => f.debug_tuple("Wait").field(deadline).finish(),
        }
    }
}

/// A socket to open.
#[derive(Clone, PartialEq, Eq)]
pub struct Dial {
    pub connection: ConnectionId,
    /// The URL, including the query string for the upgrade request.
    pub url: String,
    /// The token for the `Authorization: Bearer` header.
    pub bearer: Option<String>,
    /// The number of consecutive failures so far.
    pub attempt: u32,
}

impl std::fmt::Debug for Dial {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dial")
            .field("connection", &self.connection)
            .field("url", &self.url)
            .field("attempt", &self.attempt)
            .finish_non_exhaustive()
    }
}

/// The reason why the client needs credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialsReason {
    /// The client is connecting. Cached credentials are fine unless they are about to expire.
    Connect,
    /// The current credentials have expired or are about to. Fetch new ones.
    Expiring,
    /// The server rejected the last credentials. Fetch new ones. A second rejection fails the session.
    Refused,
}

/// An event for the application.
#[derive(Clone, Debug, PartialEq)]
pub enum SessionEvent {
    /// The connection is open and authenticated.
    Connected { user: UserId, role: Role },
    /// The connection was lost or could not be opened. The session retries, unless the application disconnected or
    /// `Failed` follows.
    Disconnected {
        reason: DisconnectReason,
        /// The time of the next attempt.
        retry_at: Option<Millis>,
    },
    /// The session has stopped reconnecting until the next [`Input::Connect`](super::Input::Connect).
    Failed(SessionError),
    /// An event of the live query `id`.
    Subscription {
        id: SubscriptionId,
        event: SubscriptionEvent,
    },
    /// The outcome of the query `id`.
    Query {
        id: QueryId,
        /// The unparsed message, which is a [`SqlResponse`](crate::http::SqlResponse) with an id.
        outcome: Result<JsonText, QueryError>,
    },
    /// The server rejected a message that belongs to no subscription.
    ServerRefused {
        code: LiveErrorCode,
        message: String,
    },
}

/// An event of a live query. Pass every event to [`LiveRows::apply`](crate::live_rows::LiveRows::apply) to maintain its
/// rows.
#[derive(Clone, Debug, PartialEq)]
pub enum SubscriptionEvent {
    /// The server has accepted the subscription and starts sending rows. This also happens after each reconnect and
    /// resync.
    Acknowledged { ack: SubscriptionAck, load: Load },
    /// A batch of rows from the snapshot. Sent only with `Delivery::Events`.
    Batch {
        rows: Vec<Row>,
        control: BatchControl,
    },
    /// The snapshot is complete, and live changes follow.
    Live,
    /// A change to one row. Sent only with `Delivery::Events`. A resumed load uses it too, for rows that were deleted
    /// in the meantime.
    Change(Change),
    /// The server will send a new snapshot. Keep the current rows until it is complete.
    Resync { reason: ResyncReason },
    /// The connection was lost. The current rows remain valid but may become stale.
    Offline,
    /// The rows or their status have changed. Sent only with `Delivery::Rows`.
    RowsChanged,
    /// The query does not fit the server's schema, so its rows are removed. It loads once a schema change has repaired it.
    /// Sent only with `Delivery::Rows`.
    Suspended(SubscriptionError),
    /// The subscription has failed, and no further events follow.
    Ended(SubscriptionError),
}

/// The relation between a load and the rows received before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// The load is a complete snapshot that replaces the earlier rows.
    Fresh,
    /// The earlier rows remain valid, and the load contains only what has changed since.
    Resumed,
}

/// The reason why a connection was lost or could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DisconnectReason {
    #[error("disconnected by the application")]
    Requested,
    #[error("could not connect: {message}")]
    Unreachable {
        status: Option<u16>,
        message: String,
    },
    #[error("connection closed{}: {reason}", code.map(|code| format!(" with code {code}")).unwrap_or_default())]
    Closed { code: Option<u16>, reason: String },
    #[error("timed out opening the connection")]
    OpenTimeout,
    #[error("timed out waiting for authentication")]
    AuthenticateTimeout,
    #[error("the server rejected the credentials: {message}")]
    Refused { message: String },
    #[error("the credentials have expired")]
    Expired,
    #[error("no credentials available: {message}")]
    NoCredentials { message: String },
    #[error("the server stopped responding")]
    Silent,
    #[error("the server violated the protocol: {message}")]
    Protocol { message: String },
    #[error("too many messages")]
    RateLimited,
}

/// The reason why a session stopped reconnecting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The server rejected the credentials twice in a row.
    #[error("the server rejected the credentials: {message}")]
    CredentialsRefused { message: String },
    #[error("no credentials available: {message}")]
    NoCredentials { message: String },
    #[error("gave up after {attempts} attempts: {last}")]
    AttemptsExhausted {
        attempts: u32,
        last: DisconnectReason,
    },
    #[error("no URL to connect to")]
    NoAddress,
}

/// The reason why a subscription failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubscriptionError {
    #[error("{}: {message}", code.as_str())]
    Server {
        code: LiveErrorCode,
        message: String,
    },
    #[error("a session allows at most {} subscriptions", super::SUBSCRIPTIONS_MAX)]
    TooMany,
    #[error("a subscription id must have 1 to {} bytes", super::NAME_BYTES_MAX)]
    InvalidId,
    #[error("the subscription is longer than {} bytes", super::MESSAGE_BYTES_MAX)]
    TooLarge,
}

impl SubscriptionError {
    /// Returns whether subscribing again later may succeed.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Server { code, .. } => matches!(
                code,
                LiveErrorCode::SubscriptionFailed
                    | LiveErrorCode::RateLimitExceeded
                    | LiveErrorCode::SubscriptionLimitExceeded
            ),
            Self::TooMany => true,
            Self::InvalidId | Self::TooLarge => false,
        }
    }
}

/// The reason why a WebSocket query has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The connection was lost after the query was sent, so it may have been executed. Set a `request_id` to have it
    /// retried safely.
    #[error("the connection was lost before the response")]
    Interrupted,
    /// The query was never sent, so it was not executed.
    #[error("the session ended before the query was sent")]
    NotSent,
    #[error("a session allows at most {} pending queries", super::QUERIES_MAX)]
    TooMany,
    #[error("the query is longer than {} bytes", super::MESSAGE_BYTES_MAX)]
    TooLarge,
    /// The query was executed, but its result could not be parsed.
    #[error("cannot parse the result: {0}")]
    Unreadable(String),
}

impl From<serde_json::Error> for QueryError {
    fn from(error: serde_json::Error) -> Self {
        Self::Unreadable(error.to_string())
    }
}
