//! Checks whether rows that a transaction has read are unchanged. It reads only RocksDB, so `apply` may use it.
//!
//! Every insert and update gives its row a newer sequence number (I1), which flushes and compactions preserve. A delete
//! leaves a tombstone in the slice, and lowers the number of entries in a key range.

use std::ops::{Bound, ControlFlow};

use kalam_model::{
    IndexDef, IndexNumber, IndexState, RangeRead, Scope, SeqId, SeqRange, SliceRead,
};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier::{self, KeyRange};
use crate::key_encoding::{self, Slice};
use crate::system_records::{INDEX_COPIES, SCHEMAS, SWEEPS, TABLE_FLOORS, TRUNCATIONS};
use crate::{cold_tier, raft_groups, stream_table};

/// Describes a read of a whole slice, for a later call of [`is_current`].
pub fn read_of_slice(reader: &impl Reader, slice: &Slice) -> Result<SliceRead, Error> {
    let scope = key_encoding::scope_of(slice.prefix())?;
    let floors = TABLE_FLOORS.get(reader, &(raft_groups::owner(reader, slice)?, slice.table()))?;
    Ok(SliceRead {
        table: slice.table(),
        has_rows: scope != Scope::Shared && has_keys(reader, slice)?,
        tombstone_floor: floors.unwrap_or_default().tombstones,
        scope,
        ranges: Vec::new(),
    })
}

/// Returns whether the rows and the table's definition are the same as at `as_of`. It may return false although they
/// are, for example after the index that was read has been dropped.
pub fn is_current(reader: &impl Reader, read: &SliceRead, as_of: SeqId) -> Result<bool, Error> {
    let slice = Slice::new(read.table, &read.scope);
    let table = (raft_groups::owner(reader, &slice)?, read.table);
    let floors = match TABLE_FLOORS.get(reader, &table)? {
        Some(floors) => floors,
        None if SCHEMAS.under(reader, &table)?.is_empty() => return Ok(false),
        None => Default::default(),
    };
    if floors.schema > as_of {
        return Ok(false);
    }

    // The floor comes from the clock, so in an idle database it can already be above `as_of` in the snapshot.
    let has_all_tombstones = floors.tombstones == read.tombstone_floor
        || floors.tombstones.0.saturating_sub(1) <= as_of.0;
    if has_all_tombstones
        && !has_changes_after(reader, &slice, as_of)?
        && (!read.has_rows || has_keys(reader, &slice)?)
    {
        return Ok(true);
    }
    Ok(!read.ranges.is_empty() && are_ranges_current(reader, &slice, &read.ranges, as_of)?)
}

/// Returns whether a slice may have changed after a sequence number.
pub fn has_changes_after(reader: &impl Reader, slice: &Slice, as_of: SeqId) -> Result<bool, Error> {
    let (from, to) = hot_tier::seq_bounds(slice, (Bound::Excluded(as_of), Bound::Unbounded));
    Ok(reader.first(Family::Rows, &from..&to)?.is_some()
        || reader.first(Family::Tombstones, &from..&to)?.is_some()
        || !cold_tier::segments(reader, slice, SeqRange::ALL.after(as_of))?.is_empty()
        || stream_table::has_rows_after(reader, slice, as_of)?
        || TRUNCATIONS.get(reader, &(slice.table(), slice.clone()))? > Some(as_of))
}

fn are_ranges_current(
    reader: &impl Reader,
    slice: &Slice,
    ranges: &[RangeRead],
    as_of: SeqId,
) -> Result<bool, Error> {
    for of_index in ranges.chunk_by(|a, b| a.index == b.index) {
        if let Some(index) = of_index[0].index {
            // Until the sweep, a cold row that was updated or deleted keeps its old entry. `until` is exclusive.
            let sweep = SWEEPS.get(reader, slice)?;
            if sweep.is_some_and(|sweep| sweep.until.0.saturating_sub(1) > as_of.0)
                || ready_index(reader, slice, index)?.is_none()
            {
                return Ok(false);
            }
        }
        for range in of_index {
            if !is_range_current(reader, slice, range, as_of)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns whether the range has the same number of entries, and none of them is newer than `as_of`.
fn is_range_current(
    reader: &impl Reader,
    slice: &Slice,
    range: &RangeRead,
    as_of: SeqId,
) -> Result<bool, Error> {
    let (from, to) = KeyRange::of_read(range).under(&slice.keys_prefix(range.index));
    let (mut entries, mut is_changed) = (0_u32, false);
    if from < to {
        reader.scan(Family::Keys, &from..&to, &mut |_, value| {
            is_changed = entries == range.entries || hot_tier::split_seq(value)?.0 > as_of;
            if is_changed {
                return Ok(ControlFlow::Break(()));
            }
            entries += 1;
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(!is_changed && entries == range.entries)
}

/// Returns whether the slice has a live row, hot or cold.
fn has_keys(reader: &impl Reader, slice: &Slice) -> Result<bool, Error> {
    let keys = key_encoding::prefix_range(slice.prefix());
    Ok(reader
        .first(Family::Keys, &keys.start..&keys.end)?
        .is_some())
}

/// Returns the definition of an index if it exists and has been built (I15).
pub(crate) fn ready_index(
    reader: &impl Reader,
    slice: &Slice,
    index: IndexNumber,
) -> Result<Option<IndexDef>, Error> {
    let copy = INDEX_COPIES.get(
        reader,
        &(raft_groups::owner(reader, slice)?, slice.table(), index),
    )?;
    Ok(copy.filter(|copy| copy.state == IndexState::Ready))
}
