//! `system.jobs`: the flushes, compactions, backups and other background jobs since the server started, and the stored
//! jobs of EXECUTE FOR ALL USERS.

use kalam_engine::{JobInfo, JobKind, JobStatus, table_job_parameters};
use kalam_link_core::{DataType, Value};
use kalam_model::AllUsersJob;
use kalam_store::all_users_jobs;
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
    let jobs = context.engine.cold().jobs().all();
    let mut rows = Vec::from_iter(jobs.into_iter().map(|job| row(job, context)));
    if context.runs_statement {
        let stored = all_users_jobs::all(&context.engine.snapshot())?;
        rows.extend(stored.iter().map(|job| all_users_row(job, context)));
    }
    Ok(rows)
}

/// Returns the row for an EXECUTE FOR ALL USERS. Only administrators see its statement and the names of users.
fn all_users_row(job: &AllUsersJob, context: &NodeContext<'_>) -> Vec<Value> {
    let (progress, is_admin) = (&job.progress, context.caller.role.is_admin());
    let status = JobStatus::of_progress(progress);
    let (rows, changed, failed) = (progress.rows, progress.changed_users, progress.failed_users);
    let mut parameters = json!({});
    let mut result = json!({"rows": rows, "changed_users": changed, "failed_users": failed});
    if is_admin {
        parameters = json!({"statement": job.summary, "started_by": job.started_by});
        result["last_user"] = json!(progress.last_user);
        result["later_users"] = json!(progress.later_users);
    }
    let error = match &progress.error {
        Some(error) if is_admin => Some(error.message.clone()),
        Some(error) => Some(error.code.to_string()),
        None => {
            (failed > 0).then(|| format!("failed for {failed} user(s): see system.job_failures"))
        }
    };
    let accounts = job.accounts.max(progress.accounts_done).max(1);
    let leader = context
        .engine
        .cluster()
        .and_then(|cluster| cluster.leader());
    let node = leader.map_or_else(|| own_id(context.engine), |leader| leader.member);
    vec![
        text(job.id.as_str()),
        text(AllUsersJob::TYPE),
        text(status.as_str()),
        Value::Json(table_job_parameters(&job.table, parameters).to_string()),
        Value::Json(result.to_string()),
        text(format!("{rows} row(s) of {changed} user(s)")),
        optional_text(error),
        Value::Double(progress.accounts_done as f64 / accounts as f64),
        time(job.created_at),
        optional_time(progress.started_at),
        optional_time(progress.finished_at),
        text(node.to_string()),
        text(node.to_string()),
    ]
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
