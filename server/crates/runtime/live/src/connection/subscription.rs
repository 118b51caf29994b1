//! The state machine of each subscription on a connection. It is driven by load results, changes and timers.
//!
//! ```text
//! Starting ──> Waiting <──> Reading ──> Live <──> Reading (catching up)
//!     └──────────────────────────────────^
//! ```
//!
//! Changes are buffered until a subscription is live, and those that its snapshot already contains are then skipped. If
//! the buffer overflows, the changes are dropped and read from storage instead.

mod change_buffer;
mod derived;
mod log_failure;
mod progress;
mod suspension;

use std::sync::{Arc, Weak};

use kalam_link_core::SubscriptionId;
use kalam_link_core::codec::Frame;
use kalam_link_core::message::{
    LiveErrorCode, ResyncReason, ServerMessage, SubscribeOptions, SubscriptionRequest,
};
use kalam_model::{SeqId, Timestamp};

use super::sync::AwaitedWork;
use super::{ABOUT_SUBSCRIBE, Conn, Output};
use crate::feed::encode_ack_and_window::WindowChangeEncoder;
use crate::feed::limit_window::{Window, WindowChange};
use crate::feed::outbound_queue::Slot;
use crate::feed::read_snapshot_or_changes::{LoadProgress, RowLoader};
use crate::feed::{Feed, RoutedChange, Status};
use crate::ledger::{Memory, MemoryCharge};
use crate::load_job::{
    LoadJob, LoadOutcome, LoadResult, LoadTask, NextAction, Resync, SubscribeRequest,
    SubscriptionFailure,
};
use crate::routing::FeedRegistration;
use change_buffer::ChangeBuffer;
use derived::DerivedSubscription;
use suspension::Attempt;

/// The memory that a subscription counts, without its query and its rows.
const SUBSCRIPTION_BYTES: usize = 2 << 10;

/// One subscription of a connection.
struct ActiveSubscription {
    slot: Slot,
    id: SubscriptionId,
    /// A cancellation token that exists while a job reads rows for the subscription. The job stops when it is dropped.
    cancellation: Option<Arc<()>>,
    /// The registration with the feed, or `None` until the first rows have been read.
    registration: Option<FeedRegistration>,
    /// Whether the client may be buffering changes, and must be told when its rows are a consistent snapshot again.
    owes_commit: bool,
    /// The driver's reservation for the memory of a large query.
    memory: Option<Box<dyn Send + Sync>>,
    charge: MemoryCharge,
    /// Set for a subscription that waits for the schema, until its first rows are sent.
    attempt: Option<Box<Attempt>>,
    state: State,
}

/// The state of a subscription.
enum State {
    /// A job is reading the first rows.
    Starting {
        buffered: ChangeBuffer,
        /// The reason for telling the client to discard its rows, if it had any.
        resync: Option<Resync>,
    },
    /// The server is waiting for the client to request the next batch.
    Waiting {
        load: Box<RowLoader>,
        batch_num: u32,
        until: Timestamp,
        buffered: ChangeBuffer,
    },
    /// The client took too long, so the database snapshot was released. The remaining rows are read from a newer one.
    Stalled {
        rest: Box<LoadProgress>,
        batch_num: u32,
    },
    /// A job is reading the next batch, or missed changes.
    Reading(ChangeBuffer),
    /// Changes are sent as they arrive.
    Live {
        /// The seq up to which changes have been sent.
        after: SeqId,
    },
    /// Changes are applied to a LIMIT window, and their effect on its visible rows is sent.
    Window {
        window: Box<Window>,
        after: SeqId,
        /// The time at which the next row of the window expires.
        until: Option<Timestamp>,
    },
    /// The query is re-executed by a derived feed. The subscription has no `registration`.
    Derived(Box<DerivedSubscription>),
    /// The query does not fit the schema, and is tried again after the next schema change.
    Suspended,
}

impl ActiveSubscription {
    /// Records that everything up to `seq` is queued for sending, ahead of any later output.
    fn sent(&self, seq: SeqId) {
        if let Some(registration) = &self.registration {
            registration.subscriber.sent(seq);
        }
    }
}

