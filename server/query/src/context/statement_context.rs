//! The inputs of a statement that are fixed before it is planned.

use std::time::Instant;

use kalam_model::{Namespace, Timestamp};
use kalam_sql::RoundedParams;

use super::read_view::Moment;

/// What is fixed for one statement before it is planned.
#[derive(Clone)]
pub(crate) struct StatementContext {
    /// Of names without one.
    pub namespace: Namespace,
    /// The beginning of the statement, for `system.queries`.
    pub sql: String,
    /// `X-Request-ID`, by which a client finds its query there.
    pub x_request_id: Option<String>,
    /// `$1`, `$2`, …
    pub params: Vec<serde_json::Value>,
    /// Those that are not what was written.
    pub rounded: Option<RoundedParams>,
    /// What NOW() gives.
    pub now: Timestamp,
    /// What the statement reads.
    pub moment: Moment,
    /// When the statement fails with STATEMENT_TIMEOUT.
    pub deadline: Instant,
}
