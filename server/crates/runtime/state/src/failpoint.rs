//! Random pauses with which the stress test widens races. A release build has none.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

/// The longest pause, which is zero unless a test has set the variable.
static PAUSE_MS_MAX: LazyLock<u64> = LazyLock::new(|| {
    let value = std::env::var("FAILPOINT_PAUSE_MS_MAX");
    value.map_or(0, |value| value.parse().unwrap_or(0))
});

/// Blocks the thread for a random time in one of `odds` calls.
#[inline]
pub fn pause(odds: u64) {
    if cfg!(debug_assertions) && *PAUSE_MS_MAX > 0 {
        let random = RandomState::new().hash_one(());
        if random.is_multiple_of(odds) {
            std::thread::sleep(Duration::from_millis(random / odds % *PAUSE_MS_MAX));
        }
    }
}
