//! The retention job, which removes expired data: STREAM rows, old rows, topic messages, tombstones, stored responses of
//! idempotent requests, refresh token families, audit records, unattached uploads and the data of dropped users.
//!
//! The job reads the clock and proposes commands that contain a cutoff. `apply` only compares data with that cutoff, so
//! it stays deterministic (I2). In a cluster, each group's leader proposes its commands, and every member erases purged accounts
//! from its own files.

mod abandoned_lock;
mod erasure;
mod future_rows;
mod old_rows;
mod topics;
pub(crate) mod windows;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::upload::UNATTACHED_HOURS;
use kalam_model::{
    ApplyResult, Command, MetaCommand, RaftGroup, Rejection, SeqId, TableDef, TableKind,
    TableNumber, Timestamp, UploadCommand,
};
use kalam_state::clock_jumps::JumpFilter;
use kalam_state::{EngineOptions, Error, NodeState, Proposer, unexpected};
use kalam_store::system_records::{self, EmptyKey};
use kalam_store::worker::{Signal, Worker};
use kalam_store::{
    Store, erased_users, hot_tier, idempotent_requests, purges, stream_table, uploads,
};
use parking_lot::Mutex;

use crate::job_proposer::{JobProposer, Terms};
use crate::registry::Jobs;

/// How often the job checks for due work. Expired STREAM rows are hidden even before they are removed.
const TICK_MS: u64 = 10 * SECOND_MS;

/// The interval for removing everything except STREAM rows and topic messages. None of it is urgent.
const SLOW_INTERVAL_MS: u64 = 60 * 60 * SECOND_MS;

/// The delay before the first such removal. It is short, because a server may be restarted more often than the
/// interval, but it avoids the busy time of startup.
const SLOW_FIRST_MS: u64 = 5 * 60 * SECOND_MS;

/// The longest interval between removals from a STREAM table that receives rows.
const STREAM_INTERVAL_MS_MAX: u64 = 60 * SECOND_MS;

/// The number of removals from a STREAM table per TTL, which is at least one per time bucket.
const REMOVALS_PER_TTL: u64 = 64;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600 * SECOND_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The handle of the retention thread.
pub struct Retention {
    job: Arc<Mutex<RetentionWorker>>,
    thread: Worker,
}

impl Retention {
    pub fn start(
        store: Store,
        proposer: &Arc<dyn Proposer>,
        state: Arc<NodeState>,
        jobs: Arc<Jobs>,
        options: &EngineOptions,
    ) -> Result<Self, Error> {
        let (workers, signal) = (store.workers().clone(), Signal::default());
        let erased_ms =
            system_records::COUNTERS.get(&store.snapshot(), system_records::ERASURE_COUNTER)?;
        let erased_until = Timestamp::from_unix_ms(erased_ms.unwrap_or_default());
        let mut jumps = JumpFilter::default();
        if proposer.cluster().is_none() {
            jumps.follow_system_clock();
            state.expiry_clock.load(&store)?;
        }
        let mut schedule =
            RetentionSchedule::new(options, state.expiry_clock.now().unix_ms(), erased_until);
        state.retention.get_or_init(|| signal.clone());
        schedule.is_member = proposer.cluster().is_some();
        let purged = purges::markers(RaftGroup::MAIN).page(&store.snapshot(), None, 1)?;
        if schedule.is_member || !purged.is_empty() {
            schedule.erasure.may_be_incomplete = true;
            signal.wake();
        }
        let job = Arc::new(Mutex::new(RetentionWorker {
            store,
            proposer: JobProposer::new(Arc::clone(proposer)),
            state,
            jobs,
            signal: signal.clone(),
            schedule,
            jumps,
        }));
        let thread_job = Arc::clone(&job);
        let thread = workers
            .spawn("retention", signal, move |signal| {
                let mut pause_ms = TICK_MS;
                while signal.wait(Duration::from_millis(pause_ms)) {
                    let mut job = thread_job.lock();
                    pause_ms = TICK_MS;
                    if let Err(error) = job.tick() {
                        tracing::warn!(%error, "the retention job failed and will be retried");
                    } else if job.schedule.old_rows.has_unfinished_pass() {
                        pause_ms = 0;
                    } else if job.schedule.erasure.is_waiting() {
                        pause_ms = SECOND_MS;
                    }
                }
            })
            .map_err(Error::Thread)?;
        Ok(Self { job, thread })
    }

