//! Opens RocksDB, and defines its column families.

mod checkpoint;
pub(crate) mod commit_capture;
mod disk_space;
pub(crate) mod erasure;
mod power_loss;
mod private_store;
pub(crate) mod reclaim;
mod rocksdb_options;
mod verify_files;
mod visibility;

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use futures::channel::oneshot;
use kalam_model::SeqId;
use kalam_segment::{FileOptions, StorageRegistry};
use rocksdb::{
    Cache, ColumnFamily, DBWithThreadMode, Env, FlushOptions, Options, SingleThreaded, properties,
};
use serde::{Deserialize, Serialize};

pub use self::checkpoint::{Checkpoint, CheckpointFile};
use self::commit_capture::CaptureBuffer;
pub use self::commit_capture::{CapturedCommits, CommitCapture};
pub use self::disk_space::DiskSpace;
use self::erasure::stale_ranges::StaleRanges;
pub use self::private_store::PrivateStore;
pub use self::reclaim::Reclaimer;
use self::reclaim::garbage::Garbage;
use self::rocksdb_options::{
    MANIFEST_BYTES_MAX, cache, database_options, families, has_raft_family,
};
pub use self::verify_files::SstFiles;
use crate::cluster_records::Identity;
use crate::error::Error;
use crate::key_encoding::Slice;
use crate::read_log::ReadLog;
use crate::record_cache::RecordCache;
use crate::row_cache::{RowCache, RowCacheStatistics};
use crate::search_cache::SearchCache;
use crate::system_records::{self, AtRisk};
use crate::wal::inspect as inspect_wal;
use crate::wal::preallocation::Preallocation;
use crate::wal::sync_marker::SyncMarker;
use crate::worker::Workers;
use crate::write_batch::{Batch, Sync};

/// The RocksDB handle. Column families are created once at startup, so looking one up needs no lock.
pub(crate) type Database = DBWithThreadMode<SingleThreaded>;

/// The newest version of the storage format. It is increased whenever an older server could misread the data.
pub(crate) const FORMAT_VERSION: u32 = 24;

/// A RocksDB column family. Each holds one kind of record for all tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Family {
    /// Live rows in commit order.
    Rows,
    /// Primary key entries, which map a key to its row's sequence number, and secondary index entries.
    Keys,
    /// Tombstones of deleted rows.
    Tombstones,
    /// Rows of STREAM tables in time buckets.
    Stream,
    /// Stored responses of idempotent requests.
    Requests,
    /// Catalog, users, settings and counters.
    Meta,
    /// The Raft log and its state. Only cluster members have this family.
    Raft,
}

impl Family {
    /// The number of families, including [`Raft`](Self::Raft).
    pub(crate) const COUNT: usize = Self::ALL.len() + 1;

    /// The families that every database has.
    pub const ALL: [Self; 6] = [
        Self::Rows,
        Self::Keys,
        Self::Tombstones,
        Self::Stream,
        Self::Requests,
        Self::Meta,
    ];

    /// Returns the families of a database with or without a Raft log.
    pub(crate) fn all(has_raft: bool) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain(has_raft.then_some(Self::Raft))
    }

    /// Returns the family's name on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::Keys => "keys",
            Self::Tombstones => "tombstones",
            Self::Stream => "stream",
            Self::Requests => "requests",
            Self::Meta => "meta",
            Self::Raft => "raft",
        }
    }
}

/// Memory and file limits for RocksDB. The defaults suit a small server, and caches grow only as they are used.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// The size of the cache for the data, filter and index blocks of SST files.
    pub block_cache_bytes: usize,
    /// The size of the cache for rows that were fetched through a key or an index.
    pub row_cache_bytes: usize,
    /// The size of the cache for the entries of vector indexes.
    pub vector_cache_bytes: usize,
    /// The total size of the memtables of all column families.
    pub write_buffer_bytes: usize,
    /// The maximum size of the write-ahead log, which a restart may have to replay.
    pub wal_bytes_max: u64,
    pub open_files_max: i32,
    /// The number of threads for RocksDB's flushes and compactions.
    pub background_jobs: i32,
    /// Whether to create the column family for a Raft log. An existing one is always opened.
    pub has_raft_log: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 << 20,
            row_cache_bytes: 256 << 20,
            vector_cache_bytes: 256 << 20,
            write_buffer_bytes: 32 << 20,
            wal_bytes_max: 64 << 20,
            open_files_max: 512,
            background_jobs: 2,
            has_raft_log: false,
        }
    }
}

