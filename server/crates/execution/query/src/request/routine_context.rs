//! The parts of a statement's environment that concern routines and triggers.

use kalam_engine::cluster::BoxFuture;
use kalam_model::{Caller, Namespace, ServerError};
use serde::{Deserialize, Serialize};

use super::statement_env::ExecutorState;

/// The position of a statement among nested calls and triggers.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoutineContext {
    /// The number of calls and triggers around the statement.
    pub depth: u8,
    /// Whether one of them is a trigger, whose calls need no grant.
    pub is_in_trigger: bool,
    pub skips_triggers: bool,
    /// Whether the write applies ON_PURGE.
    pub is_purge: bool,
    /// Whether a DELETE also deletes the referencing rows that a pending purge would delete, whatever the actions of their foreign keys.
    pub deletes_purged_children: bool,
    /// Whether the write belongs to UNDO RUN, which changes only the rows of its journal: it does not cascade, and triggers cannot write.
    pub is_undo: bool,
    /// Whether the undo removes the values from its journal rows, because they and the restored rows do not both fit.
    pub clears_journal_values: bool,
    /// Whether the server has generated the write, to maintain the journal of agent runs.
    pub is_journal_write: bool,
    /// Whether the statement is a client's own, which can start again in a schema transaction.
    pub is_top_level: bool,
}

impl RoutineContext {
    /// The context of a write that is not a change by an application, such as a backfill.
    pub const WITHOUT_TRIGGERS: Self = Self {
        depth: 0,
        is_in_trigger: false,
        skips_triggers: true,
        is_purge: false,
        deletes_purged_children: false,
        is_undo: false,
        clears_journal_values: false,
        is_journal_write: false,
        is_top_level: false,
    };
}

/// The condition under which a request may call a routine that writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WritingCalls {
    /// A SELECT needs a request id, because KalamDB's clients resend queries.
    #[default]
    Idempotent,
    Allowed,
    Forbidden,
}

/// The interpreter of PostgreSQL's catalog, with which a DO block tests whether an object exists.
pub trait CatalogQueries: Send + Sync {
    /// Runs `SELECT condition` on the catalog of `state`. NULL counts as false.
    fn is_true<'a>(
        &'a self,
        state: &'a ExecutorState,
        caller: &'a Caller,
        namespace: &'a Namespace,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<bool, ServerError>>;

    /// Returns whether a relation of the catalog has a column. A relation of `pg_catalog` can have any namespace.
    fn has_column(&self, relation: &kalam_model::TableId, column: &str) -> bool;
}
