//! The connection's side of a subscription to a derived feed. The first result is sent in batches. Each later one is
//! sent as its difference from the last result that the client received, in one commit.

use std::sync::Arc;

use kalam_link_core::codec::encode_json;
use kalam_link_core::message::{BatchControl, ResyncReason, ServerMessage};
use kalam_model::{SeqId, Timestamp};

use super::State;
use crate::connection::sync::AwaitedWork;
use crate::connection::{Conn, Output};
use crate::feed::Status;
use crate::feed::outbound_queue::{Event, Slot};
use crate::feed::read_snapshot_or_changes::BATCH_BYTES;
use crate::load_job::{BATCH_ROWS_MAX, DerivedStart, LoadTask, Resync};
use crate::routing::derived::{
    Delivery, DerivedFailure, DerivedResult, MembershipReads, ResultEncoder, ResultRow,
};

/// The state of a subscription to a derived feed.
pub(super) struct DerivedSubscription {
    pub(super) start: DerivedStart,
    /// The result that the client has, or is loading.
    sent: Option<Arc<DerivedResult>>,
    /// The memberships that must be unchanged for `unsent` to be sent.
    memberships: Option<Arc<MembershipReads>>,
    /// The rows of the first result that the client has not requested yet.
    unsent: std::vec::IntoIter<Arc<ResultRow>>,
    batch_num: u32,
}

impl DerivedSubscription {
    /// Returns whether the client lacks the result of `work`, which the first call sets to all the feed's work so far.
    pub(super) fn is_behind(&self, slot: Slot, work: &mut AwaitedWork) -> bool {
        let registration = &self.start.registration;
        let (_, awaited) = match *work {
            Some(known) if known.0 == slot => known,
            _ => *work.insert((slot, registration.await_work())),
        };
        self.sent.is_none()
            || !self.unsent.as_slice().is_empty()
            || !registration.has_taken(awaited)
    }
}

impl Conn {
    pub(super) fn start_derived(&mut self, slot: Slot, start: DerivedStart, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.state = State::Derived(Box::new(DerivedSubscription {
            start,
            sent: None,
            memberships: None,
            unsent: Vec::new().into_iter(),
            batch_num: 0,
        }));
        // The feed may have delivered before the load job returned.
        self.derived_delivered(slot, now);
    }

    /// Handles a notification from the subscription's feed. If much output is waiting, the delivery stays in the
    /// mailbox until the next round of events. One commit could otherwise encode the whole result of every subscription
    /// (I7).
    pub(in crate::connection) fn derived_notified(&mut self, slot: Slot, now: Timestamp) {
        if self.output.bytes() >= BATCH_BYTES {
            return self.queue.push(Event::Derived { slot });
        }
        self.derived_delivered(slot, now);
    }

    /// Handles what the subscription's feed has delivered. A result waits until the first one has been loaded.
    fn derived_delivered(&mut self, slot: Slot, now: Timestamp) {
        let Some(derived) = self.derived(slot) else {
            return;
        };
        let is_loading = !derived.unsent.as_slice().is_empty();
        match derived.start.registration.take_delivery(is_loading) {
            None => {}
            Some(Delivery::Result {
                result,
                memberships,
            }) => {
                derived.memberships = memberships;
                match derived.sent.replace(Arc::clone(&result)) {
                    Some(earlier) => self.send_difference(slot, &earlier, &result, now),
                    None => self.send_first_result(slot, &result, now),
                }
            }
            Some(Delivery::Outdated) => {
                self.restart_derived(slot, ResyncReason::SchemaChanged, now);
            }
            Some(Delivery::Failed(failure)) => {
                self.fail_with(slot, &DerivedFailure::clone(&failure).into());
            }
        }
    }

    /// Handles a request for the next batch of the first result. A job checks the user's memberships in storage first,
    /// because the router may not have processed their last change yet.
    pub(super) fn next_derived_batch(&mut self, slot: Slot, now: Timestamp) {
        // A job is already running if the subscription has a cancellation token.
        let sub = (self.subscriptions.get(slot)).filter(|sub| sub.cancellation.is_none());
        let derived = sub.and_then(|sub| sub.state.derived());
        let Some(derived) = derived.filter(|derived| !derived.unsent.as_slice().is_empty()) else {
            return;
        };
        match derived.memberships.clone() {
            Some(memberships) => self.load(slot, LoadTask::CheckMemberships(memberships), now),
            None => self.send_derived_batch(slot, now),
        }
    }

