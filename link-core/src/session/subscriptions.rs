//! Manages a session's subscriptions and queries, which outlive connections and are attached to each new one.

use super::state_machine::Link;
use super::{
    NAME_BYTES_MAX, Output, QueryError, SUBSCRIPTIONS_MAX, Session, SessionEvent, SocketQuery,
    Subscribe, SubscriptionError, SubscriptionEvent,
};
use crate::codec::encode_client;
use crate::ids::SubscriptionId;
use crate::message::ClientMessage;
use crate::subscription::Subscription;
use crate::time::Millis;

impl Session {
    pub(super) fn subscribe(&mut self, request: Subscribe) {
        self.add(Subscription::new(request));
    }

    /// Starts a live query with the rows of [`saved_result`](Self::saved_result), and resumes after them.
    pub(crate) fn subscribe_from(&mut self, request: Subscribe, saved: &str, now: Millis) {
        let (id, mut subscription) = (request.id.clone(), Subscription::new(request));
        subscription.restore(saved, now);
        self.add(subscription);
        self.emit_events(&id);
    }

    fn add(&mut self, subscription: Subscription) {
        let (id, options) = (
            subscription.request.id.clone(),
            subscription.request.options,
        );
        self.unsubscribe(&id);
        let bytes = encode_client(&subscription.message(id.clone(), options)).len();
        let rejection = if !(1..=NAME_BYTES_MAX).contains(&id.as_str().len()) {
            Some(SubscriptionError::InvalidId)
        } else if self.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            Some(SubscriptionError::TooMany)
        } else if bytes > super::MESSAGE_BYTES_MAX - super::NAME_BYTES_MAX {
            Some(SubscriptionError::TooLarge)
        } else {
            None
        };
        if let Some(error) = rejection {
            let event = SubscriptionEvent::Ended(error);
            self.event(SessionEvent::Subscription { id, event });
            return;
        }
        self.subscriptions.insert(id.clone(), subscription);
        self.attach(&id);
    }

    pub(super) fn unsubscribe(&mut self, id: &SubscriptionId) {
        let Some(subscription) = self.subscriptions.remove(id) else {
            return;
        };
        if let Some(wire) = subscription.wire() {
            self.wire_ids.release(wire);
            self.send(&ClientMessage::Unsubscribe {
                subscription_id: wire.clone(),
            });
        }
    }

    /// Starts or resumes a subscription, if the socket is open. A request for a new snapshot is sent directly behind
    /// `authenticate`, which saves a round trip. Resuming depends on the response.
    fn attach(&mut self, id: &SubscriptionId) {
        let subscription = self.subscriptions.get_mut(id);
        let Some(subscription) = subscription.filter(|subscription| subscription.is_pending())
        else {
            return;
        };
        let request = match &self.link {
            Link::Ready(_) => subscription.attach(self.wire_ids.assign(id), &self.history),
            Link::Authenticating { .. } if subscription.resume_point().is_none() => {
                subscription.attach_pipelined(self.wire_ids.assign(id))
            }
            _ => return,
        };
        self.send(&request);
        self.emit_events(id);
    }

    pub(super) fn attach_subscriptions(&mut self) {
        let ids: Vec<SubscriptionId> = self.subscriptions.keys().cloned().collect();
        for id in &ids {
            self.attach(id);
        }
    }

    /// Resets all subscriptions because a different user has signed in.
    pub(super) fn change_user(&mut self) {
        for subscription in self.subscriptions.values_mut() {
            subscription.change_user();
        }
        self.emit_all_events();
    }

    pub(super) fn detach_subscriptions(&mut self, now: Millis) {
        self.wire_ids.clear();
        for subscription in self
            .subscriptions
            .iter_mut()
            .map(|(_, subscription)| subscription)
        {
            subscription.detach(now);
        }
        self.emit_all_events();
    }

    /// Calls `act` on the subscription with this wire id. An unknown id belongs to a late message, which is ignored.
    pub(super) fn with_subscription(
        &mut self,
        wire: &SubscriptionId,
        act: impl FnOnce(&mut Subscription),
    ) {
        if let Some((name, subscription)) = self.find_attached(wire) {
            act(subscription);
            self.emit_events(&name);
        }
    }

    fn find_attached(
        &mut self,
        wire: &SubscriptionId,
    ) -> Option<(SubscriptionId, &mut Subscription)> {
        let Link::Ready(_) = self.link else {
            return None;
        };
        let name = self.wire_ids.name(wire)?;
        Some((name.clone(), self.subscriptions.get_mut(name)?))
    }

    pub(super) fn end_subscription(
        &mut self,
        wire: &SubscriptionId,
        error: SubscriptionError,
        now: Millis,
    ) {
        self.with_subscription(wire, |subscription| {
            subscription.on_failed(error, now);
        });
        let Some(name) = self.wire_ids.name(wire).cloned() else {
            return;
        };
        self.wire_ids.release(wire);
        // The rows stay readable until the application unsubscribes.
        if self.rows(&name).is_none() {
            self.subscriptions.remove(&name);
        }
        // Only a suspended subscription is pending.
        self.attach(&name);
    }

    pub(super) fn pause(&mut self, id: &SubscriptionId) {
        if let Some(subscription) = self.subscriptions.get_mut(id) {
            subscription.pause();
        }
    }

    pub(super) fn unpause(&mut self, id: &SubscriptionId) {
        let message = self
            .subscriptions
            .get_mut(id)
            .and_then(Subscription::unpause);
        if let Some(message) = message {
            self.send(&message);
        }
    }

    /// Removes the rows whose TTL has expired.
    pub(super) fn expire_rows(&mut self, now: Millis) {
        for subscription in self
            .subscriptions
            .iter_mut()
            .map(|(_, subscription)| subscription)
        {
            subscription.expire(now);
        }
        self.emit_all_events();
    }

    /// Emits the pending events of one subscription.
    fn emit_events(&mut self, name: &SubscriptionId) {
        if let Some(subscription) = self.subscriptions.get_mut(name) {
            for event in subscription.take_events() {
                let id = name.clone();
                let event = SessionEvent::Subscription { id, event };
                self.outputs.push_back(Output::Event(event));
            }
        }
    }

    fn emit_all_events(&mut self) {
        let ids: Vec<SubscriptionId> = self.subscriptions.keys().cloned().collect();
        for id in &ids {
            self.emit_events(id);
        }
    }

    pub(super) fn query(&mut self, query: SocketQuery, transaction: Option<u64>) {
        let id = query.id;
        match self.queries.add(query, transaction) {
            Ok(()) => self.send_queries(),
            Err(error) => {
                let outcome = Err(error);
                self.event(SessionEvent::Query { id, outcome });
            }
        }
    }

    pub(super) fn send_queries(&mut self) {
        if let Link::Ready(_) = self.link {
            for message in self.queries.send() {
                self.send(&message);
            }
        }
    }

    /// Fails the queries in flight that are not idempotent, after the connection was lost.
    pub(super) fn interrupt_queries(&mut self) {
        for id in self.queries.interrupt() {
            let outcome = Err(QueryError::Interrupted);
            self.event(SessionEvent::Query { id, outcome });
        }
    }

    pub(super) fn fail_queries(&mut self) {
        for (id, error) in self.queries.clear() {
            let outcome = Err(error);
            self.event(SessionEvent::Query { id, outcome });
        }
    }
}
