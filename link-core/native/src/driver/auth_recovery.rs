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
        let Some(delay) = backoff
            .delay_bound_ms(self.attempts)
            .map(Duration::from_millis)
        else {
            *self = Self::default();
            return false;
        };
        self.attempts = self.attempts.saturating_add(1);
        self.retry_at = Instant::now().checked_add(delay);
        true
    }
}
