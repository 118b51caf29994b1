//! The state machine of each subscription on a connection. It is driven by load results, changes and timers.
//!
//! ```text
//! Starting ──> Waiting <──> Reading ──> Live <──> Reading (catching up)
//!     └──────────────────────────────────^
//! ```
//!
//! Changes are buffered until a subscription is live, and those that its snapshot already contains are then skipped. If
//! the buffer overflows, the changes are dropped and read from storage instead.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use kalam_link_core::SubscriptionId;
use kalam_link_core::message::{
    Feature, LiveErrorCode, ResyncReason, ServerMessage, SubscribeOptions, SubscriptionRequest,
};
use kalam_model::{SeqId, Timestamp};

use super::{ABOUT_SUBSCRIBE, Conn, Output};
use crate::live::encode::{ShiftEncoder, change_frame};
use crate::live::feed::{Feed, Routed, Status};
use crate::live::limit_window::{Shift, Window};
use crate::live::load_job::{Loaded, Next, Outcome, Request, Resync, Work};
use crate::live::outbound_queue::{Bounds, Slot};
use crate::live::resume::resync_message;
use crate::live::routing::Membership;
use crate::live::row_loader::{Load, Rest};

/// One subscription of a connection.
struct Sub {
    slot: Slot,
    id: SubscriptionId,
    /// A cancellation token that exists while a job reads rows for the subscription. The job stops when it is dropped.
    wanted: Option<Arc<()>>,
    /// The registration with the feed, or `None` until the first rows have been read.
    membership: Option<Membership>,
    /// Whether the client may be buffering changes, and must be told when its rows are a consistent snapshot again.
    owes_commit: bool,
    state: State,
}

/// The state of a subscription.
enum State {
    /// A job is reading the first rows.
    Beginning {
        kept: Kept,
        /// The reason for telling the client to discard its rows, if it had any.
        resync: Option<Resync>,
    },
    /// The server is waiting for the client to request the next batch.
    Waiting {
        load: Box<Load>,
        batch_num: u32,
        until: Timestamp,
        kept: Kept,
    },
    /// The client took too long, so the database snapshot was released. The remaining rows are read from a newer one.
    Stalled { rest: Box<Rest>, batch_num: u32 },
    /// A job is reading the next batch, or missed changes.
    Reading(Kept),
    Live {
        /// The seq up to which changes have been sent.
        after: SeqId,
    },
    Window {
        window: Box<Window>,
        after: SeqId,
        /// The time at which the next row of the window expires.
        until: Option<Timestamp>,
    },
}

impl Sub {
    /// Records that everything up to `seq` is queued for sending, ahead of any later output.
    fn sent(&self, seq: SeqId) {
        if let Some(membership) = &self.membership {
            membership.subscriber.sent(seq);
        }
    }
}

/// The changes that are buffered until a subscription is live. It allocates only when used.
#[derive(Default)]
struct Kept(Option<Box<KeptChanges>>);

#[derive(Default)]
struct KeptChanges {
    changes: VecDeque<Arc<Routed>>,
    bytes: usize,
    /// Whether changes were dropped, and must be read from storage instead.
    overflowed: bool,
}

impl Kept {
    fn push(&mut self, change: Arc<Routed>, bounds: Bounds) {
        let kept = self.0.get_or_insert_default();
        if kept.overflowed {
            return;
        }
        kept.bytes += change.bytes();
        if kept.changes.len() >= bounds.changes || kept.bytes > bounds.bytes {
            kept.overflow();
        } else {
            kept.changes.push_back(change);
        }
    }

    fn overflow(&mut self) {
        self.0.get_or_insert_default().overflow();
    }
}

impl KeptChanges {
    fn overflow(&mut self) {
        self.overflowed = true;
        self.changes = VecDeque::new();
        self.bytes = 0;
    }
}

/// The subscriptions of a connection, ordered by slot.
#[derive(Default)]
pub(super) struct Subscriptions {
    subs: Vec<Sub>,
    next_slot: Slot,
}

impl Subscriptions {
    fn index_of(&self, slot: Slot) -> Option<usize> {
        self.subs.binary_search_by_key(&slot, |sub| sub.slot).ok()
    }

    fn get(&mut self, slot: Slot) -> Option<&mut Sub> {
        let index = self.index_of(slot)?;
        Some(&mut self.subs[index])
    }

