//! The statements for storages, flushes, compactions and jobs. All of them require an administrator. A statement that
//! starts a job waits for it to finish.

mod storage_check;

use std::sync::Arc;

use kalam_engine::{JobInfo, JobKind, Order, Table, table_job_parameters};
use kalam_link_core::{DataType, Value};
use kalam_model::TableKind;
use kalam_sql::storage::{StorageStatement, Tables};
use serde_json::json;

use super::ddl::{namespaces, storages, tables};
use super::users;
use crate::error::Error;
use crate::output::json_encoding;
use crate::output::result::{self, Answer};
use crate::read;
use crate::request::statement_env::Call;
use crate::system::{manifest, natural};

pub(crate) async fn run(call: &Call<'_>, statement: &StorageStatement) -> Result<Answer, Error> {
    use StorageStatement as S;
    users::require_admin(call, "manage storages and jobs")?;
    match statement {
        S::Create {
            id,
            if_exists,
            clauses,
        } => storages::create(call, id, *if_exists, clauses).await,
        S::Alter { id, clauses } => storages::alter(call, id, clauses).await,
        S::TakeLease { id } => storages::take_lease(call, id).await,
        S::Drop { id, if_exists } => storages::remove(call, id, *if_exists).await,
        S::ShowStorages => {
            let query =
                kalam_sql::parse_query("SELECT * FROM system.storages ORDER BY storage_id")?;
            read::collect(
                call,
                call.inner
                    .planner
                    .select(call.caller, &query, &call.context())
                    .await?,
            )
            .await
        }
        S::Check { id } => storage_check::storage(call, id).await,
        S::CheckExtended { id } => storage_check::files(call, id).await,
        S::Discard { id, file } => {
            storages::require(call, id)?;
            let rows = call
                .inner
                .engine
                .cold()
                .discard(id.clone(), file.clone())
                .await
                .map_err(Error::Storage)?;
            call.audit("DISCARD_FILE", &format!("{id}: {file}"), "success")
                .await?;
            Ok(Answer {
                row_count: rows,
                ..call.message(format!("Deleted {rows} row(s) of the damaged file"))
            })
        }
        S::Flush(tables) => rewrite(call, Order::Flush, tables).await,
        S::Compact(tables) => rewrite(call, Order::Compact, tables).await,
        S::ShowManifest(tables) => show_manifest(call, tables).await,
        S::KillJob { id } => {
            call.inner.engine.cold().jobs().kill(id)?;
            call.audit("KILL_JOB", id, "success").await?;
            Ok(call.message(format!("Job '{id}' cancelled")))
        }
    }
}

fn tables_of(call: &Call<'_>, meant: &Tables) -> Result<Vec<Arc<Table>>, Error> {
    let catalog = call.catalog();
    let has_segments = |table: &&Arc<Table>| table.def.kind != TableKind::Stream;
    Ok(match meant {
        Tables::One(reference) => match tables::changeable(call, reference)? {
            table if has_segments(&&table) => vec![table],
            table => {
                return Err(Error::WrongKind {
                    name: table.def.id.to_string(),
                    actual: table.def.kind.as_str(),
                    expected: "USER or SHARED",
                });
            }
        },
        Tables::In(name) => catalog
            .tables_in(&namespaces::visible(&catalog, call.caller, name)?)
            .filter(has_segments)
            .cloned()
            .collect(),
        Tables::All => catalog.tables().filter(has_segments).cloned().collect(),
    })
}

/// Runs STORAGE FLUSH or STORAGE COMPACT.
async fn rewrite(call: &Call<'_>, order: Order, meant: &Tables) -> Result<Answer, Error> {
    let job = run_job(call, order, meant).await?;
    let message = Some(job_message(&job, meant));
    let fields = result::fields(&[
        ("job_id", DataType::Text),
        ("flushed_rows", DataType::BigInt),
        ("files", DataType::BigInt),
        ("bytes", DataType::BigInt),
    ]);
    let row = vec![
        Value::Text(job.id),
        natural(job.flushed_rows),
        natural(job.files),
        natural(job.bytes),
    ];
    Ok(Answer {
        message,
        ..result::rows(&call.caller.user, fields, &[row])
    })
}

/// Returns the result message of a job. Existing clients match these words, take the id from the end, and then poll
/// `system.jobs`.
fn job_message(job: &JobInfo, meant: &Tables) -> String {
    let work = match job.kind {
        JobKind::Compact => "compaction",
        other => other.as_str(),
    };
    let (id, table) = (
        &job.id,
        job.parameters["table"].as_str().unwrap_or_default(),
    );
    let subject = match meant {
        Tables::One(_) => format!("table '{table}'. Job ID: {id}"),
        Tables::In(namespace) => format!("namespace '{namespace}'. Job IDs: [{id}]"),
        Tables::All => format!("all tables. Job IDs: [{id}]"),
    };
    format!("Storage {work} started for {subject}")
}

async fn run_job(call: &Call<'_>, order: Order, meant: &Tables) -> Result<JobInfo, Error> {
    let tables = tables_of(call, meant)?;
    let parameters = match (&order, meant) {
        (Order::Check { storage }, _) => json!({"storage": storage}),
        (_, Tables::One(_)) => table_job_parameters(&tables[0].def.id, json!({})),
        (_, Tables::In(namespace)) => json!({"namespace": namespace}),
        (_, Tables::All) => json!({}),
    };
    let job = call.inner.engine.cold().order(
        order,
        tables.iter().map(|table| table.def.number).collect(),
        parameters,
    )?;
    call.completion(&job).await
}

/// Runs SHOW MANIFEST. Unlike a filter on `system.manifest`, it only reads the named tables.
async fn show_manifest(call: &Call<'_>, meant: &Tables) -> Result<Answer, Error> {
    let mut pages = manifest::Pages::new(call.inner.engine.snapshot(), tables_of(call, meant)?);
    let (mut encoded, mut count) = (Vec::new(), 0);
    loop {
        let (page, rest) = call
            .blocking(move || Ok((pages.next_page()?, pages)))
            .await?;
        let Some(page) = page else {
            let answer = result::encoded_rows(
                &call.caller.user,
                result::fields(manifest::COLUMNS),
                encoded,
                count,
            );
            return result::admitted(answer, &call.inner.unsent);
        };
        json_encoding::json_value_rows(&page, &mut encoded);
        (pages, count) = (rest, count + page.len() as u64);
        call.room.check(count, encoded.len())?;
    }
}
