//! `system.jobs`: the flushes, compactions, backups and other background jobs since the server started.

use kalam_engine::{JobInfo, JobKind, JobStatus};
use kalam_link_core::{DataType, Value};
use serde_json::json;

use super::per_node_rows::NodeContext;
use super::{Rows, SYSTEM, SystemTable, optional_text, optional_time, text, time};
use crate::cluster::node_ids::own_id;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "jobs",
    columns: &[
        ("job_id", DataType::Text),
        ("job_type", DataType::Text),
        ("status", DataType::Text),
        ("parameters", DataType::Json),
        ("result", DataType::Json),
        ("message", DataType::Text),
        ("error_message", DataType::Text),
        ("progress", DataType::Double),
        ("created_at", DataType::DateTime),
        ("started_at", DataType::DateTime),
        ("finished_at", DataType::DateTime),
        ("node_id", DataType::Text),
        ("leader_node_id", DataType::Text),
    ],
    rows: Rows::PerNode(rows),
};

fn rows(context: &NodeContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    Ok(context
        .engine
        .cold()
        .jobs()
        .all()
        .into_iter()
        .map(|job| row(job, context))
        .collect())
}

/// Returns the row for a job. Only administrators see a storage's error response, and services see the error code.
fn row(job: JobInfo, context: &NodeContext<'_>) -> Vec<Value> {
    let node = text(own_id(context.engine).to_string());
    let damaged: Vec<_> = job.damaged.values().map(|(file, _)| file).collect();
    let (result, message) = if let Some(summary) = job.summary {
        (summary.result, summary.message)
    } else if job.kind == JobKind::Index {
        (
            json!({"entries": job.entries}),
            format!("{} entries", job.entries),
        )
    } else {
        let outcome = match (job.kind, job.status) {
            (JobKind::Compact, JobStatus::Completed) => "Compaction completed: ",
            _ => "",
        };
        (
            json!({"flushed_rows": job.flushed_rows, "files": job.files, "bytes": job.bytes, "damaged": damaged}),
            format!("{outcome}{} file(s), {} bytes", job.files, job.bytes),
        )
    };
    vec![
        text(job.id),
        text(job.kind.as_str()),
        text(job.status.as_str()),
        Value::Json(job.parameters.to_string()),
        Value::Json(result.to_string()),
        text(message),
        optional_text(job.error.map(|(code, cause)| {
            if context.caller.role.is_admin() {
                cause
            } else {
                code.to_string()
            }
        })),
        Value::Double(job.progress),
        time(job.created_at),
        optional_time(job.started_at),
        optional_time(job.finished_at),
        node.clone(),
        node,
    ]
}
