//! Applies ON_PURGE to the rows that purged users own, on a single node or a cluster's leader, and removes the old versions from
//! indexes, tombstones and segments. The retention job of each node then erases them from its files.
//!
//! Every step is idempotent, and purge markers keep new rows out, so the task can be stopped at any moment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::users::ROOT;
use kalam_engine::{
    Engine, Job, JobInfo, JobKind, JobRequest, JobStatus, Table, table_job_parameters,
};
use kalam_link_core::quote;
use kalam_model::user_column;
use kalam_model::{
    ApplyResult, Caller, Command, ErrorCode, GroupId, OnPurge, Role, Scope, SeqId, TableDef,
    TableNumber, Timestamp, UserId,
};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::long_polls;
use kalam_query::request::routine_context::RoutineContext;
use kalam_query::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_store::cold_tier::ColdSummary;
use kalam_store::system_records::{PENDING_SEGMENTS, SWEEPS};
use kalam_store::{Slice, owned_rows, purges, raft_groups};
use serde_json::json;

use super::dml;

/// The number of owned rows per write. It is halved while the rows and their cascades exceed a limit.
const BATCH_ROWS: u64 = 1_024;

const USERS_PER_COMMAND: usize = 1_000;

/// The pause after a failure. It doubles up to `PAUSE_MAX`.
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause after a removal of old versions, as a multiple of its duration. The purges meanwhile share the next one.
const PAUSE_PER_REWRITE: u32 = 4;

/// The number of failed writes after which a round stops searching a table for the rows that nothing blocks. The next
/// round continues the search.
const FAILURES_MAX: usize = 256;

const SWEEP_POLL_INTERVAL: Duration = Duration::from_millis(200);

const FIRST_PASS: RoutineContext = RoutineContext {
    is_purge: true,
    ..RoutineContext::WITHOUT_TRIGGERS
};
const SECOND_PASS: RoutineContext = RoutineContext {
    deletes_purged_children: true,
    ..FIRST_PASS
};

/// The state that one round passes to the next.
struct Progress {
    job: Option<Job>,
    /// The pending users who own no live row.
    cleared: BTreeSet<UserId>,
    blocked: BTreeMap<UserId, BlockedPurge>,
    rewrite_at: Instant,
}

/// The state of a purge that some rows block.
#[derive(Default)]
struct BlockedPurge {
    /// The newest row version that an unfinished search of each table has not tried.
    search_positions: BTreeMap<TableNumber, SeqId>,
    /// The number of rows that the user owned at the last removal of old versions. Only a change requires another removal.
    rows_at_rewrite: Option<usize>,
}

/// Purges rows until the future is dropped. It uses no CPU while no purge is pending.
pub(crate) async fn run(state: Arc<ExecutorState>) {
    let (mut changes, mut retry_pause) = (state.engine.watch_purges(), RETRY_PAUSE_FIRST);
    let mut progress = Progress {
        job: None,
        cleared: BTreeSet::new(),
        blocked: BTreeMap::new(),
        rewrite_at: Instant::now(),
    };
    loop {
        changes.mark_unchanged();
        let pause = match Box::pin(run_round(&state, &mut progress)).await {
            Err(error) => {
                tracing::warn!(code = %error.code(), "the purge of owned rows failed and will be retried: see system.jobs");
                if let Some(job) = &progress.job {
                    job.update(|info| {
                        (info.status, info.error) = (JobStatus::Retrying, Some(error.for_job()))
                    });
                }
                let next = PAUSE_MAX.min(retry_pause * 2);
                std::mem::replace(&mut retry_pause, next)
            }
            Ok(()) if progress.cleared.is_empty() => {
                if let Some(job) = progress.job.take() {
                    job.finish(JobStatus::Completed, None);
                }
                retry_pause = RETRY_PAUSE_FIRST;
                Duration::MAX
            }
            Ok(()) => progress
                .rewrite_at
                .saturating_duration_since(Instant::now()),
        };
        let _ = tokio::time::timeout(pause, changes.changed()).await;
    }
}