/// The subscriptions of a connection, ordered by slot.
#[derive(Default)]
pub(super) struct Subscriptions {
    subs: Vec<ActiveSubscription>,
    next_slot: Slot,
}

impl Subscriptions {
    fn index_of(&self, slot: Slot) -> Option<usize> {
        self.subs.binary_search_by_key(&slot, |sub| sub.slot).ok()
    }

    fn get(&mut self, slot: Slot) -> Option<&mut ActiveSubscription> {
        let index = self.index_of(slot)?;
        Some(&mut self.subs[index])
    }

    /// Returns the cancellation token for a job that reads rows for the subscription.
    pub(super) fn cancellation_token(&mut self, slot: Slot) -> Option<Weak<()>> {
        let cancellation = self.get(slot)?.cancellation.get_or_insert_default();
        Some(Arc::downgrade(cancellation))
    }

    fn by_id(&mut self, id: &SubscriptionId) -> Option<&mut ActiveSubscription> {
        self.subs.iter_mut().find(|sub| sub.id == *id)
    }

    fn begin(&mut self, id: SubscriptionId, resync: Option<Resync>, charge: MemoryCharge) -> Slot {
        let slot = self.next_slot;
        self.next_slot += 1;
        self.subs.push(ActiveSubscription {
            slot,
            id,
            cancellation: None,
            registration: None,
            owes_commit: false,
            memory: None,
            charge,
            attempt: None,
            state: State::Starting {
                buffered: ChangeBuffer::default(),
                resync,
            },
        });
        slot
    }

    pub(super) fn remove_id(&mut self, id: &SubscriptionId) {
        self.subs.retain(|sub| sub.id != *id);
    }

    fn remove(&mut self, slot: Slot) -> Option<ActiveSubscription> {
        let index = self.index_of(slot)?;
        Some(self.subs.remove(index))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &SubscriptionId> {
        self.subs.iter().map(|sub| &sub.id)
    }

    /// Returns whether a subscription has yet to send changes that were routed to it before the first such call.
    pub(super) fn is_behind(&self, id: &SubscriptionId, work: &mut AwaitedWork) -> bool {
        let sub = self.subs.iter().find(|sub| sub.id == *id);
        sub.is_some_and(|sub| match &sub.state {
            State::Live { .. } | State::Window { .. } | State::Suspended => false,
            State::Derived(derived) => derived.is_behind(sub.slot, work),
            _ => true,
        })
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        self.subs.iter().filter_map(|sub| sub.state.until()).min()
    }
}

impl State {
    fn until(&self) -> Option<Timestamp> {
        match self {
            Self::Waiting { until, .. } => Some(*until),
            Self::Window { until, .. } => *until,
            _ => None,
        }
    }
}

impl Conn {
    /// Keeps a memory reservation for as long as the subscription of `job` exists.
    pub fn attach_memory(&mut self, job: &LoadJob, memory: Box<dyn Send + Sync>) {
        if let Some(sub) = self.subscriptions.get(job.slot) {
            sub.memory = Some(memory);
        }
    }

    pub(super) fn subscribe(
        &mut self,
        request: SubscriptionRequest,
        seq_sum: Option<u64>,
        waits_for_schema: bool,
        now: Timestamp,
    ) {
        let SubscriptionRequest {
            id,
            sql,
            params,
            options,
        } = request;
        if !id.is_valid() {
            let message = format!(
                "a subscription id must be 1 to {} bytes long",
                SubscriptionId::BYTES_MAX
            );
            return self.error(
                ABOUT_SUBSCRIBE,
                LiveErrorCode::InvalidSubscriptionId,
                &message,
            );
        }
        self.subscriptions.remove_id(&id);
        if self.subscriptions.subs.len() >= self.options.subscriptions_max {
            let message = format!(
                "a connection can have at most {} subscriptions",
                self.options.subscriptions_max
            );
            return self.fail_without_slot(id, LiveErrorCode::SubscriptionLimitExceeded, &message);
        }
        let request = SubscribeRequest {
            id,
            sql: sql.into(),
            params: params.unwrap_or_default(),
            options,
            seq_sum,
            waits_for_schema,
        };
        self.begin(request, None, now);
    }

