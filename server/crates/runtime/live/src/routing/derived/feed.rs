//! The state of a derived feed that its task shares with the router and with its subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kalam_model::{Caller, Change, UserId};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::AbortHandle;

use super::DerivedKey;
use super::memberships::MembershipReads;
use super::query::{DerivedFailure, QuerySources};
use super::result::DerivedResult;
use super::turns::UserShare;
use crate::feed::Subscriber;
use crate::feed::outbound_queue::Event;
use crate::ledger::TimeCharge;
use crate::ledger::cpu_share::{CpuShare, CpuTurn};

/// The maximum number of changes that wait for the task. With more, the query is re-executed instead.
const CHANGES_MAX: usize = 1_024;

/// The maximum memory of those changes.
const CHANGES_BYTES_MAX: usize = 1 << 20;

/// The maximum number of users whose turns a shared feed waits for.
const TURNS_MAX: usize = 8;

/// One query with its parameters, shared by the subscriptions that have the same result.
pub(crate) struct DerivedFeed {
    pub(super) key: DerivedKey,
    pub(crate) sources: QuerySources,
    state: Mutex<FeedState>,
    /// The signal that there may be work for the task.
    has_work: Notify,
    /// The signal that another user has subscribed.
    has_new_user: Notify,
}

/// The mutable part of a [`DerivedFeed`].
#[derive(Default)]
struct FeedState {
    /// The subscribers, oldest first.
    members: BTreeMap<u64, (Arc<DerivedSubscriber>, Phase)>,
    next_number: u64,
    /// The changes that the task has not seen. They are whole commits, and may contain duplicates.
    changes: Vec<Arc<Change>>,
    changes_bytes: usize,
    /// Whether the query must be re-executed. No changes are collected meanwhile.
    needs_run: bool,
    /// The number of the latest request for work, of the latest that the task has begun, and of the latest that it has done.
    requested: u64,
    begun: u64,
    done: u64,
    /// The work that each subscriber with a pending `sync` waits for, by the subscriber's number.
    awaited: BTreeMap<u64, u64>,
    /// Whether the feed has failed or lost its last subscriber. It then accepts no subscriber.
    is_closed: bool,
    task: Option<AbortHandle>,
}

/// The progress of a subscriber towards its first result, which must include every write that preceded the
/// subscription (I19). The feed's last result may be older.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    AwaitingRun,
    AwaitingResult,
    Live,
}

/// The next job of a feed's task.
pub(super) enum Work {
    Run,
    Changes(Vec<Arc<Change>>),
}

/// A message from a feed to a subscriber.
#[derive(Clone)]
pub(crate) enum Delivery {
    Result {
        result: Arc<DerivedResult>,
        /// The memberships of the last execution, which can be newer than an unchanged result.
        memberships: Option<Arc<MembershipReads>>,
    },
    /// A table or view of the query has changed, so the subscription must restart.
    Outdated,
    Failed(DerivedFailure),
}

/// A subscriber of a derived feed.
pub(super) struct DerivedSubscriber {
    pub(super) subscriber: Arc<Subscriber>,
    pub(super) caller: Caller,
    pub(super) share: Arc<UserShare>,
    /// The newest delivery. A slow subscriber skips results, so nothing accumulates for it (I7).
    mailbox: Mutex<Option<Delivery>>,
}

impl DerivedSubscriber {
    pub(super) fn new(subscriber: Arc<Subscriber>, caller: Caller, share: Arc<UserShare>) -> Self {
        Self {
            subscriber,
            caller,
            share,
            mailbox: Mutex::default(),
        }
    }

    pub(super) fn take(&self, defers_result: bool) -> Option<Delivery> {
        let mut mailbox = self.mailbox.lock();
        mailbox.take_if(|delivery| !(defers_result && matches!(delivery, Delivery::Result { .. })))
    }

    pub(super) fn has_delivery(&self) -> bool {
        self.mailbox.lock().is_some()
    }

    fn notify(&self) {
        let slot = self.subscriber.slot;
        self.subscriber.queue.push(Event::Derived { slot });
    }

