//! Returns the space of all deleted rows to a disk that has only its reserve left. Ordinarily, single deletes are left to
//! RocksDB, which compacts as new data arrives. At the reserve no data arrives, so they would free nothing.

use std::sync::PoisonError;

use rocksdb::{LiveFile, WriteBatch, WriteOptions};

use super::garbage::KeySpan;
use crate::db::{Family, Store};
use crate::error::Error;
use crate::write_batch::mark_synced;

/// RocksDB's default of `max_compaction_bytes`, which is 25 times the target file size.
const COMPACTION_BYTES_MAX: u64 = 800 << 20;

/// The number of level-0 files at which no further file is flushed. RocksDB slows writes down at 20, and then stops them.
const LEVEL_0_FILES_MAX: u64 = 16;

impl Store {
    /// Flushes the memtables, and compacts every file that contains deletion markers. Blocks.
    ///
    /// Fails if the disk has no room for the remaining rows of a compaction. A later call can succeed.
    pub fn compact_deletes(&self, is_cancelled: impl Fn() -> bool) -> Result<(), Error> {
        let result = self.compact_all_deletes(&is_cancelled);
        if result.is_err() && !self.is_backlogged(Family::Meta) {
            // After a compaction has run out of space, RocksDB rejects large ones until there is room for the input of
            // the last one that it started. A small compaction lowers that bar.
            let _ = self.compact_span(&KeySpan {
                family: Family::Meta,
                start: vec![0],
                end: vec![u8::MAX],
            });
        }
        result
    }

    fn compact_all_deletes(&self, is_cancelled: &impl Fn() -> bool) -> Result<(), Error> {
        self.check_backlog()?;
        self.run_compactions(|| self.flush())?;
        self.allocate_log()?;
        // A failure in one family must not keep the others from freeing space.
        let results = Family::ALL.map(|family| self.compact_deletes_in(family, is_cancelled));
        results.into_iter().collect()
    }

    /// Writes an empty commit, because RocksDB allocates the space of a new log at its first write. Until then that space
    /// looks free, so the node would leave its reserve after every flush and return to it with the next write.
    fn allocate_log(&self) -> Result<(), Error> {
        let (mut writes, mut options) = (WriteBatch::default(), WriteOptions::default());
        mark_synced(&mut writes);
        options.set_sync(true);
        let (database, gate) = (&self.inner.database, &self.inner.commit_gate);
        let _committing = gate.read().unwrap_or_else(PoisonError::into_inner);
        self.inner
            .track_space(|| database.write_opt(writes, &options))
    }

    /// Fails if the disk is at its reserve and RocksDB has too many level-0 files. A flush would then wait for a compaction
    /// that has no room, and would block its thread and a shutdown until space is freed.
    pub(in crate::db) fn check_backlog(&self) -> Result<(), Error> {
        let is_at_reserve = self
            .disk_space()
            .is_some_and(|space| space.room_bytes() == 0);
        if is_at_reserve
            && Family::ALL
                .into_iter()
                .any(|family| self.is_backlogged(family))
        {
            return Err(Error::Compaction {
                message: "RocksDB is behind with its own compactions".to_owned(),
            });
        }
        Ok(())
    }

    fn is_backlogged(&self, family: Family) -> bool {
        let (database, family) = (&self.inner.database, self.inner.family(family));
        let files = database.property_int_value_cf(family, "rocksdb.num-files-at-level0");
        files.is_ok_and(|files| files >= Some(LEVEL_0_FILES_MAX))
    }

    fn compact_deletes_in(
        &self,
        family: Family,
        is_cancelled: &impl Fn() -> bool,
    ) -> Result<(), Error> {
        let files = self.files_with_deletes(family)?;
        if files.is_empty() {
            return Ok(());
        }
        // A compaction deletes its input only at its end, so its output must fit into the free space.
        let free_bytes = self.disk_space().map_or(u64::MAX, |space| space.free_bytes);
        let limited = self.limit_compactions(family, COMPACTION_BYTES_MAX.min(free_bytes / 2));
        let compact = |file: &LiveFile| -> Result<(), Error> {
            let remaining = self.files_with_deletes(family)?;
            if is_cancelled() || !remaining.iter().any(|other| other.name == file.name) {
                return Ok(());
            }
            self.compact_span(&KeySpan {
                family,
                start: file.start_key.clone().unwrap_or_default(),
                end: file.end_key.clone().unwrap_or_default(),
            })
        };
        let result = limited.and_then(|()| files.iter().try_for_each(compact));
        self.limit_compactions(family, COMPACTION_BYTES_MAX)?;
        result
    }

    fn files_with_deletes(&self, family: Family) -> Result<Vec<LiveFile>, Error> {
        let mut files = self.inner.database.live_files().map_err(Error::Read)?;
        files.retain(|file| file.column_family_name == family.name() && file.num_deletions > 0);
        Ok(files)
    }

    fn limit_compactions(&self, family: Family, bytes: u64) -> Result<(), Error> {
        let (database, family) = (&self.inner.database, self.inner.family(family));
        let bytes = bytes.max(1).to_string();
        database
            .set_options_cf(family, &[("max_compaction_bytes", bytes.as_str())])
            .map_err(Error::from_write)
    }
}