/// The memory and disk usage of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatistics {
    pub memtable_bytes: u64,
    pub block_cache_bytes: u64,
    pub row_cache: RowCacheStatistics,
    pub vector_cache_bytes: u64,
    pub table_reader_bytes: u64,
    pub file_bytes: u64,
    pub live_file_bytes: u64,
    pub pending_compaction_bytes: u64,
    /// The row count. It and the following three counts are RocksDB's estimates.
    pub rows: u64,
    pub keys: u64,
    pub tombstones: u64,
    pub stream_rows: u64,
    /// The number of open snapshots.
    pub snapshots: u64,
    /// The number of deletion markers that scans have skipped since startup. Long scans count only their first steps.
    pub skipped_deletes: u64,
}

/// A callback that receives each key and value of a scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error> + 'a;

/// A key and its value.
pub type Entry = (Vec<u8>, Vec<u8>);

/// A source of keys and values: a [`Batch`] or a [`Snapshot`].
pub trait Reader {
    /// Returns false if the database has never belonged to a cluster, which saves looking up its Raft groups.
    fn may_be_split(&self) -> bool {
        true
    }

    /// Returns the log in which a transaction records its reads of rows.
    fn read_log(&self) -> Option<&ReadLog>;

    /// Returns the value of a key.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// Passes the value of a key to `read`, without copying it if possible.
    fn read<T>(
        &self,
        family: Family,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.get(family, key)?.map(|value| read(&value)).transpose()
    }

