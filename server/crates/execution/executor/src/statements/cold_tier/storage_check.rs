//! STORAGE CHECK. The first row describes the storage, and further rows are warnings and findings about files.

use std::time::Instant;

use kalam_engine::JobRequest;
use kalam_link_core::{DataType, Value};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::{optional_text, unsigned};
use kalam_sql::parse::cold_tier::Tables;

use super::run_job;
use crate::statements::ddl::storages;

pub(crate) const COLUMNS: &[(&str, DataType)] = &[
    ("storage_id", DataType::Text),
    ("status", DataType::Text),
    ("file", DataType::Text),
    ("message", DataType::Text),
    ("readable", DataType::Boolean),
    ("writable", DataType::Boolean),
    ("listable", DataType::Boolean),
    ("deletable", DataType::Boolean),
    ("latency_ms", DataType::BigInt),
    ("error", DataType::Text),
];

pub(super) async fn check_storage(
    env: &StatementEnv<'_>,
    id: &str,
) -> Result<StatementResult, Error> {
    Ok(to_result(env, probe(env, id).await?))
}

/// Runs STORAGE CHECK … EXTENDED, which also verifies the checksum of each file.
pub(super) async fn check_files(
    env: &StatementEnv<'_>,
    id: &str,
) -> Result<StatementResult, Error> {
    let mut rows = probe(env, id).await?;
    let request = JobRequest::Check {
        storage: id.to_owned(),
    };
    let job = run_job(env, request, &Tables::All).await?;
    let verified = format!(
        "{} file(s) with {} bytes match their checksums",
        job.files, job.bytes
    );
    // Insert directly after the first row, so that warnings do not change this row's position.
    rows.insert(1, finding(id, "verified", None, verified));
    for (node, progress) in job.nodes {
        let warning = |cause| finding(id, "warning", None, format!("node {node}: {cause}"));
        rows.extend(progress.error.map(warning));
    }
    let damaged = job.damaged.into_values();
    rows.extend(damaged.map(|(file, message)| finding(id, "damaged", Some(file), message)));
    Ok(StatementResult {
        message: Some(format!("Storage '{id}' checked. Job ID: {}", job.id)),
        ..to_result(env, rows)
    })
}

async fn probe(env: &StatementEnv<'_>, id: &str) -> Result<Vec<Vec<Value>>, Error> {
    storages::require(env, id)?;
    let started = Instant::now();
    let probing = env.state.engine.cold().probe(id.to_owned());
    let probe = env.with_deadline(probing).await??;
    let status = match probe.error {
        None => "healthy",
        Some(kalam_segment::Error::NoLease { .. }) => "read_only",
        Some(_) => "unavailable",
    };
    let error = probe.error.map(|error| error.for_administrators());
    let message = error
        .as_deref()
        .unwrap_or("a file was written, moved, read, listed and removed");
    let mut first = finding(id, status, None, message.to_owned());
    first.extend([
        Value::Boolean(probe.readable),
        Value::Boolean(probe.writable),
        Value::Boolean(probe.listable),
        Value::Boolean(probe.deletable),
        unsigned(started.elapsed().as_millis() as u64),
        optional_text(error),
    ]);
    let mut rows = vec![first];
    for warning in probe.warnings {
        rows.push(finding(id, "warning", None, warning.message().to_owned()));
    }
    let probing = env.state.engine.cold().probe_other_nodes(id.to_owned());
    for failure in env.with_deadline(probing).await?? {
        rows.push(finding(id, "warning", None, failure));
    }
    Ok(rows)
}

/// Returns the leading columns, which every row has.
fn finding(id: &str, status: &str, file: Option<String>, message: String) -> Vec<Value> {
    [
        Some(id.to_owned()),
        Some(status.to_owned()),
        file,
        Some(message),
    ]
    .map(optional_text)
    .into()
}

fn to_result(env: &StatementEnv<'_>, mut rows: Vec<Vec<Value>>) -> StatementResult {
    for row in &mut rows {
        row.resize(COLUMNS.len(), Value::Null);
    }
    env.rows(COLUMNS, &rows)
}