    /// Returns the cancellation token for a job that reads rows for the subscription.
    pub(super) fn wanted(&mut self, slot: Slot) -> Option<Weak<()>> {
        let wanted = self.get(slot)?.wanted.get_or_insert_default();
        Some(Arc::downgrade(wanted))
    }

    fn by_id(&mut self, id: &SubscriptionId) -> Option<&mut Sub> {
        self.subs.iter_mut().find(|sub| sub.id == *id)
    }

    fn begin(&mut self, id: SubscriptionId, resync: Option<Resync>) -> Slot {
        let slot = self.next_slot;
        self.next_slot += 1;
        self.subs.push(Sub {
            slot,
            id,
            wanted: None,
            membership: None,
            owes_commit: false,
            state: State::Beginning {
                kept: Kept::default(),
                resync,
            },
        });
        slot
    }

    pub(super) fn remove_id(&mut self, id: &SubscriptionId) {
        self.subs.retain(|sub| sub.id != *id);
    }

    fn remove(&mut self, slot: Slot) -> Option<Sub> {
        let index = self.index_of(slot)?;
        Some(self.subs.remove(index))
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
    pub(super) fn subscribe(&mut self, request: SubscriptionRequest, now: Timestamp) {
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
            return self.error(
                id.as_str(),
                LiveErrorCode::SubscriptionLimitExceeded,
                &message,
            );
        }
        let request = Request {
            id,
            sql: sql.into(),
            params: params.unwrap_or_default(),
            options,
        };
        self.begin(request, None, now);
    }

