//! The connection states and their transitions. A test checks them against the table in `docs/internals/client-states.md`.

use super::backoff::Backoff;
use super::heartbeat::{Heartbeat, HeartbeatAction};
use super::{
    AuthenticateBy, CLOSE_EXPIRED, ConnectionId, CredentialsFailure, CredentialsReason, Dial,
    DisconnectReason, LinkState, NetworkHint, Output, Session, SessionError, SessionEvent,
};
use crate::BytesEncoding;
use crate::auth::Token;
use crate::codec::DeltaDecoder;
use crate::ids::UserId;
use crate::message::{AuthSuccess, Authenticate, ClientMessage, Credentials};
use crate::time::Millis;

// A connection that lasts this long is stable, which resets the backoff.
const STABLE_MS: u64 = 5_000;

// The pause between token renewals on one connection, which stops the server and the application from renewing in a
// tight loop. For a short-lived token, it is capped at half of the token's lifetime.
const RENEWAL_PAUSE_MS_MAX: u64 = 10_000;

// Credentials may be rejected once because they are stale. A second rejection means that they are wrong.
const REJECTIONS_MAX: u32 = 2;

const HTTP_UNAUTHORIZED: u16 = 401;

// Close codes that browsers allow.
const CLOSE_NORMAL: u16 = 1000;
const CLOSE_PROTOCOL: u16 = 4400;
const CLOSE_TIMEOUT: u16 = 4408;

/// The message of an `auth_error` for credentials that arrived too late, which does not count as a rejection.
const LATE_CREDENTIALS: &str = "Authentication timeout";

/// The connection state, with the data of each state.
#[derive(Debug)]
pub(super) enum Link {
    Offline,
    Asking,
    Opening {
        credentials: Credentials,
        until: Millis,
    },
    Authenticating {
        until: Millis,
    },
    Ready(Ready),
    Backoff {
        until: Millis,
        reason: CredentialsReason,
    },
    Closed,
}

/// An authenticated connection.
#[derive(Debug)]
pub(super) struct Ready {
    since: Millis,
    pub(super) heartbeat: Heartbeat,
    pub(super) deltas: DeltaDecoder,
    renewal: Renewal,
}

/// The progress of renewing the credentials of an open connection.
#[derive(Clone, Copy, Debug)]
enum Renewal {
    NotDue,
    /// New credentials have been requested from the application.
    Requested,
    /// New credentials will be requested at this time.
    DueAt(Millis),
    /// The last renewal finished at this time.
    Done {
        at: Millis,
    },
}

/// The state that persists across connections.
#[derive(Debug)]
pub(super) struct ReconnectState {
    pub(super) backoff: Backoff,
    /// The id of the current or most recent socket.
    pub(super) connection: ConnectionId,
    /// The index of the next URL to try.
    address: usize,
    /// The number of consecutive credential rejections.
    rejections: u32,
    /// The pause between renewals, based on the lifetime of the last token.
    renewal_pause_ms: u64,
    /// The user of the last connection.
    user: Option<UserId>,
}

impl ReconnectState {
    pub(super) fn new(backoff: Backoff) -> Self {
        Self {
            backoff,
            connection: ConnectionId(0),
            address: 0,
            rejections: 0,
            renewal_pause_ms: RENEWAL_PAUSE_MS_MAX,
            user: None,
        }
    }
}

fn renewal_pause_ms(credentials: &Credentials) -> u64 {
    let life_ms = match credentials {
        Credentials::Jwt { token } => Token::new(token.as_str()).life_ms(),
        Credentials::Basic { .. } => None,
    };
    life_ms.map_or(RENEWAL_PAUSE_MS_MAX, |life_ms| {
        RENEWAL_PAUSE_MS_MAX.min(life_ms / 2)
    })
}

impl Link {
    pub(super) fn state(&self) -> LinkState {
        match self {
            Self::Offline => LinkState::Offline,
            Self::Asking => LinkState::Asking,
            Self::Opening { .. } => LinkState::Opening,
            Self::Authenticating { .. } => LinkState::Authenticating,
            Self::Ready(_) => LinkState::Ready,
            Self::Backoff { .. } => LinkState::Backoff,
            Self::Closed => LinkState::Closed,
        }
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        match self {
            Self::Offline | Self::Asking | Self::Closed => None,
            Self::Opening { until, .. }
            | Self::Authenticating { until }
            | Self::Backoff { until, .. } => Some(*until),
            Self::Ready(ready) => {
                let renewal = match ready.renewal {
                    Renewal::DueAt(at) => Some(at),
                    Renewal::NotDue | Renewal::Requested | Renewal::Done { .. } => None,
                };
                renewal
                    .into_iter()
                    .chain([ready.heartbeat.deadline()])
                    .min()
            }
        }
    }