    fn deliver(&self, delivery: Delivery) {
        let is_result = matches!(delivery, Delivery::Result { .. });
        let was_empty = self.mailbox.lock().replace(delivery).is_none();
        if was_empty || !is_result {
            self.notify();
        }
    }

    pub(super) fn cpu_share(&self) -> CpuShare {
        CpuShare(self.subscriber.queue.ledger().cloned())
    }
}

impl DerivedFeed {
    pub(super) fn new(key: DerivedKey, sources: QuerySources) -> Self {
        Self {
            key,
            sources,
            state: Mutex::default(),
            has_work: Notify::new(),
            has_new_user: Notify::new(),
        }
    }

    pub(crate) fn sql(&self) -> &str {
        &self.key.sql
    }

    /// Makes the feed abort its task when it closes.
    pub(super) fn own(&self, task: AbortHandle) {
        let mut state = self.state.lock();
        if state.is_closed {
            task.abort();
        }
        state.task = Some(task);
    }

    /// Adds a subscriber and returns its number. Returns `None` if the feed is closed.
    pub(super) fn join(&self, member: &Arc<DerivedSubscriber>) -> Option<u64> {
        let mut state = self.state.lock();
        if state.is_closed {
            return None;
        }
        let newest = state.members.values().next_back();
        if newest.is_some_and(|(newest, _)| newest.caller.user != member.caller.user) {
            self.has_new_user.notify_one();
        }
        let number = state.next_number;
        state.next_number += 1;
        let entry = (Arc::clone(member), Phase::AwaitingRun);
        state.members.insert(number, entry);
        drop(state);
        self.request_run();
        Some(number)
    }

    /// Removes a subscriber. Returns true if none remains, which closes the feed.
    pub(super) fn leave(&self, number: u64) -> bool {
        let mut state = self.state.lock();
        state.members.remove(&number);
        if state.members.is_empty() {
            state.stop();
        }
        state.is_closed
    }

    /// Stops the task, and sends all subscribers their last delivery.
    pub(super) fn close(&self, delivery: &Delivery) {
        let mut state = self.state.lock();
        for (member, _) in std::mem::take(&mut state.members).into_values() {
            member.deliver(delivery.clone());
        }
        state.stop();
    }

    /// Terminates the subscriptions of one user.
    pub(super) fn fail_user(&self, user: &UserId, failure: &DerivedFailure) {
        let mut state = self.state.lock();
        state.members.retain(|_, (member, _)| {
            let is_affected = member.caller.user == *user;
            if is_affected {
                member.deliver(Delivery::Failed(failure.clone()));
            }
            !is_affected
        });
        if state.members.is_empty() {
            state.stop();
        }
    }

    pub(super) fn subscribers(&self) -> Vec<Arc<Subscriber>> {
        let state = self.state.lock();
        let members = state.members.values();
        members
            .map(|(member, _)| Arc::clone(&member.subscriber))
            .collect()
    }

    /// Starts to charge time to a subscriber. Returns `None` if no subscriber has time left.
    pub(super) fn charge_time(&self) -> Option<TimeCharge> {
        let state = self.state.lock();
        let members = state.members.values();
        TimeCharge::start(members.map(|(member, _)| member.subscriber.queue.ledger()))
    }

    /// Returns whether a subscriber waits for its first result. The newest one is the last to get it.
    pub(super) fn has_new_subscribers(&self) -> bool {
        let state = self.state.lock();
        let newest = state.members.values().next_back();
        newest.is_some_and(|(_, phase)| *phase != Phase::Live)
    }

    pub(super) fn request_run(&self) {
        let mut state = self.state.lock();
        state.requested += 1;
        state.discard_changes(true);
        drop(state);
        self.has_work.notify_one();
    }

    /// Returns the number of the latest work, and notifies the subscriber when that is done.
    pub(super) fn await_work(&self, subscriber: u64) -> u64 {
        let mut state = self.state.lock();
        let work = state.requested;
        if state.done < work {
            state.awaited.insert(subscriber, work);
        }
        work
    }

    pub(super) fn has_done(&self, work: u64) -> bool {
        self.state.lock().done >= work
    }

