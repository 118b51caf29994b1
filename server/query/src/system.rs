//! `system.*` and `information_schema.*`: tables that the server fills when a statement names them.
//!
//! Who may not see one gets the same answer as for a table that does not exist.

pub(crate) mod api_keys;
mod audit_log;
mod columns;
pub(crate) mod context;
mod datatypes;
pub(crate) mod indexes;
mod information_schema;
mod jobs;
pub(crate) mod live;
pub(crate) mod live_query_source;
pub(crate) mod manifest;
mod metrics;
mod namespaces;
mod paged_table;
pub(crate) mod policies;
mod queries;
mod saved_queries;
mod server_logs;
pub(crate) mod sessions;
mod settings;
mod stats;
mod storages;
mod table_schemas;
mod table_sizes;
mod tables;
mod topic_offsets;
pub(crate) mod topics;
mod users;

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use kalam_dialect::memory;
use kalam_link_core::{DataType, Field, Value};
use kalam_model::name::RESERVED_NAMESPACES;
use kalam_model::{Caller, Role, Timestamp};

use crate::error::Error;
use crate::error::from_datafusion::told;
use crate::output::arrow_conversion;
use context::SystemContext;

pub(crate) const SYSTEM: &str = "system";
const INFORMATION_SCHEMA: &str = "information_schema";

/// A table that the server fills.
struct ServerTable {
    namespace: &'static str,
    name: &'static str,
    columns: &'static [(&'static str, DataType)],
    rows: Rows,
}

/// How the rows of a table are read.
enum Rows {
    /// All at once, when a statement is planned.
    All(fn(&SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error>),
    /// While it runs.
    Pages(fn(&SystemContext<'_>) -> paged_table::Open),
}

/// Tables of `system` whose rows depend on the caller.
const OF_EVERYBODY: [&str; 4] = ["live", "live_queries", "queries", "sessions"];

/// Tables of `system` of which administrators too see only their own rows. They have no live queries.
const PRIVATE: [&str; 2] = ["query_history", "saved_queries"];

/// Every table that the server fills, in order of name.
const TABLES: &[ServerTable] = &[
    information_schema::COLUMNS,
    information_schema::SCHEMATA,
    information_schema::TABLES,
    api_keys::TABLE,
    audit_log::TABLE,
    columns::TABLE,
    datatypes::TABLE,
    indexes::TABLE,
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
    stats::TABLE,
    storages::TABLE,
    table_schemas::TABLE,
    table_sizes::TABLE,
    tables::TABLE,
    topic_offsets::TABLE,
    topics::TABLE,
    users::TABLE,
];

impl ServerTable {
    /// `system.*` is for administrators, `jobs` and the tables about topics for services too; `information_schema` and some tables show everybody what they may see.
    fn is_for(&self, caller: &Caller) -> bool {
        self.namespace == INFORMATION_SCHEMA
            || OF_EVERYBODY.contains(&self.name)
            || PRIVATE.contains(&self.name)
            || caller.role.is_admin()
            || ([
                jobs::TABLE.name,
                topic_offsets::TABLE.name,
                topics::TABLE.name,
            ]
            .contains(&self.name)
                && caller.role == Role::Service)
    }

    fn fields(&self) -> Vec<Field> {
        let describe = |(index, (name, data_type)): (usize, &(&str, DataType))| Field {
            name: (*name).to_owned(),
            data_type: *data_type,
            index,
            flags: Vec::new(),
        };
        self.columns.iter().enumerate().map(describe).collect()
    }
}

fn find(namespace: &str, name: &str) -> Option<&'static ServerTable> {
    TABLES
        .iter()
        .find(|table| table.namespace == namespace && table.name == name)
}

/// Whether the name lies in a namespace of the server, so that no user's table can have it.
pub(crate) fn is_server_name(namespace: &str, _name: &str) -> bool {
    RESERVED_NAMESPACES.contains(&namespace)
}

/// Whether the table exists for the caller.
pub(crate) fn sees(caller: &Caller, namespace: &str, name: &str) -> bool {
    find(namespace, name).is_some_and(|table| table.is_for(caller))
}

/// The columns of the table, if it exists for the caller.
pub(crate) fn fields_of(caller: &Caller, namespace: &str, name: &str) -> Option<Vec<Field>> {
    find(namespace, name)
        .filter(|table| table.is_for(caller))
        .map(ServerTable::fields)
}

/// Namespace and name of each table that exists for the caller.
pub(crate) fn visible_names(
    caller: &Caller,
) -> impl Iterator<Item = (&'static str, &'static str)> + use<'_> {
    TABLES
        .iter()
        .filter(|table| table.is_for(caller))
        .map(|table| (table.namespace, table.name))
}

/// The table with its rows; `None` if it does not exist for the caller.
pub(crate) fn source(
    world: &SystemContext<'_>,
    namespace: &str,
    name: &str,
) -> Result<Option<Arc<dyn TableProvider>>, Error> {
    let Some(table) = find(namespace, name).filter(|table| table.is_for(world.caller)) else {
        return Ok(None);
    };
    let rows = match &table.rows {
        Rows::Pages(open) => return paged_table::table(table.fields(), open(world)).map(Some),
        Rows::All(_) if world.is_describing => Vec::new(),
        Rows::All(rows) => rows(world)?,
    };
    let (schema, batch) = arrow_conversion::batch_of(&table.fields(), &rows)?;
    Ok(Some(Arc::new(
        MemTable::try_new(schema, vec![vec![batch]]).map_err(Error::foreign)?,
    )))
}

/// Counts a row of a table that may not fit into memory, before the next one is read.
fn counted(world: &SystemContext<'_>, row: Vec<Value>) -> Result<Vec<Value>, Error> {
    match memory::add_constant(arrow_conversion::row_bytes(&row)) {
        Some(Err(error)) => Err(told(error, world.state)),
        _ => Ok(row),
    }
}

fn text(text: impl Into<String>) -> Value {
    Value::Text(text.into())
}

pub(crate) fn optional_text(text: Option<impl Into<String>>) -> Value {
    text.map_or(Value::Null, |text| Value::Text(text.into()))
}

const fn time(at: Timestamp) -> Value {
    Value::DateTime(at.0)
}

fn optional_time(at: Option<Timestamp>) -> Value {
    at.map_or(Value::Null, time)
}

fn count(number: usize) -> Value {
    Value::BigInt(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(crate) fn natural(number: u64) -> Value {
    Value::BigInt(i64::try_from(number).unwrap_or(i64::MAX))
}

fn number(number: impl Into<i64>) -> Value {
    Value::BigInt(number.into())
}
