//! `system.failed_statements`: the most recent statements that have failed on each node.

use kalam_engine::FailedStatement;
use kalam_link_core::{DataType, Value};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, text, time, unsigned};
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
    ],
    rows: Rows::PerNode(rows),
};

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let row = |(id, failure): (u64, FailedStatement)| {
        vec![
            time(failure.at),
            text(failure.user.as_str()),
            optional_text(failure.as_user.as_ref().map(|user| user.as_str())),
            text(failure.sql),
            text(failure.code.as_str()),
            optional_text(failure.reason),
            optional_text(failure.request_id),
            unsigned(id),
            text(own_id(context.engine).to_string()),
        ]
    };
    let failures = context.engine.users().failed_statements();
    Ok(failures.into_iter().map(row).collect())
}
