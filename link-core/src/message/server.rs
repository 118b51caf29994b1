//! The messages that the server sends, as a client decodes them. The server encodes messages with rows directly through
//! [`codec`](crate::codec) instead of these types.

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;

use super::{BatchControl, Protocol, Row, TransactionState};
use crate::diagnostics::Position;
use crate::error::ServerError;
use crate::http::{SqlResponse, Status};
use crate::ids::{Role, SeqId, SubscriptionId, UserId};
use crate::json_text::JsonText;
use crate::value::{DataType, Field};

/// A message from the server, as [`decode_server`](crate::codec::decode_server) returns it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ServerMessage {
    /// The credentials were accepted.
    AuthSuccess(AuthSuccess),
    /// Authentication failed. The server then closes the connection.
    AuthError { message: String },
    /// The token expires soon, so the client should send `authenticate` with a new one.
    AuthExpiring {
        /// The expiry time in RFC 3339 format.
        expires_at: String,
    },
    /// A subscription has started.
    SubscriptionAck(SubscriptionAck),
    /// A batch of rows from a subscription's snapshot.
    InitialDataBatch {
        subscription_id: SubscriptionId,
        rows: Vec<Row>,
        batch_control: BatchControl,
    },
    /// A change that completes its commit.
    Change(Change),
    /// A `change` with `more` set. The rows are inconsistent until a `change` without it, or a `commit`, follows.
    #[serde(skip_serializing)]
    PartialChange(Change),
    /// Marks the end of a commit whose last change had `more` set.
    Commit { subscription_id: SubscriptionId },
    /// The subscription's rows are obsolete. A new acknowledgement and snapshot follow.
    Resync {
        subscription_id: SubscriptionId,
        reason: ResyncReason,
    },
    /// An error, which terminates the subscription with this id if there is one.
    Error(LiveError),
    /// The reply to `ping`.
    Pong,
    /// The response to a `query`. Its text parses as a [`QueryResult`].
    #[serde(skip_serializing)]
    QueryResult(QueryReply),
    /// The response to `sync`, which also stands for those to all lower ids.
    Synced { id: u64 },
    /// The seq up to which each listed subscription has been sent everything.
    Progress {
        #[serde(serialize_with = "serialize_pairs")]
        seqs: Vec<(SubscriptionId, SeqId)>,
    },
}

fn serialize_pairs<S: Serializer>(
    pairs: &[(SubscriptionId, SeqId)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(pairs.iter().map(|(id, seq)| (id.as_str(), seq)))
}

/// The server's confirmation of a connection's credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AuthSuccess {
    pub user_id: UserId,
    /// The same as `user_id`.
    user: UserId,
    pub role: Role,
    protocol: Protocol,
    sync: bool,
    /// The id of the database's history, if it was restored or copied. Resume points of another history are invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
}

impl AuthSuccess {
    #[must_use]
    pub fn new(user: UserId, role: Role, history: Option<String>) -> Self {
        Self {
            user_id: user.clone(),
            user,
            role,
            protocol: Protocol::CURRENT,
            sync: true,
            history,
        }
    }
}

/// The failure of a subscription, or the rejection of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LiveError {
    /// The subscription's id, or `subscribe`, `protocol` or `rate_limit` for an error that belongs to no subscription.
    pub subscription_id: SubscriptionId,
    pub code: LiveErrorCode,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The position of a syntax error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// The id of the failure in `system.failed_statements`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

impl LiveError {
    /// Creates an error without its optional fields.
    #[must_use]
    pub const fn new(
        subscription_id: SubscriptionId,
        code: LiveErrorCode,
        message: String,
    ) -> Self {
        Self {
            subscription_id,
            code,
            message,
            hint: None,
            position: None,
            request_id: None,
        }
    }
}

/// The server's acknowledgement of a subscription, which describes its rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionAck {
    pub subscription_id: SubscriptionId,
    /// The number of rows, or 0 if the server has not counted them.
    pub total_rows: u64,
    pub batch_control: BatchControl,
    /// The selected columns.
    pub schema: Vec<Field>,
    /// The primary key columns, which every row includes even if they are not selected. If there are none, rows are
    /// identified by `_seq`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key: Vec<KeyField>,
    /// The sort order, with ties broken by primary key. Every row includes these columns too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub order_by: Vec<OrderBy>,
    /// The query's LIMIT, which is the size of the window that the server maintains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The TTL of a STREAM table. A row expires this long after the time in its `_seq`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The server's time in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_time_ms: Option<u64>,
    /// A JSON object that maps the array columns, if there are any, to their element types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element_types: Option<JsonText>,
}

impl SubscriptionAck {
    /// Creates an acknowledgement without the optional fields.
    #[must_use]
    pub const fn new(
        subscription_id: SubscriptionId,
        batch_control: BatchControl,
        schema: Vec<Field>,
    ) -> Self {
        Self {
            subscription_id,
            total_rows: 0,
            batch_control,
            schema,
            key: Vec::new(),
            order_by: Vec::new(),
            limit: None,
            ttl_ms: None,
            server_time_ms: None,
            element_types: None,
        }
    }
}

/// One column of a table's primary key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyField {
    pub name: String,
    pub data_type: DataType,
}

/// One term of ORDER BY.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderBy {
    pub column: String,
    pub data_type: DataType,
    pub descending: bool,
    pub nulls_first: bool,
}