    /// Records that the published result reflects the work that the task began last.
    pub(super) fn finish_work(&self) {
        let state = &mut *self.state.lock();
        state.done = state.begun;
        for (number, _) in state.awaited.extract_if(.., |_, work| *work <= state.done) {
            if let Some((member, _)) = state.members.get(&number) {
                member.notify();
            }
        }
    }

    /// Queues the changes of one commit.
    pub(super) fn push_changes(&self, groups: &[&[Arc<Change>]]) {
        let mut state = self.state.lock();
        if state.needs_run {
            return;
        }
        state.requested += 1;
        let count: usize = groups.iter().map(|changes| changes.len()).sum();
        let is_few = state.changes.len() + count <= CHANGES_MAX;
        if is_few {
            for change in groups.iter().copied().flatten() {
                state.changes_bytes += change.memory_bytes();
                state.changes.push(Arc::clone(change));
            }
        }
        if !is_few || state.changes_bytes > CHANGES_BYTES_MAX {
            state.discard_changes(true);
        }
        drop(state);
        self.has_work.notify_one();
    }

    /// Waits for work. [`Work::Run`] is returned until [`begin_run`](Self::begin_run) is called.
    pub(super) async fn next_work(&self) -> Work {
        loop {
            if let Some(work) = self.take_work() {
                return work;
            }
            self.has_work.notified().await;
        }
    }

    fn take_work(&self) -> Option<Work> {
        let mut state = self.state.lock();
        if state.needs_run {
            return Some(Work::Run);
        }
        state.changes_bytes = 0;
        state.begun = state.requested;
        let changes = std::mem::take(&mut state.changes);
        (!changes.is_empty()).then_some(Work::Changes(changes))
    }

    /// Waits for the turn of any subscribed user. The first user to get a turn runs a shared query for all, so
    /// one user's other queries do not delay it.
    pub(super) async fn next_turn(
        &self,
    ) -> (Arc<DerivedSubscriber>, (OwnedSemaphorePermit, CpuTurn)) {
        loop {
            let mut turns = FuturesUnordered::new();
            for member in self.newest_users() {
                turns.push(async move {
                    let cpu = member.cpu_share();
                    let turn = (member.share.turn().await, cpu.turn().await);
                    (member, turn)
                });
            }
            tokio::select! {
                biased;
                Some(turn) = turns.next() => return turn,
                () = self.has_new_user.notified() => {}
            }
        }
    }

    /// Returns one subscriber of each of the users who subscribed last.
    fn newest_users(&self) -> Vec<Arc<DerivedSubscriber>> {
        let mut found: Vec<Arc<DerivedSubscriber>> = Vec::new();
        for (member, _) in self.state.lock().members.values().rev() {
            if (found.iter()).all(|known| known.caller.user != member.caller.user) {
                found.push(Arc::clone(member));
            }
            if found.len() == TURNS_MAX {
                break;
            }
        }
        found
    }

    /// Marks the start of an execution. Take its snapshot afterwards, so that it has everything that is discarded here.
    pub(super) fn begin_run(&self) {
        let mut state = self.state.lock();
        state.discard_changes(false);
        state.begun = state.requested;
        for (_, phase) in state.members.values_mut() {
            if *phase == Phase::AwaitingRun {
                *phase = Phase::AwaitingResult;
            }
        }
    }

    /// Delivers a result to the subscribers that wait for their first one. The others receive it only if it is new, so
    /// that a change to a hidden row sends nothing (I16).
    pub(super) fn publish(&self, result: &Delivery, is_new: bool) {
        for (member, phase) in self.state.lock().members.values_mut() {
            if *phase == Phase::AwaitingResult || (*phase == Phase::Live && is_new) {
                *phase = Phase::Live;
                member.deliver(result.clone());
            }
        }
    }
}

impl FeedState {
    fn discard_changes(&mut self, needs_run: bool) {
        self.changes = Vec::new();
        self.changes_bytes = 0;
        self.needs_run = needs_run;
    }

    /// Aborts the task, which cancels its execution.
    fn stop(&mut self) {
        self.is_closed = true;
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}
