//! Finds the Raft group that owns a key, and the user groups that can own keys in a range.

use std::ops::Range;

use kalam_model::{GroupLayout, RaftGroup, SliceDirectory, Slot, TableNumber};

use crate::db::Family;
use crate::error::Error;
use crate::key_encoding::{BUCKET_BYTES, SCOPE_SHARED, TABLE_BYTES, joined, prefix_end};
use crate::system_records::{
    self, DEAD, DIRECTORIES, INDEX_COPIES, LAST_SEQ, MARKED_SLICES, PENDING_SEGMENTS, RESUME_FLOOR,
    SCHEMAS, SEGMENTS, SWEEPS, TABLE_FLOORS, TRUNCATIONS,
};
use crate::{topic, uploads};

/// The tags of the spaces whose keys start with a slice, with a table number and a slice, and with a `GroupId`.
pub(super) const SLICE_SPACES: [u8; 5] = [
    SEGMENTS.tag(),
    DEAD.tag(),
    PENDING_SEGMENTS.tag(),
    SWEEPS.tag(),
    MARKED_SLICES.tag(),
];
pub(super) const TABLE_AND_SLICE_SPACES: [u8; 4] = {
    let [uploads, attachments, unattached] = uploads::SPACE_TAGS;
    [uploads, attachments, unattached, TRUNCATIONS.tag()]
};
pub(super) const GROUP_SPACES: [u8; 6] = [
    SCHEMAS.tag(),
    LAST_SEQ.tag(),
    RESUME_FLOOR.tag(),
    TABLE_FLOORS.tag(),
    INDEX_COPIES.tag(),
    topic::COPIES.tag(),
];

const SLOT_BYTES: usize = size_of::<Slot>();

/// The part of a record that determines its owner.
enum OwnedBy {
    Group(RaftGroup),
    /// The slot at this offset of the key, unless the key has a scope and that is shared.
    SlotAt {
        offset: usize,
        scope_offset: Option<usize>,
    },
    /// The scope in the value of a directory's record.
    Value,
}

impl OwnedBy {
    fn of(family: Family, key: &[u8]) -> Self {
        let slice_at = |offset: usize| Self::SlotAt {
            offset,
            scope_offset: Some(offset + TABLE_BYTES),
        };
        let group_at = |offset: usize| Self::Group(RaftGroup(number_at(key, offset)));
        match (family, key) {
            (Family::Rows | Family::Keys | Family::Tombstones, _) => slice_at(0),
            (Family::Stream, _) => Self::SlotAt {
                offset: 0,
                scope_offset: Some(BUCKET_BYTES),
            },
            (Family::Requests, _) => Self::SlotAt {
                offset: 0,
                scope_offset: None,
            },
            (Family::Meta, [tag, ..]) if SLICE_SPACES.contains(tag) => slice_at(1),
            (Family::Meta, [tag, ..]) if TABLE_AND_SLICE_SPACES.contains(tag) => {
                slice_at(1 + size_of::<TableNumber>())
            }
            (Family::Meta, [tag, 1, ..]) if GROUP_SPACES.contains(tag) => group_at(2),
            (Family::Meta, [system_records::USER_GROUP_TAG, ..]) => group_at(1),
            (Family::Meta, [tag, ..]) if *tag == DIRECTORIES.tag() => Self::Value,
            (Family::Meta | Family::Raft, _) => Self::Group(RaftGroup::MAIN),
        }
    }
}

/// Returns the owner of a key, or `None` if that depends on its value. The node's own keys count as the main group's.
pub(crate) fn of_key(layout: GroupLayout, family: Family, key: &[u8]) -> Option<RaftGroup> {
    match OwnedBy::of(family, key) {
        OwnedBy::Group(group) => Some(group),
        OwnedBy::SlotAt {
            scope_offset: Some(offset),
            ..
        } if key.get(offset) == Some(&SCOPE_SHARED) => Some(RaftGroup::MAIN),
        OwnedBy::SlotAt { offset, .. } => Some(layout.group_of_slot(Slot(number_at(key, offset)))),
        OwnedBy::Value => None,
    }
}

pub(crate) fn of_record(
    layout: GroupLayout,
    family: Family,
    key: &[u8],
    value: &[u8],
) -> Result<RaftGroup, Error> {
    match of_key(layout, family, key) {
        Some(group) => Ok(group),
        None => {
            Ok(layout
                .group_of(&system_records::decode::<SliceDirectory>("directory", value)?.scope))
        }
    }
}

/// Returns the only group besides the main group that can own keys in a range, or `None` if there may be several. In `meta`, the
/// range must be within one space.
pub(crate) fn of_range(
    layout: GroupLayout,
    family: Family,
    range: &Range<&[u8]>,
) -> Option<RaftGroup> {
    let common_prefix = |length: usize| {
        range
            .start
            .get(..length)
            .filter(|prefix| range.end.starts_with(prefix) || range.end == prefix_end(prefix))
    };
    let prefix = match OwnedBy::of(family, range.start) {
        OwnedBy::SlotAt {
            offset,
            scope_offset,
        } => scope_offset
            .and_then(|offset| common_prefix(offset + 1))
            .or_else(|| common_prefix(offset + SLOT_BYTES))?,
        OwnedBy::Group(_) | OwnedBy::Value => range.start,
    };
    of_key(layout, family, prefix)
}

/// Returns the number of the table or index in the key of a slice.
pub(crate) fn relation_of(family: Family, key: &[u8]) -> Option<u32> {
    relation_prefix(family, key)?
        .last_chunk()
        .copied()
        .map(u32::from_be_bytes)
}

/// Returns the key of a slice up to the end of that number.
pub(crate) fn relation_prefix(family: Family, key: &[u8]) -> Option<&[u8]> {
    let OwnedBy::SlotAt {
        offset,
        scope_offset: Some(_),
    } = OwnedBy::of(family, key)
    else {
        return None;
    };
    key.get(..offset + TABLE_BYTES)
}

/// Returns a greater key to which a search for a user group's keys can skip, if `key` is outside the group's slots or in a
/// shared slice.
pub(crate) fn skip_to_group(
    layout: GroupLayout,
    group: RaftGroup,
    family: Family,
    key: &[u8],
) -> Option<Vec<u8>> {
    let OwnedBy::SlotAt {
        offset,
        scope_offset,
    } = OwnedBy::of(family, key)
    else {
        return None;
    };
    let (prefix, slot, slots) = (
        key.get(..offset)?,
        number_at(key, offset),
        layout.slots_of(group),
    );
    if slot < slots.start {
        Some(joined(prefix, &slots.start.to_be_bytes()))
    } else if slot >= slots.end {
        Some(joined(prefix, &u16::MAX.to_be_bytes()))
    } else {
        let slice = key.get(..=scope_offset?)?;
        slice.ends_with(&[SCOPE_SHARED]).then(|| prefix_end(slice))
    }
}

/// Reads a slot or a group number. A bound of a range can end early, and then sorts as if zeros followed.
fn number_at(key: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes(
        [offset, offset + 1].map(|index| key.get(index).copied().unwrap_or_default()),
    )
}
