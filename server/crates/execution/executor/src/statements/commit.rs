//! Commits a write statement or a transaction as one conditional command (I10).
//!
//! Each attempt has four steps:
//!
//! 1. Evaluate all statements into a write set.
//! 2. Lock the keys that the result depends on.
//! 3. Check that those rows, and the validated reads of a transaction, are unchanged.
//! 4. Propose the command to the engine.
//!
//! A concurrent change causes a retry, which keeps the locks. Writers of a frequently updated key therefore take turns,
//! and do not fail with a conflict. On a single node, a turn ends before the fsync: the next writer evaluates its statement
//! on a preview of the open batch, and joins that batch.
//!
//! The locks belong to one node. In a cluster, a follower forwards a write that keeps losing to the leader, where all
//! contenders share one set of locks.

pub(crate) mod independent;
mod locks;
mod rejections;
mod request_keys;
mod retry;
mod single_group;
pub(crate) mod stored_response;
mod unit;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kalam_engine::first_stale_read;
use kalam_link_core::SeqId;
use kalam_model::{
    ApplyResult, ErrorCode, RaftGroup, Read, Rejection, RequestRecord, RowKey, Scope, Timestamp,
    WriteCommand,
};
use kalam_query::request::idempotency::{RequestKey, WriteResult};
use kalam_query::request::row_locks::RowLocks;
use kalam_query::request::statement_env::{Freshness, StatementEnv};
use kalam_query::write_set::{KeyDependency, OldRows, WriteSet};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_store::{LastSeqs, Slice};

use super::{forwarding, read_barrier, schema_transaction};
use locks::Locks;
pub(crate) use rejections::check_retryable;
pub(crate) use request_keys::request_slots;
use retry::{RejectedAttempt, RetryCause};
pub(crate) use unit::{Attempt, CommitUnit};

/// The maximum number of attempts for a write whose rows change concurrently. The second attempt holds the locks, so it
/// succeeds unless the set of affected rows changes too.
const ATTEMPTS_MAX: u32 = 32;

/// The same limit in a cluster, where an attempt that holds the locks can still lose to a write from another node.
const CLUSTER_ATTEMPTS_MAX: u32 = 256;

/// The number of rejections after which a follower forwards a write to the leader.
const REJECTIONS_BEFORE_FORWARDING: u32 = 2;

/// The number of attempts without a pause. Later attempts wait, so that a schema change or another statement can
/// finish. A cluster member never pauses, because writes from other nodes would overtake it.
const IMMEDIATE_ATTEMPTS: u32 = 4;

const PAUSE: Duration = Duration::from_millis(2);

/// The time that a statement may spend finding its rows under locks before it releases them, which it does only once.
/// Other writers wait for these locks, and a statement that changes many rows locks its whole slice.
const LOCKED_TIME_MAX: Duration = Duration::from_secs(1);

/// Commits the unit atomically, and returns the results of its steps. `first` is the first attempt, if the unit has
/// already been evaluated.
#[inline]
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    unit: CommitUnit<'_>,
    key: Option<&RequestKey>,
    first: Option<Box<Attempt>>,
) -> Result<Vec<StatementResult>, Error> {
    let mut retries = Retries::new(env, unit);
    let outcome = run_attempts(env, unit, key, first, &mut retries).await;
    // An error, or a result without a write, can also depend on a preview.
    retries.locks.finish().await?;
    outcome
}

