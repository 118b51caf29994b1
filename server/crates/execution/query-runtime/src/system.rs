//! The virtual tables of `system` and `information_schema`, whose rows are generated when a statement reads them.
//!
//! A caller who may not see a table gets the same error as for a table that does not exist.

pub mod api_keys;
mod audit_log;
pub mod cluster;
mod columns;
mod connectors;
pub mod constraints;
pub mod context;
mod datatypes;
mod failed_messages;
mod failed_statements;
pub mod indexes;
mod information_schema;
mod job_failures;
mod job_nodes;
mod jobs;
pub mod live;
pub(crate) mod live_query_source;
pub mod manifest;
mod metrics;
mod namespaces;
mod paged_table;
pub(crate) mod per_node_rows;
pub mod policies;
mod queries;
mod routines;
mod saved_queries;
mod server_logs;
pub mod sessions;
mod settings;
mod standard_constraints;
mod statements;
mod stats;
mod storage_usage;
mod storages;
mod table_schemas;
mod table_sizes;
mod tables;
mod topic_offsets;
pub mod topics;
mod users;

pub use information_schema::type_name;

use std::time::Duration;

use kalam_link_core::{DataType, Value};
use kalam_model::object_name::RESERVED_NAMESPACES;
use kalam_model::{Caller, Field, Role, Timestamp};

use crate::error::Error;
use crate::output::{arrow_conversion, result};
use context::SystemContext;
pub use paged_table::OpenPages;

pub const SYSTEM: &str = "system";
const INFORMATION_SCHEMA: &str = "information_schema";

/// The definition of a system table.
struct SystemTable {
    namespace: &'static str,
    name: &'static str,
    columns: &'static [(&'static str, DataType)],
    rows: Rows,
}

