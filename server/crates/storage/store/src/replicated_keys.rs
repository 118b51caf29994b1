//! Separates the keys that a cluster replicates from those that belong to one node, and copies the replicated keys
//! between databases. Members that have applied the same log entry have the same replicated keys and values (I2).

mod group_ranges;
pub(crate) mod key_owner;

use crate::cluster_records::{IDENTITY, MEMBER_SNOWFLAKE_WATERMARK, RUN};
use crate::db::Family;
use crate::db::reclaim::garbage::DELETED_RANGES;
use crate::erased_users::ERASED_USERS;
use crate::error::Error;
use crate::history::HISTORY_DIRECTORY;
use crate::key_encoding::{self, KeyParser};
use crate::snapshot::Snapshot;
use crate::system_records::{
    AT_RISK, COUNTERS, ERASURE_COUNTER, EXPIRY_CLOCK_COUNTER, EmptyKey, FILE_TASKS, FORMAT, LEASES,
    REPLACED, STORAGE_OWNERS,
};
use crate::write_batch::Batch;
use crate::{Reader, raft_groups};

use group_ranges::Ranges;
use kalam_model::{GroupLayout, RaftGroup};

/// The size at which a part takes no further key.
const PART_BYTES: usize = 1 << 20;

/// Greater than the first byte of any key.
const END: u8 = 0xff;

/// Returns the prefixes of the system records that belong to the node. No result of `apply` may depend on them.
fn node_prefixes() -> Vec<Vec<u8>> {
    vec![
        FORMAT.key(&EmptyKey),
        COUNTERS.key(ERASURE_COUNTER),
        COUNTERS.key(EXPIRY_CLOCK_COUNTER),
        AT_RISK.key(&EmptyKey),
        FILE_TASKS.key(&EmptyKey),
        REPLACED.key(&EmptyKey),
        LEASES.key(&EmptyKey),
        DELETED_RANGES.key(&EmptyKey),
        ERASED_USERS.key(&EmptyKey),
        STORAGE_OWNERS.key(&EmptyKey),
        HISTORY_DIRECTORY.key(&EmptyKey),
        IDENTITY.key(&EmptyKey),
        RUN.key(&EmptyKey),
        MEMBER_SNOWFLAKE_WATERMARK.key(&EmptyKey),
    ]
}

/// Returns the ranges of a Raft group's keys, in order. The main group owns every key that neither the node nor a user
/// group owns.
fn ranges_of(reader: &impl Reader, layout: GroupLayout, group: RaftGroup) -> Result<Ranges, Error> {
    if !group.is_main() {
        return group_ranges::of_user_groups(reader, layout, &[group]).map(normalized);
    }
    let mut others =
        group_ranges::of_user_groups(reader, layout, &Vec::from_iter(layout.user_groups()))?;
    others.extend(
        node_prefixes()
            .iter()
            .map(|prefix| (Family::Meta, key_encoding::prefix_range(prefix))),
    );
    let (mut others, mut ranges) = (normalized(others).into_iter().peekable(), Ranges::new());
    for family in Family::ALL {
        let mut start = Vec::new();
        while let Some((_, other)) = others.next_if(|other| other.0 == family) {
            ranges.push((
                family,
                std::mem::replace(&mut start, other.end)..other.start,
            ));
        }
        ranges.push((family, start..vec![END]));
    }
    Ok(normalized(ranges))
}

/// Sorts ranges, and removes the empty ones.
fn normalized(mut ranges: Ranges) -> Ranges {
    ranges.retain(|(_, range)| range.start < range.end);
    ranges.sort_by(|a, b| (a.0, &a.1.start).cmp(&(b.0, &b.1.start)));
    ranges
}

/// Returns whether a cluster replicates this key.
#[must_use]
pub fn contains(family: Family, key: &[u8]) -> bool {
    match family {
        Family::Raft => false,
        Family::Meta => !node_prefixes().iter().any(|prefix| key.starts_with(prefix)),
        _ => true,
    }
}

/// Deletes the keys that a group owns in `layout`.
pub fn clear(batch: &mut Batch, layout: GroupLayout, group: RaftGroup) -> Result<(), Error> {
    ranges_of(batch, layout, group)?
        .into_iter()
        .try_for_each(|(family, range)| batch.clear(family, range))
}

/// Deletes a user group's copies of definitions and its other own records, but keeps its slices.
pub fn clear_group_records(batch: &mut Batch, group: RaftGroup) -> Result<(), Error> {
    group_ranges::prefixes_of_group(group)
        .iter()
        .try_for_each(|prefix| batch.clear(Family::Meta, key_encoding::prefix_range(prefix)))
}