#[inline]
async fn run_attempts(
    env: &StatementEnv<'_>,
    unit: CommitUnit<'_>,
    key: Option<&RequestKey>,
    mut first: Option<Box<Attempt>>,
    retries: &mut Retries,
) -> Result<Vec<StatementResult>, Error> {
    let engine = &env.state.engine;
    let socket_key = request_keys::key_for_socket(unit.steps(), key);
    let key = socket_key.as_ref().or(key);
    let request = match key {
        Some(key) => Some((key, request_slots(unit)?)),
        None => None,
    };
    let stored = || request.map_or(Ok(None), |(key, slots)| key.stored(engine, slots));
    if let Some((first_seq, mut results)) = stored()? {
        (results.iter_mut()).try_for_each(|result| result.reserve(&env.state.unsent))?;
        return Ok(finish(results, first_seq));
    }
    let (attempts_max, immediate_attempts) = match engine.cluster() {
        Some(_) => (CLUSTER_ATTEMPTS_MAX, CLUSTER_ATTEMPTS_MAX),
        None => (ATTEMPTS_MAX, IMMEDIATE_ATTEMPTS),
    };
    let mut turn = locks::wait_for_turn(env, unit.steps()).await?;
    let mut row_locks = None;
    let mut may_be_behind =
        env.meta.freshness == Freshness::Deferred && matches!(unit, CommitUnit::Statement(_));
    let mut numbers = 0..attempts_max;
    while let Some(number) = numbers.next() {
        if retries.should_forward(env) {
            drop((turn.take(), std::mem::take(&mut retries.locks)));
            return Box::pin(forwarding::write(env, retries.group, unit, key)).await;
        }
        if number >= immediate_attempts {
            env.with_deadline(tokio::time::sleep(PAUSE)).await?;
        }
        let evaluated = loop {
            let evaluated = match first.take() {
                Some(attempt) => Ok(*attempt),
                None => retries.evaluate(env, unit, number).await,
            };
            // Without a changed row, `apply` cannot tell whether this node was behind.
            if !may_be_behind || evaluated.as_ref().is_ok_and(Attempt::changes_a_row) {
                break evaluated;
            }
            Box::pin(read_barrier::catch_up_now(env)).await?;
            may_be_behind = false;
        };
        if let Some((first_seq, results)) =
            request_keys::stored_by_schema_transaction(env, unit, key)?
        {
            return Ok(finish(results, first_seq));
        }
        let mut attempt = match evaluated {
            Ok(attempt) => attempt,
            // Another attempt of the same request may have committed in the meantime, or may be in the preview.
            Err(error) => {
                retries.locks.finish().await?;
                return match stored() {
                    Ok(Some((first_seq, results))) => Ok(finish(results, first_seq)),
                    _ => Err(retries.explain(env, error)),
                };
            }
        };
        // The first attempt holds no key locks yet, which the owner of a row lock needs for its commit.
        if number == 0 && matches!(unit, CommitUnit::Statement(_)) {
            let keys = attempt.write_set.keys_for_commit(env);
            if !keys.is_empty() {
                let locks = row_locks.insert(RowLocks::new(&env.state.row_locks));
                locks
                    .acquire(keys, env.meta.lock_wait, env.deadline)
                    .await?;
            }
        }
        let Some(is_conditional) = retries.prepare(env, &mut attempt).await? else {
            continue;
        };
        let arbiters = std::mem::take(&mut attempt.write_set.arbiters);
        let sealed = attempt.write_set.seal();
        let results = unit.write_results(attempt.results, &sealed)?;
        if attempt.has_run_routines || !unit.is_single_write() {
            single_group::check(
                env,
                unit,
                &sealed.writes,
                &attempt.reads,
                retries.rejections,
            )?;
        }
        if sealed.writes.is_empty() && key.is_none() && unit.source_step().is_none() {
            return Ok(finish(results, SeqId::ZERO));
        }
        let writes_presence = env.meta.presence.is_some() && sealed.has_presence_rows();
        // The deletion of a socket's presence rows must follow their write in this node's queue of commands.
        retries.may_forward &= !writes_presence;
        let mut command = WriteCommand {
            // Use the current time, because the statement may have waited or read for longer than a STREAM table's TTL.
            time: Timestamp::now(),
            writes: sealed.writes,
            request: request.map(|request| stored_response::record(unit, request, &results)),
            as_of: SeqId::ZERO,
            reads: attempt.reads.clone(),
            job_step: unit.job_step(&results),
            source_step: unit.source_step(),
            is_quota_exempt: env.routines.clears_journal_values,
            writer_step: request.and_then(|(key, slots)| key.writer_step(slots.current, &results)),
            ..WriteCommand::default()
        };
        retries.group = single_group::restrict(&mut command, engine.layout(), &attempt.as_of);
        let is_shared = retries.locks.shares_commit();
        let proposed = propose(env, command, writes_presence);
        let applied = match retries.locks.hand_over(proposed).await {
            // The quota check cannot subtract a replaced row that is not committed yet, or that another writer has replaced.
            Err(error)
                if (is_shared || may_be_behind) && error.code() == ErrorCode::QuotaExceeded =>
            {
                // The check has caught up.
                may_be_behind = false;
                // Only the outcome of the retry counts as a rejection.
                let rejected = &engine.rejected_writes().quota;
                rejected.fetch_sub(1, Ordering::Relaxed);
                continue;
            }
            applied => applied?,
        };
        let rejection = match applied {
            ApplyResult::Written(outcome) => return Ok(finish(results, outcome.first_seq)),
            ApplyResult::Replayed { outcome, answer } => {
                return Ok(finish(WriteResult::decode_all(&answer)?, outcome.first_seq));
            }
            ApplyResult::Done => return unit.ignored(),
            ApplyResult::Rejected(Rejection::Locked { table: Some(table) }) => {
                env.meta.unmark_committing();
                drop((turn.take(), row_locks.take()));
                retries.locks.finish().await?;
                let deadline = schema_transaction::lock_deadline(env);
                Box::pin(engine.wait_for_table(table, deadline)).await?;
                env.check_time()?;
                turn = Box::pin(locks::wait_for_turn(env, unit.steps())).await?;
                numbers = 0..attempts_max;
                continue;
            }
            ApplyResult::Rejected(rejection) => rejection,
            _ => {
                return Err(Error::internal(
                    "a write returned the result of a DDL command",
                ));
            }
        };
        let rejected = RejectedAttempt {
            unit: unit.kind(),
            is_last: number + 1 == attempts_max,
            has_run_routines: attempt.has_run_routines,
            is_conditional,
            arbiters: &arbiters,
            violations: retries.violations,
        };
        match rejected.retry_cause(&rejection) {
            Some(RetryCause::StaleRead) => {
                retries.old_rows = OldRows::All;
                retries
                    .check_reads(env, &attempt.as_of, &attempt.reads)
                    .await?;
            }
            Some(RetryCause::ConcurrentWrite) => {}
            Some(RetryCause::Violation) => retries.violations += 1,
            None => check_retryable(rejection, env, key)?,
        }
        retries.rejections += 1;
    }
    Err(retries.explain(env, Error::Conflict))
}

