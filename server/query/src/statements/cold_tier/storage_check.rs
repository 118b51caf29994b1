//! STORAGE CHECK. The first row describes the storage, and further rows are warnings and findings about files.

use std::time::Instant;

use kalam_engine::Order;
use kalam_link_core::{DataType, Value};
use kalam_sql::storage::Tables;

use super::run_job;
use crate::error::Error;
use crate::output::result::{self, Answer};
use crate::request::statement_env::Call;
use crate::statements::ddl::storages;
use crate::system::{natural, optional_text};

const COLUMNS: &[(&str, DataType)] = &[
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

pub(super) async fn storage(call: &Call<'_>, id: &str) -> Result<Answer, Error> {
    Ok(answer(call, probe(call, id).await?))
}

/// Runs STORAGE CHECK … EXTENDED, which also verifies the checksum of each file.
pub(super) async fn files(call: &Call<'_>, id: &str) -> Result<Answer, Error> {
    let mut rows = probe(call, id).await?;
    let order = Order::Check {
        storage: id.to_owned(),
    };
    let job = run_job(call, order, &Tables::All).await?;
    let verified = format!(
        "{} file(s) with {} bytes match their checksums",
        job.files, job.bytes
    );
    // Insert directly after the first row, so that warnings do not change this row's position.
    rows.insert(1, finding(id, "verified", None, verified));
    let damaged = job.damaged.into_values();
    rows.extend(damaged.map(|(file, message)| finding(id, "damaged", Some(file), message)));
    Ok(Answer {
        message: Some(format!("Storage '{id}' checked. Job ID: {}", job.id)),
        ..answer(call, rows)
    })
}

async fn probe(call: &Call<'_>, id: &str) -> Result<Vec<Vec<Value>>, Error> {
    storages::require(call, id)?;
    let began = Instant::now();
    let probing = call.inner.engine.cold().probe(id.to_owned());
    let probe = call.within(probing).await??;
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
        natural(began.elapsed().as_millis() as u64),
        optional_text(error),
    ]);
    let mut rows = vec![first];
    for warning in probe.warnings {
        rows.push(finding(id, "warning", None, warning.message().to_owned()));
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

fn answer(call: &Call<'_>, mut rows: Vec<Vec<Value>>) -> Answer {
    for row in &mut rows {
        row.resize(COLUMNS.len(), Value::Null);
    }
    result::rows(&call.caller.user, result::fields(COLUMNS), &rows)
}
