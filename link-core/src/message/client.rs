//! The messages that a client sends.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::BytesEncoding;
use crate::ids::{SeqId, SubscriptionId};

/// A message from a client. `P` is the representation of parameters: parsed JSON on the server, and text in a client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ClientMessage<P = Vec<Json>> {
    /// Authenticates the connection, unless the upgrade request had a token. Sent later, it renews the token of the
    /// same user.
    Authenticate(Authenticate),
    /// Starts a live query.
    Subscribe {
        subscription: SubscriptionRequest<P>,
        /// The sum of the `_seq` values of the rows that a resuming client has, modulo 2⁶⁴.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seq_sum: Option<u64>,
        /// Whether the server retries the query after each schema change, instead of reporting that it does not fit the schema.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        waits_for_schema: bool,
    },
    /// Requests the next batch of a snapshot.
    NextBatch {
        subscription_id: SubscriptionId,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last_seq_id: Option<SeqId>,
    },
    /// Stops a live query.
    Unsubscribe { subscription_id: SubscriptionId },
    /// A heartbeat. The server replies with `pong`.
    Ping,
    /// Runs SQL. The server replies with `query_result`.
    Query(Query<P>),
    /// Requests a `synced` message for when every subscription has delivered all earlier commits.
    Sync { id: u64 },
}

/// The client's credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Authenticate {
    #[serde(flatten)]
    pub credentials: Credentials,
    #[serde(flatten)]
    pub options: RowOptions,
}

/// The options with which a client chooses how it receives rows, in `authenticate` or in the upgrade's query string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RowOptions {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<BytesEncoding>,
    /// Whether updates may arrive as `delta` messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deltas: bool,
}

/// A token, or a user name and password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "method", rename_all = "lowercase")]
pub enum Credentials {
    Jwt { token: String },
    Basic { username: String, password: String },
}

impl std::fmt::Debug for Credentials {
    /// Omits the secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Jwt { .. } => f.write_str("Jwt"),
            Self::Basic { username, .. } => write!(f, "Basic({username})"),
        }
    }
}

/// A request to start a live query. It replaces any subscription with the same id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SubscriptionRequest<P = Vec<Json>> {
    pub id: SubscriptionId,
    pub sql: String,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    pub params: Option<P>,
    /// The initial rows to send. If it is absent, all rows are sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<SubscribeOptions>,
}

/// Options that select a subscription's initial rows. By default it loads all rows. `from` takes precedence over
/// `last_rows`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscribeOptions {
    /// The number of rows per batch. The server applies a default and a maximum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch_size: Option<u32>,
    /// Loads only this many of the newest rows. With 0, the subscription receives only changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_rows: Option<u64>,
    /// Resumes after this sequence number, and loads only the rows that have changed since.
    #[serde(
        default,
        alias = "from_seq_id",
        skip_serializing_if = "Option::is_none"
    )]
    pub from: Option<SeqId>,
}

/// A request to run SQL over the WebSocket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Query<P = Vec<Json>> {
    /// A client-chosen id, which the server repeats in the response.
    pub id: String,
    pub sql: String,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    pub params: Option<P>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_id: Option<String>,
    /// An idempotency key. A repeated write with the same id returns the first response instead of running again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The client-chosen id of the interactive transaction that the query belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction: Option<String>,
}
