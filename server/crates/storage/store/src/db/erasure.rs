//! Removes deleted values from the database's files. A delete only writes a marker: the value stays in the write-ahead
//! log and in SST files, and the MANIFEST lists the first and last key of every SST file that it has known.

pub(crate) mod stale_ranges;
mod user_ranges;

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char};
use std::sync::PoisonError;

use kalam_model::{Slot, Timestamp, UserId};
use rocksdb::AsRawPtr as _;

use super::reclaim::garbage::KeySpan;
use super::{Family, MANIFEST_BYTES_MAX, Store};
use crate::error::Error;
use crate::key_encoding;
use crate::system_records::{COUNTERS, ERASURE_COUNTER, SEGMENTS};
use crate::write_batch::{Batch, Sync};

/// RocksDB's default of `max_manifest_space_amp_pct`.
const MANIFEST_GROWTH_PERCENT: usize = 500;

/// Ranges with less data between them are compacted together, because they probably share a file.
const GAP_BYTES_MAX: u64 = 16 << 20;

impl Store {
    /// Rewrites every file that can hold deleted data of the `users`, or of the slices in `slots`. Records that accounts
    /// purged up to `purged_until` are erased. Values that a snapshot can still read are kept. Blocks.
    pub fn erase_deleted(
        &self,
        users: &BTreeSet<UserId>,
        slots: &BTreeSet<Slot>,
        purged_until: Timestamp,
    ) -> Result<(), Error> {
        self.check_backlog()?;
        let (stale, oldest) = {
            // A commit adds its stale ranges before it passes the gate.
            let gate = self.inner.commit_gate.write();
            let _paused = gate.unwrap_or_else(PoisonError::into_inner);
            let sequence = self.oldest_snapshot()?.unwrap_or(self.sequence());
            (self.inner.stale_ranges.current(), sequence)
        };
        // Deletes the write-ahead log.
        self.run_compactions(|| self.flush())?;

        let own = self.own_ranges_of(users)?;
        let mut spans = self.shared_ranges_of(users)?;
        spans.extend(ranges_of_slots(slots));
        if !own.is_empty() || !spans.is_empty() {
            self.inner.row_cache.clear();
            self.inner.search_cache.clear();
        }
        spans.extend(stale.values().map(|(span, _)| span.clone()));
        // The users' own ranges are not merged. RocksDB skips those that an earlier compaction has emptied. A merged range has
        // other users' writes, so it would cause a flush, whose file overlaps every other file of the family.
        for span in self.merge_neighbours(spans)?.iter().chain(&own) {
            self.compact_span(span)?;
        }
        self.inner.stale_ranges.remove(&stale, oldest);

        let mut batch = self.batch();
        COUNTERS.put(&mut batch, ERASURE_COUNTER, &purged_until.unix_ms());
        self.commit_and_replace_logs(batch)
    }

    /// Makes the next erasure rewrite all system records, including those that have only names.
    pub fn mark_all_records_stale(&self) {
        (self.inner.stale_ranges).add_all(self.families(), self.sequence());
    }

    /// Commits a batch that is not empty, and replaces the write-ahead log and the MANIFEST with new files.
    pub(super) fn commit_and_replace_logs(&self, batch: Batch) -> Result<(), Error> {
        // With the size limit at its minimum, the next flush starts a new MANIFEST, which lists only the current files.
        self.limit_manifest(1, 0)?;
        let flushed = batch.commit(Sync::Yes).and_then(|()| self.flush());
        self.limit_manifest(MANIFEST_BYTES_MAX, MANIFEST_GROWTH_PERCENT)?;
        flushed
    }

    fn merge_neighbours(&self, mut spans: Vec<KeySpan>) -> Result<Vec<KeySpan>, Error> {
        spans.sort();
        let mut merged = Vec::<KeySpan>::new();
        for span in spans {
            if let Some(last) = merged.last_mut().filter(|last| last.family == span.family)
                && (span.start <= last.end
                    || self.file_bytes_in(&KeySpan::new(span.family, &last.end, &span.start))?
                        < GAP_BYTES_MAX)
            {
                last.extend_to(&span);
            } else {
                merged.push(span);
            }
        }
        Ok(merged)
    }

    /// Calls `SetDBOptions`, which the `rocksdb` crate does not wrap.
    fn limit_manifest(&self, bytes: usize, growth_percent: usize) -> Result<(), Error> {
        let names = [c"max_manifest_file_size", c"max_manifest_space_amp_pct"].map(CStr::as_ptr);
        let numbers = [bytes, growth_percent]
            .map(|number| CString::new(number.to_string()).expect("digits contain no NUL"));
        let values = numbers.each_ref().map(|number| number.as_ptr());
        let mut error: *mut c_char = std::ptr::null_mut();
        // SAFETY: the database is open, and both arrays hold two C strings that outlive the call. RocksDB allocates the
        // error message, which is copied and then freed once.
        unsafe {
            let database = self.inner.database.as_raw_ptr();
            librocksdb_sys::rocksdb_set_db_options(
                database,
                2,
                names.as_ptr(),
                values.as_ptr(),
                &raw mut error,
            );
            if error.is_null() {
                return Ok(());
            }
            let message = CStr::from_ptr(error).to_string_lossy().into_owned();
            librocksdb_sys::rocksdb_free(error.cast());
            Err(Error::Options { message })
        }
    }
}

fn ranges_of_slots(slots: &BTreeSet<Slot>) -> impl Iterator<Item = KeySpan> {
    const PREFIXES: [(Family, &[u8]); 5] = [
        (Family::Rows, &[]),
        (Family::Keys, &[]),
        (Family::Tombstones, &[]),
        (Family::Stream, &[]),
        (Family::Meta, &[SEGMENTS.tag()]),
    ];
    slots.iter().flat_map(|slot| {
        PREFIXES.map(|(family, prefix)| {
            let range = key_encoding::slot_range(prefix, &(slot.0..slot.0 + 1));
            KeySpan::new(family, &range.start, &range.end)
        })
    })
}

#[cfg(test)]
mod tests;