    fn begin(&mut self, request: Request, resync: Option<Resync>, now: Timestamp) {
        let slot = self.subscriptions.begin(request.id.clone(), resync);
        let work = Work::Begin {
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
        let Some(membership) = &sub.membership else {
            return;
        };
        let (feed, subscriber) = (
            Arc::clone(&membership.feed),
            Arc::clone(&membership.subscriber),
        );
        let state = std::mem::replace(&mut sub.state, State::Reading(Kept::default()));
        let work = match state {
            State::Waiting {
                load,
                batch_num,
                kept,
                ..
            } => {
                sub.state = State::Reading(kept);
                Work::Batch {
                    subscriber,
                    feed,
                    load,
                    batch_num,
                }
            }
            State::Stalled { rest, batch_num } => {
                let mut kept = Kept::default();
                if rest.ordered.is_some() {
                    // An ordered load keeps its original snapshot seq, and the changes since then were dropped.
                    kept.overflow();
                }
                sub.state = State::Reading(kept);
                Work::Resume {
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

    /// Restarts a subscription with a resync, which invalidates all rows sent so far. A client without the `resync`
    /// feature gets an error and must subscribe again.
    fn anew(&mut self, slot: Slot, reason: ResyncReason, now: Timestamp) {
        if !self.protocol.has(Feature::Resync) {
            return self.end(
                slot,
                LiveErrorCode::SubscriptionFailed,
                resync_message(reason),
            );
        }
        let Some((request, membership)) = self.taken(slot) else {
            return;
        };
        let sent = membership.subscriber.last_seq();
        let options = request.options.map(|options| SubscribeOptions {
            from: None,
            ..options
        });
        let resync = Resync { reason, sent };
        self.begin(Request { options, ..request }, Some(resync), now);
    }

    /// Restarts a subscription whose table or permissions changed before anything was sent.
    fn begin_again(&mut self, slot: Slot, resync: Option<Resync>, now: Timestamp) {
        let Some((request, membership)) = self.taken(slot) else {
            return;
        };
        match self.live.lost_right(&membership.feed, self.access.caller()) {
            Some((code, message)) => self.error(request.id.as_str(), code, &message),
            None => self.begin(request, resync, now),
        }
    }

    /// Removes a subscription and returns the request that would re-create it.
    fn taken(&mut self, slot: Slot) -> Option<(Request, Membership)> {
        let sub = self.subscriptions.remove(slot)?;
        let membership = sub.membership?;
        let request = Request {
            id: sub.id,
            sql: membership.feed.sql().into(),
            params: membership.feed.params.to_vec(),
            options: Some(membership.subscriber.options),
        };
        Some((request, membership))
    }

    /// Removes a subscription and sends the client the reason.
    pub(super) fn end(&mut self, slot: Slot, code: LiveErrorCode, message: &str) {
        if let Some(sub) = self.subscriptions.remove(slot) {
            self.error(sub.id.as_str(), code, message);
        }
    }

    pub(super) fn went(&mut self, loaded: Loaded, now: Timestamp) {
        let slot = loaded.slot;
        // If the client has unsubscribed meanwhile, dropping the result leaves the feed.
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.wanted = None;
        let (frames, next) = match loaded.outcome {
            Outcome::Refused { code, message } => return self.end(slot, code, &message),
            Outcome::Begun {
                membership,
                frames,
                next,
            } => {
                sub.membership = Some(membership);
                (frames, next)
            }
            Outcome::Went { frames, next } => (frames, next),
        };
        // Nothing has been sent yet, and a feed with an outdated schema or policy filter receives no further changes.
        if let (State::Beginning { resync, .. }, Some(membership)) = (&sub.state, &sub.membership)
            && (!membership.feed.is_current(&self.live.catalog()) || membership.feed.is_outdated())
        {
            let resync = *resync;
            return self.begin_again(slot, resync, now);
        }
        let state = std::mem::replace(&mut sub.state, State::Reading(Kept::default()));
        let (State::Beginning { kept, .. } | State::Reading(kept)) = state else {
            sub.state = state;
            return;
        };
        self.output.extend(frames.into_iter().map(Output::Send));
        match next {
            Next::Wait { load, batch_num } => self.wait(slot, load, batch_num, kept, now),
            Next::Anew(ResyncReason::SchemaChanged) => self.schema_changed(slot, now),
            Next::Anew(reason) => self.anew(slot, reason, now),
            Next::Again(after) => {
                sub.sent(after);
                self.read_on(slot, kept, after, now);
            }
            Next::Live(after) => self.go_live(slot, after, None, kept, now),
            Next::Window(window, after) => self.go_live(slot, after, Some(window), kept, now),
        }
    }

    fn wait(&mut self, slot: Slot, load: Box<Load>, batch_num: u32, kept: Kept, now: Timestamp) {
        let until = now.plus_ms(self.options.load_timeout_ms);
        if let Some(sub) = self.subscriptions.get(slot) {
            sub.sent(load.rest.rows_after);
            sub.state = State::Waiting {
                load,
                batch_num,
                until,
                kept,
            };
        }
    }

    fn go_live(
        &mut self,
        slot: Slot,
        after: SeqId,
        window: Option<Box<Window>>,
        kept: Kept,
        now: Timestamp,
    ) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        let Some(membership) = &sub.membership else {
            return;
        };
        membership.subscriber.set_status(Status::Live);
        membership.subscriber.sent(after);
        sub.state = match window {
            None => State::Live { after },
            Some(window) => State::Window {
                until: window
                    .expires_ms(&membership.feed)
                    .map(Timestamp::from_unix_ms),
                window,
                after,
            },
        };
        self.end_commit(slot);
        let Some(kept) = kept.0 else { return };
        if kept.overflowed {
            return self.overflowed(slot, now);
        }
        for change in kept.changes {
            self.changed(slot, change, now);
        }
    }

    /// Sends a `commit` message if no change could be marked as the last of its commit.
    fn end_commit(&mut self, slot: Slot) {
        if let Some(sub) = self.subscriptions.get(slot)
            && std::mem::take(&mut sub.owes_commit)
            && self.protocol.has(Feature::Commits)
        {
            let subscription_id = sub.id.clone();
            self.message(&ServerMessage::Commit { subscription_id });
        }
    }

    /// Handles a change from the subscription's feed.
    pub(super) fn changed(&mut self, slot: Slot, change: Arc<Routed>, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        match &mut sub.state {
            State::Beginning { kept, .. } | State::Reading(kept) | State::Waiting { kept, .. } => {
                kept.push(change, self.options.waiting);
            }
            // The change is read from storage when the client continues.
            State::Stalled { .. } => {}
            State::Live { after } => {
                if change.seq() <= *after {
                    return;
                }
                *after = change.seq();
                let frame = change_frame(
                    &self.protocol,
                    &sub.id,
                    change.body(self.protocol.serialization, self.bytes),
                    change.more,
                );
                if let Some(membership) = &sub.membership {
                    membership.subscriber.sent(change.seq());
                    membership.subscriber.changed(now);
                }
                self.output.push_back(Output::Send(frame));
            }
            State::Window { after, .. } if change.seq() <= *after => {}
            State::Window { .. } => self.window_changed(slot, &change, now),
        }
    }

    fn window_changed(&mut self, slot: Slot, change: &Routed, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        if let (State::Window { after, .. }, Some(membership)) = (&mut sub.state, &sub.membership) {
            *after = change.seq();
            membership.subscriber.sent(change.seq());
            membership.subscriber.changed(now);
        }
        self.shift_window(slot, now, change.more, |window, feed| {
            window.apply(feed, change)
        });
    }

    /// Updates a window and sends its changes to the client. `more` is true if changes of the same commit follow.
    fn shift_window(
        &mut self,
        slot: Slot,
        now: Timestamp,
        more: bool,
        shifts: impl FnOnce(&mut Window, &Feed) -> Vec<Shift>,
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
            Some(membership),
        ) = (&mut sub.state, &sub.membership)
        else {
            return;
        };
        let feed = &membership.feed;
        let encoder = ShiftEncoder {
            feed,
            id: &sub.id,
            protocol: &self.protocol,
            bytes: self.bytes,
        };
        let mut shifts = shifts(window, feed).into_iter().peekable();
        while let Some(shift) = shifts.next() {
            sub.owes_commit = more || shifts.peek().is_some() || window.needs_refill();
            let frame = encoder.frame(&shift, *after, sub.owes_commit);
            self.output.push_back(Output::Send(frame));
        }
        *until = window.expires_ms(feed).map(Timestamp::from_unix_ms);
        if window.needs_refill() {
            self.refresh(slot, now);
        } else if !more {
            self.end_commit(slot);
        }
    }

    /// Reads the window again and sends the difference.
    fn refresh(&mut self, slot: Slot, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        let (State::Window { window, .. }, Some(membership)) = (&sub.state, &sub.membership) else {
            return;
        };
        let work = Work::Refresh {
            subscriber: Arc::clone(&membership.subscriber),
            feed: Arc::clone(&membership.feed),
            shown: window.visible().to_vec(),
        };
        sub.owes_commit = true;
        sub.state = State::Reading(Kept::default());
        self.load(slot, work, now);
    }

    /// Handles dropped changes by reading them from storage, starting after the last one that was sent (I7).
    pub(super) fn overflowed(&mut self, slot: Slot, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        match &mut sub.state {
            State::Beginning { kept, .. } | State::Reading(kept) | State::Waiting { kept, .. } => {
                kept.overflow();
            }
            State::Stalled { .. } => {}
            State::Window { .. } => self.refresh(slot, now),
            State::Live { after } => {
                let after = *after;
                if let Some(membership) = &sub.membership {
                    membership.subscriber.set_status(Status::CatchingUp);
                }
                self.read_on(slot, Kept::default(), after, now);
            }
        }
    }

    fn read_on(&mut self, slot: Slot, kept: Kept, after: SeqId, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.state = State::Reading(kept);
        let Some(membership) = &sub.membership else {
            return;
        };
        sub.owes_commit = true;
        let work = Work::CatchUp {
            subscriber: Arc::clone(&membership.subscriber),
            feed: Arc::clone(&membership.feed),
            after,
        };
        self.load(slot, work, now);
    }

    /// Handles a feed that was closed by ALTER or DROP. A starting subscription may already have moved to a feed of the
    /// new table version.
    pub(super) fn table_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let membership = sub.and_then(|sub| sub.membership.as_ref());
        // The new catalog was published before the feed was closed.
        if membership.is_some_and(|membership| !membership.feed.is_current(&self.live.catalog())) {
            self.schema_changed(slot, now);
        }
    }

    /// Handles a feed that was closed because its user's memberships changed. A load in progress is abandoned too,
    /// because its snapshot has the rows that were visible before.
    pub(super) fn rights_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let membership = sub.and_then(|sub| sub.membership.as_ref());
        if membership.is_some_and(|membership| membership.feed.is_outdated()) {
            self.anew(slot, ResyncReason::RightsChanged, now);
        }
    }

    /// Resyncs the subscription after an ALTER, or fails it if the table was dropped or is no longer readable.
    fn schema_changed(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let lost = sub
            .and_then(|sub| sub.membership.as_ref())
            .and_then(|membership| self.live.lost_right(&membership.feed, self.access.caller()));
        match lost {
            Some((code, message)) => self.end(slot, code, &message),
            None => self.anew(slot, ResyncReason::SchemaChanged, now),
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
            match std::mem::replace(&mut sub.state, State::Reading(Kept::default())) {
                State::Waiting {
                    load, batch_num, ..
                } => {
                    let rest = Box::new(load.rest);
                    sub.state = State::Stalled { rest, batch_num };
                }
                other => {
                    sub.state = other;
                    let more = sub.owes_commit;
                    self.shift_window(slot, now, more, |window, feed| window.expire(feed, now));
                }
            }
        }
    }
}