/// Records the pending writes of a schema transaction. Their tables are locked, so no retry could change the outcome.
pub(crate) async fn record(
    env: &StatementEnv<'_>,
    mut write_set: WriteSet,
    request: Option<RequestRecord>,
) -> Result<(), Error> {
    env.read_with_deadline(write_set.fetch_old_rows(OldRows::Cold))
        .await?;
    let command = WriteCommand {
        time: Timestamp::now(),
        writes: write_set.seal().writes,
        request,
        ..WriteCommand::default()
    };
    if let ApplyResult::Rejected(rejection) = propose(env, command, false).await? {
        check_retryable(rejection, env, None)?;
        return Err(Error::Conflict);
    }
    Ok(())
}

/// Fills in the sequence numbers of results. `first_seq` belongs to the command's first mutation.
pub(crate) fn finish(results: Vec<WriteResult>, first_seq: SeqId) -> Vec<StatementResult> {
    results
        .into_iter()
        .map(|result| result.finish(first_seq))
        .collect()
}

/// The state that the attempts of one commit share.
struct Retries {
    locks: Locks,
    old_rows: OldRows,
    /// The number of attempts that `apply` has rejected.
    rejections: u32,
    /// The number of those that violated a unique index or a foreign key.
    violations: u32,
    may_forward: bool,
    /// The group that has rejected the last attempt.
    group: RaftGroup,
    /// The last SHARED slice that a serializable attempt read completely and a concurrent write then changed.
    changed_scan: Option<Slice>,
}

impl Retries {
    fn new(env: &StatementEnv<'_>, unit: CommitUnit<'_>) -> Self {
        Self {
            locks: Locks::new(env.state.engine.has_previews() && unit.can_read_previews()),
            old_rows: OldRows::Cold,
            rejections: 0,
            violations: 0,
            may_forward: !env.is_forwarded
                && env.meta.input_rows.is_none()
                && !matches!(unit, CommitUnit::Run(_)),
            group: RaftGroup::MAIN,
            changed_scan: None,
        }
    }

    /// Returns whether this node is a follower whose attempts keep losing.
    fn should_forward(&self, env: &StatementEnv<'_>) -> bool {
        let engine = &env.state.engine;
        self.rejections >= REJECTIONS_BEFORE_FORWARDING
            && self.may_forward
            && engine
                .cluster()
                .is_some_and(|cluster| cluster.leader_of(self.group) != Some(cluster.member()))
    }

