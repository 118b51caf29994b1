//! `system.cluster` and `system.cluster_groups`: the nodes, and the Raft state of each replica.

use kalam_engine::cluster::ReplicaStatus;
use kalam_link_core::{DataType, Value};
use kalam_model::{RaftGroup, SLOTS};

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, number, optional_text, text, unsigned};
use crate::cluster::overview::{ClusterOverview, NodeOverview, NodeStatus};
use crate::error::Error;

pub const COLUMNS: &[(&str, DataType)] = &[
    ("cluster_id", DataType::Text),
    ("node_id", DataType::BigInt),
    ("role", DataType::Text),
    ("status", DataType::Text),
    ("rpc_addr", DataType::Text),
    ("api_addr", DataType::Text),
    ("is_self", DataType::Boolean),
    ("is_leader", DataType::Boolean),
    ("groups_leading", DataType::BigInt),
    ("total_groups", DataType::BigInt),
    ("current_term", DataType::BigInt),
    ("last_applied_log", DataType::BigInt),
    ("leader_last_log_index", DataType::BigInt),
    ("snapshot_index", DataType::BigInt),
    ("catchup_progress_pct", DataType::BigInt),
    ("replication_lag", DataType::BigInt),
    ("hostname", DataType::Text),
    ("version", DataType::Text),
    ("memory_mb", DataType::BigInt),
    ("uptime_seconds", DataType::BigInt),
    ("memory_usage_mb", DataType::BigInt),
    ("cpu_usage_percent", DataType::Double),
    ("uptime_human", DataType::Text),
    ("is_voter", DataType::Boolean),
    ("is_leaving", DataType::Boolean),
    ("clock_offset_ms", DataType::BigInt),
    ("zone", DataType::Text),
];

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "cluster",
    columns: COLUMNS,
    rows: Rows::All(node_rows),
};

pub(super) const GROUPS: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "cluster_groups",
    columns: &[
        ("group_id", DataType::BigInt),
        ("cluster_id", DataType::Text),
        ("node_id", DataType::BigInt),
        ("group_type", DataType::Text),
        ("slot_from", DataType::BigInt),
        ("slot_to", DataType::BigInt),
        ("current_term", DataType::BigInt),
        ("last_log_index", DataType::BigInt),
        ("last_applied", DataType::BigInt),
        ("snapshot", DataType::BigInt),
        ("purged", DataType::BigInt),
        ("committed", DataType::BigInt),
        ("state", DataType::Text),
        ("current_leader", DataType::BigInt),
        ("millis_since_quorum_ack", DataType::BigInt),
        ("placement", DataType::Text),
    ],
    rows: Rows::All(replica_rows),
};

/// Returns a row of `system.cluster`.
pub fn node_row(overview: &ClusterOverview, node: &NodeOverview) -> Vec<Value> {
    let (report, replica) = (node.report.as_ref(), node.replica());
    let is_leader = overview.leader == Some(node.id);
    let progress = overview.leader_last_log_index.zip(node.lag);
    let progress = progress.filter(|_| node.status == NodeStatus::CatchingUp);
    let megabytes = |bytes: Option<u64>| optional(bytes.map(|bytes| bytes >> 20));
    vec![
        text(&overview.cluster_id),
        number(node.id.0),
        text(node.role.as_str()),
        text(node.status.as_str()),
        optional_text(node.rpc_address.as_deref()),
        text(&node.api_address),
        Value::Boolean(node.id == overview.own_id),
        Value::Boolean(is_leader),
        unsigned(overview.groups_led_by(node) as u64),
        unsigned(overview.layout().groups().len() as u64),
        optional(replica.map(|replica| replica.term.0)),
        optional(replica.and_then(|replica| replica.applied)),
        optional(overview.leader_last_log_index),
        optional(replica.and_then(|replica| replica.snapshot)),
        optional(progress.and_then(|(last, lag)| ((last - lag) * 100).checked_div(last))),
        optional(node.lag),
        optional_text(report.and_then(|report| report.hostname.as_deref())),
        optional_text(report.map(|report| report.version.as_str())),
        megabytes(report.and_then(|report| report.machine_memory_bytes)),
        optional(report.map(|report| report.uptime_seconds)),
        megabytes(report.and_then(|report| report.process_memory_bytes)),
        report
            .and_then(|report| report.cpu_percent)
            .map_or(Value::Null, Value::Double),
        optional_text(report.map(|report| format_uptime(report.uptime_seconds))),
        Value::Boolean(node.is_voter),
        Value::Boolean(node.is_leaving),
        node.clock_offset_ms.map_or(Value::Null, Value::BigInt),
        optional_text(node.zone.as_deref()),
    ]
}

