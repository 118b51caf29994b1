//! JavaScript bindings for the rules of HTTP requests: tokens, failover, retries and the order of writes.

use kalam_link_core::auth::{self, Token, TokenFailure};
use kalam_link_core::http::failover::{self, Failure, Next, Repeat};
use kalam_link_core::http::{self, write_queue};
use kalam_link_core::retry;
use kalam_link_core::session::CredentialsReason;
use kalam_link_core::time::Millis;
use wasm_bindgen::prelude::*;

use crate::driver::{backoff, number, whole};

/// Returns the time from which `token` should be refreshed before use, in milliseconds since the Unix epoch. Returns
/// `None` if it has no known expiry.
#[must_use]
pub fn refresh_at_ms(token: &str) -> Option<f64> {
    Token::new(token).refresh_at_ms().map(number)
}

/// Returns a server's WebSocket URL: `http://host:8080` becomes `ws://host:8080/v1/ws`.
#[wasm_bindgen(js_name = websocketUrl)]
#[must_use]
pub fn websocket_url(base: &str) -> String {
    http::websocket_url(base)
}

/// Returns the upper bound of the delay after `failures` earlier failures, or a negative number if no attempt is left. The
/// other arguments are those of [`Link::new`](crate::Link::new).
#[wasm_bindgen(js_name = retryDelay)]
#[must_use]
pub fn retry_delay(
    delay_first_ms: f64,
    delay_max_ms: f64,
    attempts_max: i32,
    failures: u32,
) -> f64 {
    let bound = backoff(delay_first_ms, delay_max_ms, attempts_max).delay_bound_ms(failures);
    bound.map_or(-1.0, number)
}

/// Returns whether SQL with a request id may be sent again after a server may have executed it.
#[wasm_bindgen(js_name = isRepeatable)]
#[must_use]
pub fn is_repeatable(sql: &str) -> bool {
    Repeat::of_sql(sql) == Repeat::Safe
}

/// See [`write_queue::is_ordered`].
#[wasm_bindgen(js_name = isOrdered)]
#[must_use]
pub fn is_ordered(sql: &str) -> bool {
    write_queue::is_ordered(sql)
}

/// See [`failover::is_idempotent_write`].
#[wasm_bindgen(js_name = isIdempotentWrite)]
#[must_use]
pub fn is_idempotent_write(sql: &str) -> bool {
    failover::is_idempotent_write(sql)
}

/// See [`retry::resend_delay_ms`].
#[wasm_bindgen(js_name = resendDelay)]
#[must_use]
pub fn resend_delay(bytes: usize, resends: u32) -> f64 {
    number(retry::resend_delay_ms(bytes, resends))
}

/// See [`auth::TokenNeed`].
#[wasm_bindgen]
#[derive(Clone, Copy, Debug)]
pub enum TokenNeed {
    Connect,
    Expiring,
    Rejected,
    Call,
    Retry,
}

/// See [`auth::Login`].
#[wasm_bindgen]
#[derive(Clone, Copy, Debug)]
pub enum Login {
    None,
    Token,
    Password,
    Exchange,
}

/// See [`auth::TokenStep`].
#[wasm_bindgen]
#[derive(Clone, Copy, Debug)]
pub enum TokenStep {
    Ready,
    Refresh,
    SignIn,
    RequestFailed,
    Expired,
    Rejected,
}

/// See [`auth::TokenMachine`].
#[wasm_bindgen]
pub struct TokenMachine(auth::TokenMachine);

#[wasm_bindgen]
impl TokenMachine {
    #[wasm_bindgen(constructor)]
    #[must_use]
    pub fn new(has_provider: bool) -> Self {
        Self(auth::TokenMachine::new(has_provider))
    }

    #[must_use]
    pub fn token(&self) -> Option<String> {
        self.0.token().map(str::to_owned)
    }

    #[wasm_bindgen(js_name = refreshToken)]
    #[must_use]
    pub fn refresh_token(&self) -> Option<String> {
        self.0.refresh_token().map(str::to_owned)
    }

    #[wasm_bindgen(js_name = isUsable)]
    #[must_use]
    pub fn is_usable(&self, need: TokenNeed, last: Option<String>, now: f64) -> bool {
        self.0
            .usable(need.into(), last.as_deref(), whole(now))
            .is_some()
    }

    #[wasm_bindgen(js_name = isStale)]
    #[must_use]
    pub fn is_stale(&self, need: TokenNeed, now: f64) -> bool {
        self.0.stale(need.into(), whole(now)).is_some()
    }

    pub fn renew(
        &mut self,
        need: TokenNeed,
        login: Login,
        credentials: &str,
        now: f64,
    ) -> TokenStep {
        let login = match login {
            Login::None => auth::Login::None,
            Login::Token => auth::Login::Token,
            Login::Password => auth::Login::Password,
            Login::Exchange => auth::Login::Exchange,
        };
        self.0
            .renew(need.into(), login, credentials, whole(now))
            .into()
    }

    #[wasm_bindgen(js_name = signedIn)]
    pub fn signed_in(&mut self, access: String, refresh: String, now: f64) {
        self.0.signed_in(access, Some(refresh), whole(now));
    }

    pub fn failed(&mut self, status: u16, now: f64) -> TokenStep {
        self.0.failed(status, whole(now)).into()
    }

    #[wasm_bindgen(js_name = allowPassword)]
    pub fn allow_password(&mut self) {
        self.0.allow_password();
    }

    #[wasm_bindgen(js_name = shouldRenewAfter)]
    #[must_use]
    pub fn should_renew_after(&self, status: u16) -> bool {
        self.0.should_renew_after(status)
    }

