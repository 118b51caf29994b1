//! The statements for storages, flushes, compactions and jobs. All of them require an administrator. A statement that
//! starts a job waits for it to finish.

pub(super) mod storage_check;

use std::sync::Arc;

use futures::TryFutureExt as _;
use kalam_engine::{JobInfo, JobKind, JobRequest, Table, table_job_parameters};
use kalam_link_core::{DataType, Value};
use kalam_model::{AllUsersJob, TableKind};
use kalam_query::read;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::output::json_encoding;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::system::{manifest, unsigned};
use kalam_query_runtime::{Error, PlanTarget};
use kalam_sql::parse::cold_tier::{StorageStatement, Tables};
use serde_json::json;

use super::ddl::{namespaces, storages, tables};
use super::{all_users, users};

pub(super) const JOB_COLUMNS: &[(&str, DataType)] = &[
    ("job_id", DataType::Text),
    ("flushed_rows", DataType::BigInt),
    ("files", DataType::BigInt),
    ("bytes", DataType::BigInt),
];

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &StorageStatement,
) -> Result<StatementResult, Error> {
    use StorageStatement as S;
    users::require_admin(env, "manage storages and jobs")?;
    match statement {
        S::Create {
            id,
            if_exists,
            clauses,
        } => storages::create(env, id, *if_exists, clauses).await,
        S::Alter { id, clauses } => storages::alter(env, id, clauses).await,
        S::TakeLease { id } => storages::take_lease(env, id).await,
        S::Drop { id, if_exists } => storages::remove(env, id, *if_exists).await,
        S::ShowStorages => {
            let query =
                kalam_sql::parse_query("SELECT * FROM system.storages ORDER BY storage_id")?;
            read::collect(
                env,
                env.state
                    .runner
                    .run(env.caller, &query, &env.context(), PlanTarget::Rows)
                    .await?,
            )
            .await
        }
        S::Check { id } => storage_check::check_storage(env, id).await,
        S::CheckExtended { id } => storage_check::check_files(env, id).await,
        S::Discard { id, file } => {
            storages::require(env, id)?;
            let discarding = env.state.engine.cold().discard(id.clone(), file.clone());
            let rows = env
                .audited_ahead(
                    "DISCARD_FILE",
                    &format!("{id}: {file}"),
                    discarding.map_err(Error::Storage),
                )
                .await?;
            Ok(StatementResult {
                row_count: rows,
                ..env.message(format!("Deleted {rows} row(s) of the damaged file"))
            })
        }
        S::Flush(tables) => flush_or_compact(env, JobRequest::Flush, tables).await,
        S::Compact(tables) => flush_or_compact(env, JobRequest::Compact, tables).await,
        S::ShowManifest(tables) => show_manifest(env, tables).await,
        S::KillJob { id } => {
            if id.starts_with(AllUsersJob::ID_PREFIX) {
                env.audited("KILL_JOB", id, all_users::kill(env, id))
                    .await?;
            } else {
                let killing = async { Ok(env.state.engine.cold().jobs().kill(id)?) };
                env.audited_ahead("KILL_JOB", id, killing).await?;
            }
            Ok(env.message(format!("Job '{id}' cancelled")))
        }
    }
}

fn tables_of(env: &StatementEnv<'_>, target: &Tables) -> Result<Vec<Arc<Table>>, Error> {
    let catalog = env.catalog();
    let has_segments = |table: &&Arc<Table>| table.def.kind != TableKind::Stream;
    Ok(match target {
        Tables::One(reference) => match tables::target_table(env, reference)? {
            table if has_segments(&&table) => vec![table],
            table => {
                return Err(Error::wrong_table_type(&table.def, "USER or SHARED"));
            }
        },
        Tables::In(name) => catalog
            .tables_in(&namespaces::visible(&catalog, env.caller, name)?)
            .filter(has_segments)
            .cloned()
            .collect(),
        Tables::All => catalog.tables().filter(has_segments).cloned().collect(),
    })
}

/// Runs STORAGE FLUSH or STORAGE COMPACT.
async fn flush_or_compact(
    env: &StatementEnv<'_>,
    request: JobRequest,
    target: &Tables,
) -> Result<StatementResult, Error> {
    let job = run_job(env, request, target).await?;
    let message = Some(job_message(&job, target));
    let fields = result::fields(JOB_COLUMNS);
    let row = vec![
        Value::Text(job.id),
        unsigned(job.flushed_rows),
        unsigned(job.files),
        unsigned(job.bytes),
    ];
    Ok(StatementResult {
        message,
        ..result::rows(&env.caller.user, fields, &[row])
    })
}

/// Returns the result message of a job. Existing clients match these words, take the id from the end, and then poll
/// `system.jobs`.
fn job_message(job: &JobInfo, target: &Tables) -> String {
    let work = match job.kind {
        JobKind::Compact => "compaction",
        other => other.as_str(),
    };
    let (id, table) = (
        &job.id,
        job.parameters["table"].as_str().unwrap_or_default(),
    );
    let subject = match target {
        Tables::One(_) => format!("table '{table}'. Job ID: {id}"),
        Tables::In(namespace) => format!("namespace '{namespace}'. Job IDs: [{id}]"),
        Tables::All => format!("all tables. Job IDs: [{id}]"),
    };
    format!("Storage {work} started for {subject}")
}

async fn run_job(
    env: &StatementEnv<'_>,
    request: JobRequest,
    target: &Tables,
) -> Result<JobInfo, Error> {
    let tables = tables_of(env, target)?;
    let parameters = match (&request, target) {
        (JobRequest::Check { storage }, _) => json!({"storage": storage}),
        (_, Tables::One(_)) => table_job_parameters(&tables[0].def.id, json!({})),
        (_, Tables::In(namespace)) => json!({"namespace": namespace}),
        (_, Tables::All) => json!({}),
    };
    let job = env.state.engine.cold().start_job(
        request,
        tables.iter().map(|table| table.def.number).collect(),
        parameters,
    )?;
    env.wait_for_job(&job).await
}

/// Runs SHOW MANIFEST. Unlike a filter on `system.manifest`, it only reads the named tables.
async fn show_manifest(env: &StatementEnv<'_>, target: &Tables) -> Result<StatementResult, Error> {
    let mut pages =
        manifest::ManifestCursor::new(env.state.engine.snapshot(), tables_of(env, target)?);
    let (mut encoded, mut count) = (Vec::new(), 0);
    loop {
        let (page, rest) = env
            .blocking(move || Ok((pages.next_page()?, pages)))
            .await?;
        let Some(page) = page else {
            let result = result::encoded_rows(
                &env.caller.user,
                result::fields(manifest::COLUMNS),
                encoded,
                count,
            );
            return result::try_reserve_unsent(result, &env.state.unsent);
        };
        json_encoding::json_value_rows(&page, &mut encoded);
        (pages, count) = (rest, count + page.len() as u64);
        env.result_budget.check(count, encoded.len())?;
    }
}
