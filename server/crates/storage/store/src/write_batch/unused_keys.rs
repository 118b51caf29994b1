//! Checks that the primary keys of new rows are unused. A bulk insert usually has ascending keys, for which one seek replaces
//! all lookups.

use std::ops::Range;
use std::sync::Arc;

use super::Batch;
use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::key_encoding::{self, Slice};

/// The number of lookups after which a batch seeks the next stored key. A seek costs several lookups.
const LOOKUPS_PER_SEEK: usize = 256;

/// A key range without stored keys, and the number of lookups outside it.
#[derive(Default)]
pub(super) struct UnusedKeys {
    range: Range<Vec<u8>>,
    lookups: usize,
}

impl Batch {
    /// Returns whether a key of the slice is absent from `keys`.
    pub(crate) fn is_unused(&mut self, slice: &Slice, key: &[u8]) -> Result<bool, Error> {
        let Range { start, end } = &self.unused.range;
        if (&start[..]..&end[..]).contains(&key) {
            // A draft must still conflict with a commit of this key.
            if let Some(reads) = &self.reads {
                reads.add_key(Family::Keys, key);
            }
            return Ok(self.written_keys().get(key).is_none_or(Option::is_none));
        }
        self.unused.lookups += 1;
        if self.unused.lookups.is_multiple_of(LOOKUPS_PER_SEEK) && self.over.is_none() {
            let end = key_encoding::prefix_end(slice.prefix());
            let stored = Self::new(Arc::clone(&self.inner)).first(Family::Keys, key..&end[..])?;
            self.unused.range = key.to_vec()..stored.map_or(end, |(next, _)| next);
        }
        Ok(self.get(Family::Keys, key)?.is_none())
    }
}
