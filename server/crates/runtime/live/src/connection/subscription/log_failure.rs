//! Logs the failure of a subscription, and sends its client the error with the id of the entry.

use kalam_link_core::SubscriptionId;
use kalam_link_core::message::LiveErrorCode;
use kalam_state::statement_log::{LogEntry, Operation, new_request_id, redacted};

use super::{ActiveSubscription, State};
use crate::connection::Conn;
use crate::load_job::SubscriptionFailure;

impl ActiveSubscription {
    /// Returns the query without its literals, if the subscription has started.
    pub(super) fn loggable_sql(&self) -> Option<String> {
        match (&self.state, &self.registration) {
            (State::Derived(derived), _) => Some(redacted(&derived.start.request.sql)),
            (_, registration) => registration.as_ref().map(|own| redacted(own.feed.sql())),
        }
    }
}

impl Conn {
    /// Fails a subscription that has no slot.
    pub(super) fn fail_without_slot(
        &mut self,
        id: SubscriptionId,
        code: LiveErrorCode,
        message: &str,
    ) {
        self.send_failure(id, &SubscriptionFailure::new(code, message), None);
    }

    pub(super) fn send_failure(
        &mut self,
        id: SubscriptionId,
        failure: &SubscriptionFailure,
        sql: Option<String>,
    ) {
        let (request_id, user) = (
            new_request_id(),
            self.auth.caller().map(|caller| &caller.user),
        );
        self.live.state.statement_log.push(LogEntry {
            sql: sql.or_else(|| failure.sql.as_deref().map(str::to_owned)),
            code: Some(failure.code.as_str().to_owned()),
            reason: failure.loggable_reason(),
            request_id: request_id.clone(),
            ..LogEntry::new(Operation::Subscription, user)
        });
        self.message(&failure.to_message(id, request_id));
    }
}
