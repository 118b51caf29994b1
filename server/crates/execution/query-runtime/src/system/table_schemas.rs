//! `system.table_schemas` and its alias `system.schemas`: every schema version of every table, under the
//! table's current name.

use kalam_link_core::{DataType, Value};

use super::context::SystemContext;
use super::tables::{self, table_columns};
use super::{Rows, SYSTEM, SystemTable};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "table_schemas",
    columns: table_columns!(("is_latest", DataType::Boolean)),
    rows: Rows::All(rows),
};

pub(super) const SCHEMAS: SystemTable = SystemTable {
    name: "schemas",
    ..TABLE
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let mut rows = Vec::new();
    for table in context.catalog.tables() {
        for version in &table.history {
            let mut row = tables::row(&table.def.id, version);
            row.push(Value::Boolean(
                version.schema_version == table.def.schema_version,
            ));
            rows.push(row);
        }
    }
    Ok(rows)
}
