//! The messages of the WebSocket protocol. Rows are objects keyed by column name.
//!
//! The protocol is forward compatible. Unknown fields are skipped, and extensible enums (error codes and reasons)
//! have an `Unknown` variant for values from a newer peer.

mod client;
mod params;
mod row;
mod server;
mod transaction;

use serde::{Deserialize, Serialize};

pub use client::{
    Authenticate, ClientMessage, Credentials, Query, RowOptions, SubscribeOptions,
    SubscriptionRequest,
};
pub use params::Params;
pub(crate) use row::SEQ;
pub use row::{Row, RowObject};
pub use server::{
    AuthSuccess, Change, ChangeReason, ChangeType, KeyField, LiveError, LiveErrorCode, OrderBy,
    QueryReply, QueryResult, ResyncReason, ServerMessage, SubscriptionAck,
};
pub use transaction::{TRANSACTION_ID_BYTES_MAX, TRANSACTIONS_MAX, TransactionState};

use crate::ids::SeqId;

/// The end of a live query's SQL that lets the server omit the updates that change no selected column.
pub const SKIP_UNCHANGED_HINT: &str = "/* kalamdb:skip_unchanged */";

/// The protocol that `auth_success` confirms. It is the same for every connection, whatever the client has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Protocol {
    serialization: &'static str,
    compression: &'static str,
    features: &'static [&'static str],
}

impl Protocol {
    const CURRENT: Self = Self {
        serialization: "json",
        compression: "none",
        features: &["resync", "auth_expiring", "pong", "seq", "commits"],
    };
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