/// Works on all pending purges. One that fails does not stop the others.
async fn run_round(state: &ExecutorState, progress: &mut Progress) -> Result<(), Error> {
    let engine = &state.engine;
    let users = purges::PENDING.all(&engine.store().snapshot())?;
    if users.is_empty() || !engine.runs_jobs() {
        if let Some(job) = progress.job.as_ref().filter(|_| !users.is_empty()) {
            job.fail(&kalam_engine::Error::NotLeader);
        }
        progress.cleared.clear();
        progress.blocked.clear();
        return Ok(());
    }
    let unfinished = match progress.job.take().filter(|job| !job.is_finished()) {
        Some(job) => job,
        None => engine.cold().jobs().add(JobKind::UserPurge, json!({}))?,
    };
    progress.job.insert(unfinished).run_for_users(&users);
    engine.catch_up(Duration::ZERO).await?;
    let (mut outcome, mut advanced) = (Ok(()), BTreeMap::new());
    for user in users {
        if progress.cleared.contains(&user) {
            continue;
        }
        let known = progress.blocked.entry(user.clone()).or_default();
        let result = clear_tables(state, &user, &mut known.search_positions).await;
        if result.is_ok() {
            progress.blocked.remove(&user);
            progress.cleared.insert(user);
        } else if result.as_ref().is_err_and(is_caused_by_rows) {
            let rows = count_owned_rows(engine, &user)?;
            advanced.extend((known.rows_at_rewrite != Some(rows)).then_some((user, rows)));
        }
        outcome = outcome.and(result);
    }
    let has_work = !progress.cleared.is_empty() || !advanced.is_empty();
    if has_work && Instant::now() >= progress.rewrite_at {
        request_erasure(engine, progress, advanced).await?;
    }
    outcome
}

/// Removes the old row versions, and lets the nodes erase their files. `advanced` has the blocked users whose number of rows
/// has changed, with that number.
async fn request_erasure(
    engine: &Engine,
    progress: &mut Progress,
    advanced: BTreeMap<UserId, usize>,
) -> Result<(), Error> {
    let (catalog, started) = (engine.catalog(), Instant::now());
    for number in catalog.purged_tables() {
        if let Some(table) = catalog.table_by_number(number) {
            remove_old_versions(engine, &table.def).await?;
        }
    }
    progress.rewrite_at = Instant::now() + started.elapsed() * PAUSE_PER_REWRITE;
    let mut cleared = std::mem::take(&mut progress.cleared).into_iter();
    let mut partly_cleared = Vec::from_iter(advanced.keys().cloned()).into_iter();
    loop {
        let users = Vec::from_iter(cleared.by_ref().take(USERS_PER_COMMAND));
        let blocked = Vec::from_iter(partly_cleared.by_ref().take(USERS_PER_COMMAND));
        if users.is_empty() && blocked.is_empty() {
            break;
        }
        let finish = Command::FinishPurges { users, blocked };
        engine.propose(GroupId::LOCAL, finish).await?;
    }
    for (user, rows) in advanced {
        progress.blocked.entry(user).or_default().rows_at_rewrite = Some(rows);
    }
    Ok(())
}

fn count_owned_rows(engine: &Engine, user: &UserId) -> Result<usize, Error> {
    let (catalog, snapshot, mut rows) = (engine.catalog(), engine.store().snapshot(), 0);
    for table in catalog.tables() {
        if table.def.options.on_purge.is_some() {
            let listed = owned_rows::list(&snapshot, &table.layouts, user)?;
            rows += listed.map_or(0, |listed| listed.seqs.len());
        }
    }
    Ok(rows)
}

