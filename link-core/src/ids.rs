//! The identifiers used in the protocol: sequence numbers, users, subscriptions and roles.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The epoch of sequence numbers, 2025-01-01T00:00:00Z, in milliseconds since the Unix epoch.
pub const SEQ_EPOCH_MS: u64 = 1_735_689_600_000;

/// The number of counter bits below the millisecond in a [`SeqId`]. Beyond 4,096 changes per millisecond, sequence
/// numbers run ahead of the clock.
pub const SEQ_COUNTER_BITS: u32 = 12;

/// A sequence number: the position of a change in its group's commit order.
///
/// Sequence numbers strictly increase (I1). They stay below 2^53 until the year 2094, so JavaScript numbers represent
/// them exactly.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct SeqId(pub u64);

impl SeqId {
    /// The position before every change.
    pub const ZERO: Self = Self(0);

    /// Returns the smallest sequence number for a change at `unix_ms`, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn at_time(unix_ms: u64) -> Self {
        Self(unix_ms.saturating_sub(SEQ_EPOCH_MS) << SEQ_COUNTER_BITS)
    }

    /// Returns the next sequence number for a change at `unix_ms`. It increases even if the clock goes backwards.
    #[must_use]
    pub fn next(self, unix_ms: u64) -> Self {
        Self((self.0 + 1).max(Self::at_time(unix_ms).0))
    }

    /// Returns the time at which the change was sequenced, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn unix_ms(self) -> u64 {
        (self.0 >> SEQ_COUNTER_BITS) + SEQ_EPOCH_MS
    }
}

impl fmt::Display for SeqId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A user's name, which is also the user's id. It stays unique even after the user is dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserId(Arc<str>);

impl UserId {
    /// The maximum length of a user name in bytes.
    pub const BYTES_MAX: usize = 128;

    /// Validates a name. It must have 1 to 128 bytes, and no control characters, slashes, or leading or trailing
    /// whitespace.
    pub fn new(name: impl AsRef<str>) -> Option<Self> {
        let name = name.as_ref();
        let is_valid = !name.is_empty()
            && name.len() <= Self::BYTES_MAX
            && name.trim() == name
            && !name
                .chars()
                .any(|c| c.is_control() || c == '/' || c == '\\');
        is_valid.then(|| Self(Arc::from(name)))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for UserId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A client-chosen subscription id, which is unique per connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(Arc<str>);

impl SubscriptionId {
    /// The maximum length in bytes that the server accepts.
    pub const BYTES_MAX: usize = 256;

    /// Wraps any string without validating it, so that the server can name an invalid id in its error.
    pub fn new(text: impl AsRef<str>) -> Self {
        Self(Arc::from(text.as_ref()))
    }

    /// Returns whether the id is neither empty nor too long.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (1..=Self::BYTES_MAX).contains(&self.0.len())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A user's role, from least to most privileged. The SQL reference lists the permissions of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    User,
    Service,
    Dba,
    System,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::User, Self::Service, Self::Dba, Self::System];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Service => "service",
            Self::Dba => "dba",
            Self::System => "system",
        }
    }

    /// Returns whether the role can manage namespaces, storages, users, jobs and the cluster.
    #[must_use]
    pub const fn is_admin(self) -> bool {
        matches!(self, Self::Dba | Self::System)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        Self::ALL
            .into_iter()
            .find(|role| role.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| UnknownRole(text.to_owned()))
    }
}

/// The error for a string that is not a role name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown role `{0}`: one of user, service, dba, system")]
pub struct UnknownRole(pub String);

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    #[test]
    fn i1_seq_increases_when_the_clock_goes_backwards() {
        let first = SeqId::ZERO.next(SEQ_EPOCH_MS + 10);
        assert_eq!(first, SeqId(10 << 12));
        assert_eq!(first.next(SEQ_EPOCH_MS + 3), SeqId((10 << 12) + 1));
        assert_eq!(first.unix_ms(), SEQ_EPOCH_MS + 10);
    }

    #[test]
    fn user_names_are_bounded_and_printable() {
        assert!(UserId::new("alice@example.com").is_some());
        for bad in ["", " a", "a ", "a/b", "a\\b", "a\nb", &"x".repeat(129)] {
            assert!(UserId::new(bad).is_none(), "{bad:?}");
        }
    }
}
