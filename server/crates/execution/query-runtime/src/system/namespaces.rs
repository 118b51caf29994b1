//! `system.namespaces`: one row per namespace.

use kalam_link_core::{DataType, Value};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, count, optional_text, text, time};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "namespaces",
    columns: &[
        ("namespace_id", DataType::Text),
        ("name", DataType::Text),
        ("description", DataType::Text),
        ("created_at", DataType::DateTime),
        ("options", DataType::Json),
        ("table_count", DataType::BigInt),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let row = |namespace: &std::sync::Arc<kalam_model::NamespaceDef>| {
        vec![
            text(namespace.name.as_str()),
            text(namespace.name.as_str()),
            optional_text(namespace.description.clone()),
            time(namespace.created_at),
            Value::Json("{}".to_owned()),
            count(context.catalog.tables_in(&namespace.name).count()),
        ]
    };
    Ok(context.catalog.namespaces().map(row).collect())
}
