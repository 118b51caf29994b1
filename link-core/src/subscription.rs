//! The client-side state of one live query: its loading progress, its resume point, and deduplication of changes.
//!
//! Everything up to the resume point has been received. It advances:
//!
//! - with each batch of a load in `_seq` order, which includes every resumed load;
//! - with the last batch of a load in any other order;
//! - with each progress report after the load is complete;
//! - with each change after the load is complete. Deletes during a resumed load do not advance it, because rows from
//!   the same range of sequence numbers are still to come in the next batch.

mod kept_rows;
mod saved_result;

use crate::ids::{SeqId, SubscriptionId};
use crate::live_rows::LiveRows;
use crate::message::{
    BatchControl, BatchStatus, Change, ClientMessage, Params, ResyncReason, Row, SubscribeOptions,
    SubscriptionAck, SubscriptionRequest,
};
use crate::session::{Delivery, Load, Subscribe, SubscriptionError, SubscriptionEvent};
use crate::time::Millis;
use kept_rows::KeptRows;

const ELEMENT_TYPES: &str = "element_types";

/// The state of a subscription, which outlives connections.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) request: Subscribe,
    state: State,
    /// Whether the query does not fit the server's schema, and waits for a schema change that repairs it.
    is_suspended: bool,
    /// The resume point. `None` means that a full snapshot is needed.
    resume: Option<SeqId>,
    /// The history to which the resume point belongs. `None` until it is known.
    history: Option<String>,
    order: LoadOrder,
    flow_control: FlowControl,
    rows: Option<KeptRows>,
    /// The acknowledgement's JSON object with the element type of each array column.
    pub(crate) element_types: Option<String>,
    /// The events that the application has not received yet, in order.
    events: Vec<SubscriptionEvent>,
}

/// Whether a subscription is attached to a connection.
#[derive(Debug)]
enum State {
    /// Waiting for a connection.
    Pending,
    Attached {
        wire: SubscriptionId,
        stage: Stage,
    },
    /// Failed. Its rows can still be read.
    Closed,
}

/// The progress of a subscription on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Requested directly behind `authenticate`, which has no response yet.
    Pipelined,
    /// Not acknowledged yet. Messages that arrive before the acknowledgement are ignored.
    Requested(Load),
    Loading(Load),
    Live,
}

/// The order of a snapshot's rows, which determines whether a partial snapshot can be resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoadOrder {
    Seq,
    /// ORDER BY: it can be resumed only once it is complete.
    Other,
    /// LIMIT: the server maintains the window per connection, so it can never be resumed.
    Window,
}

impl LoadOrder {
    fn of(ack: &SubscriptionAck) -> Self {
        match (ack.limit, ack.order_by.is_empty()) {
            (Some(_), _) => Self::Window,
            (None, false) => Self::Other,
            (None, true) => Self::Seq,
        }
    }
}

/// The flow control state for snapshot batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FlowControl {
    Open,
    Paused,
    /// Paused while the server waits for `next_batch` with this sequence number.
    RequestDeferred(Option<SeqId>),
}