    pub fn run_now(&self) -> Result<(), Error> {
        let mut job = self.job.lock();
        job.schedule.slow_due_ms = 0;
        job.schedule.erasure.not_before = None;
        job.tick()
    }

    pub fn close(&self) {
        self.thread.close();
    }
}

/// The state of the retention thread.
struct RetentionWorker {
    store: Store,
    proposer: JobProposer,
    state: Arc<NodeState>,
    jobs: Arc<Jobs>,
    /// A purge, a snapshot or a change of leadership wakes it.
    signal: Signal,
    schedule: RetentionSchedule,
    jumps: JumpFilter,
}

impl RetentionWorker {
    /// Runs the job at the current time. On a single node, the job also keeps the clocks.
    fn tick(&mut self) -> Result<(), Error> {
        if self.schedule.is_member {
            return self.run(self.state.expiry_clock.now().unix_ms());
        }
        self.jumps.follow_system_clock();
        self.run(self.state.expiry_clock.now().unix_ms())?;
        Ok(self.state.expiry_clock.save(&self.store)?)
    }

    fn run(&mut self, now_ms: u64) -> Result<(), Error> {
        self.signal.take_wake_up();
        match self.state.take_erasure_candidates() {
            Some(users) => self.schedule.erasure.candidates.extend(users),
            None => {
                // A Raft snapshot may have replaced any record.
                self.store.mark_all_records_stale();
                self.schedule.erasure.may_be_incomplete = true;
            }
        }
        self.schedule.adopt_terms(self.proposer.adopt_terms());
        if !self.schedule.terms.is_empty() {
            // The release comes first, so that no failure of other work can keep the tables locked.
            let mut commands = (self.schedule.lock).due(&self.state.catalog(), &self.store)?;
            commands.extend(self.schedule.due(&self.state, &self.store, now_ms)?);
            let RetentionSchedule {
                future_rows, terms, ..
            } = &mut self.schedule;
            commands.extend(future_rows.due(&self.state.catalog(), &self.store, terms)?);
            for command in commands {
                if self.signal.is_stopped() {
                    return Ok(());
                }
                // The schedule has advanced, so the remaining commands would otherwise wait for a whole interval.
                propose_until_done(&self.proposer, &self.signal, &command)
                    .inspect_err(|_| self.schedule.make_all_due())?;
            }
        }
        let (catalog, old_rows) = (self.state.catalog(), &mut self.schedule.old_rows);
        old_rows.run(&catalog, &self.store, &self.proposer, &self.signal, now_ms);
        if self.signal.is_stopped() {
            return Ok(());
        }
        let (erasure, purged_until) =
            (&mut self.schedule.erasure, self.schedule.purges_known_until);
        let propose = |command: &Command| propose_until_done(&self.proposer, &self.signal, command);
        let node = erasure::ErasedNode {
            store: &self.store,
            catalog: &self.state.catalog(),
            jobs: &self.jobs,
            is_member: self.schedule.is_member,
            lost: &self.proposer.lost_groups(),
        };
        erasure.run(node, purged_until, propose)
    }
}

/// Proposes a command repeatedly until it has nothing left to remove. Other writes can commit in between. Returns false if
/// a part of the command is left to the leader of another group.
fn propose_until_done(
    proposer: &JobProposer,
    signal: &Signal,
    command: &Command,
) -> Result<bool, Error> {
    let parts = command.clone().into_parts(proposer.layout());
    for (group, part) in parts.iter().filter(|(group, _)| proposer.leads(*group)) {
        loop {
            match proposer.propose_in(*group, part.clone())? {
                ApplyResult::Unfinished if !signal.is_stopped() => {}
                locked @ ApplyResult::Rejected(Rejection::Locked { table: Some(_) }) => {
                    return Err(unexpected(locked));
                }
                _ => break,
            }
        }
    }
    Ok(parts.iter().all(|(group, _)| proposer.leads(*group)))
}

/// The retention periods, and the time at which each kind of removal is due.
struct RetentionSchedule {
    is_member: bool,
    /// The terms for which the times below were planned.
    terms: Terms,
    request_ms: u64,
    audit_ms: u64,
    user_ms: u64,
    last_run_ms: u64,
    slow_due_ms: u64,
    streams: BTreeMap<TableNumber, StreamState>,
    topics: topics::Expiry,
    future_rows: future_rows::FutureRows,
    old_rows: old_rows::OldRows,
    lock: abandoned_lock::AbandonedLock,
    erasure: erasure::Erasure,
    /// The time up to which all purged accounts are either erased or queued in `erasure`.
    purges_known_until: Timestamp,
}