/// A change to one row of a subscription's result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    pub subscription_id: SubscriptionId,
    pub change_type: ChangeType,
    /// The complete new row of an insert or update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Vec<Row>>,
    /// The complete old row of an update. For a delete, it has at least the key, and the `_seq` of the delete itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_values: Option<Vec<Row>>,
    /// The change's sequence number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<SeqId>,
    /// The `_seq` of the removed row. It identifies the row in a STREAM table, where several rows can have the same
    /// key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_seq: Option<SeqId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ChangeReason>,
}

/// The kind of a change. Treat both insert and update as an upsert by primary key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeType {
    Insert,
    Update,
    Delete,
}

/// The reason why a change's type differs from the statement that caused it. For example, an UPDATE can move a row out
/// of the filter, which is delivered as a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeReason {
    /// The row no longer matches the filter.
    LeftFilter,
    /// The row now matches the filter.
    EnteredFilter,
    /// The row is no longer within the LIMIT.
    LeftWindow,
    /// The row is now within the LIMIT.
    EnteredWindow,
    #[serde(other)]
    Unknown,
}

/// The reason why a subscription must reload its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResyncReason {
    /// The table was altered.
    SchemaChanged,
    /// The resume point is older than the server's retention of deleted rows.
    BelowResumeFloor,
    /// The resume point is newer than the server's latest change.
    AheadOfServer,
    /// The query has a LIMIT, so it cannot be resumed.
    WindowReloaded,
    /// The rows that row-level security allows the user to see have changed.
    RightsChanged,
    #[serde(other)]
    Unknown,
}

/// The unparsed response to a `query`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryReply {
    pub id: String,
    /// The text of the whole message.
    pub text: JsonText,
}

/// The response to a `query`: the body of the equivalent HTTP response, with the query's id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueryResult<Rows = Vec<Vec<Json>>> {
    pub id: String,
    pub status: Status,
    pub results: Vec<crate::http::QueryResult<Rows>>,
    /// The execution time in milliseconds.
    pub took: f64,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    pub error: Option<ServerError>,
    /// The state of the query's interactive transaction, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<TransactionState>,
}

impl<Rows> QueryResult<Rows> {
    /// Converts to the equivalent HTTP response.
    #[must_use]
    pub fn into_response(self) -> SqlResponse<Rows> {
        SqlResponse {
            status: self.status,
            results: self.results,
            took: self.took,
            error: self.error,
        }
    }
}

macro_rules! live_error_codes {
    ($($(#[doc = $doc:literal])+ $variant:ident = $text:literal,)+) => {
        /// The reason why a subscription or WebSocket message failed. The wire strings never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum LiveErrorCode {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $variant,)+
            /// An unknown code from a newer server.
            #[serde(other)]
            Unknown,
        }

        impl LiveErrorCode {
            /// All codes that this version sends.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the code with this wire string, or [`Unknown`](Self::Unknown).
            #[must_use]
            pub fn of(text: &str) -> Self {
                let mut all = Self::ALL.iter().copied();
                all.find(|code| code.as_str() == text).unwrap_or(Self::Unknown)
            }

            /// Returns the code's wire string.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Unknown => "UNKNOWN",
                }
            }
        }
    };
}

impl LiveErrorCode {
    /// Returns whether a schema change can cause the error, and a later one can remove its cause.
    #[must_use]
    pub const fn depends_on_schema(self) -> bool {
        matches!(self, Self::NotFound | Self::InvalidSql | Self::Unauthorized)
    }
}

// The error reference is generated from these comments.
live_error_codes! {
    /// The subscription was ended by `KILL LIVE QUERY`. Do not subscribe again automatically.
    SubscriptionKilled = "SUBSCRIPTION_KILLED",
    /// The first message was not `authenticate`. The socket is closed.
    AuthRequired = "AUTH_REQUIRED",
    /// The subscription id is empty or longer than 256 bytes.
    InvalidSubscriptionId = "INVALID_SUBSCRIPTION_ID",
    /// The socket has reached its maximum number of subscriptions, or there is no [memory] for a large one.
    ///
    /// [memory]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md#request-memory
    SubscriptionLimitExceeded = "SUBSCRIPTION_LIMIT_EXCEEDED",
    /// The caller lost permission to read the table.
    Unauthorized = "UNAUTHORIZED",
    /// The table does not exist, was dropped, or is hidden from the caller.
    NotFound = "NOT_FOUND",
    /// The SQL cannot be used as a live query.
    InvalidSql = "INVALID_SQL",
    /// This server does not implement the SQL.
    Unsupported = "UNSUPPORTED",
    /// The subscription cannot continue. For example, it exceeded a [limit].
    ///
    /// [limit]: https://github.invalid/owner/kalamdb/blob/main/docs/reference/limits.md#websocket
    SubscriptionFailed = "SUBSCRIPTION_FAILED",
    /// The message exceeds the size limit. The socket is closed.
    MessageTooLarge = "MESSAGE_TOO_LARGE",
    /// The client sent too many messages per second on this socket. The rejected message was not processed. See
    /// [Errors].
    ///
    /// [Errors]: https://github.invalid/owner/kalamdb/blob/main/docs/api/websocket.md#errors
    RateLimitExceeded = "RATE_LIMIT_EXCEEDED",
    /// The client sent a binary message. Messages are JSON in text frames.
    UnsupportedData = "UNSUPPORTED_DATA",
    /// The message is not a valid client message. The socket is closed if the message is not valid JSON,
    /// or if the client has not authenticated yet.
    Protocol = "PROTOCOL",
}
