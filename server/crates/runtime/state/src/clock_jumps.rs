//! Limits the damage of a wrong system clock, in two stages. The [server's clock](kalam_model::clock) follows a jump only
//! if the jump lasts. The expiry of data follows a forward jump later still, which leaves time to correct the clock.

use std::time::Duration;

use kalam_model::{Timestamp, clock};
use kalam_store::system_records::{COUNTERS, EXPIRY_CLOCK_COUNTER};
use kalam_store::{Store, Sync};
use parking_lot::Mutex;

/// The largest difference at which two clocks agree.
pub const TOLERANCE_MS: i64 = 5_000;

/// How long a jump is ignored. It is short, because the jump may be a correction, as after a virtual machine has resumed.
const JUMP_DELAY: Duration = Duration::from_secs(60);

/// How long the expiry of data ignores a forward jump of the server's clock.
const POSTPONEMENT: Duration = Duration::from_secs(3_600);

/// The smallest jump that postpones the expiry of data.
const JUMP_MS_MIN: i64 = 60_000;

/// The downtime from which a start counts as a jump, because a single node cannot tell the two apart.
const DOWNTIME_MS_MAX: i64 = 24 * 3_600_000;

/// The largest error of the stored time.
const SAVE_INTERVAL_MS: u64 = 3_600_000;

/// A jump of the clock from which the server's clock is set, while the jump is ignored.
#[derive(Default)]
pub struct JumpFilter {
    /// The size of the jump in milliseconds, and the monotonic time at which it was first seen.
    pending: Option<(i64, Duration)>,
}

impl JumpFilter {
    /// Returns whether the server's clock should be set to a time that is `offset_ms` ahead of it.
    pub fn accepts(&mut self, offset_ms: i64, monotonic: Duration) -> bool {
        if offset_ms.abs() <= TOLERANCE_MS {
            if self.pending.take().is_some() {
                tracing::info!("the system clock has returned from its jump");
            }
            return true;
        }
        self.pending
            .take_if(|(known_ms, _)| (offset_ms - *known_ms).abs() > TOLERANCE_MS);
        let (_, since) = *self.pending.get_or_insert_with(|| {
            tracing::warn!(
                offset_ms,
                "the system clock has jumped: the server follows only if that lasts for a minute"
            );
            (offset_ms, monotonic)
        });
        let has_lasted = monotonic >= since + JUMP_DELAY;
        if has_lasted {
            tracing::warn!(offset_ms, "the server follows the jump of the system clock");
            self.pending = None;
        }
        has_lasted
    }

    /// Sets the server's clock from the system clock, as a single node does.
    pub fn follow_system_clock(&mut self) {
        let system = clock::system_time();
        if self.accepts(system.ms_since(Timestamp::now()), clock::monotonic()) {
            clock::set(system);
        }
    }
}

/// The clock by which data expires for good. It shows the server's time, without the recent forward jumps.
#[derive(Default)]
pub struct ExpiryClock(Mutex<ExpiryState>);

#[derive(Default)]
struct ExpiryState {
    /// The last reading of the server's clock and the monotonic clock.
    last: Option<(Timestamp, Duration)>,
    /// The sum of the ignored jumps, or zero.
    lag_ms: i64,
    /// The monotonic time at which the lag ends.
    until: Duration,
}

impl ExpiryClock {
    pub fn now(&self) -> Timestamp {
        self.0.lock().read(Timestamp::now(), clock::monotonic())
    }

    pub fn is_postponed(&self) -> bool {
        self.now();
        self.0.lock().lag_ms > 0
    }

    /// Continues from the time of the previous run, if that is long ago.
    pub fn load(&self, store: &Store) -> Result<(), kalam_store::Error> {
        let stored = COUNTERS.get(&store.snapshot(), EXPIRY_CLOCK_COUNTER)?;
        self.0.lock().last = stored
            .map(|ms| (Timestamp::from_unix_ms(ms), clock::monotonic()))
            .filter(|(time, _)| Timestamp::now().ms_since(*time) > DOWNTIME_MS_MAX);
        self.save(store)
    }

    /// Stores the time for the next run, unless the stored time is recent.
    pub fn save(&self, store: &Store) -> Result<(), kalam_store::Error> {
        let (mut batch, now_ms) = (store.batch(), self.now().unix_ms());
        let stored = COUNTERS.get(&batch, EXPIRY_CLOCK_COUNTER)?;
        if stored.is_some_and(|ms| ms.abs_diff(now_ms) < SAVE_INTERVAL_MS) {
            return Ok(());
        }
        COUNTERS.put(&mut batch, EXPIRY_CLOCK_COUNTER, &now_ms);
        batch.commit(Sync::Yes)
    }
}

impl ExpiryState {
    fn read(&mut self, now: Timestamp, monotonic: Duration) -> Timestamp {
        let jump_ms = self.last.replace((now, monotonic)).map_or(0, |(time, at)| {
            now.ms_since(time) - monotonic.saturating_sub(at).as_millis() as i64
        });
        if jump_ms.abs() >= JUMP_MS_MIN {
            self.lag_ms += jump_ms;
        }
        if jump_ms >= JUMP_MS_MIN {
            self.until = monotonic + POSTPONEMENT;
            tracing::warn!(
                jump_ms,
                "the time has moved forward, so purges are postponed for an hour: check the system clock"
            );
        }
        if monotonic >= self.until || self.lag_ms < JUMP_MS_MIN {
            self.lag_ms = 0;
        }
        now.minus_ms(self.lag_ms.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jump_that_lasts_is_followed() {
        let mut filter = JumpFilter::default();
        for (second, offset_ms, is_accepted) in [
            (0, 4_000, true),
            (1, 90_000, false),
            (14, 0, true),
            (70, 90_000, false),
            (130, -90_000, false),
            (189, -90_000, false),
            (190, -90_000, true),
        ] {
            assert_eq!(
                filter.accepts(offset_ms, Duration::from_secs(second)),
                is_accepted,
                "{second}"
            );
        }
    }

    #[test]
    fn expiry_ignores_a_forward_jump_until_it_is_undone_or_an_hour_old() {
        let mut state = ExpiryState::default();
        for (second, now, expected) in [
            (0, 0, 0),
            (10, 90_010, 10),
            (20, 20, 20),
            (100, 90_100, 100),
            (3_699, 93_699, 3_699),
            (3_700, 93_700, 93_700),
            (3_710, 3_710, 3_710),
        ] {
            let time = state.read(
                Timestamp::from_unix_ms(now * 1_000),
                Duration::from_secs(second),
            );
            assert_eq!(time.unix_ms(), expected * 1_000);
        }
    }
}