    fn begin(&mut self, request: SubscribeRequest, resync: Option<Resync>, now: Timestamp) {
        let mut charge = self.queue.charge(Memory::Subscriptions);
        if let Err(limit) = charge.try_resize(SUBSCRIPTION_BYTES + request.sql.len()) {
            let code = LiveErrorCode::SubscriptionLimitExceeded;
            return self.fail_without_slot(request.id, code, &limit.to_string());
        }
        let slot = self.subscriptions.begin(request.id.clone(), resync, charge);
        if request.waits_for_schema && resync.is_none() {
            self.record_attempt(slot, &request);
        }
        let work = LoadTask::Subscribe {
            request: Box::new(request),
            resync,
        };
        self.load(slot, work, now);
    }

    /// Handles a request for the next batch. It is ignored if the id is unknown or the subscription is not waiting for
    /// one.
    pub(super) fn next_batch(&mut self, id: &SubscriptionId, now: Timestamp) {
        let Some(sub) = self.subscriptions.by_id(id) else {
            return;
        };
        let slot = sub.slot;
        let Some(registration) = &sub.registration else {
            return self.next_derived_batch(slot, now);
        };
        let (feed, subscriber) = (
            Arc::clone(&registration.feed),
            Arc::clone(&registration.subscriber),
        );
        let state = std::mem::replace(&mut sub.state, State::Reading(ChangeBuffer::default()));
        let work = match state {
            State::Waiting {
                load,
                batch_num,
                buffered,
                ..
            } => {
                sub.state = State::Reading(buffered);
                LoadTask::Batch {
                    subscriber,
                    feed,
                    load,
                    batch_num,
                }
            }
            State::Stalled { rest, batch_num } => {
                let mut buffered = ChangeBuffer::default();
                if rest.ordered.is_some() {
                    // An ordered load keeps its original snapshot seq, and the changes since then were dropped.
                    buffered.overflow();
                }
                sub.state = State::Reading(buffered);
                LoadTask::Resume {
                    subscriber,
                    feed,
                    rest,
                    batch_num,
                }
            }
            other => {
                sub.state = other;
                return;
            }
        };
        self.load(slot, work, now);
    }

    /// Restarts a subscription with a resync, which invalidates all rows sent so far.
    fn resync(&mut self, slot: Slot, reason: ResyncReason, now: Timestamp) {
        let Some((request, registration)) = self.take_request(slot) else {
            return;
        };
        let sent = registration.subscriber.last_seq();
        let options = request.options.map(|options| SubscribeOptions {
            from: None,
            ..options
        });
        let resync = Resync { reason, sent };
        self.begin(SubscribeRequest { options, ..request }, Some(resync), now);
    }

    /// Restarts a subscription whose table or permissions changed before anything was sent.
    fn restart(&mut self, slot: Slot, resync: Option<Resync>, now: Timestamp) {
        let Some((request, registration)) = self.take_request(slot) else {
            return;
        };
        match self
            .live
            .access_error(&registration.feed, self.auth.caller())
        {
            Some((code, message)) if !request.waits_for_schema => {
                self.fail_without_slot(request.id, code, &message)
            }
            _ => self.begin(request, resync, now),
        }
    }

    /// Removes a subscription and returns the request that would re-create it.
    fn take_request(&mut self, slot: Slot) -> Option<(SubscribeRequest, FeedRegistration)> {
        let sub = self.subscriptions.remove(slot)?;
        let registration = sub.registration?;
        let Ok(params) = registration.feed.params() else {
            let message = "a parameter has too many levels of nesting";
            self.fail_without_slot(sub.id, LiveErrorCode::InvalidSql, message);
            return None;
        };
        let request = SubscribeRequest {
            id: sub.id,
            sql: registration.feed.sql().into(),
            params,
            options: Some(registration.subscriber.options),
            seq_sum: None,
            waits_for_schema: sub.attempt.is_some(),
        };
        Some((request, registration))
    }

    /// Removes a subscription and sends the client the reason.
    pub(super) fn fail_subscription(&mut self, slot: Slot, code: LiveErrorCode, message: &str) {
        self.fail_with(slot, &SubscriptionFailure::new(code, message));
    }