/// Applies ON_PURGE in every table. The order only saves work, because cascades respect ON_PURGE.
///
/// A table whose rows are blocked gets a second pass, in which a delete includes the purged rows that reference it. Rows that
/// reference each other can only be deleted together. The first pass avoids that, because such a write can be large.
async fn clear_tables(
    state: &ExecutorState,
    user: &UserId,
    search_positions: &mut BTreeMap<TableNumber, SeqId>,
) -> Result<(), Error> {
    let (catalog, mut outcome, mut blocked) = (state.engine.catalog(), Ok(()), Vec::new());
    let mut tables = Vec::from_iter(catalog.tables());
    // SET NULL removes references, and a child table is usually newer than its parent.
    tables.sort_by_key(|table| {
        let deletes = table.def.options.on_purge == Some(OnPurge::Delete);
        (deletes, Reverse(table.def.number))
    });
    for table in tables {
        if let Some(sql) = statement_for(&table.def, user) {
            match run_in_batches(state, &table.def, &sql, user, FIRST_PASS).await {
                Err(error) if is_caused_by_rows(&error) => blocked.push((table, sql)),
                result => outcome = outcome.and(result),
            }
        }
    }
    for (table, sql) in &blocked {
        let position = search_positions.remove(&table.def.number);
        let position = clear_unblocked_rows(state, table, sql, user, position).await?;
        search_positions.extend(position.map(|seq| (table.def.number, seq)));
    }
    for (table, sql) in &blocked {
        let result = run_in_batches(state, &table.def, sql, user, SECOND_PASS).await;
        outcome = outcome.and(result);
    }
    outcome
}

/// Returns the statement up to its filter, or `None` if the table cannot have rows of the user. `$1` is the user.
fn statement_for(table: &TableDef, user: &UserId) -> Option<String> {
    let name = quote::qualified(table.id.namespace.as_str(), &table.id.name);
    let column = &table.columns[table.owner_position()?];
    user_column::value_of(user, column.data_type)?;
    let owner = quote::identifier(&column.name);
    // User names are case-sensitive, unlike citext, and need not be labels of an enum.
    let filter = match column.enum_type() {
        Some(_) => format!("CAST({owner} AS TEXT) = $1"),
        None => format!("{owner} = $1"),
    };
    Some(match table.options.on_purge? {
        OnPurge::SetNull => format!("UPDATE {name} SET {owner} = NULL WHERE {filter}"),
        OnPurge::Delete => format!("DELETE FROM {name} WHERE {filter}"),
    })
}

/// Bisects the user's rows, so that a blocked row does not keep the others. The newest go first, because they can reference
/// older ones. Starts at `position`, and returns the position for the next round if it stops early.
async fn clear_unblocked_rows(
    state: &ExecutorState,
    table: &Table,
    statement: &str,
    user: &UserId,
    position: Option<SeqId>,
) -> Result<Option<SeqId>, Error> {
    let Some(listed) = owned_rows::list(&state.engine.store().snapshot(), &table.layouts, user)?
    else {
        return Ok(None);
    };
    let end = listed
        .seqs
        .partition_point(|seq| position.is_none_or(|newest| *seq <= newest));
    let (mut parts, mut failures) = (
        Vec::from_iter(listed.seqs[..end].chunks(BATCH_ROWS as usize)),
        0,
    );
    while failures < FAILURES_MAX
        && let Some(part) = parts.pop()
    {
        let sql = format!(
            "{statement} AND _seq BETWEEN {} AND {}",
            part[0].0,
            part[part.len() - 1].0
        );
        match run_in_batches(state, &table.def, &sql, user, SECOND_PASS).await {
            Err(error) if is_caused_by_rows(&error) => {
                failures += 1;
                if part.len() > 1 {
                    parts.extend(part.chunks(part.len().div_ceil(2)));
                }
            }
            other => other?,
        }
    }
    Ok(parts.last().and_then(|part| part.last().copied()))
}

fn is_caused_by_rows(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::ConstraintViolation | ErrorCode::StatementTooLarge | ErrorCode::QuotaExceeded
    )
}