/// The way in which a system table produces its rows.
enum Rows {
    /// All rows are built when the statement is planned.
    All(fn(&SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error>),
    /// Every node builds its own rows when the statement is planned.
    PerNode(per_node_rows::NodeRows),
    /// Rows are read page by page while the statement runs.
    Pages(fn(&SystemContext<'_>) -> paged_table::OpenPages),
}

/// The system tables that every user may read. Their rows depend on the caller.
const VISIBLE_TO_ALL: [&str; 6] = [
    "constraints",
    "live",
    "live_queries",
    "queries",
    "sessions",
    "storage_usage",
];

/// The system tables that services may also read. They name other accounts, so they are empty for an isolated service.
const VISIBLE_TO_SERVICES: [&str; 3] = ["jobs", "topic_offsets", "topics"];

/// The system tables in which even administrators see only their own rows. They do not support live queries.
const PRIVATE: [&str; 2] = ["query_history", "saved_queries"];

/// All system tables, sorted by name.
const TABLES: &[SystemTable] = &[
    information_schema::COLUMNS,
    standard_constraints::KEY_COLUMN_USAGE,
    routines::PARAMETERS,
    standard_constraints::REFERENTIAL_CONSTRAINTS,
    routines::ROUTINES,
    information_schema::SCHEMATA,
    standard_constraints::TABLE_CONSTRAINTS,
    information_schema::TABLES,
    routines::TRIGGERS,
    api_keys::TABLE,
    audit_log::TABLE,
    cluster::TABLE,
    cluster::GROUPS,
    columns::TABLE,
    connectors::TABLE,
    constraints::TABLE,
    datatypes::TABLE,
    failed_messages::TABLE,
    failed_statements::TABLE,
    indexes::TABLE,
    job_failures::TABLE,
    job_nodes::TABLE,
    jobs::TABLE,
    live::TABLE,
    live::QUERIES,
    manifest::TABLE,
    metrics::TABLE,
    namespaces::TABLE,
    policies::TABLE,
    queries::TABLE,
    saved_queries::HISTORY,
    saved_queries::TABLE,
    table_schemas::SCHEMAS,
    server_logs::TABLE,
    sessions::TABLE,
    settings::TABLE,
    failed_statements::SLOW,
    statements::TABLE,
    stats::TABLE,
    storage_usage::TABLE,
    storages::TABLE,
    table_schemas::TABLE,
    table_sizes::TABLE,
    tables::TABLE,
    topic_offsets::TABLE,
    topics::TABLE,
    users::TABLE,
];

impl SystemTable {
    /// Returns whether the caller may read the table. Administrators may read all tables. Services may also read `jobs`
    /// and the topic tables. `information_schema` and the per-user tables are open to everyone, and only show rows that
    /// the caller may see.
    fn is_visible_to(&self, caller: &Caller) -> bool {
        // A body could pass the rows that its caller may see on to its author. An agent sees only its listed tables.
        if caller.routine.is_some() || caller.agent.is_some() {
            return false;
        }
        self.namespace == INFORMATION_SCHEMA
            || VISIBLE_TO_ALL.contains(&self.name)
            || PRIVATE.contains(&self.name)
            || caller.role.is_admin()
            || (VISIBLE_TO_SERVICES.contains(&self.name) && caller.role == Role::Service)
    }

    fn fields(&self) -> Vec<Field> {
        result::fields(self.columns)
    }
}

fn find(namespace: &str, name: &str) -> Option<&'static SystemTable> {
    TABLES
        .iter()
        .find(|table| table.namespace == namespace && table.name == name)
}

/// Returns whether the namespace is reserved, so that no user table can exist in it.
pub fn is_reserved(namespace: &str) -> bool {
    RESERVED_NAMESPACES.contains(&namespace)
}

/// Returns whether the table exists and is visible to the caller.
pub fn sees(caller: &Caller, namespace: &str, name: &str) -> bool {
    find(namespace, name).is_some_and(|table| table.is_visible_to(caller))
}

/// Returns the table's columns, if it is visible to the caller.
pub fn fields_of(caller: &Caller, namespace: &str, name: &str) -> Option<Vec<Field>> {
    find(namespace, name)
        .filter(|table| table.is_visible_to(caller))
        .map(SystemTable::fields)
}

/// Returns the namespace and name of each table that is visible to the caller.
pub fn visible_names(
    caller: &Caller,
) -> impl Iterator<Item = (&'static str, &'static str)> + use<'_> {
    TABLES
        .iter()
        .filter(|table| table.is_visible_to(caller))
        .map(|table| (table.namespace, table.name))
}

/// The rows of a system table.
pub enum SystemRows {
    All(Vec<Vec<Value>>),
    Pages(OpenPages),
}

/// Returns the table's columns and rows, or `None` if the table is not visible to the caller.
pub fn source(
    context: &SystemContext<'_>,
    namespace: &str,
    name: &str,
) -> Result<Option<(Vec<Field>, SystemRows)>, Error> {
    let Some(table) = find(namespace, name).filter(|table| table.is_visible_to(context.caller))
    else {
        return Ok(None);
    };
    let is_empty = VISIBLE_TO_SERVICES.contains(&table.name)
        && context.engine.users().is_isolated(context.caller)?;
    let rows = match &table.rows {
        _ if is_empty => SystemRows::All(Vec::new()),
        Rows::Pages(open) => SystemRows::Pages(open(context)),
        Rows::All(_) | Rows::PerNode(_) if context.is_describing => SystemRows::All(Vec::new()),
        Rows::All(rows) => SystemRows::All(rows(context)?),
        Rows::PerNode(rows) => SystemRows::All(per_node_rows::gather(context, table, *rows)?),
    };
    Ok(Some((table.fields(), rows)))
}

/// Charges a row to the query's memory limit. Call it before reading the next row of a table that may not fit in
/// memory.
fn charge_memory(context: &SystemContext<'_>, row: Vec<Value>) -> Result<Vec<Value>, Error> {
    (context.charge)(arrow_conversion::row_bytes(&row)).map(|()| row)
}

fn text(text: impl Into<String>) -> Value {
    Value::Text(text.into())
}

pub fn optional_text(text: Option<impl Into<String>>) -> Value {
    text.map_or(Value::Null, |text| Value::Text(text.into()))
}

const fn time(at: Timestamp) -> Value {
    Value::DateTime(at.0)
}

fn optional_time(at: Option<Timestamp>) -> Value {
    at.map_or(Value::Null, time)
}

fn milliseconds(duration: Duration) -> Value {
    Value::Double(duration.as_micros() as f64 / 1_000.0)
}

fn count(number: usize) -> Value {
    Value::BigInt(i64::try_from(number).unwrap_or(i64::MAX))
}

pub fn unsigned(number: u64) -> Value {
    Value::BigInt(i64::try_from(number).unwrap_or(i64::MAX))
}

fn number(number: impl Into<i64>) -> Value {
    Value::BigInt(number.into())
}
