//! The task of a derived feed: decides when the query must be re-executed, and publishes its results.
//!
//! The reads of an execution are known only when it has finished. Until then the feed listens for every change to its
//! slices, so no change after the snapshot is missed (I6).

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use kalam_link_core::message::LiveErrorCode;
use kalam_model::{
    Caller, Change, GroupId, LookupKey, PolicyPurpose, SeqId, TableNumber, Timestamp,
};
use kalam_state::NodeState;
use kalam_store::{
    ReadLog, ReadTracking, Slice, Snapshot, Store, raft_groups, stream_table, system_records,
};

use super::WatchedTables;
use super::dependencies::Dependencies;
use super::feed::{Delivery, DerivedFeed, DerivedSubscriber, Work};
use super::memberships::MembershipReads;
use super::query::{DerivedFailure, DerivedQuery, FailureCause, QueryRows};
use super::result::DerivedResult;
use super::triggers::{Listener, Trigger, TriggerSet};
use crate::ledger::{Memory, MemoryCharge, MemoryLimit};
use crate::routing::SubscriptionRegistry;

/// The minimum pause between two executions of a feed, unless a subscriber waits for its first result.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// The minimum pause as a multiple of the last execution's duration.
const PAUSE_PER_RUN: u32 = 4;

/// The minimum time from an execution to the next one that the expiry of STREAM rows causes.
const EXPIRY_PAUSE: Duration = Duration::from_secs(1);

/// The state that only the task of a feed uses.
pub(super) struct FeedTask {
    feed: Arc<DerivedFeed>,
    query: Box<dyn DerivedQuery>,
    registry: Arc<SubscriptionRegistry>,
    state: Arc<NodeState>,
    store: Store,
    /// The slices that the query may read.
    slices: Vec<Slice>,
    /// The triggers of everything that an execution may read.
    any_read: TriggerSet,
    dependencies: Dependencies,
    /// The listener for `dependencies`.
    listener: Option<Listener>,
    memberships: Option<Arc<MembershipReads>>,
    result: Option<Arc<DerivedResult>>,
    /// The seq up to which `result` reflects all changes, by table. The tables can be in different Raft groups.
    seqs: BTreeMap<TableNumber, SeqId>,
    /// The end and the duration of the last execution.
    last_run: (Instant, Duration),
    /// Whether an execution has timed out since the last one that succeeded.
    has_timed_out: bool,
    /// The time at which to execute again because a STREAM row has expired. `None` if there are no such rows.
    expires_at: Option<Instant>,
    memory: MemoryCharge,
    /// The listener for memberships, and for changes whose rows are unknown.
    _permanent: Listener,
    _watched: WatchedTables,
}

impl FeedTask {
    /// Creates the task. Any subscriber's caller reads the same slices, or the feed would not be shared.
    pub(super) fn new(
        registry: &Arc<SubscriptionRegistry>,
        store: &Store,
        feed: &Arc<DerivedFeed>,
        caller: &Caller,
        query: Box<dyn DerivedQuery>,
        watched: WatchedTables,
    ) -> Self {
        let (mut slices, mut triggers) = (Vec::new(), TriggerSet::default());
        let mut any_read = TriggerSet::default();
        for table in &feed.sources.tables {
            let Ok(scope) = caller.may_read(table) else {
                continue;
            };
            let slice = Slice::new(table.number, &scope);
            triggers.add(&Trigger::Table(table.number));
            triggers.add(&Trigger::Slice(&slice));
            any_read.add_keys(&slice, None, &[]);
            slices.push(slice);
            if caller.is_subject_to_policies(table) {
                for lookup in table.member_queries(PolicyPurpose::Read) {
                    triggers.add(&Trigger::AnyMemberships(lookup.table));
                    triggers.add(&Trigger::Memberships(lookup.table, &caller.user));
                    any_read.add(&Trigger::Lookup(LookupKey::any(lookup.table)));
                }
            }
        }
        Self {
            feed: Arc::clone(feed),
            query,
            registry: Arc::clone(registry),
            state: Arc::clone(&registry.state),
            store: store.clone(),
            slices,
            any_read,
            dependencies: Dependencies::default(),
            listener: None,
            memberships: None,
            result: None,
            seqs: BTreeMap::new(),
            last_run: (Instant::now(), Duration::ZERO),
            has_timed_out: false,
            expires_at: None,
            memory: MemoryCharge::default(),
            _permanent: registry.derived.triggers.listen(feed, triggers),
            _watched: watched,
        }
    }

