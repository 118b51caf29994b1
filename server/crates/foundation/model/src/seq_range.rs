//! Ranges of sequence numbers.

use kalam_link_core::SeqId;
use serde::{Deserialize, Serialize};

/// An inclusive range of sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeqRange {
    pub first: SeqId,
    pub last: SeqId,
}

impl SeqRange {
    pub const ALL: Self = Self::new(SeqId::ZERO, SeqId(u64::MAX));

    #[must_use]
    pub const fn new(first: SeqId, last: SeqId) -> Self {
        Self { first, last }
    }

    /// Returns the part of the range after `seq`.
    #[must_use]
    pub fn after(self, seq: SeqId) -> Self {
        Self::new(self.first.max(SeqId(seq.0.saturating_add(1))), self.last)
    }

    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self::new(self.first.max(other.first), self.last.min(other.last))
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.first > self.last
    }

    #[must_use]
    pub fn contains(self, seq: SeqId) -> bool {
        self.first <= seq && seq <= self.last
    }

    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Splits the range into `count` ranges of equal width. A range that is too narrow is returned whole.
    #[must_use]
    pub fn split(self, count: u64) -> Vec<Self> {
        let step = self.last.0.saturating_sub(self.first.0) / count;
        if step == 0 {
            return vec![self];
        }
        let part = |index| {
            let first = self.first.0 + index * step;
            let last = if index + 1 == count {
                self.last.0
            } else {
                first + step - 1
            };
            Self::new(SeqId(first), SeqId(last))
        };
        (0..count).map(part).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_puts_every_number_in_exactly_one_part() {
        for (first, last, count) in [(5, 1_004, 8), (0, u64::MAX, 3), (7, 15, 8), (1, 97, 5)] {
            let parts = SeqRange::new(SeqId(first), SeqId(last)).split(count);
            assert_eq!(parts.len() as u64, count);
            let mut next = first;
            for part in parts {
                assert_eq!(part.first.0, next);
                assert!(!part.is_empty());
                next = part.last.0.wrapping_add(1);
            }
            assert_eq!(next, last.wrapping_add(1));
        }
    }

    #[test]
    fn a_narrow_range_is_not_split() {
        let range = SeqRange::new(SeqId(10), SeqId(17));
        assert_eq!(range.split(8), [range]);
    }
}
