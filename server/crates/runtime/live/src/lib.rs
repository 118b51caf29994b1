//! Live queries: delivers each committed change to the subscriptions whose result it affects.
//!
//! ```text
//! writer ─ commit ─> router ─> feed index ─> matching feeds ─> queue of each subscriber
//!                                                                        │
//! socket <─ frames ─ Conn <─────────────────── events ───────────────────┘
//!                     └── LoadJob: initial snapshot, missed changes
//! ```
//!
//! A *feed* is one query on one slice, shared by all subscriptions to that query. A subscription joins its feed before
//! it takes its snapshot, so that no change is missed between the two (I6). This crate does no network I/O: the server
//! crate drives one [`Conn`] per WebSocket.
//!
//! A query that cannot be evaluated one row at a time has a *derived feed* instead, which re-executes it.
//!
//! Start reading at [`Live`]. The modules are layers, listed from top to bottom. A module may use only the modules
//! below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `connection` | The server side of one WebSocket connection, as a state machine without I/O. |
//! | `session_entry` | Registers a PostgreSQL connection, so that it can be listed and closed. |
//! | `load_job` | Starts a subscription, and reads its initial snapshot or its missed changes. |
//! | `service` | `Live`: publishes commits, and lists and closes connections and subscriptions. |
//! | `system_table_subscriptions` | Polls the system tables that have subscribers. |
//! | `routing` | Routes each commit to the feeds that it may affect, and re-executes derived feeds. |
//! | `feed` | One query on one slice: its rows, policies, LIMIT window, frames and subscribers' queues. |
//! | `ledger` | The totals of each account: connections, memory and CPU time. |
//! | `parse_cache` | The parsed SQL of recent subscriptions. |
//! | `seq_gaps` | The sequence numbers that this database has never assigned, from which no client may resume. |

mod connection;
mod feed;
mod ledger;
mod load_job;
mod parse_cache;
mod routing;
pub mod seq_gaps;
mod service;
mod session_entry;
mod system_table_subscriptions;

pub use connection::{Conn, ConnOptions, Identity, Output};
pub use feed::limit_window::check_limit;
pub use feed::outbound_queue::{ConnQueue, Peer, QueueLimits};
pub use feed::read_snapshot_or_changes::YieldFn;
pub use ledger::cpu_share::{CpuShare, CpuTimer, CpuTurn, outside_workers};
pub use ledger::{
    AccountLimits, ConnectionCharge, ConnectionLimit, LedgerUsage, Ledgers, RequestCharge,
};
pub use load_job::{LoadJob, LoadResult};
pub use routing::derived::{
    DerivedFailure, DerivedQuery, FailureCause, PrepareDerived, QueryRows, QuerySources,
    RESULT_BYTES_MAX, RESULT_ROWS_MAX, ResultLayout,
};
pub use routing::router::Routing;
pub use service::{CommitGuard, Live, LiveInfo, SessionInfo};
pub use session_entry::{SessionEntry, SessionEvent};
pub use system_table_subscriptions::{LiveSystemTable, ReadRows};

#[cfg(test)]
mod tests;