    /// Runs until the feed fails or is outdated, or until the task is aborted.
    pub(super) async fn run(mut self) {
        let feed = Arc::clone(&self.feed);
        let last = match AssertUnwindSafe(self.work()).catch_unwind().await {
            Ok(last) => last,
            Err(_) => Delivery::Failed(DerivedFailure::internal(&"the task panicked")),
        };
        feed.close(&last);
    }

    /// Returns the last delivery of the feed.
    async fn work(&mut self) -> Delivery {
        let feed = Arc::clone(&self.feed);
        loop {
            if self
                .expires_at
                .take_if(|at| *at <= Instant::now())
                .is_some()
            {
                feed.request_run();
            }
            let work = match self.expires_at {
                Some(at) => Box::pin(tokio::time::timeout_at(at.into(), feed.next_work())).await,
                None => Ok(feed.next_work().await),
            };
            let Ok(work) = work else { continue };
            let outcome = match work {
                Work::Changes(changes) => self.update(changes).map_err(Delivery::Failed),
                // Boxed, because most tasks are idle.
                Work::Run => Box::pin(self.run_in_turn()).await,
            };
            if let Err(last) = outcome {
                return last;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Applies changes to the result if the query can do that, and requests an execution otherwise.
    fn update(&mut self, mut changes: Vec<Arc<Change>>) -> Result<(), DerivedFailure> {
        changes.retain(|change| {
            Some(&change.seq) > self.seqs.get(&change.table.number)
                && self.dependencies.contain(change)
        });
        // Changes in different Raft groups can have the same seq.
        changes.sort_by_key(|change| (change.seq, change.table.number));
        changes.dedup_by_key(|change| (change.seq, change.table.number));
        if changes.is_empty() {
            self.feed.finish_work();
            return Ok(());
        }
        // Without time for this async thread, the query is re-executed in its user's turn.
        let time = self.feed.charge_time();
        let Some(rows) = time.and_then(|_time| self.query.update(&changes)) else {
            self.feed.request_run();
            return Ok(());
        };
        self.seqs.extend(
            changes
                .iter()
                .map(|change| (change.table.number, change.seq)),
        );
        let next = self.next_result(rows)?;
        self.publish(next);
        Ok(())
    }

    async fn run_in_turn(&mut self) -> Result<(), Delivery> {
        let (feed, registry) = (Arc::clone(&self.feed), Arc::clone(&self.registry));
        let (ended, took) = self.last_run;
        let mut pause = took * PAUSE_PER_RUN;
        if !feed.has_new_subscribers() {
            pause = pause.max(PAUSE_MIN);
        }
        if ended.elapsed() < pause {
            tokio::time::sleep_until((ended + pause).into()).await;
        }
        let (member, _turn) = feed.next_turn().await;
        let cpu = member.cpu_share();
        let executed = {
            let execution = pin!(self.execute(&member));
            registry.derived.turns.in_slot(cpu.run(execution)).await
        };
        match executed {
            Ok(()) => self.has_timed_out = false,
            Err(Delivery::Failed(failure)) if failure.cause == FailureCause::OldSnapshot => {
                self.last_run.1 = PAUSE_MIN;
                feed.request_run();
            }
            Err(Delivery::Failed(failure)) if self.is_caused_by_user(&failure) => {
                self.has_timed_out |= failure.cause == FailureCause::Timeout;
                feed.fail_user(&member.caller.user, &failure);
                // The other users do not pause for an execution that returned nothing.
                self.last_run.1 = Duration::ZERO;
                feed.request_run();
            }
            Err(last) => return Err(last),
        }
        Ok(())
    }

    /// Returns whether the query may succeed for another user. A timeout is retried once, so that one busy user cannot
    /// terminate the subscriptions of all others.
    const fn is_caused_by_user(&self, failure: &DerivedFailure) -> bool {
        match failure.cause {
            FailureCause::Query | FailureCause::OldSnapshot => false,
            FailureCause::User => true,
            FailureCause::Timeout => !self.has_timed_out,
        }
    }

    /// Executes the query as one of the subscribers, and publishes the result.
    async fn execute(&mut self, member: &DerivedSubscriber) -> Result<(), Delivery> {
        let (started, any_read) = (Instant::now(), self.any_read.clone());
        let _any_read = self.registry.derived.triggers.listen(&self.feed, any_read);
        self.feed.begin_run();
        self.registry.derived.runs.fetch_add(1, Ordering::Relaxed);
        let (snapshot, log) = (
            self.state.published_snapshot(&self.store),
            ReadLog::new(ReadTracking::Everything),
        );
        // This precedes the query, which reads the clock later and so sees no older row.
        let lifetime = self
            .record_streams(&snapshot, &log)
            .map_err(|error| Delivery::Failed(DerivedFailure::internal(&error)))?;
        self.expires_at = lifetime.map(|lifetime| Instant::now() + lifetime.max(EXPIRY_PAUSE));
        let logged = snapshot.with_read_log(&log);
        let rows = self.query.run(&member.caller, logged).await;
        // The definitions were current during the execution if they still are.
        if !self.feed.sources.are_current(&self.state.catalog()) {
            return Err(Delivery::Outdated);
        }
        let shared_seq = self
            .record_seqs(&snapshot)
            .map_err(|error| Delivery::Failed(DerivedFailure::internal(&error)))?;
        let outcome = rows.and_then(|rows| self.finish_run(rows, &log, member, shared_seq));
        self.last_run = (Instant::now(), started.elapsed());
        outcome.map_err(Delivery::Failed)
    }

    /// Adds the slices of STREAM tables to the log, and returns the time until their oldest row expires.
    fn record_streams(
        &self,
        snapshot: &Snapshot,
        log: &ReadLog,
    ) -> Result<Option<Duration>, kalam_store::Error> {
        let (now, mut lifetimes_ms) = (Timestamp::now(), Vec::new());
        for table in &self.feed.sources.tables {
            if let Some(ttl_seconds) = table.options.ttl_seconds
                && let Some(slice) = self.slices.iter().find(|one| one.table() == table.number)
            {
                log.add_slice(slice);
                let floor = stream_table::floor_of(&table.options, now);
                let floor_ms = stream_table::visible_floor(ttl_seconds, now).unix_ms();
                let oldest = stream_table::oldest(snapshot, slice, floor)?;
                lifetimes_ms.extend(oldest.map(|seq| seq.unix_ms() + 1 - floor_ms));
            }
        }
        Ok(lifetimes_ms.into_iter().min().map(Duration::from_millis))
    }

    /// Records the seqs of an execution's snapshot, and returns that of the shared tables.
    fn record_seqs(&mut self, snapshot: &Snapshot) -> Result<SeqId, kalam_store::Error> {
        for slice in &self.slices {
            self.seqs
                .insert(slice.table(), raft_groups::last_seq(snapshot, slice)?);
        }
        Ok(system_records::LAST_SEQ
            .get(snapshot, &GroupId::LOCAL)?
            .unwrap_or_default())
    }

    fn finish_run(
        &mut self,
        rows: QueryRows,
        log: &ReadLog,
        member: &DerivedSubscriber,
        shared_seq: SeqId,
    ) -> Result<(), DerivedFailure> {
        let (dependencies, triggers) = Dependencies::of(log, &self.state.catalog());
        if !(dependencies.slices()).all(|slice| self.slices.contains(slice)) {
            return Err(DerivedFailure::internal(
                &"the query read a slice that its feed does not watch",
            ));
        }
        let next = self.next_result(rows)?;
        let result = next.as_ref().or(self.result.as_ref());
        let bytes = result.map_or(0, |result| result.memory_bytes()) + dependencies.memory_bytes();
        self.memory = member.subscriber.queue.charge(Memory::Subscriptions);
        (self.memory.try_resize(bytes)).map_err(|limit| out_of_memory(&limit))?;
        self.dependencies = dependencies;
        self.memberships = MembershipReads::of(&self.feed.sources, &member.caller, log, shared_seq);
        if self.listener.as_ref().map(Listener::triggers) != Some(&triggers) {
            self.listener = Some(self.registry.derived.triggers.listen(&self.feed, triggers));
        }
        self.publish(next);
        Ok(())
    }

    /// Returns `None` if the rows are the same as in the last result.
    fn next_result(&self, rows: QueryRows) -> Result<Option<Arc<DerivedResult>>, DerivedFailure> {
        // The changed rows may be in a Raft group with lower seqs, but the seqs of a feed's results must increase.
        let after_last = self.result.as_ref().map_or(0, |result| result.seq.0 + 1);
        let next = DerivedResult::next(
            self.result.as_deref(),
            rows,
            self.seqs
                .values()
                .copied()
                .fold(SeqId(after_last), SeqId::max),
        )?;
        Ok(next.map(Arc::new))
    }

    fn publish(&mut self, next: Option<Arc<DerivedResult>>) {
        let is_new = next.is_some();
        if is_new {
            self.result = next;
        }
        if let Some(result) = &self.result {
            let delivery = Delivery::Result {
                result: Arc::clone(result),
                memberships: self.memberships.clone(),
            };
            self.feed.publish(&delivery, is_new);
        }
        self.feed.finish_work();
    }
}

fn out_of_memory(limit: &MemoryLimit) -> DerivedFailure {
    DerivedFailure {
        code: LiveErrorCode::SubscriptionLimitExceeded,
        message: limit.to_string(),
        hint: None,
        cause: FailureCause::User,
    }
}