    #[wasm_bindgen(js_name = mayChange)]
    #[must_use]
    pub fn may_change(&self) -> bool {
        self.0.may_change()
    }
}

impl From<TokenNeed> for auth::TokenNeed {
    fn from(need: TokenNeed) -> Self {
        match need {
            TokenNeed::Call => Self::Call,
            TokenNeed::Retry => Self::Retry,
            TokenNeed::Connect => Self::Connect,
            TokenNeed::Expiring => Self::Expiring,
            TokenNeed::Rejected => Self::Rejected,
        }
    }
}

impl From<CredentialsReason> for TokenNeed {
    fn from(reason: CredentialsReason) -> Self {
        match reason {
            CredentialsReason::Connect => Self::Connect,
            CredentialsReason::Expiring => Self::Expiring,
            CredentialsReason::Refused => Self::Rejected,
        }
    }
}

impl From<auth::TokenStep> for TokenStep {
    fn from(step: auth::TokenStep) -> Self {
        match step {
            auth::TokenStep::Ready => Self::Ready,
            auth::TokenStep::Refresh => Self::Refresh,
            auth::TokenStep::SignIn => Self::SignIn,
            auth::TokenStep::Fail(TokenFailure::Request) => Self::RequestFailed,
            auth::TokenStep::Fail(TokenFailure::Expired) => Self::Expired,
            auth::TokenStep::Fail(TokenFailure::Rejected) => Self::Rejected,
        }
    }
}

/// See [`failover::Failover`]. The result of an attempt is its index, counted from 0.
#[wasm_bindgen]
pub struct Failover {
    attempts: failover::Failover<u32>,
    index: u32,
    final_index: u32,
}

#[wasm_bindgen]
impl Failover {
    #[wasm_bindgen(constructor)]
    #[must_use]
    pub fn new(servers: usize, first: usize, is_repeatable: bool, now: f64) -> Self {
        let repeat = if is_repeatable {
            Repeat::Safe
        } else {
            Repeat::Unsafe
        };
        Self {
            attempts: failover::Failover::new(servers, first, repeat, Millis(whole(now))),
            index: 0,
            final_index: 0,
        }
    }

    #[must_use]
    pub fn server(&self) -> usize {
        self.attempts.server()
    }

    /// Returns the interval between the health checks during the next attempt, or 0 if it has none.
    #[wasm_bindgen(js_name = checkInterval)]
    #[must_use]
    pub fn check_interval_ms(&self) -> f64 {
        number(u64::from(self.attempts.has_alternative()) * failover::HEALTH_CHECK_INTERVAL_MS)
    }

    #[wasm_bindgen(js_name = checkTimeout)]
    #[must_use]
    pub fn check_timeout_ms(&self) -> f64 {
        number(failover::HEALTH_CHECK_TIMEOUT_MS)
    }

    #[wasm_bindgen(js_name = needsHealthCheck)]
    #[must_use]
    pub fn needs_health_check(&self) -> bool {
        self.attempts.needs_health_check()
    }

    /// Records the response of an attempt. Returns the pause before the next attempt, if there is one.
    #[wasm_bindgen(js_name = recordResponse)]
    pub fn record_response(&mut self, status: u16, body: &str, now: f64) -> Option<f64> {
        self.record(Failure::of_response(status, body.as_bytes()), now)
    }

    /// Like [`record_response`](Self::record_response), for an attempt without a response.
    #[wasm_bindgen(js_name = recordFailure)]
    pub fn record_failure(&mut self, may_be_sent: bool, now: f64) -> Option<f64> {
        let failure = match may_be_sent {
            true => Failure::Interrupted,
            false => Failure::Unreachable,
        };
        self.record(Some(failure), now)
    }

    fn record(&mut self, failure: Option<Failure>, now: f64) -> Option<f64> {
        let index = self.index;
        self.index += 1;
        let next = failure.map(|failure| self.attempts.fail(failure, index, Millis(whole(now))));
        match next.unwrap_or(Next::GiveUp(index)) {
            Next::Retry { pause_ms } => return Some(number(pause_ms)),
            Next::GiveUp(index) => self.final_index = index,
        }
        None
    }

    /// Returns the index of the attempt whose result the application gets, once there is no next attempt.
    #[wasm_bindgen(js_name = finalAttempt)]
    #[must_use]
    pub fn final_attempt(&self) -> u32 {
        self.final_index
    }

    /// Returns whether an earlier attempt may have been executed.
    #[wasm_bindgen(js_name = isUndecided)]
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        self.attempts.undecided().is_some()
    }
}

/// See [`write_queue::WriteQueue`].
#[wasm_bindgen]
pub struct WriteQueue(write_queue::WriteQueue);

#[wasm_bindgen]
impl WriteQueue {
    #[wasm_bindgen(constructor)]
    #[must_use]
    pub fn new(writer: Option<String>) -> Self {
        Self(write_queue::WriteQueue::new(writer))
    }

    pub fn push(&mut self, request: String) -> f64 {
        number(self.0.push(request))
    }

    pub fn cancel(&mut self, write: f64) -> bool {
        self.0.cancel(whole(write))
    }

    /// Returns nothing, the number of a write whose user has changed, or the JSON body of a batch.
    #[wasm_bindgen(js_name = nextAction)]
    pub fn next_action(&mut self, token: Option<String>) -> String {
        use write_queue::QueueAction as Action;
        match self.0.next_action(token.as_deref()) {
            Action::Idle => String::new(),
            Action::UserChanged(write) => write.to_string(),
            Action::SendBatch(body) => body,
        }
    }

    pub fn finish(&mut self, status: u16, outcomes: usize) -> Vec<f64> {
        let done = self.0.finish(status, outcomes);
        done.into_iter().map(number).collect()
    }
}
