//! Schedules reconnects after the server has rejected a provider's tokens, so that live queries resume once the provider
//! returns a valid token.

use std::time::Duration;

use kalam_link_core::session::BackoffOptions;
use tokio::time::Instant;

/// The backoff state for retrying rejected credentials.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The number of attempts since the connection was last ready.
    attempts: u32,
    /// The time of the next attempt.
    pub retry_at: Option<Instant>,
}

impl Recovery {
    /// Schedules the next attempt. Returns false if the attempts are used up.
    pub fn schedule(&mut self, backoff: &BackoffOptions) -> bool {
        if backoff.attempts_max.is_some_and(|max| self.attempts >= max) {
            *self = Self::default();
            return false;
        }
        let factor = 2_u64.saturating_pow(self.attempts);
        let delay_ms = backoff.delay_first_ms.saturating_mul(factor);
        let delay = Duration::from_millis(delay_ms.min(backoff.delay_max_ms));
        self.attempts = self.attempts.saturating_add(1);
        self.retry_at = Instant::now().checked_add(delay);
        true
    }
}
