//! Makes the `system.*` tables available to live queries, by defining each table's key and reading its rows.

use kalam_engine::live::LiveSystemTable;
use kalam_link_core::{Role, UserId};
use kalam_model::{Caller, Row};

use super::context::SystemContext;
use super::{SYSTEM, SystemRows, TABLES, charge_memory, source};
use crate::error::Error;

/// The key columns of each table.
const KEYS: &[(&str, &[&str])] = &[
    ("api_keys", &["key_id"]),
    ("audit_log", &["audit_id"]),
    ("cluster", &["node_id"]),
    ("cluster_groups", &["group_id", "node_id"]),
    (
        "columns",
        &["namespace_id", "table_name", "version", "column_id"],
    ),
    ("connectors", &["connector_id"]),
    (
        "constraints",
        &["namespace_id", "table_name", "constraint_name"],
    ),
    ("datatypes", &["sql_name"]),
    (
        "failed_messages",
        &["topic_id", "group_id", "partition_id", "offset"],
    ),
    ("failed_statements", &["node_id", "failure_id"]),
    ("indexes", &["index_id"]),
    ("job_failures", &["job_id", "user_id"]),
    ("job_nodes", &["job_id", "node_id"]),
    ("jobs", &["job_id"]),
    ("live", &["live_id"]),
    ("live_queries", &["live_id"]),
    ("manifest", &["namespace_id", "table_name", "scope"]),
    ("metrics", &["sample_id"]),
    ("namespaces", &["namespace_id"]),
    ("policies", &["namespace_id", "table_name", "policy_name"]),
    ("queries", &["query_id"]),
    ("schemas", &["table_id", "schema_version"]),
    ("server_logs", &["log_id"]),
    ("sessions", &["session_id"]),
    ("settings", &["name"]),
    ("slow_statements", &["node_id", "entry_id"]),
    ("statements", &["node_id", "statement_id"]),
    ("stats", &["metric_name"]),
    ("storage_usage", &["user_id"]),
    ("storages", &["storage_id"]),
    ("table_schemas", &["table_id", "schema_version"]),
    ("table_sizes", &["namespace_id", "table_name"]),
    ("tables", &["table_id"]),
    ("topic_offsets", &["topic_id", "group_id", "partition_id"]),
    ("topics", &["row_id"]),
    ("users", &["user_id"]),
];

/// Returns the system tables that support live queries: those whose rows are the same for all administrators.
pub(crate) fn tables() -> impl Iterator<Item = LiveSystemTable> {
    TABLES
        .iter()
        .filter(|table| table.namespace == SYSTEM)
        .filter_map(|table| {
            let (_, key) = KEYS.iter().find(|(name, _)| *name == table.name)?;
            Some(LiveSystemTable {
                name: table.name,
                columns: table.columns,
                key,
            })
        })
}

/// Returns the caller that reads the tables. One caller is enough, because all administrators see the same rows.
pub(crate) fn reader() -> Caller {
    let user = UserId::new(SYSTEM).expect("`system` is a valid user name");
    Caller::new(user, Role::System)
}

/// Returns the rows of a system table, as [`reader`] sees them.
pub(crate) fn rows(context: &SystemContext<'_>, name: &str) -> Result<Vec<Row>, Error> {
    let (_, rows) = source(context, SYSTEM, name)?.ok_or_else(|| Error::TableNotFound {
        name: format!("{SYSTEM}.{name}"),
        hint: None,
    })?;
    let rows = match rows {
        SystemRows::All(rows) => rows,
        SystemRows::Pages(open) => {
            let mut rows = Vec::new();
            for page in open() {
                for row in page? {
                    rows.push(charge_memory(context, row)?);
                }
            }
            rows
        }
    };
    Ok(rows.into_iter().map(Row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_table_of_system_has_a_key_of_its_own_columns() {
        let served: Vec<LiveSystemTable> = tables().collect();
        for table in TABLES.iter().filter(|table| {
            table.namespace == SYSTEM && !crate::system::PRIVATE.contains(&table.name)
        }) {
            let found = served.iter().find(|served| served.name == table.name);
            let key = found.unwrap_or_else(|| panic!("{}", table.name)).key;
            for column in key {
                assert!(
                    table.columns.iter().any(|(name, _)| name == column),
                    "{column} of {}",
                    table.name
                );
            }
        }
    }
}
