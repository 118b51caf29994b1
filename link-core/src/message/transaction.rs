//! The fields that place a `query` in an interactive transaction, and report that transaction's state.

use serde::{Deserialize, Serialize};

/// The maximum number of open transactions on one WebSocket.
pub const TRANSACTIONS_MAX: usize = 16;

/// The maximum length of a transaction id.
pub const TRANSACTION_ID_BYTES_MAX: usize = 128;

/// The state of an interactive transaction after a query, which is the `transaction` field of the `query_result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TransactionState {
    Open,
    /// A statement has failed, and only a rollback is accepted.
    Failed,
    /// The transaction has been committed or rolled back, or was never open.
    Closed,
}
