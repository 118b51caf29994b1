//! The RocksDB options of the database and of each column family.

use std::path::Path;

use librocksdb_sys as ffi;
use rocksdb::{
    AsRawPtr as _, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, InfoLogger,
    LogLevel, Options,
};

use super::{Database, Family, StoreOptions};

/// An entry size of 0 lets the cache's hash table grow as needed, because entries vary widely in size.
const ENTRY_BYTES_UNKNOWN: usize = 0;

/// Creates the block cache. Unlike the LRU cache, the HyperClockCache takes no lock on a hit.
pub(super) fn cache(options: &StoreOptions) -> Cache {
    Cache::new_hyper_clock_cache(options.block_cache_bytes, ENTRY_BYTES_UNKNOWN)
}

pub(super) fn families(
    options: &StoreOptions,
    cache: &Cache,
    has_raft: bool,
) -> Vec<ColumnFamilyDescriptor> {
    let describe = |family: Family| {
        ColumnFamilyDescriptor::new(family.name(), family_options(family, options, cache))
    };
    // The default family is unused. But RocksDB recovers from a full disk only once the largest write buffer of any
    // family fits, and that one would have 64 MiB.
    let mut unused = Options::default();
    unused.set_write_buffer_size(options.write_buffer_bytes / 2);
    let default = ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, unused);
    let families = Family::all(has_raft).map(describe);
    families.chain([default]).collect()
}

/// Returns whether the database has the family of the Raft log. Listing fails for a database that does not exist yet.
/// Opening the database reports any other failure.
pub(super) fn has_raft_family(settings: &Options, dir: &Path) -> bool {
    Database::list_cf(settings, dir)
        .is_ok_and(|names| names.iter().any(|name| name == Family::Raft.name()))
}

/// RocksDB starts a new MANIFEST when the current one exceeds this size.
pub(super) const MANIFEST_BYTES_MAX: usize = 4 << 20;

pub(super) fn database_options(options: &StoreOptions) -> Options {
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
    // Flush all column families together. Otherwise a row could be in an SST file while its key is only in an old log,
    // and corruption of that log would separate them.
    settings.set_atomic_flush(true);
    // Detect when a closed log that is still needed is missing or truncated.
    settings.set_track_and_verify_wals_in_manifest(true);
    // With the checksum of each SST file in the MANIFEST, a backup verifies a file without reading it again.
    // SAFETY: the options are valid, and keep their own reference to the factory.
    unsafe {
        let factory = ffi::rocksdb_file_checksum_gen_crc32c_factory_create();
        ffi::rocksdb_options_set_file_checksum_gen_factory(settings.as_raw_ptr(), factory);
        ffi::rocksdb_file_checksum_gen_factory_destroy(factory);
    }
    // Turn off periodic statistics, so that an idle server does no work.
    settings.set_stats_dump_period_sec(0);
    settings.set_stats_persist_period_sec(0);
    settings.set_skip_stats_update_on_db_open(true);
    // There is only one writer, so yielding and concurrent memtables would be pure overhead.
    settings.set_allow_concurrent_memtable_write(false);
    settings.set_enable_write_thread_adaptive_yield(false);
    settings.set_info_logger(InfoLogger::new_callback_logger(
        LogLevel::Warn,
        |level, message| match level {
            LogLevel::Error | LogLevel::Fatal => tracing::error!(target: "rocksdb", "{message}"),
            LogLevel::Warn if !HARMLESS_WARNINGS.iter().any(|one| message.contains(one)) => {
                tracing::warn!(target: "rocksdb", "{message}");
            }
            // The header level logs every option, which is thousands of lines.
            _ => tracing::trace!(target: "rocksdb", "{message}"),
        },
    ));
    settings
}

/// RocksDB logs these for intact files whenever it verifies them, as every restore does.
const HARMLESS_WARNINGS: [&str; 2] = ["Tail prefetch size", "opened without unique ID"];

/// The number of keys between restart points in a block. A point read steps through half this many keys on average, so
/// RocksDB's default of 16 costs more time than the little disk space it saves.
const RESTART_INTERVAL: i32 = 8;

/// Makes a memtable insert search from the previous insert into its slot, because the keys of one statement are usually close.
/// The `rocksdb` crate has no setter for this option.
const INSERT_HINT_PER_SLOT: &str = "memtable_insert_with_hint_prefix_extractor=capped:2";

fn family_options(family: Family, options: &StoreOptions, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // Index and filter blocks are not partitioned, and take about 2 bytes per row. Partitioning saves memory only once
    // they outgrow the cache, at tens of millions of rows, and adds a tenth to the instructions of every point read.
    blocks.set_format_version(6);
    blocks.set_block_restart_interval(RESTART_INTERVAL);
    let mut settings = Options::default();
    if matches!(family, Family::Rows | Family::Keys) {
        let hinted = settings.get_options_from_string(INSERT_HINT_PER_SLOT);
        settings = hinted.expect("RocksDB has this option");
    }
    settings.set_compression_type(DBCompressionType::Lz4);
    settings.set_write_buffer_size(options.write_buffer_bytes / 2);
    settings.set_max_write_buffer_number(3);
    // A compaction needs disk space for every file that it rewrites, so the files shrink with the write buffer.
    settings.set_target_file_size_base(options.write_buffer_bytes as u64);
    // Files in level 0 span all users, so their compaction rewrites the whole next level. That level is no larger than they are.
    settings.set_max_bytes_for_level_base(2 * options.write_buffer_bytes as u64);
    match family {
        Family::Keys => {
            // Every INSERT looks up a key that does not exist yet.
            blocks.set_bloom_filter(10.0, false);
            blocks.set_whole_key_filtering(true);
            settings.set_memtable_whole_key_filtering(true);
            settings.set_memtable_prefix_bloom_ratio(0.02);
        }
        // A new user name or request id is looked up before it is stored.
        Family::Requests | Family::Meta => {
            blocks.set_bloom_filter(10.0, false);
            blocks.set_whole_key_filtering(true);
        }
        Family::Rows => {
            blocks.set_block_size(8 << 10);
            // The memtable filter lets a point read of a row in an SST file skip searching the memtable.
            settings.set_memtable_whole_key_filtering(true);
            settings.set_memtable_prefix_bloom_ratio(0.02);
        }
        Family::Stream => {
            blocks.set_block_size(8 << 10);
            // Rows that are written once and rarely read are worth a third less space for a little more CPU time.
            settings.set_compression_type(DBCompressionType::Zstd);
        }
        Family::Tombstones => {}
        // The log is read sequentially, and only for a follower that has fallen behind.
        Family::Raft => blocks.set_block_size(64 << 10),
    }
    settings.set_block_based_table_factory(&blocks);
    settings
}
