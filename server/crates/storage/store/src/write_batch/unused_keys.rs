//! Checks that the primary keys of new rows are unused. A bulk insert usually has ascending keys, for which one seek replaces
//! all lookups.

use std::ops::Range;
use std::sync::Arc;

use super::{Batch, READ_OPTIONS};
use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::key_encoding::{self, Slice};

/// The number of lookups after which a batch seeks the next stored key. A seek costs several lookups.
const LOOKUPS_PER_SEEK: usize = 256;

/// The number of keys in one multi-get, which bounds its memory.
const KEYS_PER_MULTI_GET: usize = 1_024;

/// A key range without stored keys, and the number of lookups outside it.
#[derive(Default)]
pub(super) struct UnusedKeys {
    range: Range<Vec<u8>>,
    lookups: usize,
}

impl Batch {
    /// Returns the positions of those of the ascending `keys` that are in use.
    pub(crate) fn used_keys(&self, keys: &[&[u8]]) -> Result<Vec<usize>, Error> {
        debug_assert!(keys.is_sorted());
        if let Some(snapshot) = &self.over {
            let mut used = Vec::new();
            for (at, key) in keys.iter().enumerate() {
                used.extend(snapshot.read(Family::Keys, key, |_| Ok(at))?);
            }
            return Ok(used);
        }
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else {
            return Ok(Vec::new());
        };
        if let Some(reads) = &self.reads {
            reads.add_sorted_keys(keys);
        }
        let end = key_encoding::joined(last, &[0]);
        let lowest = Self::new(Arc::clone(&self.inner)).first(Family::Keys, *first..&end[..])?;
        let absent = lowest.map_or(keys.len(), |(lowest, _)| {
            keys.partition_point(|key| **key < *lowest)
        });
        let mut is_stored = vec![false; absent];
        let (database, family) = (&self.inner.database, self.inner.family(Family::Keys));
        for chunk in keys[absent..].chunks(KEYS_PER_MULTI_GET) {
            for value in database.batched_multi_get_cf_opt(family, chunk, true, &READ_OPTIONS) {
                is_stored.push(value.map_err(Error::Read)?.is_some());
            }
        }
        let overlay = &self.overlays[Family::Keys as usize];
        let is_used = |&at: &usize| match overlay.entries.get(keys[at]) {
            Some(written) => written.is_some(),
            None => is_stored[at] && overlay.hidden_until(keys[at]).is_none(),
        };
        Ok((0..keys.len()).filter(is_used).collect())
    }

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
