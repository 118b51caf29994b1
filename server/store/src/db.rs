//! The only place where RocksDB is set up: column families and their options.

mod erasure;

use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kalam_model::SeqId;
use kalam_segment::{FileOptions, Files};
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DBCompressionType,
    DBWithThreadMode, Env, FlushOptions, InfoLogger, LogLevel, Options, SingleThreaded, properties,
};

use crate::batch::{Batch, Sync};
use crate::error::Error;
use crate::key::Slice;
use crate::meta::{self, AtRisk};
use crate::snapshot::Snapshot;
use crate::sync_marker::SyncedMark;
use crate::wal::{self, Damage};

/// Column families are made once, at the start: no lock is needed to find one.
pub(crate) type Database = DBWithThreadMode<SingleThreaded>;

/// The newest version of the storage format. Rises when an older server could misread the data.
pub(crate) const FORMAT_VERSION: u32 = 5;

/// A directory with policies, topics, API keys or OIDC accounts has this version until it stores a record of version 5.
pub(crate) const FORMAT_WITH_POLICIES: u32 = 4;

/// A folder with indexes has this version until it gets its first policy, topic, API key or account of an OIDC provider.
pub(crate) const FORMAT_WITH_INDEXES: u32 = 3;

/// A folder with segments or storages has this version until it gets its first index.
pub(crate) const FORMAT_WITHOUT_INDEXES: u32 = 2;

/// A folder has this version, and older servers open it, until it gets its first segment, storage or index.
const FORMAT_WITHOUT_SEGMENTS: u32 = 1;

/// A column family: one kind of record of all tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Live rows in commit order.
    Rows,
    /// Where the row of a primary key is, and the entries of indexes.
    Keys,
    /// What was deleted.
    Tombstones,
    /// Rows of STREAM tables in time buckets.
    Stream,
    /// Answers of repeatable requests.
    Requests,
    /// Catalog, users, settings and counters.
    Meta,
}

impl Family {
    pub const ALL: [Self; 6] = [
        Self::Rows,
        Self::Keys,
        Self::Tombstones,
        Self::Stream,
        Self::Requests,
        Self::Meta,
    ];

    /// The name on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::Keys => "keys",
            Self::Tombstones => "tombstones",
            Self::Stream => "stream",
            Self::Requests => "requests",
            Self::Meta => "meta",
        }
    }
}

/// Memory and file limits. The default suits a small server: caches fill only with use.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions {
    /// Blocks, filters and indexes of files.
    pub block_cache_bytes: usize,
    /// Rows that are not in files yet, of all families together.
    pub write_buffer_bytes: usize,
    /// Log that a start may have to replay.
    pub wal_bytes_max: u64,
    pub open_files_max: i32,
    /// Threads that flush and compact.
    pub background_jobs: i32,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 256 << 20,
            write_buffer_bytes: 32 << 20,
            wal_bytes_max: 64 << 20,
            open_files_max: 512,
            background_jobs: 2,
        }
    }
}

/// What storage occupies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStatistics {
    pub memtable_bytes: u64,
    pub block_cache_bytes: u64,
    pub table_reader_bytes: u64,
    pub file_bytes: u64,
    pub live_file_bytes: u64,
    pub pending_compaction_bytes: u64,
    /// Estimates.
    pub rows: u64,
    pub keys: u64,
    pub tombstones: u64,
    pub stream_rows: u64,
    /// Snapshots that are held.
    pub snapshots: u64,
}

/// Lets the cache's table grow with its entries, which are of all sizes.
const ENTRY_BYTES_UNKNOWN: usize = 0;

/// Called with each key and value of a scan.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error> + 'a;

/// A key and its value.
pub type Entry = (Vec<u8>, Vec<u8>);

/// Something that keys can be read from: a [`Batch`] or a [`Snapshot`].
pub trait Reader {
    /// False as long as the database has the format without segments.
    fn may_have_segments(&self) -> bool;

