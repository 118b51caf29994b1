//! The server state from which the rows of system tables are built.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use kalam_engine::{Catalog, Engine};
use kalam_model::{Caller, MemberId, Timestamp, ViewDef};
use kalam_store::Snapshot;

use crate::context::running_queries::RunningQueries;
use crate::context::server_facts::ServerFacts;
use crate::error::Error;

/// The inputs of a system table, as seen by one statement.
pub struct SystemContext<'a> {
    pub engine: &'a Arc<Engine>,
    pub facts: &'a ServerFacts,
    pub caller: &'a Caller,
    pub now: Timestamp,
    pub queries: &'a RunningQueries,
    pub snapshot: Snapshot,
    pub catalog: Arc<Catalog>,
    /// The counters of the plan cache and the result cache, by metric name.
    pub cache_metrics: Vec<(&'static str, u64)>,
    /// Whether only the columns of the table are needed, and not its rows.
    pub is_describing: bool,
    /// The nodes that have not responded during this statement. It does not wait for them again.
    pub silent_nodes: &'a RefCell<BTreeSet<MemberId>>,
    /// Charges bytes to the query's memory limit.
    pub charge: &'a dyn Fn(usize) -> Result<(), Error>,
    /// Returns whether the caller may read everything that a view reads.
    pub sees_view: &'a dyn Fn(&ViewDef) -> bool,
    /// Plans a view and returns its columns.
    pub view_schema: &'a dyn Fn(&ViewDef) -> Result<SchemaRef, Error>,
}
