//! Ranges of primary keys or index entries within a slice.

use std::cmp::Ordering;

use kalam_model::{IndexNumber, RangeRead, RowKey};

use crate::key_encoding;

/// A range of keys. Each bound is an encoded key or a prefix of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRange {
    from: Vec<u8>,
    /// The exclusive upper bound, if there is one.
    to: Option<Vec<u8>>,
}

impl KeyRange {
    /// Returns the range of the keys that start with `prefix`.
    #[must_use]
    pub(crate) fn with_prefix(prefix: &RowKey) -> Self {
        let mut range = Self::default();
        range.at_least(prefix);
        range.at_most(prefix);
        range
    }

    /// Restricts the range to keys that start with `prefix` or sort after it.
    pub fn at_least(&mut self, prefix: &RowKey) {
        self.raise(prefix.0.clone());
    }

    /// Restricts the range to keys that sort after all keys starting with `prefix`.
    pub fn above(&mut self, prefix: &RowKey) {
        match key_encoding::after_prefix(&prefix.0) {
            Some(from) => self.raise(from),
            None => self.to = Some(Vec::new()),
        }
    }

    /// Restricts the range to keys that sort before all keys starting with `prefix`.
    pub fn below(&mut self, prefix: &RowKey) {
        self.lower(prefix.0.clone());
    }

    /// Restricts the range to keys that start with `prefix` or sort before it.
    pub(crate) fn at_most(&mut self, prefix: &RowKey) {
        if let Some(to) = key_encoding::after_prefix(&prefix.0) {
            self.lower(to);
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }

    /// Returns where the range lies relative to `key`: `Equal` if it contains the key.
    #[must_use]
    pub fn compare(&self, key: &[u8]) -> Ordering {
        if self.from.as_slice() > key {
            Ordering::Greater
        } else if self.to.as_deref().is_some_and(|to| to <= key) {
            Ordering::Less
        } else {
            Ordering::Equal
        }
    }

    /// Returns the longest prefix that all keys in the range share, up to `bytes_max` bytes.
    #[must_use]
    pub fn common_prefix(&self, bytes_max: usize) -> &[u8] {
        let Some(to) = &self.to else {
            return &[];
        };
        let from = &self.from[..self.from.len().min(bytes_max)];
        let mut length = from.iter().zip(to).take_while(|(a, b)| a == b).count();
        while length < from.len()
            && key_encoding::after_prefix(&from[..=length]).is_none_or(|end| *to <= end)
        {
            length += 1;
        }
        &from[..length]
    }

    /// Returns the inclusive start and exclusive end of the range, with `prefix` prepended.
    pub fn under(&self, prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let to = match &self.to {
            Some(to) => key_encoding::joined(prefix, to),
            None => key_encoding::prefix_end(prefix),
        };
        (key_encoding::joined(prefix, &self.from), to)
    }

    /// Extends the range to include `later`, which must not start before it. Returns false if there is a gap between
    /// them.
    pub fn absorb(&mut self, later: &Self) -> bool {
        let Some(to) = &self.to else {
            return true;
        };
        if later.from > *to {
            return false;
        }
        if later.to.as_ref().is_none_or(|end| end > to) {
            self.to.clone_from(&later.to);
        }
        true
    }

    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.from.len() + self.to.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn of_read(read: &RangeRead) -> Self {
        Self {
            from: read.from.0.clone(),
            to: read.to.as_ref().map(|to| to.0.clone()),
        }
    }

    pub(crate) fn into_read(self, index: Option<IndexNumber>, entries: u32) -> RangeRead {
        RangeRead {
            index,
            from: RowKey(self.from),
            to: self.to.map(RowKey),
            entries,
        }
    }

    fn raise(&mut self, from: Vec<u8>) {
        if from > self.from {
            self.from = from;
        }
    }

    fn lower(&mut self, to: Vec<u8>) {
        if self.to.as_ref().is_none_or(|old| to < *old) {
            self.to = Some(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_prefix_is_shared_by_every_key_in_the_range() {
        let key = |bytes: &[u8]| RowKey(bytes.to_vec());
        for prefix in [&[7, 3][..], &[7, 0xff], &[7, 0xff, 0xff]] {
            let mut range = KeyRange::with_prefix(&key(prefix));
            assert_eq!(range.common_prefix(64), prefix);
            assert_eq!(range.common_prefix(1), [7]);
            range.above(&key(&[prefix, &[9, 9]].concat()));
            assert_eq!(range.common_prefix(64), prefix);
            assert!(range.compare(&[prefix, &[9, 9]].concat()).is_gt());
            assert!(range.compare(&[prefix, &[9, 10]].concat()).is_eq());
            assert!(range.compare(&[8]).is_lt());
        }
        let mut unbounded = KeyRange::default();
        unbounded.at_least(&key(&[7, 3]));
        assert!(unbounded.common_prefix(64).is_empty());
    }
}
