//! The inputs that a driver feeds to a session.

use super::ConnectionId;
use crate::codec::Frame;
use crate::ids::SubscriptionId;
use crate::message::{Credentials, Params, SubscribeOptions};

/// An event from the application, the network or the timer.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Connects, or reconnects after [`Input::Disconnect`] or a failure. Existing subscriptions resume.
    Connect,
    /// Closes the socket and stays offline until [`Input::Connect`]. Subscriptions are kept, and pending queries fail.
    Disconnect,
    /// The socket that [`Output::Dial`](super::Output::Dial) requested is open.
    Opened { connection: ConnectionId },
    /// A socket could not be opened.
    Failed {
        connection: ConnectionId,
        /// The HTTP status, if the server responded without upgrading. 401 means that it rejected the token.
        status: Option<u16>,
        message: String,
    },
    /// An open socket was closed, for any reason.
    Closed {
        connection: ConnectionId,
        /// The code of the close frame, if there was one.
        code: Option<u16>,
        reason: String,
    },
    /// A text frame arrived.
    Frame {
        connection: ConnectionId,
        frame: Frame,
    },
    /// The deadline of [`Output::Wait`](super::Output::Wait) has passed. Sending this at other times is harmless.
    Timer,
    /// The credentials that [`Output::NeedCredentials`](super::Output::NeedCredentials) requested.
    Credentials(Credentials),
    /// The credentials that [`Output::NeedCredentials`](super::Output::NeedCredentials) requested are unavailable.
    CredentialsFailed {
        failure: CredentialsFailure,
        message: String,
    },
    /// Starts a live query, in any connection state. It replaces any subscription with the same id.
    Subscribe(Subscribe),
    /// Removes a live query. The session emits no further events for its id.
    Unsubscribe { id: SubscriptionId },
    /// Stops requesting snapshot batches until [`Input::Resume`], because the application has fallen behind.
    Pause { id: SubscriptionId },
    /// Continues requesting snapshot batches after [`Input::Pause`].
    Resume { id: SubscriptionId },
    /// Runs SQL over the WebSocket. The query is queued until the connection is ready.
    Query(SocketQuery),
    /// Discards a query's response. A query that was already sent may still execute.
    CancelQuery { id: QueryId },
    /// A network change that the platform has reported.
    Network(NetworkHint),
}

/// The description of a live query.
#[derive(Clone, Debug, PartialEq)]
pub struct Subscribe {
    /// The application's id for the subscription, of 1 to [`NAME_BYTES_MAX`](super::NAME_BYTES_MAX) bytes.
    pub id: SubscriptionId,
    pub sql: String,
    pub params: Option<Params>,
    /// The options of the initial snapshot. After a reconnect, the subscription resumes instead.
    pub options: SubscribeOptions,
    pub delivery: Delivery,
}

impl Subscribe {
    /// Describes a subscription that delivers all rows and then every change as events.
    pub fn new(id: impl AsRef<str>, sql: impl Into<String>) -> Self {
        Self {
            id: SubscriptionId::new(id),
            sql: sql.into(),
            params: None,
            options: SubscribeOptions::default(),
            delivery: Delivery::Events,
        }
    }
}

/// The form in which a live query is delivered to the application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    /// Each batch and change is an event. A [`LiveRows`](crate::live_rows::LiveRows) can build the rows from them.
    #[default]
    Events,
    /// The session maintains the rows and reports when they change. Read them with
    /// [`Session::rows`](super::Session::rows).
    Rows,
}

/// A driver-chosen query id, which must be unique among pending queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueryId(pub u64);

/// A SQL request to run over the WebSocket.
#[derive(Clone, Debug, PartialEq)]
pub struct SocketQuery {
    pub id: QueryId,
    pub sql: String,
    pub params: Option<Params>,
    pub namespace: Option<String>,
    /// An idempotency key. With one, the query is sent again after a reconnect instead of failing.
    pub request_id: Option<String>,
}

/// A network change that the platform has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkHint {
    /// The network is back. The client reconnects immediately instead of waiting for the backoff.
    Online,
    /// The network is down. The client sends a ping instead of disconnecting, because the server may be on the same
    /// machine.
    Offline,
    /// The application returned to the foreground, where its timers run again. This has the same effect as `Online`.
    Visible,
}

/// Whether a failure to obtain credentials can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialsFailure {
    /// A transient failure, such as a network error or a busy login endpoint.
    Temporary,
    /// A failure that ends the session, such as an expired refresh token or a user who declined to sign in.
    Permanent,
}
