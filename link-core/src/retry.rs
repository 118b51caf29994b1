//! The retryable failures and the retry delays. [`failover`](crate::http::failover) decides where a request goes.
//!
//! JavaScript creates errors before the WebAssembly module has loaded. A test of `kalam-link` therefore generates `link-ts/src/retry-rules.ts`
//! from these constants.

use std::ops::RangeInclusive;

use crate::error::ErrorCode;
use crate::session::BackoffOptions;

/// The errors after which the same request may succeed.
pub const TEMPORARY_CODES: [ErrorCode; 7] = [
    ErrorCode::Conflict,
    ErrorCode::RateLimitExceeded,
    ErrorCode::StorageUnavailable,
    ErrorCode::NotLeader,
    ErrorCode::ClusterUnavailable,
    ErrorCode::LeaderNotAvailable,
    ErrorCode::ShuttingDown,
];

/// The temporary errors with which a COMMIT is known to have had no effect.
pub const NOT_COMMITTED_CODES: [ErrorCode; 2] = [ErrorCode::Conflict, ErrorCode::RateLimitExceeded];

/// The statuses of temporary failures, for responses that have no [`ErrorCode`].
pub const TEMPORARY_STATUSES: [RangeInclusive<u16>; 2] = [429..=429, 500..=599];

/// The delays between the attempts of a transaction.
pub const TRANSACTION_BACKOFF: BackoffOptions = BackoffOptions {
    delay_first_ms: 10,
    delay_max_ms: 1_000,
    attempts_max: None,
};

/// The delay before a statement that the client sends on its own, such as a consumer's, is sent again.
pub const PAUSE_MS: u64 = 250;

/// The longest delay of [`outage_pause_ms`].
pub const OUTAGE_PAUSE_MS_MAX: u64 = 2_000;

/// Returns the delay before a request that has failed for `failing_ms` is sent again. The delay grows, so that the retries
/// of a long outage leave CPU time for the client's other requests.
#[must_use]
pub fn outage_pause_ms(failing_ms: u64) -> u64 {
    (failing_ms / 4).clamp(PAUSE_MS, OUTAGE_PAUSE_MS_MAX)
}

/// How long a client ignores leader hints after a server has failed. They might lead back to a server that it cannot reach.
pub const HINT_PAUSE_MS: u64 = 60_000;