impl Subscription {
    pub(crate) fn new(request: Subscribe) -> Self {
        let rows = match request.delivery {
            Delivery::Events => None,
            Delivery::Rows => Some(KeptRows::default()),
        };
        Self {
            request,
            state: State::Pending,
            is_suspended: false,
            resume: None,
            history: None,
            order: LoadOrder::Seq,
            flow_control: FlowControl::Open,
            rows,
            element_types: None,
            events: Vec::new(),
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        matches!(self.state, State::Pending)
    }

    pub(crate) fn wire(&self) -> Option<&SubscriptionId> {
        match &self.state {
            State::Attached { wire, .. } => Some(wire),
            State::Pending | State::Closed => None,
        }
    }

    pub(crate) fn rows(&self) -> Option<&LiveRows> {
        self.rows.as_ref().map(|kept| &kept.rows)
    }

    pub(crate) fn discard_changes(&mut self) {
        if let Some(kept) = &mut self.rows {
            kept.rows.discard_changes();
        }
    }

    /// Returns the sequence number up to which everything was received, or `None` if the subscription cannot be
    /// resumed.
    pub(crate) fn resume_point(&self) -> Option<SeqId> {
        match self.order {
            LoadOrder::Window => None,
            LoadOrder::Seq | LoadOrder::Other => self.resume.or(self.request.options.from),
        }
    }

    /// Returns the checksum of the rows at the resume point, if the session maintains them.
    fn seq_sum(&self) -> Option<u64> {
        self.resume_point()?;
        let kept = self.rows.as_ref().filter(|kept| kept.is_settled())?;
        kept.rows.seq_sum()
    }

    fn forget_resume_point(&mut self) {
        self.resume = None;
        // The application's own starting point is invalid too.
        self.request.options.from = None;
    }

    /// Discards the resume point and the rows, because the query returns other rows for the new user.
    pub(crate) fn change_user(&mut self) {
        self.forget_resume_point();
        // A suspended query has no rows, and keeps its status.
        if !self.is_suspended
            && let Some(kept) = &mut self.rows
        {
            kept.clear();
        }
    }

    /// Attaches to a new connection, and returns the request that starts or resumes the subscription.
    pub(crate) fn attach(&mut self, wire: SubscriptionId, history: &str) -> ClientMessage<Params> {
        // A restored or copied database assigns the same sequence numbers to other changes.
        let previous = self.history.replace(history.to_owned());
        if previous.is_some_and(|previous| previous != history) && self.resume_point().is_some() {
            self.forget_resume_point();
            let reason = ResyncReason::AheadOfServer;
            self.events.push(SubscriptionEvent::Resync { reason });
        }
        if self.order == LoadOrder::Window {
            self.forget_resume_point();
        }
        let from = self.resume_point();
        let load = match from {
            None => Load::Fresh,
            Some(_) => Load::Resumed,
        };
        // `last_rows` stays, and applies if the server cannot resume.
        let options = SubscribeOptions {
            from,
            ..self.request.options
        };
        self.state = State::Attached {
            wire: wire.clone(),
            stage: Stage::Requested(load),
        };
        self.message(wire, options)
    }

    /// Attaches to a connection that is still authenticating, and returns the request for a new snapshot.
    pub(crate) fn attach_pipelined(&mut self, wire: SubscriptionId) -> ClientMessage<Params> {
        self.forget_resume_point();
        self.state = State::Attached {
            wire: wire.clone(),
            stage: Stage::Pipelined,
        };
        self.message(wire, self.request.options)
    }

    /// Continues a pipelined request once the connection is authenticated.
    pub(crate) fn on_authenticated(&mut self, history: &str) {
        if let State::Attached { stage, .. } = &mut self.state {
            *stage = Stage::Requested(Load::Fresh);
            self.history = Some(history.to_owned());
        }
    }

    /// Builds the subscription request. It is also used to check the message size in advance.
    pub(crate) fn message(
        &self,
        wire: SubscriptionId,
        options: SubscribeOptions,
    ) -> ClientMessage<Params> {
        let subscription = SubscriptionRequest {
            id: wire,
            sql: self.request.sql.clone(),
            params: self.request.params.clone(),
            options: Some(options),
        };
        ClientMessage::Subscribe {
            subscription,
            seq_sum: self.seq_sum(),
            waits_for_schema: self.is_suspended,
        }
    }

    /// Detaches from a lost connection.
    pub(crate) fn detach(&mut self, now: Millis) {
        let State::Attached { stage, .. } = self.state else {
            return;
        };
        self.state = State::Pending;
        if stage == Stage::Pipelined || self.is_suspended {
            return;
        }
        // Drop any deferred batch request, because the next connection starts its own load.
        if self.flow_control != FlowControl::Open {
            self.flow_control = FlowControl::Paused;
        }
        self.deliver(SubscriptionEvent::Offline, now);
    }

    pub(crate) fn on_ack(&mut self, ack: SubscriptionAck, now: Millis) {
        let State::Attached { stage, .. } = &mut self.state else {
            return;
        };
        let load = match *stage {
            Stage::Requested(load) => load,
            // The server has restarted the subscription on its own.
            Stage::Pipelined | Stage::Loading(_) | Stage::Live => Load::Fresh,
        };
        *stage = Stage::Loading(load);
        self.is_suspended = false;
        self.element_types = ack
            .element_types
            .as_ref()
            .map(|types| types.as_str().to_owned());
        self.order = LoadOrder::of(&ack);
        if load == Load::Fresh {
            self.forget_resume_point();
        }
        let control = ack.batch_control;
        self.deliver(SubscriptionEvent::Acknowledged { ack, load }, now);
        if control.status == BatchStatus::Ready {
            self.complete(control.last_seq_id, now);
        }
    }

    /// Handles a batch. Returns the request for the next one, unless the load is complete or paused.
    pub(crate) fn on_batch(
        &mut self,
        rows: Vec<Row>,
        control: BatchControl,
        now: Millis,
    ) -> Option<ClientMessage<Params>> {
        let State::Attached { wire, stage } = &self.state else {
            return None;
        };
        let (wire, stage) = (wire.clone(), *stage);
        if matches!(stage, Stage::Requested(_)) {
            return None;
        }
        self.deliver(SubscriptionEvent::Batch { rows, control }, now);
        if !control.has_more {
            self.complete(control.last_seq_id, now);
            return None;
        }
        if stage == Stage::Loading(Load::Resumed) || self.order == LoadOrder::Seq {
            self.advance(control.last_seq_id);
        }
        if self.flow_control == FlowControl::Open {
            return Some(ClientMessage::NextBatch {
                subscription_id: wire,
                last_seq_id: control.last_seq_id,
            });
        }
        self.flow_control = FlowControl::RequestDeferred(control.last_seq_id);
        None
    }

    fn complete(&mut self, snapshot: Option<SeqId>, now: Millis) {
        self.advance(snapshot);
        if let State::Attached { stage, .. } = &mut self.state {
            *stage = Stage::Live;
        }
        self.deliver(SubscriptionEvent::Live, now);
    }

    fn advance(&mut self, seq: Option<SeqId>) {
        self.resume = self.resume.max(seq);
    }

    pub(crate) fn on_change(&mut self, change: Change, now: Millis) {
        let State::Attached { stage, .. } = &self.state else {
            return;
        };
        if matches!(stage, Stage::Requested(_)) {
            return;
        }
        // Skip deduplication for a window. One commit may move several rows in and out of it with the same sequence
        // number, and it is never resumed, so it has no duplicates.
        if self.order != LoadOrder::Window && change.seq.is_some() {
            if change.seq <= self.resume {
                return;
            }
            if *stage == Stage::Live {
                self.resume = change.seq;
            }
        }
        self.deliver(SubscriptionEvent::Change(change), now);
    }

    pub(crate) fn on_progress(&mut self, seq: SeqId) {
        if let State::Attached {
            stage: Stage::Live, ..
        } = self.state
        {
            self.advance(Some(seq));
        }
    }

    /// Marks the end of a commit.
    pub(crate) fn on_commit(&mut self, now: Millis) {
        if let Some(kept) = &mut self.rows {
            kept.end_commit(now);
        }
    }

    pub(crate) fn on_resync(&mut self, reason: ResyncReason, now: Millis) {
        let State::Attached { stage, .. } = &mut self.state else {
            return;
        };
        *stage = Stage::Requested(Load::Fresh);
        self.forget_resume_point();
        if self.flow_control != FlowControl::Open {
            self.flow_control = FlowControl::Paused;
        }
        self.deliver(SubscriptionEvent::Resync { reason }, now);
    }

    /// Ends the subscription. If a schema change may repair its query, it becomes pending instead.
    pub(crate) fn on_failed(&mut self, error: SubscriptionError, now: Millis) {
        if !self.is_suspended
            && matches!(&error, SubscriptionError::Server { code, .. } if code.depends_on_schema())
            && let Some(kept) = &mut self.rows
        {
            kept.clear();
            self.forget_resume_point();
            (self.state, self.is_suspended) = (State::Pending, true);
            return self.deliver(SubscriptionEvent::Suspended(error), now);
        }
        self.state = State::Closed;
        self.deliver(SubscriptionEvent::Ended(error), now);
    }

    pub(crate) fn pause(&mut self) {
        if self.flow_control == FlowControl::Open {
            self.flow_control = FlowControl::Paused;
        }
    }

    /// Continues a paused load. Returns the batch request that was deferred, if any.
    pub(crate) fn unpause(&mut self) -> Option<ClientMessage<Params>> {
        let gate = std::mem::replace(&mut self.flow_control, FlowControl::Open);
        match (gate, self.wire()) {
            (FlowControl::RequestDeferred(last_seq_id), Some(wire)) => {
                Some(ClientMessage::NextBatch {
                    subscription_id: wire.clone(),
                    last_seq_id,
                })
            }
            _ => None,
        }
    }

    /// Returns the time at which the next of the session's rows expires.
    pub(crate) fn next_expiry(&self) -> Option<Millis> {
        self.rows()?.next_expiry()
    }

    pub(crate) fn expire(&mut self, now: Millis) {
        if let Some(kept) = &mut self.rows {
            kept.rows.expire(now);
        }
    }

    fn deliver(&mut self, event: SubscriptionEvent, now: Millis) {
        let Some(kept) = &mut self.rows else {
            self.events.push(event);
            return;
        };
        if !matches!(
            event,
            SubscriptionEvent::Batch { .. } | SubscriptionEvent::Change(_)
        ) {
            self.events.push(event.clone());
        }
        kept.apply(event, now);
    }

    /// Returns the events since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<SubscriptionEvent> {
        let mut events = std::mem::take(&mut self.events);
        if self.rows.as_mut().is_some_and(KeptRows::take_changed) {
            events.push(SubscriptionEvent::RowsChanged);
        }
        events
    }
}
