//! `system.failed_statements` and `system.slow_statements`: the two parts of each node's log of statements, subscriptions and
//! sign-ins.

use kalam_link_core::{DataType, UserId, Value};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, milliseconds, optional_text, text, time, unsigned};
use crate::cluster::node_ids::own_id;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "failed_statements",
    columns: &[
        ("failed_at", DataType::DateTime),
        ("user_id", DataType::Text),
        ("as_user", DataType::Text),
        ("query", DataType::Text),
        ("error_code", DataType::Text),
        ("error", DataType::Text),
        ("request_id", DataType::Text),
        ("failure_id", DataType::BigInt),
        ("node_id", DataType::Text),
        ("operation", DataType::Text),
        ("ip_address", DataType::Text),
    ],
    rows: Rows::PerNode(failed_rows),
};

pub(super) const SLOW: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "slow_statements",
    columns: &[
        ("finished_at", DataType::DateTime),
        ("user_id", DataType::Text),
        ("operation", DataType::Text),
        ("query", DataType::Text),
        ("duration_ms", DataType::Double),
        ("error_code", DataType::Text),
        ("request_id", DataType::Text),
        ("entry_id", DataType::BigInt),
        ("node_id", DataType::Text),
    ],
    rows: Rows::PerNode(slow_rows),
};

fn failed_rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let entries = context.engine.logged_statements();
    let rows = entries
        .iter()
        .filter(|entry| entry.slow.is_none())
        .map(|entry| {
            vec![
                time(entry.at),
                optional_text(entry.user.as_ref().map(UserId::as_str)),
                optional_text(entry.as_user.as_ref().map(UserId::as_str)),
                optional_text(entry.sql.as_deref()),
                optional_text(entry.code.as_deref()),
                optional_text(entry.reason.as_deref()),
                optional_text(entry.request_id.as_deref()),
                unsigned(entry.id),
                text(own_id(context.engine).to_string()),
                text(entry.operation.as_str()),
                optional_text(entry.address.map(|address| address.to_string())),
            ]
        });
    Ok(rows.collect())
}

fn slow_rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let entries = context.engine.logged_statements();
    let rows = entries.iter().filter_map(|entry| {
        let took = entry.slow?;
        Some(vec![
            time(entry.at),
            optional_text(entry.user.as_ref().map(UserId::as_str)),
            text(entry.operation.as_str()),
            optional_text(entry.sql.as_deref()),
            milliseconds(took),
            optional_text(entry.code.as_deref()),
            optional_text(entry.request_id.as_deref()),
            unsigned(entry.id),
            text(own_id(context.engine).to_string()),
        ])
    });
    Ok(rows.collect())
}
