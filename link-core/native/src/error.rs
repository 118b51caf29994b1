//! The client's error type.

use std::sync::Arc;

use kalam_link_core::ServerError;
use kalam_link_core::http::QueryResult;
use kalam_link_core::retry::{Outcome, TEMPORARY_STATUSES};
use kalam_link_core::session::{
    CredentialsFailure, DisconnectReason, QueryError, SessionError, SubscriptionError,
};

use crate::auth::ProviderError;

/// An error from any client operation. It is cheap to clone, because one failure can affect many subscriptions.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A server URL is invalid.
    #[error("invalid server URL `{address}`: {problem}")]
    Address {
        address: String,
        problem: AddressProblem,
    },
    /// The default TLS configuration could not be created.
    #[error("cannot set up TLS")]
    Tls(#[source] Arc<rustls::Error>),
    /// The PEM text passed to [`ca_certificates`](crate::ClientBuilder::ca_certificates) or
    /// [`pinned_certificates`](crate::ClientBuilder::pinned_certificates) is unusable.
    #[error("invalid certificates: {problem}")]
    Certificates { problem: String },
    /// The HTTP client could not be created.
    #[error("cannot set up the HTTP client")]
    Setup(#[source] Arc<reqwest::Error>),
    /// The operating system provided no random numbers.
    #[error("cannot get a random number from the operating system")]
    Random(#[source] getrandom::Error),
    /// The client was built outside a tokio runtime.
    #[error("a client needs a tokio runtime with I/O and timers enabled")]
    NoRuntime,
    /// The HTTP request failed without a response. If it was sent, it may have been executed.
    #[error("no response from {address}")]
    Unreachable {
        address: String,
        #[source]
        source: Arc<reqwest::Error>,
    },
    /// The response did not arrive in time. The request may have been executed.
    #[error("no response within {timeout_ms} ms")]
    Timeout { timeout_ms: u64 },
    /// A streamed result or a download was truncated, so the data received so far is incomplete.
    ///
    /// The server aborts the response if the statement fails midway, and writes the reason to its log.
    #[error("the response from {address} was truncated")]
    BrokenOff {
        address: String,
        #[source]
        source: Arc<reqwest::Error>,
    },
    /// The response does not have KalamDB's format. It may come from a proxy.
    #[error("unexpected response from {address} with status {status}: {body}")]
    UnexpectedAnswer {
        address: String,
        status: u16,
        /// The start of the response body.
        body: String,
    },
    /// The response has an error status but no error object.
    #[error("the server reported an error without a reason")]
    NoReason,
    /// The server rejected a statement, or the statement failed.
    #[error("{error}")]
    Server {
        error: ServerError,
        /// The results of the statements before the one that failed.
        completed: Vec<QueryResult>,
    },
    /// The server rejected the user name, password or refresh token.
    #[error("cannot sign in: {message}")]
    SignIn {
        status: u16,
        /// The server's error code, such as `unauthorized` or `account_locked`.
        reason: String,
        message: String,
    },
    /// The [`Auth::provider`](crate::Auth::provider) callback returned an error.
    #[error("the token provider failed: {0}")]
    Provider(#[from] ProviderError),
    /// The WebSocket was used with [`Auth::none`](crate::Auth::none).
    #[error("the WebSocket needs credentials, but none are configured")]
    NoCredentials,
    /// The token passed to [`Auth::jwt`](crate::Auth::jwt) has expired.
    #[error("the token has expired and cannot be renewed")]
    TokenEnded,
    /// The WebSocket could not be opened, or was lost. The client keeps reconnecting.
    #[error(transparent)]
    Disconnected(#[from] DisconnectReason),
    /// The client has stopped reconnecting. The next use of the WebSocket starts a new connection.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// A live query or subscription failed.
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
    /// A query over the WebSocket has no result.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// The connection of an interactive transaction was lost, which rolled the transaction back.
    #[error("the connection was lost, so the transaction was rolled back")]
    TransactionLost,
    /// COMMIT was sent, but the server has neither confirmed nor rejected it. Read the data to find out whether the transaction has committed.
    #[error("COMMIT was not confirmed, so the transaction may or may not have committed")]
    CommitUnknown,
    /// The topic passed to [`Client::consume`](crate::Client::consume) is not a SQL name.
    #[error("invalid topic name: `{0}`")]
    TopicName(String),
    /// The reader passed to [`Files::upload`](crate::Files::upload) failed, which aborted the upload.
    #[error("cannot read the content to upload")]
    UploadContent(#[source] Arc<std::io::Error>),
    /// An error that offline mode has found itself, such as `LOCAL_STORAGE`, `COMMIT_UNKNOWN` or `WRITES_LOST`.
    #[error("{message}")]
    Offline { code: String, message: String },
    /// The client has been closed.
    #[error("the client is closed")]
    Closed,
}

/// The reason why a server URL is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressProblem {
    /// The URL cannot be parsed.
    #[error("it is malformed")]
    Malformed,
    /// The scheme is not `http`, `https`, `ws` or `wss`.
    #[error("its scheme must be http, https, ws or wss")]
    Scheme,
    /// The URL contains a user name or password.
    #[error("pass credentials with `Auth`, not in the URL")]
    Credentials,
    /// The URL has a query string or a fragment.
    #[error("it cannot have a query string or a fragment")]
    Query,
}

impl Error {
    /// Returns the server's stable error code, such as `TABLE_NOT_FOUND` or `INVALID_SQL`. Client-side errors have
    /// none, except those of offline mode.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Server { error, .. } => Some(error.code.as_str()),
            Self::SignIn { reason: code, .. } | Self::Offline { code, .. } => Some(code),
            Self::Subscription(SubscriptionError::Server { code, .. }) => Some(code.as_str()),
            Self::Address { .. }
            | Self::Tls(_)
            | Self::Certificates { .. }
            | Self::Setup(_)
            | Self::Random(_)
            | Self::NoRuntime
            | Self::Unreachable { .. }
            | Self::Timeout { .. }
            | Self::BrokenOff { .. }
            | Self::UnexpectedAnswer { .. }
            | Self::NoReason
            | Self::Provider(_)
            | Self::NoCredentials
            | Self::TokenEnded
            | Self::Disconnected(_)
            | Self::Session(_)
            | Self::Subscription(_)
            | Self::Query(_)
            | Self::TransactionLost
            | Self::CommitUnknown
            | Self::TopicName(_)
            | Self::UploadContent(_)
            | Self::Closed => None,
        }
    }

    /// Returns whether the failed write has had no effect, may have committed, or cannot succeed.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Server { error, completed } => Outcome::of_error(error, completed.len()),
            Self::UnexpectedAnswer { status, .. } => Outcome::of_status(*status),
            // A timeout can be that of a health check, while the request itself is in flight.
            Self::Unreachable { source, .. } if source.is_connect() && !source.is_timeout() => {
                Outcome::NotApplied
            }
            Self::Offline { code, .. } if code == "COMMIT_UNKNOWN" => Outcome::Unknown,
            Self::Unreachable { .. }
            | Self::Timeout { .. }
            | Self::BrokenOff { .. }
            | Self::NoReason
            | Self::Query(QueryError::Interrupted | QueryError::Unreadable(_))
            | Self::CommitUnknown
            | Self::Closed => Outcome::Unknown,
            Self::Disconnected(_)
            | Self::Query(QueryError::NotSent | QueryError::TooMany)
            | Self::TransactionLost => Outcome::NotApplied,
            _ => match self.credentials_failure() {
                CredentialsFailure::Temporary => Outcome::NotApplied,
                CredentialsFailure::Permanent => Outcome::Final,
            },
        }
    }

    /// Returns the server's advice on how to fix the error, if there is any.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Server { error, .. } => error.hint.as_deref(),
            _ => None,
        }
    }

    /// Returns whether requesting credentials again may succeed.
    pub(crate) fn credentials_failure(&self) -> CredentialsFailure {
        match self {
            Self::SignIn { status, .. }
                if !TEMPORARY_STATUSES
                    .iter()
                    .any(|range| range.contains(status)) =>
            {
                CredentialsFailure::Permanent
            }
            Self::SignIn { .. }
            | Self::Unreachable { .. }
            | Self::Timeout { .. }
            | Self::UnexpectedAnswer { .. } => CredentialsFailure::Temporary,
            Self::Provider(error) => error.failure(),
            _ => CredentialsFailure::Permanent,
        }
    }
}
