//! The messages of the WebSocket protocol. Rows are objects keyed by column name.
//!
//! The protocol is forward compatible. Unknown fields are skipped, and extensible enums (error codes, reasons and
//! features) have an `Unknown` variant for values from a newer peer.

mod client;
mod params;
mod row;
mod server;
mod transaction;

use serde::{Deserialize, Serialize};

pub use client::{
    Authenticate, ClientMessage, Credentials, Query, SubscribeOptions, SubscriptionRequest,
};
pub use params::Params;
pub(crate) use row::SEQ;
pub use row::{Row, RowObject};
pub use server::{
    Change, ChangeReason, ChangeType, KeyField, LiveErrorCode, OrderBy, QueryReply, QueryResult,
    ResyncReason, ServerMessage, SubscriptionAck,
};
pub use transaction::{TRANSACTION_ID_BYTES_MAX, TRANSACTIONS_MAX, TransactionState};

use crate::ids::SeqId;

/// The end of a live query's SQL that lets the server omit the updates that change no selected column. It is a comment,
/// so that older servers ignore it.
pub const SKIP_UNCHANGED_HINT: &str = "/* kalamdb:skip_unchanged */";

/// An optional protocol extension. The server sends a feature's messages and fields only to clients that request it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Feature {
    /// `resync` messages. Without this feature, the subscription fails with `SUBSCRIPTION_FAILED` instead.
    Resync,
    /// `auth_expiring` messages, which warn that the token is about to expire.
    AuthExpiring,
    /// `pong` messages.
    Pong,
    /// The fields `seq`, `old_seq` and `reason` in `change` messages.
    Seq,
    /// The field `more` in `change` messages, and `commit` messages, which mark commit boundaries.
    Commits,
    /// An unknown feature from a newer peer.
    #[serde(other)]
    Unknown,
}

impl Feature {
    /// Returns the wire name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Resync => "resync",
            Self::AuthExpiring => "auth_expiring",
            Self::Pong => "pong",
            Self::Seq => "seq",
            Self::Commits => "commits",
            Self::Unknown => "unknown",
        }
    }
}

/// The protocol options of a connection. The client requests them, and the server confirms them in `auth_success`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<Feature>,
}

impl Protocol {
    /// Returns whether `feature` is enabled.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

/// The progress of loading a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchStatus {
    /// The first batch, with more to come.
    Loading,
    /// A later batch, with more to come.
    LoadingBatch,
    /// The last batch. Changes follow it.
    Ready,
}

/// The pagination state that accompanies each batch of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchControl {
    /// The 0-based batch number.
    pub batch_num: u32,
    /// Whether the client should request another batch.
    pub has_more: bool,
    pub status: BatchStatus,
    /// The sequence number up to which everything has been sent. In the last batch, it is that of the snapshot.
    ///
    /// It is `None` in an acknowledgement that precedes batches, and in batches that are not in sequence order.
    pub last_seq_id: Option<SeqId>,
}

impl BatchControl {
    /// Creates the state of a batch, deriving its status from `batch_num` and `has_more`.
    #[must_use]
    pub const fn new(batch_num: u32, has_more: bool, last_seq_id: Option<SeqId>) -> Self {
        Self {
            batch_num,
            has_more,
            status: match (has_more, batch_num) {
                (false, _) => BatchStatus::Ready,
                (true, 0) => BatchStatus::Loading,
                (true, _) => BatchStatus::LoadingBatch,
            },
            last_seq_id,
        }
    }
}
