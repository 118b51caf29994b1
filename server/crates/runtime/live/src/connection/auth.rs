//! Authentication of a connection: waits for credentials, has the driver verify them, and closes the connection when
//! they expire or are revoked.

use chrono::{DateTime, SecondsFormat, Utc};
use kalam_link_core::message::{AuthSuccess, Authenticate, ServerMessage};
use kalam_model::{Caller, Timestamp, UserId};
use kalam_store::history::History;

use super::{Conn, Output, close};

/// How long before its token expires a client is warned.
const EXPIRING_MS: u64 = 60_000;

/// An authenticated identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub caller: Caller,
    /// The version of the account at authentication.
    pub user_version: u32,
    /// The expiry of the credentials. A password has none.
    pub expires_at: Option<Timestamp>,
}

/// The authentication state of a connection.
pub(super) enum AuthState {
    AwaitingCredentials {
        until: Timestamp,
    },
    /// The credentials arrived in time and are being verified. There is no deadline, because the client is not
    /// responsible for the delay.
    Checking,
    Granted {
        identity: Box<Identity>,
        /// How long before the expiry the client is warned.
        expiring_ms: u64,
        was_warned: bool,
    },
    Closed,
}

impl AuthState {
    pub(super) fn caller(&self) -> Option<&Caller> {
        match self {
            Self::Granted { identity, .. } => Some(&identity.caller),
            _ => None,
        }
    }

    pub(super) const fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        match self {
            Self::AwaitingCredentials { until } => Some(*until),
            Self::Granted {
                identity,
                expiring_ms,
                was_warned,
            } => {
                let expiry = identity.expires_at?;
                Some(if *was_warned {
                    expiry
                } else {
                    expiry.minus_ms(*expiring_ms)
                })
            }
            _ => None,
        }
    }
}

impl Conn {
    /// Authenticates a connection whose HTTP upgrade carried a token. The client receives `auth_success` without
    /// requesting it.
    pub fn upgraded(&mut self, identity: Identity) {
        self.grant(identity);
    }

    pub(super) fn authenticate(&mut self, authenticate: Authenticate) {
        self.set_row_options(authenticate.options);
        match &self.auth {
            AuthState::AwaitingCredentials { .. } => {
                self.auth = AuthState::Checking;
            }
            // A token renewal.
            AuthState::Granted { .. } => {}
            AuthState::Checking => {
                return self.reject_auth("authentication is already in progress");
            }
            AuthState::Closed => return,
        }
        self.output
            .push_back(Output::Authenticate(authenticate.credentials));
    }

    /// Reports that the credentials were verified as `identity`.
    pub fn authenticated(&mut self, identity: Identity) {
        match &self.auth {
            AuthState::Checking => self.grant(identity),
            AuthState::Granted {
                identity: known, ..
            } if known.caller.user == identity.caller.user => self.grant(identity),
            AuthState::Granted { .. } => self.reject_auth("the token belongs to another account"),
            AuthState::AwaitingCredentials { .. } | AuthState::Closed => {}
        }
    }

    /// Returns the authenticated identity.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        match &self.auth {
            AuthState::Granted { identity, .. } => Some(&**identity),
            _ => None,
        }
    }

    /// Sets the other account whose changes also trigger a [`Recheck`](Output::Recheck).
    pub fn set_sponsor(&self, sponsor: Option<UserId>) {
        self.live.registry.set_sponsor(self.number, sponsor);
    }

    /// Returns whether an account that the connection depends on has changed since the last call. This is for a driver
    /// that processes no events because its client has stopped reading.
    #[must_use]
    pub fn take_account_change(&self) -> bool {
        self.queue.take_user_changed()
    }

    /// Reports that the credentials are invalid, or that the attempt is not allowed.
    pub fn auth_failed(&mut self, message: &str) {
        if !self.auth.is_closed() {
            self.reject_auth(message);
        }
    }

    fn grant(&mut self, identity: Identity) {
        let history = match History::read(&self.live.store.latest_snapshot()) {
            Ok(history) => history,
            Err(error) => {
                tracing::error!(%error, "cannot read the database's history");
                return self.close(close::TRY_AGAIN_LATER, "internal error");
            }
        };
        let user = identity.caller.user.clone();
        let history = history
            .filter(|own| own.parent().is_some())
            .map(|own| own.id);
        let success = AuthSuccess::new(user.clone(), identity.caller.role, history);
        self.live.registry.identify(self.number, &user);
        // An account change between verification and now did not notify this connection.
        self.output.push_back(Output::Recheck(user));
        self.message(&ServerMessage::AuthSuccess(success));
        let expiring_ms = match (&self.auth, identity.expires_at) {
            // After a renewal, warn no earlier than halfway to the expiry. With short-lived tokens, the client would
            // otherwise renew in an endless loop.
            (AuthState::Granted { .. }, Some(expiry)) => {
                let left_ms = expiry.unix_ms().saturating_sub(self.received_at.unix_ms());
                EXPIRING_MS.min(left_ms / 2)
            }
            _ => EXPIRING_MS,
        };
        self.auth = AuthState::Granted {
            expiring_ms,
            identity: Box::new(identity),
            was_warned: false,
        };
    }

    fn reject_auth(&mut self, message: &str) {
        let error = ServerMessage::AuthError {
            message: message.to_owned(),
        };
        self.message(&error);
        self.close(close::POLICY, "authentication failed");
    }

    /// Reports the current state of the account. `None` means that it no longer exists or that its credentials have
    /// changed.
    pub fn rechecked(&mut self, account: Option<Identity>) {
        let AuthState::Granted { identity, .. } = &mut self.auth else {
            return;
        };
        match account {
            Some(account) if account.user_version == identity.user_version => {
                identity.caller = account.caller;
            }
            _ => self.close_revoked("the account has changed"),
        }
    }

    /// Closes the connection and discards pending output, which may have been committed after access was revoked.
    fn close_revoked(&mut self, reason: &str) {
        self.output.clear();
        self.close(close::UNAUTHENTICATED, reason);
    }

    /// Closes the connection if its credentials have expired. A driver calls this while it is too busy for its timer.
    pub fn close_if_expired(&mut self, now: Timestamp) {
        let expires_at = self.identity().and_then(|identity| identity.expires_at);
        if expires_at.is_some_and(|expiry| now >= expiry) {
            self.close_revoked("the token has expired");
        }
    }

    pub(super) fn auth_timer(&mut self, now: Timestamp) {
        self.close_if_expired(now);
        match &mut self.auth {
            AuthState::AwaitingCredentials { until } if now >= *until => {
                self.reject_auth("Authentication timeout");
            }
            AuthState::Granted {
                identity,
                expiring_ms,
                was_warned,
            } if !*was_warned => {
                if let Some(expiry) = identity.expires_at
                    && now >= expiry.minus_ms(*expiring_ms)
                {
                    *was_warned = true;
                    self.message(&ServerMessage::AuthExpiring {
                        expires_at: rfc3339(expiry),
                    });
                }
            }
            _ => {}
        }
    }
}

fn rfc3339(time: Timestamp) -> String {
    DateTime::<Utc>::from_timestamp_micros(time.0)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::AutoSi, true)
}
