//! Divides the replicated keys of a split cluster among its Raft groups.
//!
//! A user group owns a range of slots, but the shared slices that hash to those slots belong to the main group. A table's
//! slices are either all shared or all per-user, so the first key of a table or index in a slot shows who owns the rest.

use std::ops::{ControlFlow, Range};

use kalam_model::{GroupLayout, RaftGroup, Scope, TableNumber};

use super::key_owner::{GROUP_SPACES, SLICE_SPACES, TABLE_AND_SLICE_SPACES};
use crate::key_encoding::{
    self, BUCKET_BYTES, SCOPE_SHARED, TABLE_BYTES, prefix_end, prefix_range, slot_range,
};
use crate::system_records::{self, DIRECTORIES, EmptyKey, MetaKey as _};
use crate::{Error, Family, Reader};

/// Ranges of keys that do not overlap.
pub(super) type Ranges = Vec<(Family, Range<Vec<u8>>)>;

/// Returns the ranges that contain exactly the stored keys of consecutive user groups.
pub(super) fn of_user_groups(
    reader: &impl Reader,
    layout: GroupLayout,
    groups: &[RaftGroup],
) -> Result<Ranges, Error> {
    let Some((first, last)) = groups.first().zip(groups.last()) else {
        return Ok(Ranges::new());
    };
    let slots = layout.slots_of(*first).start..layout.slots_of(*last).end;
    let mut ranges = vec![(Family::Requests, slot_range(&[], &slots))];
    for family in [
        Family::Rows,
        Family::Keys,
        Family::Tombstones,
        Family::Stream,
    ] {
        add_user_slices(reader, family, &[], &slots, &mut ranges)?;
    }
    for prefix in prefixes_of_slices(reader)? {
        add_user_slices(reader, Family::Meta, &prefix, &slots, &mut ranges)?;
    }
    let prefixes = groups.iter().copied().flat_map(prefixes_of_group);
    ranges.extend(prefixes.map(|prefix| (Family::Meta, prefix_range(&prefix))));
    add_directories(
        reader,
        |scope| (*first..=*last).contains(&layout.group_of(scope)),
        &mut ranges,
    )?;
    Ok(ranges)
}

/// Returns the prefixes of the system records whose keys name the user group.
pub(super) fn prefixes_of_group(group: RaftGroup) -> Vec<Vec<u8>> {
    let mut prefixes = Vec::from(GROUP_SPACES.map(|tag| vec![tag]));
    prefixes
        .iter_mut()
        .for_each(|prefix| group.data().push_to(prefix));
    prefixes.push(system_records::user_group_prefix(group).to_vec());
    prefixes
}

/// Returns the prefixes of system records that a slice follows. In some spaces, such a prefix ends with a table number.
fn prefixes_of_slices(reader: &impl Reader) -> Result<Vec<Vec<u8>>, Error> {
    let mut prefixes = Vec::from(SLICE_SPACES.map(|tag| vec![tag]));
    for space in TABLE_AND_SLICE_SPACES.map(|tag| [tag]) {
        let mut rest = prefix_range(&space);
        while let Some((mut key, _)) = reader.first(Family::Meta, &rest.start..&rest.end)? {
            key.truncate(space.len() + size_of::<TableNumber>());
            rest.start = prefix_end(&key);
            prefixes.push(key);
        }
    }
    Ok(prefixes)
}

/// Adds the ranges of the keys that consist of `prefix` and a user's slice in one of the slots.
fn add_user_slices(
    reader: &impl Reader,
    family: Family,
    prefix: &[u8],
    slots: &Range<u16>,
    ranges: &mut Ranges,
) -> Result<(), Error> {
    let scope_at = prefix.len()
        + if family == Family::Stream {
            BUCKET_BYTES
        } else {
            TABLE_BYTES
        };
    let Range { mut start, end } = slot_range(prefix, slots);
    let mut next = start.clone();
    while let Some((mut key, _)) = reader.first(family, &next..&end)? {
        let is_shared = key.get(scope_at) == Some(&SCOPE_SHARED);
        key.truncate(prefix.len() + TABLE_BYTES);
        next = prefix_end(&key);
        if is_shared {
            ranges.push((family, std::mem::replace(&mut start, next.clone())..key));
        }
    }
    ranges.push((family, start..end));
    Ok(())
}

/// Adds a range for each run of directory records with a selected scope. Their keys are paths, so all must be read.
fn add_directories(
    reader: &impl Reader,
    is_selected: impl Fn(&Scope) -> bool,
    ranges: &mut Ranges,
) -> Result<(), Error> {
    let mut run: Option<Range<Vec<u8>>> = None;
    DIRECTORIES.visit(reader, &EmptyKey, |directory| {
        if is_selected(&directory.scope) {
            let key = DIRECTORIES.key(&directory.place);
            let end = key_encoding::joined(&key, &[0]);
            run = Some(run.take().map_or(key, |run| run.start)..end);
        } else {
            ranges.extend(run.take().map(|run| (Family::Meta, run)));
        }
        ControlFlow::Continue(())
    })?;
    ranges.extend(run.map(|run| (Family::Meta, run)));
    Ok(())
}