/// An iterator over one group's keys in a snapshot, in parts of about 1 MiB. Equal keys and values give equal
/// parts.
///
/// A part is a list of `family | key length | key | value length | value`, followed by the list's CRC-32C.
pub struct Parts {
    snapshot: Snapshot,
    /// The ranges that have not been read yet, last range first.
    remaining: Ranges,
}

impl Parts {
    /// Finds the keys of the group. Blocks.
    pub fn new(snapshot: Snapshot, group: RaftGroup) -> Result<Self, Error> {
        let mut remaining = ranges_of(&snapshot, raft_groups::layout(&snapshot)?, group)?;
        remaining.reverse();
        Ok(Self {
            snapshot,
            remaining,
        })
    }

    fn read_part(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut part = Vec::new();
        while part.len() < PART_BYTES
            && let Some((family, range)) = self.remaining.pop()
        {
            let mut cursor = self
                .snapshot
                .uncached_cursor(family, &range.start..&range.end);
            cursor.seek(&range.start);
            while let Some((key, value)) = cursor.item()? {
                if part.len() >= PART_BYTES {
                    self.remaining.push((family, key.to_vec()..range.end));
                    break;
                }
                part.push(family as u8);
                push_bytes(&mut part, key);
                push_bytes(&mut part, value);
                cursor.next();
            }
        }
        if part.is_empty() {
            return Ok(None);
        }
        part.extend(crc32c::crc32c(&part).to_be_bytes());
        Ok(Some(part))
    }
}

impl Iterator for Parts {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read_part().transpose()
    }
}

const DAMAGED_PART: Error = Error::corrupt("snapshot part", "does not match its checksum");

/// Checks a part against its checksum, and returns the part without the checksum.
pub fn verify_part(part: &[u8]) -> Result<&[u8], Error> {
    part.split_last_chunk()
        .filter(|(list, checksum)| crc32c::crc32c(list).to_be_bytes() == **checksum)
        .map(|(list, _)| list)
        .ok_or(DAMAGED_PART)
}

/// Writes the keys and values of a part that [`Parts`] returned.
pub fn write_part(batch: &mut Batch, part: &[u8]) -> Result<(), Error> {
    let mut rest = KeyParser(verify_part(part)?);
    while !rest.0.is_empty() {
        let [family] = rest.array()?;
        let family = *Family::ALL.get(usize::from(family)).ok_or(DAMAGED_PART)?;
        let key = take_bytes(&mut rest)?;
        batch.put(family, key, take_bytes(&mut rest)?);
    }
    Ok(())
}

fn push_bytes(part: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("RocksDB stores no key or value of 4 GiB");
    part.extend(length.to_be_bytes());
    part.extend_from_slice(bytes);
}

fn take_bytes(rest: &mut KeyParser<'_>) -> Result<Vec<u8>, Error> {
    let length = u32::from_be_bytes(rest.array()?) as usize;
    Ok(rest.0.split_off(..length).ok_or(DAMAGED_PART)?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system_records::TABLE_COUNTER;
    use crate::{Store, Sync};

    fn parts(store: &Store) -> Vec<Vec<u8>> {
        Parts::new(store.snapshot(), RaftGroup::MAIN)
            .unwrap()
            .map(Result::unwrap)
            .collect()
    }

    /// Returns a database with `rows` rows of 100 KB, whose counters have the same value.
    fn database(rows: u8) -> Store {
        let store = Store::open_in_memory().unwrap();
        let mut batch = store.batch();
        for row in 0..rows {
            batch.put(Family::Rows, vec![0, rows, row], vec![row; 100_000]);
        }
        COUNTERS.put(&mut batch, TABLE_COUNTER, &rows.into());
        COUNTERS.put(&mut batch, ERASURE_COUNTER, &rows.into());
        batch.commit(Sync::No).unwrap();
        store
    }

    #[test]
    fn parts_replace_the_replicated_keys_and_keep_those_of_the_node() {
        let (source, target) = (database(25), database(3));
        let mut batch = target.batch();
        clear(&mut batch, GroupLayout::default(), RaftGroup::MAIN).unwrap();
        for part in parts(&source) {
            write_part(&mut batch, &part).unwrap();
        }
        batch.commit(Sync::No).unwrap();
        assert_eq!(parts(&source).len(), 3);
        assert!(parts(&target) == parts(&source));
        let counter = |name| COUNTERS.get(&target.snapshot(), name).unwrap();
        assert_eq!(
            (counter(TABLE_COUNTER), counter(ERASURE_COUNTER)),
            (Some(25), Some(3))
        );
    }

    #[test]
    fn a_damaged_part_is_rejected() {
        let store = database(1);
        let mut part = parts(&store).remove(0);
        part[50] ^= 1;
        assert!(write_part(&mut store.batch(), &part).is_err());
    }
}
