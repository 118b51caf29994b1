//! The effects of a statement's triggers that outlast the evaluation of its rows.

use std::sync::Arc;

use kalam_link_core::diagnostics::Notice;
use kalam_model::{Row, TableNumber, TriggerEvent};
use kalam_query_runtime::OutputMemory;
use kalam_routines::cache::TableTriggers;

/// The state of the triggers of one statement.
#[derive(Default)]
pub struct TriggerState {
    /// Whether the evaluation has stopped, because a trigger needs a transaction and the statement has none.
    pub needs_transaction: bool,
    /// The rows whose AFTER triggers are due, in the order in which they were written.
    pub queued: Vec<QueuedRow>,
    pub queued_bytes: usize,
    pub memory: Option<OutputMemory>,
    pub notices: Vec<Notice>,
    /// The writes for which a BEFORE trigger has read its own table.
    pub own_table_reads: Vec<(TableNumber, TriggerEvent)>,
}

/// A written row that waits for its AFTER triggers.
pub struct QueuedRow {
    pub triggers: Arc<TableTriggers>,
    /// One bit for each trigger that fires.
    pub selected: u32,
    pub old: Option<Row>,
    pub new: Option<Row>,
}