fn gather(context: &SystemContext<'_>) -> Result<ClusterOverview, Error> {
    kalam_segment::block_on(ClusterOverview::gather(context.engine, context.facts))
}

fn node_rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let overview = gather(context)?;
    Ok(overview
        .nodes
        .iter()
        .map(|node| node_row(&overview, node))
        .collect())
}

fn replica_rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let overview = &gather(context)?;
    let mut rows = Vec::from_iter(
        overview
            .nodes
            .iter()
            .map(|node| replica_row(overview, node, RaftGroup::MAIN, "placed")),
    );
    for placement in &overview.placements {
        for node in overview
            .nodes
            .iter()
            .filter(|node| placement.replicas.contains_key(&node.id))
        {
            let stage = match (
                placement.target.contains(&node.id),
                placement.voters.contains(&node.id),
            ) {
                (true, true) => "placed",
                (true, false) => "incoming",
                (false, _) => "outgoing",
            };
            rows.push(replica_row(overview, node, placement.group, stage));
        }
    }
    Ok(rows)
}

/// Returns a row of `system.cluster_groups`, which shows each replica's own view.
fn replica_row(
    overview: &ClusterOverview,
    node: &NodeOverview,
    group: RaftGroup,
    placement: &str,
) -> Vec<Value> {
    let (group_type, slots, replica) = if group.is_main() {
        ("main", 0..SLOTS, node.replica())
    } else {
        (
            "user",
            overview.layout().slots_of(group),
            node.replica_in(group),
        )
    };
    let field = |read: fn(&ReplicaStatus) -> Option<u64>| optional(replica.and_then(read));
    let (state, leader) = match replica {
        Some(replica) => (replica.role.as_str(), replica.leader),
        None if overview.is_cluster_mode => ("unknown", None),
        None => (node.role.as_str(), overview.leader),
    };
    vec![
        Value::BigInt(group.0.into()),
        text(&overview.cluster_id),
        number(node.id.0),
        text(group_type),
        number(slots.start),
        number(slots.end - 1),
        field(|replica| Some(replica.term.0)),
        field(|replica| replica.last_log_index),
        field(|replica| replica.applied),
        field(|replica| replica.snapshot),
        field(|replica| replica.purged),
        field(|replica| replica.committed),
        text(state),
        leader.map_or(Value::Null, |leader| number(leader.0)),
        field(|replica| replica.quorum_silence_ms),
        text(placement),
    ]
}

fn optional(number: Option<u64>) -> Value {
    number.map_or(Value::Null, unsigned)
}

/// Formats a duration such as `1h 0m 5s`.
fn format_uptime(seconds: u64) -> String {
    let larger = [
        (seconds / 86_400, 'd'),
        (seconds / 3_600 % 24, 'h'),
        (seconds / 60 % 60, 'm'),
    ];
    let larger = larger.into_iter().skip_while(|(count, _)| *count == 0);
    let parts = larger.chain([(seconds % 60, 's')]);
    Vec::from_iter(parts.map(|(count, unit)| format!("{count}{unit}"))).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uptime_starts_with_its_largest_unit() {
        assert_eq!(
            [0, 59, 3_605, 90_061].map(format_uptime),
            ["0s", "59s", "1h 0m 5s", "1d 1h 1m 1s"]
        );
    }
}
