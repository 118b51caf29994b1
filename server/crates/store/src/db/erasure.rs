//! Removes deleted values from the database's files. A delete only writes a marker: the value stays in the write-ahead
//! log and in SST files, and the MANIFEST lists the first and last key of every SST file that it has known.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char};

use kalam_model::{Slot, Timestamp};
use rocksdb::{AsRawPtr as _, BottommostLevelCompaction, CompactOptions};

use super::{Family, MANIFEST_BYTES_MAX, Store};
use crate::error::Error;
use crate::key_encoding;
use crate::system_records::{COUNTERS, ERASURE_COUNTER};
use crate::write_batch::{Batch, Sync};

/// RocksDB's default of `max_manifest_space_amp_pct`.
const MANIFEST_GROWTH_PERCENT: usize = 500;

impl Store {
    /// Rewrites every file that can hold deleted data of the users in `slots`, and records that accounts purged up to
    /// `purged_until` are erased. Values that a snapshot can still read are kept. Blocks.
    pub fn erase_deleted(
        &self,
        slots: &BTreeSet<Slot>,
        purged_until: Timestamp,
    ) -> Result<(), Error> {
        self.inner.record_cache.clear();
        self.inner.row_cache.clear();
        self.inner.search_cache.clear();
        self.check_backlog()?;
        self.run_compactions(|| self.rewrite_files(slots))?;

        let mut batch = self.batch();
        COUNTERS.put(&mut batch, ERASURE_COUNTER, &purged_until.unix_ms());
        self.commit_and_replace_logs(batch)
    }

    /// Commits a batch that is not empty, and replaces the write-ahead log and the MANIFEST with new files.
    pub(super) fn commit_and_replace_logs(&self, batch: Batch) -> Result<(), Error> {
        // With the size limit at its minimum, the next flush starts a new MANIFEST, which lists only the current files.
        self.limit_manifest(1, 0)?;
        let flushed = batch.commit(Sync::Yes).and_then(|()| self.flush());
        self.limit_manifest(MANIFEST_BYTES_MAX, MANIFEST_GROWTH_PERCENT)?;
        flushed
    }

    fn rewrite_files(&self, slots: &BTreeSet<Slot>) -> Result<(), Error> {
        // Deletes the write-ahead log.
        self.flush()?;
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let compact = |family, start: Option<&[u8]>, end: Option<&[u8]>| {
            let (database, family) = (&self.inner.database, self.inner.family(family));
            database.compact_range_cf_opt(family, start, end, &options);
        };
        for run in Vec::from_iter(slots).chunk_by(|slot, next| slot.0 + 1 == next.0) {
            let range = key_encoding::slot_range(&[], &(run[0].0..run[run.len() - 1].0 + 1));
            for family in [
                Family::Rows,
                Family::Keys,
                Family::Tombstones,
                Family::Stream,
            ] {
                compact(family, Some(&range.start), Some(&range.end));
            }
        }
        // These two column families are not ordered by user.
        compact(Family::Requests, None, None);
        compact(Family::Meta, None, None);
        // Installing a Raft snapshot deletes log entries.
        if self.families().any(|family| family == Family::Raft) {
            compact(Family::Raft, None, None);
        }
        Ok(())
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
