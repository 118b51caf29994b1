//! Rows, keys, tombstones, stream rows, request answers and system records in RocksDB, and the list of the segments that
//! hold older rows ([`cold`]). A [`SliceReader`] reads rows wherever they lie.
//!
//! Everything that one command changes goes into one [`Batch`] and is committed at once (I3); everything that one query
//! reads comes from one [`Snapshot`] (I4). Both are [`Reader`]s. The layout of all keys is in [`key`], of rows in
//! [`row_codec`], of system records in [`meta`].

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
    Batches, Bounds, ColdPart, Columns, Filter, FilterError, Finder, FirstRows, LISTED_ROWS_MAX,
    Listed, Lookup, Route, RowSearch, Rows, SliceReader, Via, Wanted,
};
pub use snapshot::Snapshot;
pub use stream::Scan as StreamScan;
