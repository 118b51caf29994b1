//! The interface through which queries are planned. Only its implementation depends on DataFusion.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use kalam_model::{Field, TableId, ViewDef};
use kalam_sql::ParameterType;

use super::{BatchStream, PlanningTask};
use crate::error::Error;
use crate::resources::RunMode;
use crate::resources::memory_shares::QueryMemory;

/// A query planner. The methods that take a task block, and run on a planning thread.
pub trait Planner: Send + Sync {
    fn plan(&self, task: &PlanningTask, target: PlanTarget) -> Result<PlannedQuery, Error>;

    /// Returns the placeholders whose type the query determines, each with that type.
    fn parameter_types(&self, task: &PlanningTask) -> Result<Vec<(String, ParameterType)>, Error>;

    /// Returns the result columns without evaluating an expression, so the parameters can be arbitrary values of the right types.
    fn logical_fields(&self, task: &PlanningTask) -> Result<Vec<Field>, Error>;

    /// Like [`logical_fields`](Self::logical_fields), but returns the names by which the query can refer to the columns.
    fn qualified_columns(&self, task: &PlanningTask) -> Result<Vec<QualifiedColumn>, Error>;

    /// Returns the columns of a view, or none if a schema change has broken it.
    fn view_fields(&self, task: &PlanningTask, view: &ViewDef) -> Result<Vec<Field>, Error>;

    fn is_aggregate(&self, function: &str) -> bool;

    /// Returns the counters of the plan cache, by metric name.
    fn cache_metrics(&self) -> Vec<(&'static str, u64)>;

    /// Prepares a new query thread. `memory` is charged for the memory that cannot be attributed to a query.
    fn prepare_thread(&self, memory: &Arc<QueryMemory>);
}

/// The output that a query is planned for: its rows or its EXPLAIN output.
#[derive(Clone, Copy)]
pub enum PlanTarget {
    Rows,
    Explanation(ExplainMode),
}

/// The options of EXPLAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExplainMode {
    pub analyze: bool,
    pub verbose: bool,
}

/// A query that is ready to run.
pub struct PlannedQuery {
    pub description: Description,
    /// The mode in which a second run would need less memory.
    pub restart_mode: Option<RunMode>,
    /// The tables that the query reads through `all_users`.
    pub all_users_tables: BTreeSet<TableId>,
    /// The query starts when its batches are first polled.
    pub batches: BatchStream,
}

/// The result columns of a planned query.
pub struct Description {
    pub fields: Vec<Field>,
    pub schema: SchemaRef,
    /// Whether the query sorts rows by a JSON value or an enum, whose order is not that of its text.
    pub sorts_json: bool,
}

/// A result column, with the qualifiers by which the query can refer to it.
pub struct QualifiedColumn {
    pub namespace: Option<String>,
    pub table: Option<String>,
    pub name: String,
}
