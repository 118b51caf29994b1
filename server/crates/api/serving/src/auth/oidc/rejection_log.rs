//! Logs tokens that do not match the configuration, with the values received, so that an operator can correct it.

use std::num::NonZeroU32;

use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

use super::invalid_credentials;
use crate::response::RequestError;

/// Anyone can send tokens, so the number of log lines is limited.
const LINES_PER_MINUTE: NonZeroU32 = NonZeroU32::new(10).expect("ten is not zero");

/// Enough for any issuer that can be configured.
const QUOTED_CHARS_MAX: usize = 256;

/// A rate-limited log of rejected tokens.
pub(super) struct RejectionLog(DefaultDirectRateLimiter);

impl RejectionLog {
    pub(super) fn new() -> Self {
        Self(RateLimiter::direct(Quota::per_minute(LINES_PER_MINUTE)))
    }

    /// Logs the reason and returns it as the error for the client.
    pub(super) fn reject(&self, issuer: &str, reason: &str) -> RequestError {
        if self.0.check().is_ok() {
            tracing::warn!(issuer = %quoted(issuer), reason, "an OIDC token was rejected");
        }
        invalid_credentials(reason)
    }
}

/// Quotes untrusted text for a message, truncating it and escaping control characters.
pub(super) fn quoted(text: &str) -> String {
    let shown: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    format!("`{}`", shown.escape_debug())
}
