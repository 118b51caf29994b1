//! `system.indexes` and the rows of SHOW INDEXES.

use kalam_engine::{Catalog, Table};
use kalam_link_core::{DataType, Value};
use kalam_model::{Caller, IndexDef, IndexState};

use super::{Rows, SYSTEM, SystemTable, number, text, time};

pub const COLUMNS: &[(&str, DataType)] = &[
    ("namespace_id", DataType::Text),
    ("table_name", DataType::Text),
    ("index_name", DataType::Text),
    ("column_names", DataType::Text),
    ("is_unique", DataType::Boolean),
    ("status", DataType::Text),
    ("index_id", DataType::BigInt),
    ("created_at", DataType::DateTime),
    ("method", DataType::Text),
    ("language", DataType::Text),
    ("included_columns", DataType::Text),
];

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "indexes",
    columns: COLUMNS,
    rows: Rows::All(|context| Ok(visible_rows(&context.catalog, context.caller))),
};

pub fn visible_rows(catalog: &Catalog, caller: &Caller) -> Vec<Vec<Value>> {
    catalog
        .tables()
        .filter(|table| caller.can_see(&table.def))
        .flat_map(|table| rows_of(table))
        .collect()
}

pub fn rows_of(table: &Table) -> Vec<Vec<Value>> {
    table
        .indexes
        .iter()
        .map(|index| row(table, index))
        .collect()
}

fn row(table: &Table, index: &IndexDef) -> Vec<Value> {
    let columns = index
        .columns_of(&table.def)
        .zip(&index.columns)
        .map(|(column, indexed)| {
            format!(
                "{}{}",
                column.name,
                if indexed.is_descending { " DESC" } else { "" }
            )
        });
    let included = index.included_columns(&table.def);
    let included = Vec::from_iter(included.map(|column| column.name.as_str()));
    vec![
        text(table.def.id.namespace.as_str()),
        text(&*table.def.id.name),
        text(&index.name),
        text(match kalam_sql::declared_index(index, &table.def) {
            Some(declared) => declared.key_list(str::to_owned),
            None => Vec::from_iter(columns).join(", "),
        }),
        Value::Boolean(index.is_unique),
        text(match index.state {
            IndexState::Building => "building",
            IndexState::Rebuilding => "rebuilding",
            IndexState::Ready if index.is_outdated() => "outdated",
            IndexState::Ready => "ready",
        }),
        number(index.number.0),
        time(index.created_at),
        text(index.method.name()),
        index
            .method
            .analyzer()
            .map_or(Value::Null, |analyzer| text(analyzer.language())),
        match included.as_slice() {
            [] => Value::Null,
            names => text(names.join(", ")),
        },
    ]
}