    /// Evaluates the unit. If that takes too long while locks are held, releases the locks and starts again. This
    /// happens only once, because a slow statement on a frequently updated row can only succeed under the locks.
    #[inline]
    async fn evaluate(
        &mut self,
        env: &StatementEnv<'_>,
        unit: CommitUnit<'_>,
        number: u32,
    ) -> Result<Attempt, Error> {
        if number > 0 && unit.is_transaction() {
            env.state.transactions.count_replay();
        }
        if self.locks.can_release() {
            let evaluation = unit.evaluate(env, self.locks.preview());
            let limited = Box::pin(tokio::time::timeout(LOCKED_TIME_MAX, evaluation));
            if let Ok(evaluated) = limited.await {
                return evaluated;
            }
            self.locks.release();
        }
        unit.evaluate(env, self.locks.preview()).await
    }

    /// Completes the attempt's write set and locks its keys. Returns whether the attempt depends on any key, or `None`
    /// if `apply` would reject it as stale.
    #[inline]
    async fn prepare(
        &mut self,
        env: &StatementEnv<'_>,
        attempt: &mut Attempt,
    ) -> Result<Option<bool>, Error> {
        let write_set = &mut attempt.write_set;
        env.read_with_deadline(write_set.fetch_old_rows(self.old_rows))
            .await?;
        env.check_time()?;
        let dependencies = write_set.key_dependencies();
        if !dependencies.is_empty() && !self.locks.cover(&dependencies) {
            self.locks.extend(env, &dependencies).await?;
            let preview = self.locks.preview().map(|view| view.snapshot);
            if !write_set.is_still_live(&preview.unwrap_or_else(|| env.state.engine.snapshot()))? {
                return Ok(None);
            }
        }
        let is_valid = self
            .check_reads(env, &attempt.as_of, &attempt.reads)
            .await?;
        Ok(is_valid.then_some(!dependencies.is_empty()))
    }

    /// Returns whether the reads are still valid. If rows have changed, it locks the empty key of their slice.
    /// Transactions that invalidate each other's reads then take turns, even if they write different keys.
    #[inline]
    async fn check_reads(
        &mut self,
        env: &StatementEnv<'_>,
        as_of: &LastSeqs,
        reads: &[Read],
    ) -> Result<bool, Error> {
        if reads.is_empty() {
            return Ok(true);
        }
        let stale = first_stale_read(&env.state.engine.snapshot(), |scope| as_of.of(scope), reads)?;
        // Another attempt on the same preview would be stale again.
        if stale.is_some() && self.locks.preview().is_some() {
            self.locks.finish().await?;
        }
        if let Some(Read::Rows(read)) = stale {
            let slice = Slice::new(read.table, &read.scope);
            if read.ranges.is_empty() && read.scope == Scope::Shared {
                self.changed_scan = Some(slice.clone());
            }
            let key = RowKey::default();
            let turn = [KeyDependency { slice, key }];
            if !self.locks.cover(&turn) {
                Box::pin(self.locks.extend(env, &turn)).await?;
            }
        }
        Ok(stale.is_none())
    }

    /// Names the table to index if no replay is left after a scan. A changed result gets no such hint: an index would not
    /// help, and the hint would reveal writes to hidden rows (I16).
    fn explain(&self, env: &StatementEnv<'_>, error: Error) -> Error {
        let (Error::Conflict, Some(slice)) = (&error, &self.changed_scan) else {
            return error;
        };
        match env.state.engine.catalog().table_by_number(slice.table()) {
            Some(table) if env.caller.can_see(&table.def) => Error::ScanConflict {
                table: table.def.id.to_string(),
            },
            _ => error,
        }
    }
}

/// Proposes the command to the engine. No deadline applies: once the engine has accepted a write, the client must
/// receive its real outcome.
#[inline]
async fn propose(
    env: &StatementEnv<'_>,
    command: WriteCommand,
    writes_presence: bool,
) -> Result<ApplyResult, Error> {
    let (engine, user) = (&env.state.engine, &env.caller.user);
    env.meta.mark_committing();
    let write = async {
        Ok::<_, Error>(match env.meta.presence.filter(|_| writes_presence) {
            Some(presence) => Arc::clone(presence).write(user.clone(), command).await?,
            None => engine.write_for(user, command).await?,
        })
    };
    match env.pending_audit {
        Some(pending_audit) => Box::pin(pending_audit.before(env.state, write)).await,
        None => write.await,
    }
}
