//! Measures and compacts key ranges, partly through C functions that the `rocksdb` crate does not wrap.

use std::ffi::{CStr, c_char};

use rocksdb::{
    AsColumnFamilyRef as _, AsRawPtr as _, BottommostLevelCompaction, CompactOptions, LiveFile,
    properties,
};

use super::garbage::KeySpan;
use crate::db::{Family, Store};
use crate::error::Error;

/// The flags of `rocksdb_approximate_sizes_cf_with_flags`.
const IN_MEMTABLES: u8 = 1;
const IN_FILES: u8 = 2;

/// This many adjacent files below this size are merged.
const SMALL_FILES_MAX: usize = 16;
const SMALL_FILE_BYTES: usize = 2 << 20;

impl Store {
    /// Flushes the memtables if they have keys in the span, and rewrites the files that do. Blocks.
    pub(in crate::db) fn compact_span(&self, span: &KeySpan) -> Result<(), Error> {
        let (database, family) = (&self.inner.database, self.inner.family(span.family));
        let mut options = CompactOptions::default();
        // Otherwise a file could be moved to the last level with its markers.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.run_compactions(|| {
            database.compact_range_cf_opt(family, Some(&span.start), Some(&span.end), &options);
            Ok(())
        })
    }

    /// Runs work that flushes and compacts. Fails if the disk has no room for a flush, and if a compaction has failed,
    /// which the C API does not report.
    pub(in crate::db) fn run_compactions(
        &self,
        work: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let count_errors = || {
            let database = &self.inner.database;
            let errors = database.property_int_value(properties::BACKGROUND_ERRORS);
            errors.map_err(Error::Read)
        };
        let failure = |message: &str| Error::Compaction {
            message: message.to_owned(),
        };
        if !self.has_room_to_flush() {
            return Err(failure("the disk has no room to flush the memtables"));
        }
        let errors = count_errors()?;
        work()?;
        if count_errors()? != errors {
            return Err(failure("see the preceding error from RocksDB"));
        }
        Ok(())
    }

    /// Merges runs of small files. Each flush writes a file for every column family. Where keys only increase, RocksDB
    /// moves those files down without merging them, so frequent flushes would leave ever more files.
    pub(super) fn merge_small_files(&self) -> Result<(), Error> {
        let is_small = |file: &LiveFile| file.size < SMALL_FILE_BYTES;
        let mut all = self.inner.database.live_files().map_err(Error::Read)?;
        all.sort_by(|left, right| {
            (left.level, &left.start_key).cmp(&(right.level, &right.start_key))
        });
        for family in self.families() {
            let files = Vec::from_iter(
                all.iter()
                    .filter(|file| file.level > 0 && file.column_family_name == family.name()),
            );
            let runs = files.chunk_by(|left, right| {
                left.level == right.level && is_small(left) && is_small(right)
            });
            for run in runs.filter(|run| run.len() >= SMALL_FILES_MAX) {
                let span = KeySpan {
                    family,
                    start: run[0].start_key.clone().unwrap_or_default(),
                    end: run[run.len() - 1].end_key.clone().unwrap_or_default(),
                };
                // Small files can lie above large ones, which are not worth rewriting.
                if self.file_bytes_in(&span)? <= (run.len() * SMALL_FILE_BYTES) as u64 {
                    self.compact_span(&span)?;
                }
            }
        }
        Ok(())
    }

    /// Cancels the running manual compactions, and makes new ones return immediately until `work` has finished.
    pub(super) fn without_manual_compactions(&self, work: impl FnOnce()) {
        let database = &self.inner.database;
        // SAFETY: the database is open.
        unsafe { librocksdb_sys::rocksdb_disable_manual_compaction(database.as_raw_ptr()) };
        work();
        // SAFETY: the database is open, and this call is paired with the one above.
        unsafe { librocksdb_sys::rocksdb_enable_manual_compaction(database.as_raw_ptr()) };
    }

    /// Returns the size of the SST files, except those of the Raft log.
    pub(super) fn data_file_bytes(&self) -> Result<u64, Error> {
        let mut total = 0;
        for family in Family::ALL {
            let bytes = self
                .inner
                .database
                .property_int_value_cf(self.inner.family(family), properties::LIVE_SST_FILES_SIZE);
            total += bytes.map_err(Error::Read)?.unwrap_or(0);
        }
        Ok(total)
    }

    /// Estimates the size of a span in SST files, including deleted data.
    pub(in crate::db) fn file_bytes_in(&self, span: &KeySpan) -> Result<u64, Error> {
        self.approximate_size(span, IN_FILES)
    }

    /// Works like [`file_bytes_in`](Self::file_bytes_in), but adds the memtables, whose contents are also in the
    /// write-ahead log.
    pub(super) fn stored_bytes_in(&self, span: &KeySpan) -> Result<u64, Error> {
        self.approximate_size(span, IN_FILES | IN_MEMTABLES)
    }

    fn approximate_size(&self, span: &KeySpan, flags: u8) -> Result<u64, Error> {
        let (starts, start_lengths) = ([span.start.as_ptr().cast::<c_char>()], [span.start.len()]);
        let (ends, end_lengths) = ([span.end.as_ptr().cast::<c_char>()], [span.end.len()]);
        let mut bytes = 0_u64;
        let mut error: *mut c_char = std::ptr::null_mut();
        // SAFETY: the database is open, and each array has one element that outlives the call. RocksDB allocates the
        // error message, which is copied and then freed once.
        unsafe {
            librocksdb_sys::rocksdb_approximate_sizes_cf_with_flags(
                self.inner.database.as_raw_ptr(),
                self.inner.family(span.family).inner(),
                1,
                starts.as_ptr(),
                start_lengths.as_ptr(),
                ends.as_ptr(),
                end_lengths.as_ptr(),
                flags,
                &raw mut bytes,
                &raw mut error,
            );
            if error.is_null() {
                return Ok(bytes);
            }
            let message = CStr::from_ptr(error).to_string_lossy().into_owned();
            librocksdb_sys::rocksdb_free(error.cast());
            Err(Error::Compaction { message })
        }
    }
}