/// The removal progress of one STREAM table.
#[derive(Clone, Copy, Default)]
struct StreamState {
    due_ms: u64,
    /// The last cutoff. Time buckets that end at or before it have been removed.
    cutoff: SeqId,
}

impl RetentionSchedule {
    fn new(options: &EngineOptions, now_ms: u64, erased_until: Timestamp) -> Self {
        Self {
            is_member: false,
            lock: abandoned_lock::AbandonedLock::default(),
            terms: Terms::new(),
            request_ms: u64::from(options.request_retention_hours) * HOUR_MS,
            audit_ms: u64::from(options.audit_retention_days) * DAY_MS,
            user_ms: u64::from(options.user_retention_days) * DAY_MS,
            last_run_ms: now_ms,
            slow_due_ms: now_ms + SLOW_FIRST_MS,
            streams: BTreeMap::new(),
            topics: topics::Expiry::default(),
            future_rows: future_rows::FutureRows::default(),
            old_rows: old_rows::OldRows::default(),
            erasure: erasure::Erasure::default(),
            purges_known_until: erased_until,
        }
    }

    /// Makes all removals due in a new term, because it is unknown how far the previous leader got.
    fn adopt_terms(&mut self, terms: Terms) {
        let previous = std::mem::replace(&mut self.terms, terms);
        if self.is_member
            && self
                .terms
                .iter()
                .any(|(group, term)| previous.get(group) != Some(term))
        {
            self.make_all_due();
        }
    }

    fn make_all_due(&mut self) {
        self.slow_due_ms = 0;
        self.streams.clear();
        self.old_rows = old_rows::OldRows::default();
        self.topics = topics::Expiry::default();
    }

    fn due(
        &mut self,
        state: &NodeState,
        store: &Store,
        now_ms: u64,
    ) -> Result<Vec<Command>, Error> {
        // After the clock was set back, the planned times are too far away.
        if now_ms + TICK_MS < std::mem::replace(&mut self.last_run_ms, now_ms) {
            self.make_all_due();
        }
        let catalog = state.catalog();
        let mut commands = self.topics.due(&catalog, store, before(now_ms, 0))?;
        self.streams
            .retain(|number, _| catalog.table_by_number(*number).is_some());
        for stream in catalog.tables().filter(|table| {
            table.def.kind == TableKind::Stream && !catalog.is_locked(table.def.number)
        }) {
            let table = stream.def.number;
            let newest = state.newest_in_stream(table);
            if let Some(below) = self.expire(&stream.history, newest, now_ms) {
                commands.push(Command::ExpireStream { table, below });
                commands.extend(purge_tombstones(store, table, below)?);
            }
        }
        let (now, is_slow_due) = (before(now_ms, 0), now_ms >= self.slow_due_ms);
        let expires_rows = |command: &Command| matches!(command, Command::ExpireStream { .. });
        if (is_slow_due || commands.iter().any(expires_rows))
            && idempotent_requests::has_expired_answers(&store.snapshot(), now)?
        {
            commands.push(Command::ExpireAnswers { before: now });
        }
        if is_slow_due {
            self.slow_due_ms = now_ms + SLOW_INTERVAL_MS;
            for table in catalog
                .tables()
                .filter(|table| table.def.kind != TableKind::Stream)
            {
                let kept_ms = u64::from(table.def.options.deleted_retention_hours) * HOUR_MS;
                let below = SeqId::at_time(now_ms.saturating_sub(kept_ms));
                commands.extend(purge_tombstones(store, table.def.number, below)?);
            }
            commands.push(Command::PurgeRequests {
                before: before(now_ms, self.request_ms),
            });
            commands.push(Command::Meta(MetaCommand::PurgeAudit {
                before: before(now_ms, self.audit_ms),
            }));
            commands.extend(purge_families(store, now)?);
            commands.extend(expire_uploads(
                store,
                before(now_ms, UNATTACHED_HOURS * HOUR_MS),
            )?);
            commands.extend(self.purge_users(store, now_ms)?);
        }
        Ok(commands)
    }

