//! The settings of a request, which travel with it to other nodes.

use kalam_link_core::BytesEncoding;
use kalam_model::{Timestamp, UserRowsSetting};
use kalam_sql::Zone;
use serde::{Deserialize, Serialize};

use super::routine_context::WritingCalls;

/// The choices of a client or a listener on which a statement's result depends.
///
/// Every call between nodes, replay entry and stored job has the whole struct, so that a result does not depend on the
/// node. An older stored job lacks some fields, so the default of each field must be the behaviour without it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestSettings {
    /// The client's chosen encoding for BYTES values.
    pub bytes: BytesEncoding,
    /// The preferred encoding for BYTES elements of arrays. A result may still have arrays of numbers.
    pub array_bytes: BytesEncoding,
    pub writing_calls: WritingCalls,
    /// Whether a new routine may name tables that do not exist yet.
    pub allows_missing_tables: bool,
    /// Whether the request came through the PostgreSQL listener.
    pub is_postgres_listener: bool,
    /// Whether the statement timeout is lifted, as it is for the DDL of a large dump.
    pub is_untimed: bool,
    /// The value of `kalam.user_rows`, unless the account's applies.
    pub user_rows: Option<UserRowsSetting>,
    /// Whether an administrator's query must not skip other accounts' rows: in the listener's transaction blocks and COPY TO.
    pub rejects_partial_reads: bool,
    /// The session's time zone.
    pub time_zone: Zone,
    /// The start of the interactive transaction that the statement belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction_start: Option<Timestamp>,
}

impl RequestSettings {
    /// Returns the default settings with an encoding.
    #[must_use]
    pub fn with_bytes(bytes: BytesEncoding) -> Self {
        Self {
            bytes,
            ..Self::default()
        }
    }

    /// Returns the settings for the statements after BEGIN MIGRATION.
    #[must_use]
    pub fn for_migration(self) -> Self {
        Self {
            is_untimed: true,
            user_rows: self.user_rows.or(Some(UserRowsSetting::All)),
            ..self
        }
    }
}
