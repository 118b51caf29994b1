//! `system.metrics`: the server's load, sampled every few seconds.

use kalam_link_core::{DataType, Value};

use super::{Rows, SYSTEM, SystemTable, count, time, unsigned};
use crate::context::server_facts::MetricsSample;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "metrics",
    columns: &[
        ("sample_id", DataType::BigInt),
        ("timestamp", DataType::DateTime),
        ("writes_per_second", DataType::Double),
        ("requests_per_second", DataType::Double),
        ("latency_p50_ms", DataType::Double),
        ("latency_p95_ms", DataType::Double),
        ("latency_p99_ms", DataType::Double),
        ("subscriptions", DataType::BigInt),
        ("sockets", DataType::BigInt),
        ("memory_bytes", DataType::BigInt),
        ("disk_bytes", DataType::BigInt),
    ],
    rows: Rows::All(|context| Ok(context.facts.metrics.map(row))),
};

fn row(id: u64, sample: &MetricsSample) -> Vec<Value> {
    let [p50, p95, p99] = sample
        .latency_ms
        .map(|ms| ms.map_or(Value::Null, Value::Double));
    vec![
        unsigned(id),
        time(sample.at),
        Value::Double(sample.writes_per_second),
        Value::Double(sample.requests_per_second),
        p50,
        p95,
        p99,
        count(sample.subscriptions),
        count(sample.sockets),
        sample.memory_bytes.map_or(Value::Null, unsigned),
        sample.disk_bytes.map_or(Value::Null, unsigned),
    ]
}