    /// The value of one key.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Error>;

    /// What `read` makes of the value of one key, where it lies if possible.
    fn read<T>(
        &self,
        family: Family,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.get(family, key)?.map(|value| read(&value)).transpose()
    }

    /// Visits the keys of a range in rising order until the visitor breaks.
    fn scan(&self, family: Family, range: Range<&[u8]>, visit: &mut Visit<'_>)
    -> Result<(), Error>;

    /// The first key of a range with its value.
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
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) database: Database,
    cache: Cache,
    /// `None` for a database that is in memory or only read.
    synced: Option<SyncedMark>,
    files: OnceLock<Files>,
    /// True before any snapshot has a segment. While it is false, nobody needs to look for one.
    pub(crate) may_have_segments: AtomicBool,
}

impl Inner {
    pub(crate) fn files(&self) -> Result<&Files, Error> {
        self.files.get().ok_or(Error::NoFiles)
    }

    pub(crate) fn note_synced(&self, sequence: u64) {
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
    /// Opens the database in `dir`, which is made if missing.
    ///
    /// # Errors
    ///
    /// [`Error::DamagedLog`], [`Error::ShortLog`] or [`Error::MissingLog`] if acknowledged commits cannot be read any more:
    /// [`recover`](Self::recover) opens it without them.
    pub fn open(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        check_files(dir)?;
        Self::check_log(dir, options)?;
        Self::open_in(dir, options, &database_options(options))
    }

    /// Refuses a log that has lost synced commits. Changes nothing on the disk, so that a copy can still mend it.
    fn check_log(dir: &Path, options: &StoreOptions) -> Result<(), Error> {
        let synced = SyncedMark::read(dir).map_err(|source| folder_error(dir, source))?;
        let log = wal::inspect(dir).map_err(|source| folder_error(dir, source))?;
        if log.damage.is_none() && log.last_sequence >= synced {
            return Ok(());
        }
        // What the log lacks may be in the other files.
        let replayed = Self::open_read_only(dir, options)?;
        let is_short = replayed.inner.database.latest_sequence_number() < synced;
        if let Some(damage) = log.damage {
            let at_risk = meta::AT_RISK.get(&replayed.snapshot(), &meta::Whole)?;
            // When the machine dies, parts of what was not synced may reach the disk without what is before them.
            let was_at_risk = match at_risk.unwrap_or_default() {
                AtRisk::Nothing => false,
                AtRisk::Streams | AtRisk::Everything => !damage.was_synced,
            };
            let Damage { path, offset, .. } = damage;
            if was_at_risk && !is_short {
                tracing::warn!(path = %path.display(), offset, "the log ends here: later commits were not synced");
            } else {
                return Err(Error::DamagedLog { path, offset });
            }
        }
        if is_short {
            return Err(Error::ShortLog {
                path: dir.to_owned(),
            });
        }
        Ok(())
    }

    /// Opens the database in `dir` up to the first damage of its log. What follows that is lost, and the log is gone
    /// afterwards. If a part of the log is missing, all of it is lost.
    pub fn recover(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        let mut settings = database_options(options);
        let opened = check_files(dir).and_then(|()| Self::open_in(dir, options, &settings));
        let store = match opened {
            Err(Error::MissingLog { .. }) => {
                // RocksDB would go on with the next log as if nothing had been in between.
                wal::remove(dir).map_err(|source| folder_error(dir, source))?;
                settings.set_track_and_verify_wals_in_manifest(false);
                Self::open_in(dir, options, &settings)?
            }
            opened => opened?,
        };
        let mut batch = store.batch();
        meta::AT_RISK.put(&mut batch, &meta::Whole, &AtRisk::Everything);
        batch.commit(Sync::Yes)?;
        Ok(store)
    }

    fn open_read_only(dir: &Path, options: &StoreOptions) -> Result<Self, Error> {
        let (settings, cache) = (database_options(options), cache(options));
        let database = Database::open_cf_descriptors_read_only(
            &settings,
            dir,
            families(options, &cache),
            false,
        )
        .map_err(|source| open_error(dir, source))?;
        Ok(Self::new(database, cache, None))
    }

    fn new(database: Database, cache: Cache, synced: Option<SyncedMark>) -> Self {
        Self {
            inner: Arc::new(Inner {
                database,
                cache,
                synced,
                files: OnceLock::new(),
                may_have_segments: AtomicBool::new(false),
            }),
        }
    }

    /// Says where segments are. Only the first call counts.
    #[must_use]
    pub fn with_files(self, options: FileOptions) -> Self {
        self.inner.files.get_or_init(|| Files::new(options));
        self
    }

    pub fn files(&self) -> Result<&Files, Error> {
        self.inner.files()
    }

    /// `None` for a database in memory.
    pub(crate) fn directory(&self) -> Option<&Path> {
        let Inner {
            database, synced, ..
        } = &*self.inner;
        synced.as_ref().map(|_| database.path())
    }

    /// A database that is gone when it is closed. For tests.
    pub fn open_in_memory() -> Result<Self, Error> {
        let dir = Path::new("/kalam");
        let env = Env::mem_env().map_err(|source| Error::Open {
            path: dir.to_owned(),
            source,
        })?;
        let options = StoreOptions::default();
        let mut settings = database_options(&options);
        settings.set_env(&env);
        let (database, cache) = open_database(dir, &options, &settings)?;
        let store = Self::new(database, cache, None).with_files(FileOptions::default());
        store.check_format(dir)?;
        Ok(store)
    }

    fn open_in(dir: &Path, options: &StoreOptions, settings: &Options) -> Result<Self, Error> {
        let (database, cache) = open_database(dir, options, settings)?;
        let synced = SyncedMark::begin(dir, database.latest_sequence_number())
            .map_err(|source| folder_error(dir, source))?;
        let store = Self::new(database, cache, Some(synced));
        store.check_format(dir)?;
        Ok(store)
    }

    fn check_format(&self, dir: &Path) -> Result<(), Error> {
        match meta::format_version(&self.snapshot())? {
            Some(version) if version > FORMAT_VERSION => Err(Error::NewerVersion {
                path: dir.to_owned(),
            }),
            Some(version) => {
                self.inner
                    .may_have_segments
                    .store(version > FORMAT_WITHOUT_SEGMENTS, Ordering::Release);
                Ok(())
            }
            None => {
                let mut batch = self.batch();
                meta::put_format_version(&mut batch, FORMAT_WITHOUT_SEGMENTS);
                batch.commit(Sync::Yes)
            }
        }
    }

    /// An empty batch. It reads the newest state of the database, so only the one writer of the store uses it, and whoever
    /// has keys to itself.
    #[must_use]
    pub fn batch(&self) -> Batch {
        Batch::new(Arc::clone(&self.inner))
    }

    /// Pins the state of the database as it is now.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(Arc::clone(&self.inner))
    }

