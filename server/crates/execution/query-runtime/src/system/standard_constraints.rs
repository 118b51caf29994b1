//! The tables of `information_schema` that describe constraints, in the format of the SQL standard.

use kalam_link_core::{DataType, Value};
use kalam_model::Deferral;
use kalam_model::{ConstraintKind, TableDef};

use super::constraints::{ConstraintDescription, visible_rows};
use super::information_schema::CATALOG;
use super::{INFORMATION_SCHEMA, Rows, SystemTable, count, optional_text, text};

pub(super) const TABLE_CONSTRAINTS: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "table_constraints",
    columns: &[
        ("constraint_catalog", DataType::Text),
        ("constraint_schema", DataType::Text),
        ("constraint_name", DataType::Text),
        ("table_catalog", DataType::Text),
        ("table_schema", DataType::Text),
        ("table_name", DataType::Text),
        ("constraint_type", DataType::Text),
        ("is_deferrable", DataType::Text),
        ("initially_deferred", DataType::Text),
    ],
    rows: Rows::All(|context| Ok(visible_rows(context, table_constraints))),
};

pub(super) const KEY_COLUMN_USAGE: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "key_column_usage",
    columns: &[
        ("constraint_catalog", DataType::Text),
        ("constraint_schema", DataType::Text),
        ("constraint_name", DataType::Text),
        ("table_catalog", DataType::Text),
        ("table_schema", DataType::Text),
        ("table_name", DataType::Text),
        ("column_name", DataType::Text),
        ("ordinal_position", DataType::BigInt),
        ("position_in_unique_constraint", DataType::BigInt),
    ],
    rows: Rows::All(|context| Ok(visible_rows(context, key_column_usage))),
};

pub(super) const REFERENTIAL_CONSTRAINTS: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "referential_constraints",
    columns: &[
        ("constraint_catalog", DataType::Text),
        ("constraint_schema", DataType::Text),
        ("constraint_name", DataType::Text),
        ("unique_constraint_catalog", DataType::Text),
        ("unique_constraint_schema", DataType::Text),
        ("unique_constraint_name", DataType::Text),
        ("match_option", DataType::Text),
        ("update_rule", DataType::Text),
        ("delete_rule", DataType::Text),
    ],
    rows: Rows::All(|context| Ok(visible_rows(context, referential_constraints))),
};

fn table_constraints(def: &TableDef, constraint: &ConstraintDescription) -> Vec<Vec<Value>> {
    let flag = |is_set| text(if is_set { "YES" } else { "NO" });
    let rest = [
        text(constraint.kind.as_str()),
        flag(constraint.deferral.is_some()),
        flag(constraint.deferral == Some(Deferral::InitiallyDeferred)),
    ];
    vec![
        [
            qualified(def, &constraint.name),
            qualified(def, &def.id.name),
            rest,
        ]
        .concat(),
    ]
}

fn key_column_usage(def: &TableDef, constraint: &ConstraintDescription) -> Vec<Vec<Value>> {
    if constraint.kind == ConstraintKind::Check {
        return Vec::new();
    }
    let row = |(index, column): (usize, &String)| {
        // The columns of a foreign key are in the order of the key that it references.
        let referenced = match constraint.kind {
            ConstraintKind::ForeignKey => count(index + 1),
            _ => Value::Null,
        };
        let rest = [text(column), count(index + 1), referenced];
        [
            qualified(def, &constraint.name),
            qualified(def, &def.id.name),
            rest,
        ]
        .concat()
    };
    constraint.columns.iter().enumerate().map(row).collect()
}

fn referential_constraints(def: &TableDef, constraint: &ConstraintDescription) -> Vec<Vec<Value>> {
    if constraint.kind != ConstraintKind::ForeignKey {
        return Vec::new();
    }
    let referenced = match constraint
        .parent
        .as_ref()
        .zip(constraint.parent_key.as_ref())
    {
        Some((parent, (_, name))) => qualified(&parent.def, name),
        None => [Value::Null, Value::Null, Value::Null],
    };
    let rules = [
        text("NONE"),
        text(constraint.on_update.unwrap_or("NO ACTION")),
        optional_text(constraint.on_delete),
    ];
    vec![[qualified(def, &constraint.name), referenced, rules].concat()]
}

/// Returns the catalog, schema and name of an object in the table's namespace.
fn qualified(def: &TableDef, name: &str) -> [Value; 3] {
    [text(CATALOG), text(def.id.namespace.as_str()), text(name)]
}
