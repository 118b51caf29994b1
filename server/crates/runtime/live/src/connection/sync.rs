//! The `sync` message: tells a client when each of its subscriptions has delivered all earlier commits.
//!
//! The driver passes a read barrier, and sends a marker through the router. When the marker arrives, every earlier change
//! is in a subscription's hands. The response then waits for the subscriptions that are loading or re-executing.

use kalam_link_core::SubscriptionId;
use kalam_link_core::codec::encode_json;
use kalam_link_core::message::LiveErrorCode;
use kalam_model::Timestamp;
use serde::Serialize;

use super::{ABOUT_RATE, Conn, Output, TOO_MANY_MESSAGES};
use crate::feed::outbound_queue::Slot;

/// A `sync` whose marker has arrived.
pub(super) struct PendingSync {
    id: u64,
    /// The subscriptions that may owe changes. They are named by id, because a resync changes the slot.
    waiting: Vec<(SubscriptionId, AwaitedWork)>,
}

/// The slot of a derived subscription, and the work of its feed that a `sync` waits for.
pub(super) type AwaitedWork = Option<(Slot, u64)>;

/// The response, which also stands for those to all lower ids.
#[derive(Serialize)]
struct Synced {
    r#type: &'static str,
    id: u64,
}

impl Conn {
    /// Handles a `sync` message of an authenticated client.
    pub fn handle_sync(&mut self, id: u64, now: Timestamp) {
        if self.check_rate_limit(now) {
            self.output.push_back(Output::Sync { id });
        } else {
            self.error(
                ABOUT_RATE,
                LiveErrorCode::RateLimitExceeded,
                TOO_MANY_MESSAGES,
            );
        }
    }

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
        let Some(sync) = &mut self.sync else {
            return;
        };
        sync.waiting
            .retain_mut(|(id, work)| self.subscriptions.is_behind(id, work));
        if let Some(sync) = self.sync.take_if(|sync| sync.waiting.is_empty()) {
            let synced = Synced {
                r#type: "synced",
                id: sync.id,
            };
            self.send(encode_json(&synced));
        }
    }
}