    /// Makes every commit so far durable.
    pub fn sync_wal(&self) -> Result<(), Error> {
        let database = &self.inner.database;
        let reached = database.latest_sequence_number();
        database.flush_wal(true).map_err(Error::from_write)?;
        self.inner.note_synced(reached);
        Ok(())
    }

    /// Writes what is in memory to files, so that the next start has no log to replay.
    pub fn flush(&self) -> Result<(), Error> {
        let families = Family::ALL.map(|family| self.inner.family(family));
        let mut options = FlushOptions::new();
        options.set_wait(true);
        self.inner
            .database
            .flush_cfs_opt(&families, &options)
            .map_err(Error::from_write)
    }

    /// Gives the disk back that rows of a slice took before they went cold. Blocks.
    pub fn compact_rows(&self, slice: &Slice, until: SeqId) {
        let (family, end) = (self.inner.family(Family::Rows), slice.seq_key(until));
        self.inner
            .database
            .compact_range_cf(family, Some(slice.prefix()), Some(end));
    }

    /// RocksDB's number of the newest commit.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.inner.database.latest_sequence_number()
    }

    /// Whether somebody still reads a state from before that number.
    pub fn has_snapshot_before(&self, sequence: u64) -> Result<bool, Error> {
        let oldest = self
            .inner
            .database
            .property_int_value("rocksdb.oldest-snapshot-sequence");
        Ok(oldest
            .map_err(Error::Read)?
            .is_some_and(|oldest| (1..sequence).contains(&oldest)))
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
        let sum = |property| Family::ALL.iter().map(|family| of(*family, property)).sum();
        StoreStatistics {
            memtable_bytes: sum(properties::CUR_SIZE_ALL_MEM_TABLES),
            block_cache_bytes: self.inner.cache.get_usage() as u64,
            table_reader_bytes: sum(properties::ESTIMATE_TABLE_READERS_MEM),
            file_bytes: sum(properties::TOTAL_SST_FILES_SIZE),
            live_file_bytes: sum(properties::LIVE_SST_FILES_SIZE),
            pending_compaction_bytes: sum(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            rows: of(Family::Rows, properties::ESTIMATE_NUM_KEYS),
            keys: of(Family::Keys, properties::ESTIMATE_NUM_KEYS),
            tombstones: of(Family::Tombstones, properties::ESTIMATE_NUM_KEYS),
            stream_rows: of(Family::Stream, properties::ESTIMATE_NUM_KEYS),
            snapshots: of(Family::Meta, properties::NUM_SNAPSHOTS),
        }
    }
}

