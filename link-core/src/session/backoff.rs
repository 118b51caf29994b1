//! Exponential reconnect backoff with full jitter and an optional limit on attempts.

use super::BackoffOptions;
use crate::random::Random;

/// The count of consecutive failures, and the jitter that spreads out clients when a server comes back.
#[derive(Clone, Debug)]
pub(super) struct Backoff {
    options: BackoffOptions,
    random: Random,
    failures: u32,
    /// The number of failures that do not count as attempts: those up to the first loss of an open connection. Later
    /// losses do count, so that a flapping connection is eventually abandoned.
    uncounted: u32,
}

impl Backoff {
    pub(super) fn new(options: BackoffOptions, seed: u64) -> Self {
        Self {
            options,
            random: Random::new(seed),
            failures: 0,
            uncounted: 0,
        }
    }

    /// Changes the options, starting with the next failure.
    pub(super) fn set_options(&mut self, options: BackoffOptions) {
        self.options = options;
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the number of consecutive failed attempts.
    pub(super) fn attempts(&self) -> u32 {
        self.failures - self.uncounted
    }

    /// Resets the backoff after a stable connection.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
        self.uncounted = 0;
    }

    /// Like [`fail`](Self::fail), for the loss of an open connection. The first such loss leaves all attempts
    /// available.
    pub(super) fn lose(&mut self, addresses: usize) -> Option<u64> {
        if self.uncounted == 0 {
            self.uncounted = self.failures.saturating_add(1);
        }
        self.fail(addresses)
    }

    /// Records a failure. Returns the delay before the next attempt, or `None` if no attempts are left. With several
    /// servers, the delay's upper bound doubles only after each has been tried.
    pub(super) fn fail(&mut self, addresses: usize) -> Option<u64> {
        self.failures = self.failures.saturating_add(1);
        if self
            .options
            .attempts_max
            .is_some_and(|most| self.attempts() >= most)
        {
            return None;
        }
        let addresses = u32::try_from(addresses.max(1)).unwrap_or(u32::MAX);
        let unlimited = BackoffOptions {
            attempts_max: None,
            ..self.options
        };
        let bound = unlimited.delay_bound_ms((self.failures - 1) / addresses)?;
        Some(self.random.up_to(bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    #[test]
    fn delays_are_spread_below_a_bound_that_doubles_up_to_a_maximum() {
        let options = BackoffOptions {
            delay_first_ms: 100,
            delay_max_ms: 1_000,
            attempts_max: None,
        };
        let mut largest = [0; 8];
        for seed in 0..400 {
            let mut backoff = Backoff::new(options, seed);
            for most in &mut largest {
                *most = backoff.fail(1).unwrap().max(*most);
            }
        }
        for (most, bound) in largest.into_iter().zip([100, 200, 400, 800, 1_000, 1_000]) {
            assert!(
                (bound * 9 / 10..=bound).contains(&most),
                "{most} of {bound}"
            );
        }
    }

    #[test]
    fn each_address_is_tried_before_the_bound_doubles() {
        let options = BackoffOptions {
            delay_first_ms: 1,
            delay_max_ms: u64::MAX,
            attempts_max: None,
        };
        let mut backoff = Backoff::new(options, 1);
        for _ in 0..3 {
            assert!(backoff.fail(3).unwrap() <= 1);
        }
        assert!(backoff.fail(3).unwrap() <= 2);
    }

    #[test]
    fn the_last_attempt_has_no_delay() {
        let options = BackoffOptions {
            attempts_max: Some(2),
            ..BackoffOptions::default()
        };
        let mut backoff = Backoff::new(options, 1);
        assert!(backoff.fail(1).is_some());
        assert_eq!(backoff.fail(1), None);
        backoff.reset();
        assert!(backoff.fail(1).is_some());
    }

    #[test]
    fn the_first_loss_of_an_open_connection_leaves_all_attempts() {
        let options = BackoffOptions {
            attempts_max: Some(2),
            ..BackoffOptions::default()
        };
        let mut backoff = Backoff::new(options, 1);
        assert!(backoff.fail(1).is_some());
        assert!(backoff.lose(1).is_some());
        assert_eq!(backoff.attempts(), 0);
        // The next connection is lost before it becomes stable.
        assert!(backoff.lose(1).is_some());
        assert_eq!(backoff.fail(1), None);
        assert_eq!(backoff.attempts(), 2);
    }
}
