//! `system.policies` and the rows of SHOW POLICIES.

use kalam_engine::Catalog;
use kalam_link_core::{DataType, Value};
use kalam_model::{Condition, Policy, PolicyPurpose, TableDef};

use super::{Rows, SYSTEM, SystemTable, optional_text, text, time};

pub const COLUMNS: &[(&str, DataType)] = &[
    ("namespace_id", DataType::Text),
    ("table_name", DataType::Text),
    ("policy_name", DataType::Text),
    ("command", DataType::Text),
    ("using_condition", DataType::Text),
    ("check_condition", DataType::Text),
    ("created_at", DataType::DateTime),
    ("kind", DataType::Text),
    ("is_key_only", DataType::Boolean),
    ("security_invoker", DataType::Boolean),
];

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "policies",
    columns: COLUMNS,
    rows: Rows::All(|context| Ok(all_rows(&context.catalog))),
};

fn all_rows(catalog: &Catalog) -> Vec<Vec<Value>> {
    catalog
        .tables()
        .flat_map(|table| rows_of(&table.def))
        .collect()
}

pub fn rows_of(table: &TableDef) -> Vec<Vec<Value>> {
    let shown =
        |condition: &Option<Condition>| optional_text(condition.as_ref().map(|one| &one.sql));
    let row = |policy: &Policy| {
        let kind = if policy.is_restrictive {
            "RESTRICTIVE"
        } else {
            "PERMISSIVE"
        };
        let read = policy.condition(PolicyPurpose::Read);
        vec![
            text(table.id.namespace.as_str()),
            text(&*table.id.name),
            text(&policy.name),
            text(policy.command.as_str()),
            shown(&policy.using),
            shown(&policy.check),
            time(policy.created_at),
            text(kind),
            read.map_or(Value::Null, |read| {
                Value::Boolean(read.root.is_key_only(table))
            }),
            Value::Boolean(policy.expansion.is_invoker() && !policy.expansion.is_recursive),
        ]
    };
    table.each_policy().map(row).collect()
}