fn open_database(
    dir: &Path,
    options: &StoreOptions,
    settings: &Options,
) -> Result<(Database, Cache), Error> {
    let cache = cache(options);
    let database = Database::open_cf_descriptors(settings, dir, families(options, &cache))
        .map_err(|source| open_error(dir, source))?;
    Ok((database, cache))
}

/// What the file `CURRENT` says until the first start has made a log.
const FIRST_MANIFEST: &[u8] = b"MANIFEST-000001\n";

/// Makes the folder if it is missing. One that has lost files is refused while everything else is still there: RocksDB
/// takes it for empty without `CURRENT` and clears it, and takes a missing log for one without commits.
fn check_files(dir: &Path) -> Result<(), Error> {
    let folder = |source| folder_error(dir, source);
    std::fs::create_dir_all(dir).map_err(folder)?;
    let (mut has_logs, mut has_tables) = (false, false);
    for entry in std::fs::read_dir(dir).map_err(folder)? {
        let path = entry.map_err(folder)?.path();
        has_logs |= path.extension().is_some_and(|end| end == "log");
        has_tables |= path.extension().is_some_and(|end| end == "sst");
    }
    let path = dir.to_owned();
    match std::fs::read(dir.join("CURRENT")) {
        Ok(manifest) if !has_logs && manifest != FIRST_MANIFEST => Err(Error::MissingLog { path }),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(folder(error)),
        // A first start makes it before the first of those.
        Err(_) if has_logs || has_tables => Err(Error::Incomplete { path }),
        _ => Ok(()),
    }
}

/// Unlike the LRU cache it takes no lock for a hit.
fn cache(options: &StoreOptions) -> Cache {
    Cache::new_hyper_clock_cache(options.block_cache_bytes, ENTRY_BYTES_UNKNOWN)
}

fn families(options: &StoreOptions, cache: &Cache) -> [ColumnFamilyDescriptor; Family::ALL.len()] {
    Family::ALL.map(|family| {
        ColumnFamilyDescriptor::new(family.name(), family_options(family, options, cache))
    })
}

/// RocksDB starts a new MANIFEST when the current one exceeds this size.
const MANIFEST_BYTES_MAX: usize = 4 << 20;