    /// Visits the keys in a range in ascending order until the visitor breaks.
    fn scan(&self, family: Family, range: Range<&[u8]>, visit: &mut Visit<'_>)
    -> Result<(), Error>;

    /// Returns the first key in a range with its value.
    fn first(&self, family: Family, range: Range<&[u8]>) -> Result<Option<Entry>, Error> {
        let mut found = None;
        self.scan(family, range, &mut |key, value| {
            found = Some((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }
}

/// An open database. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    inner: Arc<StoreState>,
    /// `None` unless the database has a Raft log, or the handle belongs to a [`PrivateStore`].
    visibility: Option<Arc<RwLock<visibility::Visibility>>>,
}

/// The state that a store shares with its batches and snapshots.
pub(crate) struct StoreState {
    pub(crate) database: Database,
    pub(crate) has_raft_log: bool,
    cache: Cache,
    pub(crate) record_cache: RecordCache,
    pub(crate) row_cache: RowCache,
    pub(crate) search_cache: SearchCache,
    pub(crate) garbage: Garbage,
    pub(crate) stale_ranges: StaleRanges,
    /// The `SYNCED` file. `None` if the database is in memory or read-only.
    synced: Option<SyncMarker>,
    /// `None` in the same cases.
    pub(crate) preallocation: Option<Preallocation>,
    files: OnceLock<StorageRegistry>,
    /// The configured disk reserve. Without it, the reserve depends on the size of the file system.
    reserve_bytes: OnceLock<u64>,
    /// The error of the last write, if it failed because the disk is full.
    out_of_space: Mutex<Option<rocksdb::Error>>,
    /// Every commit holds it for reading. A checkpoint holds it for writing while it lists the files.
    pub(crate) commit_gate: RwLock<()>,
    has_checkpoint: AtomicBool,
    capture: CaptureBuffer,
    workers: Workers,
    /// Dropped after the database, which ends the futures of [`Store::closed`].
    close_waiters: Mutex<Vec<oneshot::Sender<()>>>,
}

impl StoreState {
    pub(crate) fn files(&self) -> Result<&StorageRegistry, Error> {
        self.files.get().ok_or(Error::NoFiles)
    }

    pub(crate) fn record_synced(&self, sequence: u64) {
        if let Some(synced) = &self.synced {
            synced.raise(sequence);
        }
    }

    pub(crate) fn family(&self, family: Family) -> &ColumnFamily {
        self.database
            .cf_handle(family.name())
            .expect("every family was opened with the database")
    }
}

impl Store {
    /// Opens the database in `dir`, creating the directory if it is missing.
    ///
    /// # Errors
    ///
    /// [`Error::CorruptLog`], [`Error::ShortLog`] or [`Error::MissingLog`] if acknowledged commits can no longer be
    /// read. [`recover`](Self::recover) opens the database without them.
    pub fn open(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        check_files(dir)?;
        power_loss::repair_manifest(dir, options)?;
        if let Some(hole) = power_loss::check_log(dir, options)? {
            power_loss::end_log(dir, &hole)?;
        }
        Self::open_in(dir, options, &database_options(options))
    }

    /// Opens the database in `dir`, replaying its write-ahead log up to the first corruption. Later commits are lost,
    /// and the log is removed. If a log file is missing, the whole log is discarded.
    pub fn recover(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        let mut settings = database_options(options);
        let opened = check_files(dir)
            .and_then(|()| power_loss::prepare_recovery(dir, options))
            .and_then(|()| Self::open_in(dir, options, &settings));
        let store = match opened {
            Err(Error::MissingLog { .. }) => {
                // RocksDB would otherwise continue with the next log file and ignore the gap.
                inspect_wal::remove(dir).map_err(|source| directory_error(dir, source))?;
                settings.set_track_and_verify_wals_in_manifest(false);
                Self::open_in(dir, options, &settings)?
            }
            opened => opened?,
        };
        let mut batch = store.batch();
        system_records::AT_RISK.put(&mut batch, &system_records::EmptyKey, &AtRisk::Everything);
        batch.commit(Sync::Yes)?;
        Ok(store)
    }

    /// Returns whether the database in `dir` may belong to a cluster member. The database may be damaged, and is not
    /// changed.
    #[must_use]
    pub fn may_belong_to_member(dir: &Path, options: &StoreOptions) -> bool {
        let read_identity = |store: Self| Identity::read(&store.snapshot());
        has_raft_family(&database_options(options), dir)
            && !matches!(
                Self::open_read_only(dir, options).and_then(read_identity),
                Ok(None)
            )
    }

    /// Opens the database in `dir` without locking or changing it.
    pub fn open_read_only(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        let (settings, cache) = (database_options(options), cache(options));
        let database = Database::open_cf_descriptors_read_only(
            &settings,
            dir,
            families(options, &cache, has_raft_family(&settings, dir)),
            false,
        )
        .map_err(|source| open_error(dir, source))?;
        Ok(Self::new(database, cache, None, options))
    }

    fn new(
        database: Database,
        cache: Cache,
        synced: Option<SyncMarker>,
        options: &StoreOptions,
    ) -> Self {
        let has_raft_log = database.cf_handle(Family::Raft.name()).is_some();
        Self {
            visibility: has_raft_log.then(Arc::default),
            inner: Arc::new(StoreState {
                preallocation: synced.as_ref().map(|_| Preallocation::new(database.path())),
                database,
                has_raft_log,
                cache,
                record_cache: RecordCache::new(),
                row_cache: RowCache::new(options.row_cache_bytes),
                search_cache: SearchCache::new(options.vector_cache_bytes),
                garbage: Garbage::default(),
                stale_ranges: StaleRanges::default(),
                synced,
                files: OnceLock::new(),
                reserve_bytes: OnceLock::new(),
                out_of_space: Mutex::default(),
                commit_gate: RwLock::new(()),
                has_checkpoint: AtomicBool::new(false),
                capture: CaptureBuffer::default(),
                workers: Workers::default(),
                close_waiters: Mutex::default(),
            }),
        }
    }

    /// Configures the storages that hold segments. Only the first call has an effect.
    #[must_use]
    pub fn with_files(self, options: FileOptions) -> Self {
        self.inner
            .files
            .get_or_init(|| StorageRegistry::new(options));
        self
    }

    pub fn files(&self) -> Result<&StorageRegistry, Error> {
        self.inner.files()
    }

    /// Returns the background workers of the node that has opened this database.
    #[must_use]
    pub fn workers(&self) -> &Workers {
        &self.inner.workers
    }

    /// Returns a future that ends when every handle, batch and snapshot is gone, and the directory is unlocked.
    pub fn closed(&self) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = oneshot::channel();
        let waiters = self.inner.close_waiters.lock();
        waiters.unwrap_or_else(PoisonError::into_inner).push(sender);
        async { receiver.await.unwrap_or_default() }
    }

    /// Returns the database directory, or `None` for an in-memory database.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        let StoreState {
            database, synced, ..
        } = &*self.inner;
        synced.as_ref().map(|_| database.path())
    }

    /// Opens an in-memory database for tests.
    pub fn open_in_memory() -> Result<Self, Error> {
        Self::open_in_memory_with(&StoreOptions::default())
    }

    /// Opens an in-memory database with the given options.
    pub fn open_in_memory_with(options: &StoreOptions) -> Result<Self, Error> {
        let dir = Path::new("/kalam");
        let env = Env::mem_env().map_err(|source| Error::Open {
            path: dir.to_owned(),
            source,
        })?;
        let mut settings = database_options(options);
        settings.set_env(&env);
        let (database, cache) = open_database(dir, options, &settings)?;
        let store = Self::new(database, cache, None, options).with_files(FileOptions::default());
        store.check_format(dir)?;
        Ok(store)
    }

    fn open_in(dir: &Path, options: &StoreOptions, settings: &Options) -> Result<Self, Error> {
        let (database, cache) = open_database(dir, options, settings)?;
        checkpoint::remove_leftover(dir)?;
        let synced = SyncMarker::begin(dir, database.latest_sequence_number())
            .map_err(|source| directory_error(dir, source))?;
        let store = Self::new(database, cache, Some(synced), options);
        store.check_format(dir)?;
        Ok(store)
    }

    fn check_format(&self, dir: &Path) -> Result<(), Error> {
        match system_records::format_version(&self.snapshot())? {
            Some(version) if version > FORMAT_VERSION => Err(Error::NewerVersion {
                path: dir.to_owned(),
            }),
            Some(_) => {
                self.mark_all_records_stale();
                Ok(())
            }
            None => self.raise_format(),
        }
    }

    /// Gives the database the format of this release, so that older servers reject it (I11). Call it before the first write to
    /// a database that an older server may have written.
    pub fn raise_format(&self) -> Result<(), Error> {
        let mut batch = self.batch();
        if system_records::format_version(&batch)? == Some(FORMAT_VERSION) {
            return Ok(());
        }
        system_records::put_format_version(&mut batch, FORMAT_VERSION);
        batch.commit(Sync::Yes)
    }

    /// Returns an empty batch. A batch reads the latest state of the database, so only the store's single writer may
    /// use one, or code that has exclusive use of the keys it writes.
    #[must_use]
    pub fn batch(&self) -> Batch {
        Batch::new(Arc::clone(&self.inner))
    }

    fn families(&self) -> impl Iterator<Item = Family> {
        Family::all(self.inner.has_raft_log)
    }

    /// Reclaims the disk space of deleted Raft log entries, which also erases their contents. Blocks.
    pub(crate) fn compact_raft_log(&self, range: Range<&[u8]>) {
        let family = self.inner.family(Family::Raft);
        self.inner
            .database
            .compact_range_cf(family, Some(range.start), Some(range.end));
    }

    /// Makes every commit so far durable.
    pub fn sync_wal(&self) -> Result<(), Error> {
        let database = &self.inner.database;
        let reached = database.latest_sequence_number();
        // RocksDB can recover from a failed write to its log, but not if that log is synced afterwards.
        self.inner.check_has_space()?;
        self.inner.track_space(|| database.flush_wal(true))?;
        self.inner.record_synced(reached);
        Ok(())
    }

    /// Flushes the memtables to SST files, so that the next start has no log to replay.
    pub fn flush(&self) -> Result<(), Error> {
        let families = Vec::from_iter(self.families().map(|family| self.inner.family(family)));
        let mut options = FlushOptions::new();
        options.set_wait(true);
        self.inner
            .database
            .flush_cfs_opt(&families, &options)
            .map_err(Error::from_write)
    }

    /// Reclaims the disk space that a slice's rows used before they were flushed to the cold tier. Blocks.
    pub fn compact_rows(&self, slice: &Slice, until: SeqId) {
        let (family, end) = (self.inner.family(Family::Rows), slice.seq_key(until));
        self.inner
            .database
            .compact_range_cf(family, Some(slice.prefix()), Some(end));
    }

    /// Returns RocksDB's sequence number of the latest commit.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.inner.database.latest_sequence_number()
    }