    /// Counts a subscription with rows of this size in its account's ledger. Returns false if that has failed the subscription.
    fn charge_rows(&mut self, slot: Slot, rows_bytes: usize) -> bool {
        let Some(sub) = self.subscriptions.get(slot) else {
            return false;
        };
        let query_bytes = (sub.registration.as_ref()).map_or(0, |own| own.feed.key.text.len());
        let charged = sub
            .charge
            .try_resize(SUBSCRIPTION_BYTES + query_bytes + rows_bytes);
        if let Err(limit) = &charged {
            let code = LiveErrorCode::SubscriptionLimitExceeded;
            self.fail_subscription(slot, code, &limit.to_string());
        }
        charged.is_ok()
    }

    fn fail_with(&mut self, slot: Slot, failure: &SubscriptionFailure) {
        if failure.code.depends_on_schema() && self.suspend(slot) {
            return;
        }
        if let Some(sub) = self.subscriptions.remove(slot) {
            let sql = sub.loggable_sql();
            self.send_failure(sub.id, failure, sql);
        }
    }

    pub(super) fn handle_load_result(&mut self, loaded: LoadResult, now: Timestamp) {
        let slot = loaded.slot;
        // If the client has unsubscribed meanwhile, dropping the result leaves the feed.
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.cancellation = None;
        let (frames, next) = match loaded.outcome {
            LoadOutcome::Failed(failure) => return self.fail_with(slot, &failure),
            LoadOutcome::Subscribed {
                registration,
                frames,
                next,
            } => {
                sub.registration = Some(registration);
                (frames, next)
            }
            LoadOutcome::Derived(start) => return self.start_derived(slot, *start, now),
            LoadOutcome::MembershipsChecked { have_changed: true } => {
                return self.restart_derived(slot, ResyncReason::RightsChanged, now);
            }
            LoadOutcome::MembershipsChecked {
                have_changed: false,
            } => return self.send_derived_batch(slot, now),
            LoadOutcome::Continued { frames, next } => (frames, next),
        };
        if self.charge_rows(slot, next.memory_bytes()) {
            self.continue_after_load(slot, frames, next, now);
        }
    }

    fn continue_after_load(
        &mut self,
        slot: Slot,
        frames: Vec<Frame>,
        next: NextAction,
        now: Timestamp,
    ) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        // Nothing has been sent yet, and a feed with an outdated schema or policy filter receives no further changes.
        if let (State::Starting { resync, .. }, Some(registration)) =
            (&sub.state, &sub.registration)
            && (!registration.feed.is_current(&self.live.catalog())
                || registration.feed.is_outdated())
        {
            let resync = *resync;
            return self.restart(slot, resync, now);
        }
        let state = std::mem::replace(&mut sub.state, State::Reading(ChangeBuffer::default()));
        let (State::Starting { buffered, .. } | State::Reading(buffered)) = state else {
            sub.state = state;
            return;
        };
        sub.attempt = None;
        // An initial snapshot ends with its last batch. A `commit` without changes would reveal writes to hidden rows
        // (I16).
        let is_loaded = |joined: &FeedRegistration| joined.subscriber.status() != Status::Loading;
        sub.owes_commit |= !frames.is_empty() && sub.registration.as_ref().is_some_and(is_loaded);
        self.output.extend(frames.into_iter().map(Output::Send));
        match next {
            NextAction::Wait { load, batch_num } => self.wait(slot, load, batch_num, buffered, now),
            NextAction::Resync(ResyncReason::SchemaChanged) => self.schema_changed(slot, now),
            NextAction::Resync(reason) => self.resync(slot, reason, now),
            NextAction::CatchUp(after) => {
                sub.sent(after);
                self.catch_up(slot, buffered, after, now);
            }
            NextAction::Live(after) => self.go_live(slot, after, None, buffered, now),
            NextAction::Window(window, after) => {
                self.go_live(slot, after, Some(window), buffered, now)
            }
        }
    }

    fn wait(
        &mut self,
        slot: Slot,
        load: Box<RowLoader>,
        batch_num: u32,
        buffered: ChangeBuffer,
        now: Timestamp,
    ) {
        let until = now.plus_ms(self.options.load_timeout_ms);
        if let Some(sub) = self.subscriptions.get(slot) {
            sub.sent(load.progress.rows_after);
            sub.state = State::Waiting {
                load,
                batch_num,
                until,
                buffered,
            };
        }
    }

