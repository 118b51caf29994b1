//! `system.statements`: each node's totals per statement and live query.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kalam_engine::statement_log::Operation;
use kalam_link_core::{DataType, Value};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, milliseconds, text, time, unsigned};
use crate::cluster::node_ids::own_id;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "statements",
    columns: &[
        ("query", DataType::Text),
        ("operation", DataType::Text),
        ("calls", DataType::BigInt),
        ("row_count", DataType::BigInt),
        ("total_ms", DataType::Double),
        ("mean_ms", DataType::Double),
        ("max_ms", DataType::Double),
        ("since", DataType::DateTime),
        ("statement_id", DataType::BigInt),
        ("node_id", DataType::Text),
    ],
    rows: Rows::PerNode(rows),
};

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let duration = |ns: u64| milliseconds(Duration::from_nanos(ns));
    let all = context.engine.statement_totals().all();
    let rows = all.iter().map(|totals| {
        let (calls, total_ns) = (totals.calls.load(Relaxed), totals.total_ns.load(Relaxed));
        vec![
            text(&*totals.query),
            text(totals.operation.as_str()),
            unsigned(calls),
            match totals.operation {
                Operation::Subscription => Value::Null,
                _ => unsigned(totals.rows.load(Relaxed)),
            },
            duration(total_ns),
            duration(total_ns / calls.max(1)),
            duration(totals.max_ns.load(Relaxed)),
            time(totals.since),
            unsigned(totals.id),
            text(own_id(context.engine).to_string()),
        ]
    });
    Ok(rows.collect())
}
