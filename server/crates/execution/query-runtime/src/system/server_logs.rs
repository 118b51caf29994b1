//! `system.server_logs`: the most recent log lines since the server started.

use kalam_link_core::{DataType, Value};

use super::{Rows, SYSTEM, SystemTable, number, optional_text, text, time, unsigned};
use crate::context::server_facts::LogLine;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "server_logs",
    columns: &[
        ("timestamp", DataType::DateTime),
        ("level", DataType::Text),
        ("thread", DataType::Text),
        ("target", DataType::Text),
        ("line", DataType::BigInt),
        ("message", DataType::Text),
        ("log_id", DataType::BigInt),
    ],
    rows: Rows::All(|context| Ok(context.facts.log.map(row))),
};

fn row(id: u64, line: &LogLine) -> Vec<Value> {
    vec![
        time(line.at),
        text(line.level),
        optional_text(line.thread.as_ref()),
        text(line.target),
        line.line.map_or(Value::Null, number),
        text(&line.message),
        unsigned(id),
    ]
}
