//! Fault injection settings for a [`Wire`](super::Wire).

use crate::random::Random;
use crate::time::Millis;

/// The faults of a simulated network. Probabilities are in parts per thousand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Faults {
    /// The maximum latency of a frame.
    pub delay_ms_max: u64,
    /// The probability that the connection breaks after each arrival or deadline.
    pub cut_per_mille: u64,
    /// The maximum delay before one side notices a broken connection.
    pub notice_ms_max: u64,
    /// The probability that a connection attempt fails.
    pub refuse_per_mille: u64,
}

impl Faults {
    /// Returns a perfect network without latency.
    #[must_use]
    pub const fn none() -> Self {
        Self {
            delay_ms_max: 0,
            cut_per_mille: 0,
            notice_ms_max: 0,
            refuse_per_mille: 0,
        }
    }

    /// Returns a very unreliable network.
    #[must_use]
    pub const fn many() -> Self {
        Self {
            delay_ms_max: 50,
            cut_per_mille: 20,
            notice_ms_max: 60_000,
            refuse_per_mille: 200,
        }
    }

    pub(super) fn cuts(self, random: &mut Random) -> bool {
        random.up_to(999) < self.cut_per_mille
    }

    pub(super) fn should_fail_connect(self, random: &mut Random) -> bool {
        random.up_to(999) < self.refuse_per_mille
    }

    /// Returns the time at which one side notices a broken connection, which is immediately in half of all cases.
    pub(super) fn notice(self, random: &mut Random, now: Millis) -> Millis {
        if random.up_to(1) == 0 {
            now
        } else {
            now.plus_ms(random.up_to(self.notice_ms_max))
        }
    }
}
