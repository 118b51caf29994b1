//! Lists and checks the row versions that a write set replaces, before the write set is proposed (I10).

use kalam_model::RowKey;
use kalam_query_runtime::Error;
use kalam_store::{Slice, Snapshot};

use super::{Entry, SliceWrites, WriteSet};

/// A key whose current version the write set depends on.
#[derive(Clone, Debug)]
pub struct KeyDependency {
    pub slice: Slice,
    pub key: RowKey,
}

impl WriteSet {
    /// Returns the keys whose versions the write set depends on.
    pub fn key_dependencies(&self) -> Vec<KeyDependency> {
        let of_slice = |writes: &'_ SliceWrites| {
            let dependency = |entry: &Entry| {
                let key = entry.key.clone().filter(|_| entry.conditional)?;
                Some(KeyDependency {
                    slice: writes.slice.clone(),
                    key,
                })
            };
            writes
                .entries
                .iter()
                .filter_map(dependency)
                .collect::<Vec<_>>()
        };
        self.slices.iter().flat_map(of_slice).collect()
    }

    /// Returns whether every version that the write set depends on is still the live version.
    pub fn is_still_live(&self, snapshot: &Snapshot) -> Result<bool, Error> {
        for writes in &self.slices {
            let entries = writes.entries.iter().filter(|entry| entry.conditional);
            let keys = entries.clone().filter_map(|entry| entry.key.as_ref());
            if let Some(stored) = writes.stored.as_ref().filter(|_| !self.is_folded)
                && !snapshot.has_pending_writes(&writes.slice)
                && let Some((first, last)) = keys.clone().min().zip(keys.max())
                && stored.reader().has_latest_keys(first, last)
            {
                continue;
            }
            let reader = writes.reader(snapshot);
            for entry in entries {
                if let Some(key) = &entry.key
                    && reader.seq_of(key)? != entry.base
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
