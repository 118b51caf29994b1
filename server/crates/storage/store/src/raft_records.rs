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
//! group | 7               -> generation of this node's replica, or none once it is deleted; absent for generation 0
//! group | 8               -> marker of a deleted replica whose data may still be in files
//! ```

use std::ops::{ControlFlow, Range};

use kalam_model::RaftGroup;

use crate::db::{Family, Reader, Store};
use crate::error::Error;
use crate::write_batch::Batch;

/// The key of one record within its Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftKey {
    Vote,
    Applied,
    Installing,
    Entry(u64),
    Purged,
    Membership,
    SnapshotPart(u64),
    Generation,
    Unerased,
}

impl RaftKey {
    #[must_use]
    pub const fn of(self, group: RaftGroup) -> GroupKey {
        GroupKey(group, self)
    }
}

/// The whole key of a record.
#[derive(Clone, Copy)]
pub struct GroupKey(RaftGroup, RaftKey);

impl GroupKey {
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
        let (tag, number) = match self.1 {
            RaftKey::Vote => (0, None),
            RaftKey::Applied => (1, None),
            RaftKey::Installing => (2, None),
            RaftKey::Entry(index) => (3, Some(index)),
            RaftKey::Purged => (4, None),
            RaftKey::Membership => (5, None),
            RaftKey::SnapshotPart(number) => (6, Some(number)),
            RaftKey::Generation => (7, None),
            RaftKey::Unerased => (8, None),
        };
        let mut key = Vec::with_capacity(11);
        key.extend(self.0.0.to_be_bytes());
        key.push(tag);
        key.extend(number.into_iter().flat_map(u64::to_be_bytes));
        key
    }
}

/// Visits the log entries with these indexes in order, until the visitor breaks.
pub fn visit_entries(
    reader: &impl Reader,
    group: RaftGroup,
    indexes: Range<u64>,
    mut visit: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Error>,
) -> Result<(), Error> {
    let keys = entry_keys(group, indexes);
    reader.scan(Family::Raft, &keys.start..&keys.end, &mut |_, value| {
        visit(value)
    })
}

/// Returns the log entry with the highest index.
pub fn last_entry(store: &Store, group: RaftGroup) -> Result<Option<Vec<u8>>, Error> {
    let keys = entry_keys(group, 0..u64::MAX);
    let mut cursor = store
        .latest_snapshot()
        .cursor(Family::Raft, &keys.start..&keys.end);
    cursor.seek_back(&keys.end);
    Ok(cursor.item()?.map(|(_, value)| value.to_vec()))
}

/// Deletes the log entries with these indexes.
pub fn delete_entries(
    batch: &mut Batch,
    group: RaftGroup,
    indexes: Range<u64>,
) -> Result<(), Error> {
    batch.clear(Family::Raft, entry_keys(group, indexes))
}

/// Deletes all parts of a received snapshot.
pub fn delete_snapshot_parts(batch: &mut Batch, group: RaftGroup) -> Result<(), Error> {
    batch.delete_used_range(Family::Raft, snapshot_part_keys(group))
}

/// Removes the deleted log entries below `index` from the database's files. Blocks.
pub fn compact_entries(store: &Store, group: RaftGroup, index: u64) {
    let keys = entry_keys(group, 0..index);
    store.compact_raft_log(&keys.start..&keys.end);
}

/// Removes the deleted parts of a snapshot from the database's files. Blocks.
pub fn compact_snapshot_parts(store: &Store, group: RaftGroup) {
    let keys = snapshot_part_keys(group);
    store.compact_raft_log(&keys.start..&keys.end);
}

/// Deletes the log, the vote and the applied state of one group.
pub fn delete_replica(batch: &mut Batch, group: RaftGroup) -> Result<(), Error> {
    batch.clear(
        Family::Raft,
        RaftKey::Vote.of(group).encode()..RaftKey::Generation.of(group).encode(),
    )
}

/// Deletes the logs and all other records of all groups.
pub fn delete_all(batch: &mut Batch) -> Result<(), Error> {
    batch.clear(Family::Raft, all_keys())
}

/// Removes all deleted records from the database's files. Blocks.
pub fn compact_all(store: &Store) {
    let keys = all_keys();
    store.compact_raft_log(&keys.start..&keys.end);
}

fn all_keys() -> Range<Vec<u8>> {
    RaftGroup::MAIN.0.to_be_bytes().to_vec()..u16::MAX.to_be_bytes().to_vec()
}

fn entry_keys(group: RaftGroup, indexes: Range<u64>) -> Range<Vec<u8>> {
    RaftKey::Entry(indexes.start).of(group).encode()..RaftKey::Entry(indexes.end).of(group).encode()
}

fn snapshot_part_keys(group: RaftGroup) -> Range<Vec<u8>> {
    RaftKey::SnapshotPart(0).of(group).encode()..RaftKey::SnapshotPart(u64::MAX).of(group).encode()
}
