//! Subscriptions with `waits_for_schema`. A migration can break a query in one statement and repair it in a later one, so such
//! a subscription is tried again after each schema change, until it starts.

use kalam_model::Timestamp;

use super::{ActiveSubscription, State};
use crate::connection::Conn;
use crate::feed::outbound_queue::{Event, Slot};
use crate::load_job::SubscribeRequest;

/// An attempt to start a subscription, which is kept so that it can be repeated.
pub(super) struct Attempt {
    request: SubscribeRequest,
    /// A version that is not newer than the catalog that the attempt has read.
    catalog_version: u64,
}

impl Conn {
    pub(super) fn record_attempt(&mut self, slot: Slot, request: &SubscribeRequest) {
        if let Some(sub) = self.subscriptions.get(slot) {
            sub.attempt = Some(Box::new(Attempt {
                request: request.clone(),
                catalog_version: self.live.catalog().version(),
            }));
        }
    }

    /// Suspends a subscription whose attempt has failed. Returns false if it does not wait for the schema.
    pub(super) fn suspend(&mut self, slot: Slot) -> bool {
        let Some(sub) = self
            .subscriptions
            .get(slot)
            .filter(|sub| sub.attempt.is_some())
        else {
            return false;
        };
        sub.state = State::Suspended;
        // The catalog may have changed during the attempt.
        self.queue.push(Event::CatalogChanged);
        true
    }

    /// Restarts the subscriptions that an older catalog has suspended, and asks for an event after the next change.
    pub(in crate::connection) fn retry_suspended(&mut self, now: Timestamp) {
        let is_suspended = |sub: &ActiveSubscription| matches!(sub.state, State::Suspended);
        if !self.subscriptions.subs.iter().any(is_suspended) {
            return;
        }
        // The catalog is read afterwards, so that no change is missed.
        self.live.registry.await_catalog(self.number);
        let version = self.live.catalog().version();
        let outdated = self.subscriptions.subs.extract_if(.., |sub| {
            is_suspended(sub)
                && sub
                    .attempt
                    .as_ref()
                    .is_some_and(|own| own.catalog_version != version)
        });
        let attempts = Vec::from_iter(outdated.filter_map(|sub| sub.attempt));
        for attempt in attempts {
            self.begin(attempt.request, None, now);
        }
    }
}
