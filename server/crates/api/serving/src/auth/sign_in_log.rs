//! Adds failed and slow sign-ins to the node's log.

use std::net::IpAddr;
use std::time::Instant;

use kalam_engine::statement_log::{LogEntry, Operation};
use kalam_model::UserId;

use super::Auth;
use crate::response::RequestError;

/// An attempt to sign in.
pub struct SignInAttempt<'a> {
    /// The user name or email address that the client has sent, if any.
    pub name: Option<&'a str>,
    pub from: IpAddr,
    pub request_id: Option<&'a str>,
    pub started: Instant,
}

impl Auth {
    /// Logs the attempt if it has failed or was slow.
    pub fn log_sign_in(&self, attempt: &SignInAttempt<'_>, failure: Option<&RequestError>) {
        let (log, took) = (self.engine.statement_log(), attempt.started.elapsed());
        if failure.is_none() && !log.is_slow(took) {
            return;
        }
        // Only the name of an account is logged, because people type their password into the wrong field.
        let users = self.engine.users();
        let account = attempt.name.and_then(|name| {
            let by_name = UserId::new(name).and_then(|id| users.get(&id).ok()?);
            by_name.or_else(|| {
                users
                    .find_by_email(&name.trim().to_ascii_lowercase())
                    .ok()?
            })
        });
        let account = account.filter(|account| account.purged_at.is_none());
        log.push(LogEntry {
            address: Some(attempt.from),
            code: failure.map(|failure| failure.error.code.as_str().to_owned()),
            reason: failure
                .and_then(|failure| failure.auth_code)
                .map(str::to_owned),
            request_id: attempt.request_id.map(str::to_owned),
            slow: failure.is_none().then_some(took),
            ..LogEntry::new(
                Operation::SignIn,
                account.as_ref().map(|account| &account.id),
            )
        });
    }
}
