//! JavaScript bindings for the rules of HTTP requests: tokens, failover, retries and the order of writes.

use kalam_link_core::auth::{self, Login, Token, TokenFailure, TokenNeed, TokenStep};
use kalam_link_core::http::failover::{self, Failure, Next, Repeat};
use kalam_link_core::http::{self, write_queue};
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

/// See [`auth::TokenMachine`]. Needs, logins and steps are numbered in the order of `link-ts/src/tokens.ts`.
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
    pub fn is_usable(&self, need: u8, last: Option<String>, now: f64) -> bool {
        self.0
            .usable(need_of(need), last.as_deref(), whole(now))
            .is_some()
    }

    #[wasm_bindgen(js_name = isStale)]
    #[must_use]
    pub fn is_stale(&self, need: u8, now: f64) -> bool {
        self.0.stale(need_of(need), whole(now)).is_some()
    }

    pub fn renew(&mut self, need: u8, login: u8, credentials: &str, now: f64) -> u8 {
        let login = match login {
            0 => Login::None,
            1 => Login::Token,
            2 => Login::Password,
            _ => Login::Exchange,
        };
        step_number(self.0.renew(need_of(need), login, credentials, whole(now)))
    }

    #[wasm_bindgen(js_name = signedIn)]
    pub fn signed_in(&mut self, access: String, refresh: String, now: f64) {
        self.0.signed_in(access, Some(refresh), whole(now));
    }

    pub fn failed(&mut self, status: u16, now: f64) -> u8 {
        step_number(self.0.failed(status, whole(now)))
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

const fn need_of(need: u8) -> TokenNeed {
    match need {
        0 => TokenNeed::Connect,
        1 => TokenNeed::Expiring,
        2 => TokenNeed::Rejected,
        3 => TokenNeed::Call,
        _ => TokenNeed::Retry,
    }
}

const fn step_number(step: TokenStep) -> u8 {
    match step {
        TokenStep::Ready => 0,
        TokenStep::Refresh => 1,
        TokenStep::SignIn => 2,
        TokenStep::Fail(TokenFailure::Request) => 3,
        TokenStep::Fail(TokenFailure::Expired) => 4,
        TokenStep::Fail(TokenFailure::Rejected) => 5,
    }
}

/// See [`failover::Failover`]. The result of an attempt is its index, counted from 0.
#[wasm_bindgen]
pub struct Failover {
    attempts: failover::Failover<i32>,
    index: i32,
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

    /// Records an attempt. Without a response, `status` is 0 if the request was not sent, and 1 if it may have been.
    ///
    /// Returns the pause before the next attempt, or else -1 minus the index of the attempt whose result is final.
    pub fn record(&mut self, status: u16, body: &str, now: f64) -> f64 {
        let index = self.index;
        self.index += 1;
        let failure = match status {
            0 => Some(Failure::Unreachable),
            1 => Some(Failure::Interrupted),
            _ => Failure::of_response(status, body.as_bytes()),
        };
        let next = failure.map(|failure| self.attempts.fail(failure, index, Millis(whole(now))));
        match next.unwrap_or(Next::GiveUp(index)) {
            Next::Retry { pause_ms } => number(pause_ms),
            Next::GiveUp(index) => f64::from(-1 - index),
        }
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

    /// Returns nothing, the number of a write whose user has changed, or a letter and a body: `B` for a batch, and `S` for a
    /// single write.
    #[wasm_bindgen(js_name = nextAction)]
    pub fn next_action(&mut self, token: Option<String>, now: f64) -> String {
        use write_queue::QueueAction as Action;
        match self.0.next_action(token.as_deref(), Millis(whole(now))) {
            Action::Idle => String::new(),
            Action::UserChanged(write) => write.to_string(),
            Action::SendBatch(body) => "B".to_owned() + &body,
            Action::SendSingle(body) => "S".to_owned() + &body,
        }
    }

    pub fn finish(&mut self, status: u16, outcomes: usize, now: f64) -> Vec<f64> {
        let done = self.0.finish(status, outcomes, Millis(whole(now)));
        done.into_iter().map(number).collect()
    }
}
