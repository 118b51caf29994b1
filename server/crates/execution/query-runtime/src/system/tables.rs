//! `system.tables`: the current definition of each table.

use kalam_link_core::{DataType, Value};
use kalam_model::{TableDef, TableId};
use serde_json::json;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, number, optional_text, text, time};
use crate::error::Error;

/// Expands to the columns of `system.tables`, plus any extra columns. `system.schemas` adds one.
macro_rules! table_columns {
    ($($more:expr),*) => {
        &[
            ("table_id", DataType::Text),
            ("namespace_id", DataType::Text),
            ("table_name", DataType::Text),
            ("table_type", DataType::Text),
            ("schema_version", DataType::BigInt),
            ("storage_id", DataType::Text),
            ("access_level", DataType::Text),
            ("write_level", DataType::Text),
            ("use_user_storage", DataType::Boolean),
            ("options", DataType::Json),
            ("columns", DataType::Json),
            ("table_comment", DataType::Text),
            ("created_at", DataType::DateTime),
            ("updated_at", DataType::DateTime),
            $($more),*
        ]
    };
}
pub(super) use table_columns;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "tables",
    columns: table_columns!(),
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    Ok(context
        .catalog
        .tables()
        .map(|table| row(&table.def.id, &table.def))
        .collect())
}

pub(super) fn row(id: &TableId, table: &TableDef) -> Vec<Value> {
    vec![
        text(id.to_string()),
        text(id.namespace.as_str()),
        text(&*id.name),
        text(table.kind.as_str()),
        number(table.schema_version),
        text(&table.options.storage_id),
        text(table.options.access_level.as_str()),
        text(table.write_level().as_str()),
        Value::Boolean(table.options.use_user_storage),
        Value::Json(options(table).to_string()),
        Value::Json(columns(table).to_string()),
        optional_text(table.comment.clone()),
        time(table.created_at),
        time(table.updated_at),
    ]
}

fn options(table: &TableDef) -> serde_json::Value {
    let options = &table.options;
    let mut shown = json!({
        "storage_id": options.storage_id,
        "flush_policy": options.flush_policy.map(|policy| policy.to_string()),
        "deleted_retention_hours": options.deleted_retention_hours,
        "ttl_seconds": options.ttl_seconds,
        "access_level": options.access_level.as_str(),
        "write_level": table.write_level().as_str(),
        "use_user_storage": options.use_user_storage,
    });
    if let Some(seconds) = options.retention_seconds {
        shown["retention_seconds"] = json!(seconds);
    }
    if let Some(position) = table.owner_position() {
        shown["owner_column"] = json!(table.columns[position].name);
    }
    if !options.owner_check.is_caller() {
        shown["owner_check"] = json!(options.owner_check.as_str());
    }
    if let Some(action) = options.on_purge {
        shown["on_purge"] = json!(action.as_str());
    }
    if options.deletes_on_disconnect {
        shown["on_disconnect"] = json!("DELETE");
    }
    if table.policies.is_some() {
        shown["row_security"] = json!(true);
    }
    let is_updatable =
        |column: &&kalam_model::ColumnDef| options.updatable_columns.contains(column.id);
    let updatable = table.visible_columns().iter().filter(is_updatable);
    let names = Vec::from_iter(updatable.map(|column| &column.name));
    if names.len() < table.visible_columns().len() {
        shown["updatable_columns"] = json!(names);
    }
    shown
}

fn columns(table: &TableDef) -> serde_json::Value {
    let column = |column: &kalam_model::ColumnDef| {
        json!({
            "column_id": column.id.0,
            "column_name": column.name,
            "data_type": super::columns::type_text(column),
            "nullable": column.nullable,
            "default_value": column.default,
            "primary_key": table.is_key(column.id),
        })
    };
    table.visible_columns().iter().map(column).collect()
}