    /// Returns whether a commit would wait for RocksDB's flushes or compactions.
    #[must_use]
    pub fn is_stalling_writes(&self) -> bool {
        [
            properties::IS_WRITE_STOPPED,
            properties::ACTUAL_DELAYED_WRITE_RATE,
        ]
        .into_iter()
        .any(|name| self.inner.database.property_int_value(name) != Ok(Some(0)))
    }

    /// Returns whether a snapshot older than this RocksDB sequence number is still open.
    pub fn has_snapshot_before(&self, sequence: u64) -> Result<bool, Error> {
        Ok(self
            .oldest_snapshot()?
            .is_some_and(|oldest| oldest < sequence))
    }

    /// Returns RocksDB's sequence number of the oldest open snapshot.
    fn oldest_snapshot(&self) -> Result<Option<u64>, Error> {
        let database = &self.inner.database;
        let oldest = database.property_int_value("rocksdb.oldest-snapshot-sequence");
        Ok(oldest.map_err(Error::Read)?.filter(|oldest| *oldest > 0))
    }

    #[must_use]
    pub fn statistics(&self) -> StoreStatistics {
        let of = |family: Family, property: &rocksdb::properties::PropName| {
            let value = self
                .inner
                .database
                .property_int_value_cf(self.inner.family(family), property);
            value.ok().flatten().unwrap_or(0)
        };
        let sum = |property| self.families().map(|family| of(family, property)).sum();
        StoreStatistics {
            memtable_bytes: sum(properties::CUR_SIZE_ALL_MEM_TABLES),
            block_cache_bytes: self.inner.cache.get_usage() as u64,
            row_cache: self.inner.row_cache.statistics(),
            vector_cache_bytes: self.inner.search_cache.bytes(),
            table_reader_bytes: sum(properties::ESTIMATE_TABLE_READERS_MEM),
            file_bytes: sum(properties::TOTAL_SST_FILES_SIZE),
            live_file_bytes: sum(properties::LIVE_SST_FILES_SIZE),
            pending_compaction_bytes: sum(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            rows: of(Family::Rows, properties::ESTIMATE_NUM_KEYS),
            keys: of(Family::Keys, properties::ESTIMATE_NUM_KEYS),
            tombstones: of(Family::Tombstones, properties::ESTIMATE_NUM_KEYS),
            stream_rows: of(Family::Stream, properties::ESTIMATE_NUM_KEYS),
            snapshots: of(Family::Meta, properties::NUM_SNAPSHOTS),
            skipped_deletes: self.inner.garbage.skipped_markers(),
        }
    }
}

fn open_database(
    dir: &Path,
    options: &StoreOptions,
    settings: &Options,
) -> Result<(Database, Cache), Error> {
    let cache = cache(options);
    let has_raft = options.has_raft_log || has_raft_family(settings, dir);
    let database =
        Database::open_cf_descriptors(settings, dir, families(options, &cache, has_raft))
            .map_err(|source| open_error(dir, source))?;
    Ok((database, cache))
}

/// The contents of the file `CURRENT` until the first start has created a log.
const FIRST_MANIFEST: &[u8] = b"MANIFEST-000001\n";

/// Creates the directory if it is missing, and rejects one that has lost files before RocksDB can do more damage.
/// Without `CURRENT`, RocksDB treats the directory as empty and clears it. It also treats a missing log as an empty
/// one.
fn check_files(dir: &Path) -> Result<(), Error> {
    let to_error = |source| directory_error(dir, source);
    std::fs::create_dir_all(dir).map_err(to_error)?;
    let (mut has_logs, mut has_tables) = (false, false);
    for entry in std::fs::read_dir(dir).map_err(to_error)? {
        let path = entry.map_err(to_error)?.path();
        has_logs |= path.extension().is_some_and(|end| end == "log");
        has_tables |= path.extension().is_some_and(|end| end == "sst");
    }
    let path = dir.to_owned();
    match std::fs::read(dir.join("CURRENT")) {
        Ok(manifest) if !has_logs && manifest != FIRST_MANIFEST => Err(Error::MissingLog { path }),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(to_error(error)),
        // The first start creates `CURRENT` before any log or SST file.
        Err(_) if has_logs || has_tables => Err(Error::Incomplete { path }),
        _ => Ok(()),
    }
}

pub(crate) fn directory_error(dir: &Path, source: io::Error) -> Error {
    Error::Directory {
        path: dir.to_owned(),
        source,
    }
}

/// Classifies an error from opening. RocksDB reports a held lock, unknown column families and missing logs only in its
/// message text.
fn open_error(dir: &Path, source: rocksdb::Error) -> Error {
    let path = dir.to_owned();
    let text = source.as_ref();
    // The lock is held by another process, or by this one.
    if text.contains("/LOCK: Resource temporarily unavailable")
        || text.contains("lock hold by current process")
    {
        Error::InUse { path }
    } else if text.contains("Column families not opened") {
        Error::NewerVersion { path }
    } else if text.contains("Missing WAL") || text.contains("Size mismatch: WAL") {
        Error::MissingLog { path }
    } else {
        Error::Open { path, source }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod wal_tests;