    /// Returns whether a socket is open or opening.
    pub(super) fn has_socket(&self) -> bool {
        matches!(
            self,
            Self::Opening { .. } | Self::Authenticating { .. } | Self::Ready(_)
        )
    }
}

/// Whether a socket is already closed, or the session must close it with this code and reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Socket {
    Gone,
    Open { code: u16, reason: &'static str },
}

impl Socket {
    pub(super) const PROTOCOL: Self = Self::Open {
        code: CLOSE_PROTOCOL,
        reason: "invalid protocol message",
    };
    pub(super) const NORMAL: Self = Self::Open {
        code: CLOSE_NORMAL,
        reason: "",
    };
    const TIMEOUT: Self = Self::Open {
        code: CLOSE_TIMEOUT,
        reason: "timed out",
    };
}

impl Session {
    pub(super) fn connect(&mut self) {
        match self.link {
            Link::Offline | Link::Closed | Link::Backoff { .. } => {}
            Link::Asking | Link::Opening { .. } | Link::Authenticating { .. } | Link::Ready(_) => {
                return;
            }
        }
        if self.options.urls.is_empty() {
            self.fail(SessionError::NoAddress);
            return;
        }
        if let Link::Offline | Link::Closed = self.link {
            self.reconnect.backoff.reset();
            self.reconnect.rejections = 0;
        }
        self.retry();
    }

    /// Starts a connection attempt, requesting credentials for the reason that was recorded with the backoff.
    fn retry(&mut self) {
        let reason = match self.link {
            Link::Backoff { reason, .. } => reason,
            _ => CredentialsReason::Connect,
        };
        self.request_credentials(reason);
    }

    fn request_credentials(&mut self, mut reason: CredentialsReason) {
        // A rejection still applies if the attempt after it failed for another reason.
        if self.reconnect.rejections > 0 {
            reason = CredentialsReason::Refused;
        }
        self.link = Link::Asking;
        self.outputs.push_back(Output::NeedCredentials(reason));
    }

    pub(super) fn disconnect(&mut self, now: Millis) {
        if let Link::Offline | Link::Closed = self.link {
            self.link = Link::Offline;
            return;
        }
        self.drop_socket(Socket::NORMAL, now);
        self.link = Link::Offline;
        self.fail_queries();
        self.event(SessionEvent::Disconnected {
            reason: DisconnectReason::Requested,
            retry_at: None,
        });
    }

    pub(super) fn credentials(&mut self, credentials: Credentials, now: Millis) {
        match &mut self.link {
            Link::Asking => self.dial(credentials, now),
            Link::Ready(ready) if matches!(ready.renewal, Renewal::Requested) => {
                ready.renewal = Renewal::Done { at: now };
                self.reconnect.renewal_pause_ms = renewal_pause_ms(&credentials);
                self.authenticate(credentials);
            }
            _ => {}
        }
    }

    pub(super) fn credentials_failed(
        &mut self,
        failure: CredentialsFailure,
        message: String,
        now: Millis,
    ) {
        match (&mut self.link, failure) {
            (Link::Asking, CredentialsFailure::Permanent) => {
                self.fail(SessionError::NoCredentials { message });
            }
            (Link::Asking, CredentialsFailure::Temporary) => {
                let reason = DisconnectReason::NoCredentials { message };
                self.lost(reason, Socket::Gone, now);
            }
            // The connection stays open until the old credentials expire.
            (Link::Ready(ready), _) if matches!(ready.renewal, Renewal::Requested) => {
                let pause_ms = self.reconnect.renewal_pause_ms;
                ready.renewal = match failure {
                    CredentialsFailure::Temporary => Renewal::DueAt(now.plus_ms(pause_ms)),
                    CredentialsFailure::Permanent => Renewal::Done { at: now },
                };
            }
            _ => {}
        }
    }

