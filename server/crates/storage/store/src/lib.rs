//! The storage layer. RocksDB holds hot rows, keys, tombstones, stream rows, stored responses and system records, as
//! well as the list of segments that hold cold rows ([`cold_tier`]). A [`SliceReader`] reads rows from both tiers.
//!
//! All changes of one command go into one [`Batch`] and are committed atomically (I3). All reads of one query come from
//! one [`Snapshot`] (I4). Both implement [`Reader`]. The byte formats are described in [`key_encoding`] for keys, [`row_codec`]
//! for rows and [`system_records`] for system records.

pub mod all_users_jobs;
pub mod arrow_values;
pub mod cluster_records;
pub mod cold_tier;
pub mod connectors;
mod db;
pub mod erased_users;
mod error;
pub mod foreign_key;
pub mod history;
pub mod hot_tier;
pub mod idempotent_requests;
pub mod index;
pub mod key_encoding;
pub mod list_slices;
mod outbox;
pub mod owned_rows;
pub mod presence_records;
pub mod purges;
pub mod raft_groups;
pub mod raft_records;
pub mod read_log;
mod record_cache;
pub mod rekey;
pub mod remote;
pub mod replicated_keys;
pub mod restored_database;
mod row_cache;
pub mod row_codec;
mod row_layout;
pub mod schema_lock;
mod search_cache;
mod slice;
mod snapshot;
pub mod storage_usage;
pub mod stream_table;
pub mod system_records;
pub mod topic;
pub mod uploads;
mod wal;
pub mod worker;
mod write_batch;

#[cfg(test)]
mod format_compatibility_tests;
#[cfg(test)]
mod testing;

pub use db::{
    CapturedCommits, Checkpoint, CheckpointFile, CommitCapture, DiskSpace, Entry, Family,
    PrivateStore, Reader, Reclaimer, SstFiles, Store, StoreOptions, StoreStatistics, Visit,
};
pub use error::Error;
pub use hot_tier::{Direction, KeyRange, Scan as HotScan, Tombstone};
pub use kalam_segment::arrow_types;
pub use key_encoding::Slice;
pub use outbox::Outbox;
pub use raft_groups::LastSeqs;
pub use read_log::{ReadLog, ReadTracking};
pub use row_cache::RowCacheStatistics;
pub use row_layout::{Layouts, widen, widens};
pub use slice::{
    AccessMethod, AllSlicesSearch, BatchScan, CandidateRows, ColdPart, ColumnBatch, FilterError,
    IndexSelector, JsonScan, LISTED_ROWS_MAX, Lookup, NearestSearch, Probes, PruningBounds,
    RankedRows, RowCaching, RowRef, RowScan, RowSearch, ScanFilter, ScanRequest, SliceReader,
    TopNScan, TopNStrategy,
};
pub use snapshot::Snapshot;
pub use stream_table::Scan as StreamScan;
pub use wal::record_checksums;
pub use write_batch::{Batch, RawWrite, ReadSet, Sync, WrittenKeys};
