//! The per-user rate limit on statements.

use std::num::NonZeroU32;

use governor::clock::{Clock as _, DefaultClock};
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use kalam_link_core::{ErrorCode, UserId};

use crate::response::RequestError;

/// A limiter of statements per second, with a separate quota for each user.
pub struct RateLimit {
    limiter: DefaultKeyedRateLimiter<UserId>,
    clock: DefaultClock,
    per_second: NonZeroU32,
}

impl RateLimit {
    pub fn new(per_second: NonZeroU32) -> Self {
        Self {
            limiter: RateLimiter::keyed(Quota::per_second(per_second)),
            clock: DefaultClock::default(),
            per_second,
        }
    }

    /// Charges `statements` to the user's quota, all or nothing. A request with more statements than the limit always
    /// fails.
    pub fn check(&self, user: &UserId, statements: u32) -> Result<(), RequestError> {
        let Some(statements) = NonZeroU32::new(statements) else {
            return Ok(());
        };
        let wait = match self.limiter.check_key_n(user, statements) {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(until)) => until
                .wait_time_from(self.clock.now())
                .as_secs()
                .saturating_add(1),
            Err(_) => {
                let message = format!(
                    "a request of {statements} statements exceeds the limit of {} per second: split it",
                    self.per_second
                );
                return Err(RequestError {
                    retry_after_s: None,
                    ..RequestError::new(ErrorCode::RateLimitExceeded, message)
                });
            }
        };
        let message = format!("more than {} statements per second", self.per_second);
        Err(RequestError::new(ErrorCode::RateLimitExceeded, message).with_retry_after(wait))
    }

    /// Removes the state of users that have been idle for a while.
    pub fn evict_idle(&self) {
        self.limiter.retain_recent();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_a_separate_limit() {
        let limit = RateLimit::new(NonZeroU32::new(3).unwrap());
        let (alice, bob) = (UserId::new("alice").unwrap(), UserId::new("bob").unwrap());
        assert!(limit.check(&alice, 0).is_ok());
        assert!(limit.check(&alice, 3).is_ok());
        let rejected = limit.check(&alice, 1).unwrap_err();
        assert_eq!(
            (rejected.error.code, rejected.retry_after_s),
            (ErrorCode::RateLimitExceeded, Some(1))
        );
        assert!(limit.check(&bob, 1).is_ok());
        assert_eq!(limit.check(&bob, 4).unwrap_err().retry_after_s, None);
        limit.evict_idle();
    }
}