    fn dial(&mut self, credentials: Credentials, now: Millis) {
        let Some(url) = self
            .options
            .urls
            .get(self.reconnect.address % self.options.urls.len().max(1))
        else {
            self.fail(SessionError::NoAddress);
            return;
        };
        let mut dial = Dial {
            connection: ConnectionId(self.reconnect.connection.0 + 1),
            url: url.clone(),
            bearer: None,
            attempt: self.reconnect.backoff.failures(),
        };
        if let (AuthenticateBy::Upgrade, Credentials::Jwt { token }) =
            (self.options.authenticate_by, &credentials)
        {
            let options = [
                (self.row_options.bytes == Some(BytesEncoding::Base64)).then_some("bytes=base64"),
                self.row_options.deltas.then_some("deltas=true"),
            ];
            for (separator, option) in ["?", "&"].into_iter().zip(options.into_iter().flatten()) {
                dial.url.push_str(separator);
                dial.url.push_str(option);
            }
            dial.bearer = Some(token.clone());
        }
        self.reconnect.connection = dial.connection;
        self.reconnect.renewal_pause_ms = renewal_pause_ms(&credentials);
        self.link = Link::Opening {
            credentials,
            until: now.plus_ms(self.options.open_timeout_ms),
        };
        self.outputs.push_back(Output::Dial(dial));
    }

    pub(super) fn opened(&mut self, now: Millis) {
        let Link::Opening { .. } = self.link else {
            return;
        };
        let next = Link::Authenticating {
            until: now.plus_ms(self.options.authenticate_timeout_ms),
        };
        let Link::Opening { credentials, .. } = std::mem::replace(&mut self.link, next) else {
            return;
        };
        let in_header = self.options.authenticate_by == AuthenticateBy::Upgrade
            && matches!(credentials, Credentials::Jwt { .. });
        if !in_header {
            self.authenticate(credentials);
        }
        self.attach_subscriptions();
    }

    fn authenticate(&mut self, credentials: Credentials) {
        self.send(&ClientMessage::Authenticate(Authenticate {
            credentials,
            options: self.row_options,
        }));
    }

    pub(super) fn auth_success(&mut self, success: AuthSuccess, now: Millis) {
        let (user, role) = (success.user_id, success.role);
        if self
            .required_user
            .as_ref()
            .is_some_and(|required| *required != user)
        {
            return self.auth_error("they belong to another user".to_owned(), now);
        }
        self.reconnect.rejections = 0;
        let Link::Authenticating { .. } = self.link else {
            // This confirms a renewal on an open connection.
            return;
        };
        self.history = success.history.unwrap_or_default();
        self.link = Link::Ready(Ready {
            since: now,
            heartbeat: Heartbeat::new(self.options.heartbeat, now),
            deltas: DeltaDecoder::default(),
            renewal: Renewal::NotDue,
        });
        let last = self.reconnect.user.replace(user.clone());
        if last.is_some_and(|last| last != user) {
            self.change_user();
        }
        self.event(SessionEvent::Connected { user, role });
        for subscription in self.subscriptions.values_mut() {
            subscription.on_authenticated(&self.history);
        }
        self.attach_subscriptions();
        self.send_queries();
        self.restart_sync();
    }

    pub(super) fn auth_error(&mut self, message: String, now: Millis) {
        if message == LATE_CREDENTIALS {
            let reason = DisconnectReason::AuthenticateTimeout;
            self.lost(reason, Socket::NORMAL, now);
        } else {
            self.credentials_rejected(message, Socket::NORMAL, now);
        }
    }

    /// Handles rejected credentials by retrying once, immediately, with new ones.
    fn credentials_rejected(&mut self, message: String, socket: Socket, now: Millis) {
        self.drop_socket(socket, now);
        self.reconnect.rejections += 1;
        self.event(SessionEvent::Disconnected {
            reason: DisconnectReason::Refused {
                message: message.clone(),
            },
            retry_at: None,
        });
        if self.reconnect.rejections >= REJECTIONS_MAX {
            self.fail(SessionError::CredentialsRefused { message });
        } else {
            self.request_credentials(CredentialsReason::Refused);
        }
    }

    pub(super) fn auth_expiring(&mut self, now: Millis) {
        let Link::Ready(ready) = &mut self.link else {
            return;
        };
        match ready.renewal {
            Renewal::NotDue => {
                ready.renewal = Renewal::Requested;
                self.outputs
                    .push_back(Output::NeedCredentials(CredentialsReason::Expiring));
            }
            Renewal::Done { at } => {
                let pause_ms = self.reconnect.renewal_pause_ms;
                ready.renewal = Renewal::DueAt(at.plus_ms(pause_ms).max(now));
            }
            Renewal::Requested | Renewal::DueAt(_) => {}
        }
    }

    pub(super) fn failed(&mut self, status: Option<u16>, message: String, now: Millis) {
        if status == Some(HTTP_UNAUTHORIZED) {
            self.credentials_rejected(message, Socket::Gone, now);
        } else {
            let reason = DisconnectReason::Unreachable { status, message };
            self.lost(reason, Socket::Gone, now);
        }
    }