    /// Returns the seq below which the rows of a STREAM table have expired. Returns `None` if no bucket with rows can
    /// be left, or no removal is due yet.
    ///
    /// `versions` is the table's history, with the current version last. It matters because rows that were written with
    /// a longer TTL are in longer buckets.
    fn expire(&mut self, versions: &[Arc<TableDef>], newest: SeqId, now_ms: u64) -> Option<SeqId> {
        let table = versions.last()?;
        let ttl_ms = u64::from(table.options.ttl_seconds?) * SECOND_MS;
        let ttls = versions.iter().filter_map(|def| def.options.ttl_seconds);
        let last_bucket_ms = stream_table::bucket_end_ms(ttls.max()?, newest);
        let state = self.streams.entry(table.number).or_default();
        if now_ms < state.due_ms || state.cutoff.unix_ms() >= last_bucket_ms {
            return None;
        }
        state.due_ms = now_ms + (ttl_ms / REMOVALS_PER_TTL).clamp(TICK_MS, STREAM_INTERVAL_MS_MAX);
        state.cutoff = SeqId::at_time(now_ms.saturating_sub(ttl_ms));
        Some(state.cutoff)
    }

    /// Returns the commands that purge accounts whose grace period after DROP USER has expired.
    fn purge_users(&mut self, store: &Store, now_ms: u64) -> Result<Vec<Command>, Error> {
        let (now, restorable) = (before(now_ms, 0), before(now_ms, self.user_ms));
        let mut commands = Vec::new();
        system_records::USERS.visit(&store.snapshot(), &EmptyKey, |user| {
            let is_due =
                user.purged_at.is_none() && user.deleted_at.is_some_and(|at| at < restorable);
            let is_erased = || {
                erased_users::is_erased(&store.snapshot(), &user.id)
                    .is_ok_and(|is_erased| is_erased)
            };
            let is_new = |at: Timestamp| at > self.purges_known_until && !is_erased();
            if !self.is_member && (is_due || user.purged_at.is_some_and(is_new)) {
                self.erasure.add(user.id.clone());
            }
            if is_due {
                commands.push(Command::Meta(MetaCommand::PurgeUser {
                    id: user.id,
                    revision: user.revision,
                    at: now,
                }));
            }
            ControlFlow::Continue(())
        })?;
        self.purges_known_until = now;
        Ok(commands)
    }
}

/// Returns the commands that remove expired refresh token families. The search runs here, so that the writer thread
/// does not have to read all families.
fn purge_families(store: &Store, expired_before: Timestamp) -> Result<Vec<Command>, Error> {
    let mut expired = Vec::new();
    system_records::REFRESH_FAMILIES.visit(&store.snapshot(), &EmptyKey, |family| {
        if family.expires_at < expired_before {
            expired.push(family.id);
        }
        ControlFlow::Continue(())
    })?;
    let commands = expired.chunks(hot_tier::PURGE_KEYS_MAX).map(|ids| {
        Command::Meta(MetaCommand::PurgeRefreshFamilies {
            ids: ids.to_vec(),
            ended_before: expired_before,
        })
    });
    Ok(commands.collect())
}

/// Returns the commands that release old uploads which were never written to a row.
fn expire_uploads(store: &Store, begun_before: Timestamp) -> Result<Vec<Command>, Error> {
    const UPLOADS_PER_COMMAND: usize = 512;
    let expired = uploads::unattached_before(&store.snapshot(), begun_before)?;
    let commands = expired
        .chunks(UPLOADS_PER_COMMAND)
        .map(|places| UploadCommand::Release {
            places: places.to_vec(),
        });
    Ok(commands.map(Command::Upload).collect())
}

/// Returns the commands that remove old tombstones. The search for scopes runs here, so that the writer thread does not
/// have to scan the table.
fn purge_tombstones(
    store: &Store,
    table: TableNumber,
    below: SeqId,
) -> Result<Vec<Command>, Error> {
    let scopes = hot_tier::scopes_with_tombstones(&store.snapshot(), table, below)?;
    let commands =
        scopes
            .chunks(hot_tier::PURGE_SCOPES_MAX)
            .map(|scopes| Command::PurgeTombstones {
                table,
                below,
                scopes: scopes.to_vec(),
            });
    Ok(commands.collect())
}

fn before(now_ms: u64, age_ms: u64) -> Timestamp {
    Timestamp::from_unix_ms(now_ms.saturating_sub(age_ms))
}

#[cfg(test)]
mod tests;
