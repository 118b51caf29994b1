//! `system.job_nodes`: the part of each node in the jobs of `system.jobs`.

use kalam_engine::{JobInfo, NodeProgress};
use kalam_link_core::{DataType, Value};

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, optional_time, text, time};
use crate::cluster::node_ids::own_id;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "job_nodes",
    columns: &[
        ("job_id", DataType::Text),
        ("node_id", DataType::Text),
        ("status", DataType::Text),
        ("error_message", DataType::Text),
        ("created_at", DataType::DateTime),
        ("started_at", DataType::DateTime),
        ("finished_at", DataType::DateTime),
    ],
    rows: Rows::PerNode(rows),
};

/// Returns the rows of the jobs that this node has run, including the other nodes' parts in them.
fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let (own, mut rows) = (own_id(context.engine).to_string(), Vec::new());
    for job in context.engine.cold().jobs().all() {
        rows.push(vec![
            text(&job.id),
            text(&own),
            text(job.status.as_str()),
            optional_text(job.error.as_ref().map(|(_, cause)| cause)),
            time(job.created_at),
            optional_time(job.started_at),
            optional_time(job.finished_at),
        ]);
        for (node, progress) in &job.nodes {
            rows.push(part_row(&job, node.to_string(), progress));
        }
    }
    Ok(rows)
}

/// Returns the row of another node's part. An unfinished part stops when its job fails or is cancelled.
fn part_row(job: &JobInfo, node: String, progress: &NodeProgress) -> Vec<Value> {
    let status = progress.finished_at.map_or(job.status, |_| progress.status);
    vec![
        text(&job.id),
        text(node),
        text(status.as_str()),
        optional_text(progress.error.as_ref()),
        time(job.created_at),
        time(progress.started_at),
        optional_time(progress.finished_at.or(job.finished_at)),
    ]
}