    pub(super) fn closed(&mut self, code: Option<u16>, reason: String, now: Millis) {
        if code != Some(CLOSE_EXPIRED) {
            self.lost(DisconnectReason::Closed { code, reason }, Socket::Gone, now);
            return;
        }
        let was_stable =
            matches!(&self.link, Link::Ready(ready) if now.since_ms(ready.since) >= STABLE_MS);
        if !was_stable {
            // Back off, so that a server that closes every connection this way is not redialled in a tight loop.
            self.lost(DisconnectReason::Expired, Socket::Gone, now);
            return;
        }
        self.reconnect.backoff.reset();
        self.drop_socket(Socket::Gone, now);
        self.event(SessionEvent::Disconnected {
            reason: DisconnectReason::Expired,
            retry_at: Some(now),
        });
        self.request_credentials(CredentialsReason::Expiring);
    }

    /// Handles a lost connection or a failed attempt by scheduling the next attempt.
    pub(super) fn lost(&mut self, reason: DisconnectReason, socket: Socket, now: Millis) {
        if let Link::Ready(ready) = &self.link
            && now.since_ms(ready.since) >= STABLE_MS
        {
            self.reconnect.backoff.reset();
        }
        self.drop_socket(socket, now);
        self.reconnect.address = (self.reconnect.address + 1) % self.options.urls.len().max(1);
        let next = if reason == DisconnectReason::Expired {
            CredentialsReason::Expiring
        } else {
            CredentialsReason::Connect
        };
        let addresses = self.options.urls.len();
        let delay_ms = match self.link {
            Link::Ready(_) => self.reconnect.backoff.lose(addresses),
            _ => self.reconnect.backoff.fail(addresses),
        };
        let Some(delay_ms) = delay_ms else {
            self.event(SessionEvent::Disconnected {
                reason: reason.clone(),
                retry_at: None,
            });
            self.fail(SessionError::AttemptsExhausted {
                attempts: self.reconnect.backoff.attempts(),
                last: reason,
            });
            return;
        };
        let until = now.plus_ms(delay_ms);
        self.link = Link::Backoff {
            until,
            reason: next,
        };
        self.event(SessionEvent::Disconnected {
            reason,
            retry_at: Some(until),
        });
    }

    /// Closes the socket and detaches its subscriptions and queries. The caller sets the next state.
    fn drop_socket(&mut self, socket: Socket, now: Millis) {
        if let (true, Socket::Open { code, reason }) = (self.link.has_socket(), socket) {
            self.outputs.push_back(Output::Close {
                connection: self.reconnect.connection,
                code,
                reason,
            });
        }
        self.detach_subscriptions(now);
        if let Link::Ready(_) = self.link {
            self.interrupt_queries();
        }
    }

    fn fail(&mut self, error: SessionError) {
        self.link = Link::Closed;
        self.event(SessionEvent::Failed(error));
        self.fail_queries();
    }

    pub(super) fn timer(&mut self, now: Millis) {
        if self.link.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        match &mut self.link {
            Link::Offline | Link::Asking | Link::Closed => {}
            Link::Opening { .. } => self.lost(DisconnectReason::OpenTimeout, Socket::TIMEOUT, now),
            Link::Authenticating { .. } => {
                let reason = DisconnectReason::AuthenticateTimeout;
                self.lost(reason, Socket::TIMEOUT, now);
            }
            Link::Backoff { .. } => self.retry(),
            Link::Ready(ready) => {
                if matches!(ready.renewal, Renewal::DueAt(at) if at <= now) {
                    ready.renewal = Renewal::Requested;
                    self.outputs
                        .push_back(Output::NeedCredentials(CredentialsReason::Expiring));
                }
                let action = ready.heartbeat.timer(now);
                self.perform_heartbeat_action(action, now);
            }
        }
    }

    pub(super) fn network(&mut self, hint: NetworkHint, now: Millis) {
        match (&mut self.link, hint) {
            (Link::Backoff { .. }, NetworkHint::Online | NetworkHint::Visible) => self.retry(),
            (Link::Ready(ready), _) => {
                let action = ready.heartbeat.probe(now);
                self.perform_heartbeat_action(action, now);
            }
            _ => {}
        }
    }

    fn perform_heartbeat_action(&mut self, action: HeartbeatAction, now: Millis) {
        match action {
            HeartbeatAction::Nothing => {}
            HeartbeatAction::Ping => self.send(&ClientMessage::Ping),
            HeartbeatAction::Dead => self.lost(DisconnectReason::Silent, Socket::TIMEOUT, now),
        }
    }
}
