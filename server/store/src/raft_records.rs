//! The keys of the `raft` column family, which holds a cluster member's Raft log and state. `kalam-raft` encodes the
//! values.
//!
//! ```text
//! group | 0               -> vote
//! group | 1               -> last applied entry, and the last proposal of each member
//! group | 2               -> marker of a snapshot that is being installed
//! group | 3 | index       -> log entry
//! group | 4               -> last purged entry
//! group | 5               -> last applied membership
//! group | 6 | number      -> part of a received snapshot
//! ```

use std::ops::{ControlFlow, Range};

use crate::db::{Family, Reader, Store};
use crate::error::Error;
use crate::write_batch::Batch;

/// The number of the Raft group that holds all data.
pub const MAIN_GROUP: u16 = 0;

/// The key of one record of the main group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftKey {
    Vote,
    Applied,
    Installing,
    Entry(u64),
    Purged,
    Membership,
    SnapshotPart(u64),
}

impl RaftKey {
    pub fn get(self, reader: &impl Reader) -> Result<Option<Vec<u8>>, Error> {
        reader.get(Family::Raft, &self.encode())
    }

    pub fn put(self, batch: &mut Batch, value: Vec<u8>) {
        batch.put(Family::Raft, self.encode(), value);
    }

    pub fn delete(self, batch: &mut Batch) {
        batch.delete(Family::Raft, self.encode());
    }

    /// Returns the key's bytes.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let (tag, number) = match self {
            Self::Vote => (0, None),
            Self::Applied => (1, None),
            Self::Installing => (2, None),
            Self::Entry(index) => (3, Some(index)),
            Self::Purged => (4, None),
            Self::Membership => (5, None),
            Self::SnapshotPart(number) => (6, Some(number)),
        };
        let mut key = Vec::with_capacity(11);
        key.extend(MAIN_GROUP.to_be_bytes());
        key.push(tag);
        key.extend(number.into_iter().flat_map(u64::to_be_bytes));
        key
    }
}

/// Visits the log entries with these indexes in order, until the visitor breaks.
pub fn visit_entries(
    reader: &impl Reader,
    indexes: Range<u64>,
    mut visit: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Error>,
) -> Result<(), Error> {
    let keys = entry_keys(indexes);
    reader.scan(Family::Raft, &keys.start..&keys.end, &mut |_, value| {
        visit(value)
    })
}

/// Returns the log entry with the highest index.
pub fn last_entry(store: &Store) -> Result<Option<Vec<u8>>, Error> {
    let keys = entry_keys(0..u64::MAX);
    let mut cursor = store
        .latest_snapshot()
        .cursor(Family::Raft, &keys.start..&keys.end);
    cursor.seek_back(&keys.end);
    Ok(cursor.item()?.map(|(_, value)| value.to_vec()))
}

/// Deletes the log entries with these indexes.
pub fn delete_entries(batch: &mut Batch, indexes: Range<u64>) -> Result<(), Error> {
    batch.clear(Family::Raft, entry_keys(indexes))
}

/// Deletes all parts of a received snapshot.
pub fn delete_snapshot_parts(batch: &mut Batch) -> Result<(), Error> {
    batch.delete_used_range(Family::Raft, snapshot_part_keys())
}

/// Removes the deleted log entries below `index` from the database's files. Blocks.
pub fn compact_entries(store: &Store, index: u64) {
    let keys = entry_keys(0..index);
    store.compact_raft_log(&keys.start..&keys.end);
}

/// Removes the deleted parts of a snapshot from the database's files. Blocks.
pub fn compact_snapshot_parts(store: &Store) {
    let keys = snapshot_part_keys();
    store.compact_raft_log(&keys.start..&keys.end);
}

/// Deletes the log and all other records of the group.
pub fn delete_all(batch: &mut Batch) -> Result<(), Error> {
    batch.clear(Family::Raft, group_keys())
}

/// Removes all deleted records of the group from the database's files. Blocks.
pub fn compact_all(store: &Store) {
    let keys = group_keys();
    store.compact_raft_log(&keys.start..&keys.end);
}

fn group_keys() -> Range<Vec<u8>> {
    MAIN_GROUP.to_be_bytes().to_vec()..(MAIN_GROUP + 1).to_be_bytes().to_vec()
}

fn entry_keys(indexes: Range<u64>) -> Range<Vec<u8>> {
    RaftKey::Entry(indexes.start).encode()..RaftKey::Entry(indexes.end).encode()
}

fn snapshot_part_keys() -> Range<Vec<u8>> {
    RaftKey::SnapshotPart(0).encode()..RaftKey::SnapshotPart(u64::MAX).encode()
}
