//! The server's clock, which shows the system time but does not follow its jumps.
//!
//! After a jump, the clock continues at the pace of the monotonic clock until it is [`set`]. A single node sets it from the
//! system clock, and a cluster member from the clocks of the majority.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::timestamp::Timestamp;

/// The largest step of the system clock that the server's clock follows by itself.
const STEP_MS_MAX: i64 = 1_000;

const NEVER_SET: i64 = i64::MIN;

/// The server's time at which the monotonic clock showed zero, in microseconds.
static ORIGIN: AtomicI64 = AtomicI64::new(NEVER_SET);

/// Sets the server's clock.
pub fn set(time: Timestamp) {
    ORIGIN.store(
        time.0.saturating_sub(micros(monotonic())),
        Ordering::Relaxed,
    );
}

/// Reads the operating system's clock, which may be wrong. Prefer [`Timestamp::now`].
#[must_use]
pub fn system_time() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp(micros(since.unwrap_or_default()))
}

/// Reads a monotonic clock. Unlike `Instant`, it includes the time for which the machine was suspended.
#[must_use]
pub fn monotonic() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for writes.
    let status = unsafe { libc::clock_gettime(CLOCK, &raw mut time) };
    assert_eq!(status, 0, "every supported system has this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

pub(crate) fn server_time() -> Timestamp {
    let (origin, system) = (ORIGIN.load(Ordering::Relaxed), system_time());
    let steady = Timestamp(origin.saturating_add(micros(monotonic())));
    if origin == NEVER_SET || system.ms_since(steady).abs() <= STEP_MS_MAX {
        system
    } else {
        steady
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}
