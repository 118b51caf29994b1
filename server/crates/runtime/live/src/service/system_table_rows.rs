//! The rows that describe subscriptions and connections in the system tables.

use kalam_link_core::{SeqId, UserId};

/// A row of `system.live`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveInfo {
    /// The id that KILL LIVE QUERY takes.
    pub live_id: String,
    pub connection_id: String,
    /// The id that the client chose.
    pub subscription_id: String,
    pub namespace_id: String,
    pub table_name: String,
    pub user_id: UserId,
    /// The SQL as it was sent. Parameters are not shown.
    pub query: String,
    /// The subscription options, as JSON.
    pub options: String,
    /// `loading`, `live` or `catching_up`.
    pub status: &'static str,
    /// The creation time. All times here are in Unix milliseconds.
    pub created_at_ms: u64,
    pub last_update_ms: Option<u64>,
    /// The number of changes sent.
    pub changes: u64,
    pub last_ping_at_ms: Option<u64>,
    /// The number of events queued for the connection.
    pub queue_depth: u64,
    /// The seq up to which everything has been sent.
    pub last_seq: SeqId,
}

/// A row of `system.sessions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    pub session_id: String,
    /// The user, or `None` before authentication.
    pub user_id: Option<UserId>,
    /// `authenticating` or `active`.
    pub state: &'static str,
    pub client_addr: Option<String>,
    pub transport: &'static str,
    pub opened_at_ms: u64,
    pub last_seen_at_ms: u64,
}
