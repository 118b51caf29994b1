//! The storage layer. RocksDB holds hot rows, keys, tombstones, stream rows, stored responses and system records, as
//! well as the list of segments that hold cold rows ([`cold`]). A [`SliceReader`] reads rows from both tiers.
//!
//! All changes of one command go into one [`Batch`] and are committed atomically (I3). All reads of one query come from
//! one [`Snapshot`] (I4). Both implement [`Reader`]. The byte formats are described in [`key`] for keys, [`row_codec`]
//! for rows and [`meta`] for system records.

pub mod arrow_types;
pub mod arrow_values;
mod batch;
pub mod cold;
mod db;
mod error;
pub mod hot;
pub mod index;
pub mod key;
mod layout;
pub mod list_slices;
pub mod meta;
pub mod requests;
pub mod row_codec;
mod slice;
mod snapshot;
pub mod stream;
mod sync_marker;
pub mod topic;
mod wal;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod testing;

pub use batch::{Batch, Sync};
pub use db::{Entry, Family, Reader, Store, StoreOptions, StoreStatistics, Visit};
pub use error::Error;
pub use hot::{Direction, KeyRange, Scan as HotScan, Tombstone};
pub use key::Slice;
pub use layout::{Layouts, widens};
pub use row_codec::ColumnBuilders;
pub use slice::{
    AccessMethod, BatchScan, CandidateRows, ColdPart, ColumnBatch, FilterError, IndexSelector,
    LISTED_ROWS_MAX, Lookup, PruningBounds, RowScan, RowSearch, ScanFilter, ScanRequest,
    SliceReader, TopNScan, TopNStrategy,
};
pub use snapshot::Snapshot;
pub use stream::Scan as StreamScan;
