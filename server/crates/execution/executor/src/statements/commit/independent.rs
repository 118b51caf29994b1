//! Commits independent one-row writes, which may belong to different users of one Raft group, as one command.
//!
//! A write that fails or would wait is left out, so that it cannot delay the others. The command takes no key locks, because
//! it would hold a large share of their stripes. It yields to the owners of locks instead, who therefore cannot starve.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join};
use kalam_engine::{Engine, ReadView};
use kalam_model::{
    ApplyResult, ErrorCode, Rejection, ServerError, TableWrite, Timestamp, WriteCommand,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{OldRows, WriteBudget, WriteSet};
use kalam_query_runtime::Error;

use super::rejections::check_retryable;
use crate::statements::dml::{self, Step};

/// The size of the largest row, and of the rows after which another command starts.
const BYTES_MAX: usize = 4 << 20;

/// The time after which evaluation lets other requests run.
const POLL_MAX: Duration = Duration::from_millis(2);

/// The position of each step that has run or failed, with its row count or error.
pub(crate) type Counts = Vec<(usize, Result<u64, ServerError>)>;

/// Runs the steps at `positions`. After an error, any of them may have committed.
pub(crate) fn run<'a>(
    engine: &'a Engine,
    steps: &'a [Step<'a>],
    mut positions: &'a [usize],
) -> BoxFuture<'a, Result<Counts, Error>> {
    Box::pin(async move {
        let mut counts = Counts::with_capacity(positions.len());
        while !positions.is_empty() {
            let (writes, included) = collect(engine, steps, &mut positions, &mut counts).await;
            let rejection = match included.first() {
                Some(&first) if !writes.is_empty() => propose(&steps[first].env, writes).await?,
                _ => None,
            };
            let Some(error) = rejection else {
                counts.extend(included.into_iter().map(|position| (position, Ok(1))));
                continue;
            };
            if let [position] = included[..] {
                add_failure(&mut counts, position, &error);
            } else {
                // Not every rejection names its row, so bisection finds it.
                let (left, right) = included.split_at(included.len() / 2);
                let (left, right) = join(run(engine, steps, left), run(engine, steps, right)).await;
                counts.extend(left?);
                counts.extend(right?);
            }
        }
        Ok(counts)
    })
}

/// Evaluates the first steps on one snapshot, and removes them from `positions`. Returns their writes, and the positions of
/// the steps that change a row. Adds the steps that fail or change nothing to `counts`.
async fn collect(
    engine: &Engine,
    steps: &[Step<'_>],
    positions: &mut &[usize],
    counts: &mut Counts,
) -> (Vec<TableWrite>, Vec<usize>) {
    let (view, mut keys) = (
        ReadView::now(engine),
        HashSet::with_capacity(positions.len()),
    );
    let (mut writes, mut included) = (Vec::new(), Vec::with_capacity(positions.len()));
    let (mut bytes, mut polled_at) = (0, Instant::now());
    while bytes < BYTES_MAX && !positions.is_empty() {
        let position = positions[0];
        *positions = &positions[1..];
        if polled_at.elapsed() > POLL_MAX {
            tokio::task::yield_now().await;
            polled_at = Instant::now();
        }
        let (write_set, count) = match evaluate(&steps[position], &view).now_or_never() {
            Some(Ok(Some(evaluated))) => evaluated,
            Some(Err(error)) => {
                add_failure(counts, position, &error);
                continue;
            }
            Some(Ok(None)) | None => continue,
        };
        if count == 0 {
            counts.push((position, Ok(0)));
            continue;
        }
        let mut dependencies = write_set.key_dependencies();
        let is_free = dependencies.pop().is_none_or(|one| {
            !engine.is_key_locked(&one.slice, &one.key) && keys.insert((one.slice, one.key))
        });
        if count == 1 && is_free && dependencies.is_empty() {
            bytes += write_set.budget().row_bytes();
            included.push(position);
            for write in write_set.seal().writes {
                add(&mut writes, write);
            }
        }
    }
    (writes, included)
}

/// Records the error of a step, unless the step may succeed when it is sent alone.
fn add_failure(counts: &mut Counts, position: usize, error: &Error) {
    if !matches!(error, Error::Conflict | Error::StatementTooLarge { .. }) {
        counts.push((position, Err(error.to_server_error())));
    }
}

/// Returns the writes and the row count of a step, or `None` if it needs a transaction.
async fn evaluate(step: &Step<'_>, view: &ReadView) -> Result<Option<(WriteSet, u64)>, Error> {
    if step.prepared.parsed.has_assertion {
        return Ok(None);
    }
    let budget = WriteBudget::new(step.env.state.limits.command_bytes_max.min(BYTES_MAX));
    let mut write_set = WriteSet::new(Some(view.clone()), budget);
    let env = StatementEnv {
        read_view: Some(view.clone()),
        ..step.env.clone()
    };
    env.check_time()?;
    let result = dml::evaluate_step(&Step { env, ..*step }, &mut write_set).await;
    if write_set
        .triggers
        .take()
        .is_some_and(|fired| fired.needs_transaction)
    {
        return Ok(None);
    }
    let count = result?.row_count;
    write_set.fetch_old_rows(OldRows::Cold).await?;
    Ok(Some((write_set, count)))
}

/// Joins consecutive writes to one slice, because `apply` has a cost per write.
fn add(writes: &mut Vec<TableWrite>, write: TableWrite) {
    // A longer write would invalidate the cached storage usage of its scope.
    const MUTATIONS_MAX: usize = 256;
    let is_plain = |write: &TableWrite| write.authors.is_empty() && !write.omits_old_rows;
    if let Some(last) = writes.last_mut()
        && last.table == write.table
        && last.scope == write.scope
        && last.mutations.len() < MUTATIONS_MAX
        && is_plain(last)
        && is_plain(&write)
    {
        last.mutations.extend(write.mutations);
    } else {
        writes.push(write);
    }
}

/// Returns the reason if the command was rejected.
async fn propose(env: &StatementEnv<'_>, writes: Vec<TableWrite>) -> Result<Option<Error>, Error> {
    let engine = &env.state.engine;
    let command = WriteCommand {
        time: Timestamp::now(),
        writes,
        ..WriteCommand::default()
    };
    let applied = engine.write_for(&env.caller.user, command).await;
    match applied.map_err(Error::from) {
        Ok(ApplyResult::Written(_)) => Ok(None),
        Ok(ApplyResult::Rejected(rejection)) if rejection != Rejection::Stale => {
            let checked = check_retryable(rejection, env, None);
            Ok(Some(checked.err().unwrap_or(Error::Conflict)))
        }
        Ok(_) => Ok(Some(Error::Conflict)),
        Err(error) if error.code() == ErrorCode::QuotaExceeded => {
            // The rejection counts when the client sends the write alone.
            engine
                .rejected_writes()
                .quota
                .fetch_sub(1, Ordering::Relaxed);
            Ok(Some(error))
        }
        Err(error) => Err(error),
    }
}