    fn derived(&mut self, slot: Slot) -> Option<&mut DerivedSubscription> {
        self.subscriptions.get(slot)?.state.derived()
    }

    fn send_first_result(&mut self, slot: Slot, result: &DerivedResult, now: Timestamp) {
        let Some(sub) = self.subscriptions.get(slot) else {
            return;
        };
        sub.attempt = None;
        let Some(derived) = sub.state.derived() else {
            return;
        };
        let (subscriber, resync) = (
            derived.start.registration.subscriber(),
            derived.start.resync,
        );
        let has_rows = resync.is_some() || subscriber.options.last_rows != Some(0);
        let encoder = ResultEncoder {
            result,
            id: &subscriber.id,
            bytes: self.bytes,
        };
        let control = BatchControl::new(0, has_rows, (!has_rows).then_some(result.seq));
        let resync = resync.map(|resync| ServerMessage::Resync {
            subscription_id: subscriber.id.clone(),
            reason: resync.reason,
        });
        let resync = resync.map(|resync| encode_json(&resync));
        let frames = resync.into_iter().chain([encoder.ack(control, now)]);
        self.output.extend(frames.map(Output::Send));
        if has_rows {
            derived.unsent = result.sorted_rows().into_iter();
            self.send_derived_batch(slot, now);
        } else {
            subscriber.set_status(Status::Live);
            subscriber.sent(result.seq);
        }
    }

    pub(super) fn send_derived_batch(&mut self, slot: Slot, now: Timestamp) {
        let sub = self.subscriptions.get(slot);
        let Some(derived) = sub.and_then(|sub| sub.state.derived()) else {
            return;
        };
        let Some(result) = derived.sent.as_deref() else {
            return;
        };
        let subscriber = derived.start.registration.subscriber();
        let rows_max = subscriber.options.batch_size;
        let rows_max = rows_max.unwrap_or(self.options.batch_rows);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while rows.len() < rows_max.clamp(1, BATCH_ROWS_MAX) as usize
            && bytes < BATCH_BYTES
            && let Some(row) = derived.unsent.next()
        {
            bytes += row.row.memory_bytes();
            rows.push(row);
        }
        let has_more = !derived.unsent.as_slice().is_empty();
        let last_seq = (!has_more).then_some(result.seq);
        let control = BatchControl::new(derived.batch_num, has_more, last_seq);
        derived.batch_num += 1;
        let encoder = ResultEncoder {
            result,
            id: &subscriber.id,
            bytes: self.bytes,
        };
        let frame = encoder.batch(&rows, &control);
        self.output.push_back(Output::Send(frame));
        if !has_more {
            subscriber.set_status(Status::Live);
            subscriber.sent(result.seq);
            derived.unsent = Vec::new().into_iter();
            self.derived_delivered(slot, now);
        }
    }

    fn send_difference(
        &mut self,
        slot: Slot,
        earlier: &DerivedResult,
        result: &DerivedResult,
        now: Timestamp,
    ) {
        let sub = self.subscriptions.get(slot);
        let Some(derived) = sub.and_then(|sub| sub.state.derived()) else {
            return;
        };
        let subscriber = derived.start.registration.subscriber();
        let encoder = ResultEncoder {
            result,
            id: &subscriber.id,
            bytes: self.bytes,
        };
        let changes = result.changes_since(earlier);
        for (index, change) in changes.iter().enumerate() {
            let frame = encoder.change(slot, change, index + 1 < changes.len(), &mut self.deltas);
            self.output.push_back(Output::Send(frame));
            subscriber.changed(now);
        }
        subscriber.sent(result.seq);
    }

    /// Restarts a subscription, with a resync if anything was sent. The new subscription fails if the query is no longer
    /// valid.
    pub(super) fn restart_derived(&mut self, slot: Slot, reason: ResyncReason, now: Timestamp) {
        let sub = self.subscriptions.remove(slot);
        let Some(State::Derived(derived)) = sub.map(|sub| sub.state) else {
            return;
        };
        let DerivedSubscription { start, sent, .. } = *derived;
        if sent.is_none() {
            return self.begin(start.request, start.resync, now);
        }
        // The resume point only matters if the query has become one that is evaluated row by row.
        let sent = SeqId::ZERO;
        self.begin(start.request, Some(Resync { reason, sent }), now);
    }
}

impl State {
    fn derived(&mut self) -> Option<&mut DerivedSubscription> {
        match self {
            Self::Derived(derived) => Some(&mut **derived),
            _ => None,
        }
    }
}
