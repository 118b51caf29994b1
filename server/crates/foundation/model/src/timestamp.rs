//! Timestamps. They are generated before a command is ordered, so that applying it reads no clock (I2).

use serde::{Deserialize, Serialize};

/// A point in time, in microseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Reads the [server's clock](crate::clock). All times in stored data come from this function.
    #[must_use]
    pub fn now() -> Self {
        crate::clock::server_time()
    }

    /// Returns the milliseconds since the Unix epoch, or 0 for earlier times.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        u64::try_from(self.0 / 1_000).unwrap_or(0)
    }

    /// Returns the milliseconds since `other`, which are negative if `other` is later.
    #[must_use]
    pub const fn ms_since(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0) / 1_000
    }

    /// Adds milliseconds, saturating on overflow.
    #[must_use]
    pub fn plus_ms(self, milliseconds: u64) -> Self {
        Self(self.0.saturating_add(Self::from_unix_ms(milliseconds).0))
    }

    /// Subtracts milliseconds, saturating on overflow.
    #[must_use]
    pub fn minus_ms(self, milliseconds: u64) -> Self {
        Self(self.0.saturating_sub(Self::from_unix_ms(milliseconds).0))
    }

    #[must_use]
    pub const fn from_unix_ms(milliseconds: u64) -> Self {
        Self((milliseconds as i64).saturating_mul(1_000))
    }
}