    fn go_live(
        &mut self,
        slot: Slot,
        after: SeqId,
        window: Option<Box<Window>>,
        buffered: ChangeBuffer,
        now: Timestamp,
    ) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        let Some(registration) = &sub.registration else {
            return;
        };
        registration.subscriber.set_status(Status::Live);
        registration.subscriber.sent(after);
        sub.state = match window {
            None => State::Live { after },
            Some(window) => State::Window {
                until: window
                    .expires_ms(&registration.feed)
                    .map(Timestamp::from_unix_ms),
                window,
                after,
            },
        };
        self.send_commit_marker(slot);
        let Some(buffered) = buffered.0 else { return };
        if buffered.overflowed {
            return self.overflowed(slot, now);
        }
        for change in buffered.changes {
            self.changed(slot, change, now);
        }
    }

    /// Sends a `commit` message if no change could be marked as the last of its commit.
    fn send_commit_marker(&mut self, slot: Slot) {
        if let Some(sub) = self.subscriptions.get(slot)
            && std::mem::take(&mut sub.owes_commit)
        {
            let subscription_id = sub.id.clone();
            self.message(&ServerMessage::Commit { subscription_id });
        }
    }

    /// Handles a change from the subscription's feed.
    pub(super) fn changed(&mut self, slot: Slot, change: Arc<RoutedChange>, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        match &mut sub.state {
            State::Starting { buffered, .. }
            | State::Reading(buffered)
            | State::Waiting { buffered, .. } => {
                buffered.push(change, &self.queue);
            }
            // The change is read from storage when the client continues.
            State::Stalled { .. } | State::Derived(_) | State::Suspended => {}
            State::Live { after } => {
                if change.seq() <= *after {
                    return;
                }
                *after = change.seq();
                sub.owes_commit = change.more;
                let frame = self.deltas.frame(
                    (slot, &sub.id),
                    || change.body(self.bytes),
                    change.more,
                    || change.delta(self.bytes),
                );
                if let Some(registration) = &sub.registration {
                    let (feed, subscriber) = (&registration.feed, &registration.subscriber);
                    debug_assert!(
                        subscriber.last_seq() < change.seq(),
                        "I6: a change is sent twice or out of order"
                    );
                    subscriber.sent(change.seq());
                    subscriber.changed(now);
                    subscriber.sent_rows.record_change(feed, &change, now);
                }
                self.output.push_back(Output::Send(frame));
            }
            State::Window { after, .. } if change.seq() <= *after => {}
            State::Window { .. } => self.window_changed(slot, &change, now),
        }
    }

    fn window_changed(&mut self, slot: Slot, change: &RoutedChange, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        if let (State::Window { after, .. }, Some(registration)) =
            (&mut sub.state, &sub.registration)
        {
            *after = change.seq();
            registration.subscriber.sent(change.seq());
            registration.subscriber.changed(now);
        }
        self.update_window(slot, now, change.more, |window, feed| {
            window.apply(feed, change)
        });
    }

    /// Updates a window and sends its changes to the client. `more` is true if changes of the same commit follow.
    fn update_window(
        &mut self,
        slot: Slot,
        now: Timestamp,
        more: bool,
        changes: impl FnOnce(&mut Window, &Feed) -> Vec<WindowChange>,
    ) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        let (
            State::Window {
                window,
                after,
                until,
            },
            Some(registration),
        ) = (&mut sub.state, &sub.registration)
        else {
            return;
        };
        let feed = &registration.feed;
        let encoder = WindowChangeEncoder {
            feed,
            bytes: self.bytes,
        };
        let mut changes = changes(window, feed).into_iter().peekable();
        while let Some(change) = changes.next() {
            sub.owes_commit = more || changes.peek().is_some() || window.needs_refill();
            let frame = self.deltas.frame(
                (slot, &sub.id),
                || encoder.body(&change, *after),
                sub.owes_commit,
                || encoder.delta(&change, *after),
            );
            self.output.push_back(Output::Send(frame));
        }
        *until = window.expires_ms(feed).map(Timestamp::from_unix_ms);
        let (bytes, needs_refill) = (window.memory_bytes(), window.needs_refill());
        if !self.charge_rows(slot, bytes) {
            return;
        }
        if needs_refill {
            self.refresh(slot, now);
        } else if !more {
            self.send_commit_marker(slot);
        }
    }

    /// Reads the window again and sends the difference.
    fn refresh(&mut self, slot: Slot, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        let (State::Window { window, .. }, Some(registration)) = (&sub.state, &sub.registration)
        else {
            return;
        };
        let work = LoadTask::Refresh {
            subscriber: Arc::clone(&registration.subscriber),
            feed: Arc::clone(&registration.feed),
            shown: window.visible().to_vec(),
        };
        sub.state = State::Reading(ChangeBuffer::default());
        self.load(slot, work, now);
    }

    /// Handles dropped changes by reading them from storage, starting after the last one that was sent (I7).
    pub(super) fn overflowed(&mut self, slot: Slot, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        match &mut sub.state {
            State::Starting { buffered, .. }
            | State::Reading(buffered)
            | State::Waiting { buffered, .. } => {
                buffered.overflow();
            }
            State::Stalled { .. } | State::Derived(_) | State::Suspended => {}
            State::Window { .. } => self.refresh(slot, now),
            State::Live { after } => {
                let after = *after;
                if let Some(registration) = &sub.registration {
                    registration.subscriber.set_status(Status::CatchingUp);
                }
                self.catch_up(slot, ChangeBuffer::default(), after, now);
            }
        }
    }

    fn catch_up(&mut self, slot: Slot, buffered: ChangeBuffer, after: SeqId, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.state = State::Reading(buffered);
        let Some(registration) = &sub.registration else {
            return;
        };
        let work = LoadTask::CatchUp {
            subscriber: Arc::clone(&registration.subscriber),
            feed: Arc::clone(&registration.feed),
            after,
        };
        self.load(slot, work, now);
    }

    /// Handles a feed that was closed by ALTER or DROP. A starting subscription may already have moved to a feed of the
    /// new table version.
    pub(super) fn table_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let registration = sub.and_then(|sub| sub.registration.as_ref());
        // The new catalog was published before the feed was closed.
        if registration
            .is_some_and(|registration| !registration.feed.is_current(&self.live.catalog()))
        {
            self.schema_changed(slot, now);
        }
    }

    /// Handles a feed that was closed because its user's memberships changed. A load in progress is abandoned too,
    /// because its snapshot has the rows that were visible before.
    pub(super) fn permissions_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let registration = sub.and_then(|sub| sub.registration.as_ref());
        if registration.is_some_and(|registration| registration.feed.is_outdated()) {
            self.resync(slot, ResyncReason::RightsChanged, now);
        }
    }

    /// Resyncs the subscription after an ALTER, or fails it if the table was dropped or is no longer readable.
    fn schema_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let denied = sub
            .and_then(|sub| sub.registration.as_ref())
            .and_then(|registration| {
                self.live
                    .access_error(&registration.feed, self.auth.caller())
            });
        match denied {
            Some((code, message)) => self.fail_subscription(slot, code, &message),
            None => self.resync(slot, ResyncReason::SchemaChanged, now),
        }
    }

    pub(super) fn subscription_timer(&mut self, now: Timestamp) {
        let due: Vec<Slot> = self
            .subscriptions
            .subs
            .iter()
            .filter(|sub| sub.state.until().is_some_and(|until| until <= now))
            .map(|sub| sub.slot)
            .collect();
        for slot in due {
            let Some(sub) = self.subscriptions.get(slot) else {
                continue;
            };
            match std::mem::replace(&mut sub.state, State::Reading(ChangeBuffer::default())) {
                State::Waiting {
                    load, batch_num, ..
                } => {
                    let rest = Box::new(load.progress);
                    sub.state = State::Stalled { rest, batch_num };
                }
                other => {
                    sub.state = other;
                    let more = sub.owes_commit;
                    self.update_window(slot, now, more, |window, feed| window.expire(feed, now));
                }
            }
        }
    }
}