async fn run_in_batches(
    state: &ExecutorState,
    table: &TableDef,
    statement: &str,
    user: &UserId,
    routines: RoutineContext,
) -> Result<(), Error> {
    let root = UserId::new(ROOT).expect("`root` is a valid user name");
    let (caller, params) = (Caller::new(root, Role::System), [json!(user)]);
    let mut limit = BATCH_ROWS;
    loop {
        let sql = format!("{statement} LIMIT {limit}");
        let prepared = Prepared::of(&sql)?;
        let env = StatementEnv {
            sql: &sql,
            params: &params,
            routines,
            // Another node would fire the triggers.
            is_forwarded: true,
            ..StatementEnv::new(
                state,
                &caller,
                table.id.namespace.clone(),
                RequestMeta::default(),
            )
        };
        let write = Box::pin(dml::run_one(
            &env,
            &prepared,
            &prepared.parsed.statement,
            None,
        ));
        match long_polls::write(sql.len(), write).await {
            Ok(result) if result.row_count == 0 => return Ok(()),
            Ok(_) => limit = BATCH_ROWS.min(limit + limit.div_ceil(8)),
            Err(error) if limit > 1 && may_succeed_with_fewer_rows(&error) => limit /= 2,
            Err(error) => return Err(error),
        }
    }
}

fn may_succeed_with_fewer_rows(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::StatementTooLarge
            | ErrorCode::ResultTooLarge
            | ErrorCode::StatementTimeout
            | ErrorCode::Conflict
            // A cascade that omits its old rows counts as growth.
            | ErrorCode::QuotaExceeded
    )
}

/// Removes what is left of all deleted and replaced rows of a table, because the users may have deleted some themselves.
async fn remove_old_versions(engine: &Engine, table: &TableDef) -> Result<(), Error> {
    let (store, slice) = (engine.store(), Slice::new(table.number, &Scope::Shared));
    // A tombstone has the primary key of its row.
    let tombstones = Command::PurgeTombstones {
        table: table.number,
        below: SeqId(raft_groups::last_seq(&store.snapshot(), &slice)?.0 + 1),
        scopes: vec![Scope::Shared],
    };
    while engine.propose(GroupId::LOCAL, tombstones.clone()).await? == ApplyResult::Unfinished {}
    let swept = tokio::time::timeout(PAUSE_MAX, wait_for_sweep(engine, table, &slice)).await;
    swept.map_err(|_| kalam_engine::Error::OnLeader {
        code: ErrorCode::StatementTimeout,
        message: format!("the indexes of `{}` are still being swept", table.id),
    })??;
    let is_flushing = PENDING_SEGMENTS.get(&store.snapshot(), &slice)?.is_some();
    let segments = ColdSummary::of(&store.snapshot(), &slice)?.segments;
    if !is_flushing && segments.iter().all(|(_, dead_rows)| *dead_rows == 0) {
        return Ok(());
    }
    let parameters = table_job_parameters(&table.id, json!({"automatic": true}));
    let job = engine
        .cold()
        .start_job(JobRequest::Compact, vec![table.number], parameters)?;
    let info = job.settled().await;
    if info.status == JobStatus::Completed {
        return Ok(());
    }
    // The next round starts another job, so this one must not keep waiting for its storage.
    job.finish(JobStatus::Cancelled, None);
    let (code, cause) = info
        .error
        .unwrap_or_else(|| (ErrorCode::SqlExecutionError, "it was cancelled".to_owned()));
    let (id, state) = (info.id, format!("did not complete: {cause}"));
    Err(Error::Job { id, code, state })
}

/// Waits until the index entries that are stale now are removed. Later writes can keep renewing the request for a sweep.
async fn wait_for_sweep(engine: &Engine, table: &TableDef, slice: &Slice) -> Result<(), Error> {
    let (since, parameters) = (
        Timestamp::now(),
        table_job_parameters(&table.id, json!({"work": "sweep"})),
    );
    let is_later_sweep = |job: &JobInfo| {
        job.status == JobStatus::Completed && job.created_at > since && job.parameters == parameters
    };
    while SWEEPS.get(&engine.store().snapshot(), slice)?.is_some()
        && !engine.cold().jobs().all().iter().any(is_later_sweep)
    {
        tokio::time::sleep(SWEEP_POLL_INTERVAL).await;
    }
    Ok(())
}
