//! The `sync` message: tells a client when each of its subscriptions has delivered all earlier commits.
//!
//! The driver passes a read barrier, and sends a marker through the router. When the marker arrives, every earlier change
//! is in a subscription's hands. The response then waits for the subscriptions that are loading or re-executing.

use kalam_link_core::SubscriptionId;
use kalam_link_core::message::ServerMessage;

use super::Conn;
use crate::feed::outbound_queue::Slot;

/// A `sync` whose marker has arrived.
pub(super) struct PendingSync {
    id: u64,
    /// The subscriptions that may owe changes. They are named by id, because a resync changes the slot.
    waiting: Vec<(SubscriptionId, AwaitedWork)>,
}

/// The slot of a derived subscription, and the work of its feed that a `sync` waits for.
pub(super) type AwaitedWork = Option<(Slot, u64)>;

impl Conn {
    /// Handles the marker of a `sync`. It replaces an earlier marker, whose commits it includes.
    pub(super) fn marker_arrived(&mut self, id: u64) {
        let id = self.sync.take().map_or(id, |earlier| earlier.id.max(id));
        let waiting = self
            .subscriptions
            .ids()
            .map(|id| (id.clone(), None))
            .collect();
        self.sync = Some(Box::new(PendingSync { id, waiting }));
    }

    /// Responds to the pending `sync` if no subscription owes it anything.
    pub(super) fn advance_sync(&mut self) {
        let Some(sync) = self.sync.as_mut().filter(|_| !self.auth.is_closed()) else {
            return;
        };
        sync.waiting
            .retain_mut(|(id, work)| self.subscriptions.is_behind(id, work));
        if let Some(sync) = self.sync.take_if(|sync| sync.waiting.is_empty()) {
            self.message(&ServerMessage::Synced { id: sync.id });
        }
    }
}