fn database_options(options: &StoreOptions) -> Options {
    let mut settings = Options::default();
    settings.create_if_missing(true);
    settings.create_missing_column_families(true);
    settings.set_db_write_buffer_size(options.write_buffer_bytes);
    settings.set_max_total_wal_size(options.wal_bytes_max);
    settings.set_max_open_files(options.open_files_max);
    settings.set_max_background_jobs(options.background_jobs);
    settings.set_max_subcompactions(1);
    settings.set_bytes_per_sync(1 << 20);
    settings.set_max_manifest_file_size(MANIFEST_BYTES_MAX);
    // All families together: else a row would be in files while its key is in an old log only, and damage there would
    // part them.
    settings.set_atomic_flush(true);
    // A closed log that is still needed cannot be missing or become shorter without a word.
    settings.set_track_and_verify_wals_in_manifest(true);
    // An idle server does nothing: no periodic statistics.
    settings.set_stats_dump_period_sec(0);
    settings.set_stats_persist_period_sec(0);
    settings.set_skip_stats_update_on_db_open(true);
    // One writer: nothing to yield to, and no cost of concurrent memtables.
    settings.set_allow_concurrent_memtable_write(false);
    settings.set_enable_write_thread_adaptive_yield(false);
    settings.set_info_logger(InfoLogger::new_callback_logger(
        LogLevel::Warn,
        |level, message| match level {
            LogLevel::Error | LogLevel::Fatal => tracing::error!(target: "rocksdb", "{message}"),
            LogLevel::Warn => tracing::warn!(target: "rocksdb", "{message}"),
            // Above every level comes a list of all options, thousands of lines.
            _ => tracing::trace!(target: "rocksdb", "{message}"),
        },
    ));
    settings
}

/// Every how many keys of a block one is whole. A read by key goes through half as many, so RocksDB's own 16 costs more
/// than the little disk that it saves.
const RESTART_INTERVAL: i32 = 8;

fn family_options(family: Family, options: &StoreOptions, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // Index and filter of a file are whole, about 2 bytes a row. Partitions of them save memory only where all together
    // outgrow the cache, with tens of millions of rows, and cost each read by key a tenth of its instructions.
    blocks.set_format_version(6);
    blocks.set_block_restart_interval(RESTART_INTERVAL);
    let mut settings = Options::default();
    settings.set_compression_type(DBCompressionType::Lz4);
    settings.set_write_buffer_size(options.write_buffer_bytes / 2);
    settings.set_max_write_buffer_number(3);
    settings.set_target_file_size_base(32 << 20);
    match family {
        Family::Keys => {
            // Every INSERT asks for a key that is not there.
            blocks.set_bloom_filter(10.0, false);
            blocks.set_whole_key_filtering(true);
            settings.set_memtable_whole_key_filtering(true);
            settings.set_memtable_prefix_bloom_ratio(0.02);
        }
        // A new user name or request id is looked for before it is made.
        Family::Requests | Family::Meta => {
            blocks.set_bloom_filter(10.0, false);
            blocks.set_whole_key_filtering(true);
        }
        Family::Rows => {
            blocks.set_block_size(8 << 10);
            // Rows are read by key from files too, and need not be looked for in memory then.
            settings.set_memtable_whole_key_filtering(true);
            settings.set_memtable_prefix_bloom_ratio(0.02);
        }
        Family::Stream => blocks.set_block_size(8 << 10),
        Family::Tombstones => {}
    }
    settings.set_block_based_table_factory(&blocks);
    settings
}

pub(crate) fn folder_error(dir: &Path, source: io::Error) -> Error {
    Error::Folder {
        path: dir.to_owned(),
        source,
    }
}

/// RocksDB tells a held lock, unknown families and missing logs by text only.
fn open_error(dir: &Path, source: rocksdb::Error) -> Error {
    let path = dir.to_owned();
    let text = source.as_ref();
    // By another process, or by this one.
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
