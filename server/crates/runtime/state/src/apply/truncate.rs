//! Applies TRUNCATE, which removes all rows of a slice without reading them.
//!
//! A truncation leaves no tombstones. It raises the slice's resume floor instead, so that every subscriber that has
//! older rows resyncs (I6).

use kalam_model::{IndexDef, Scope, SeqId, TableNumber};
use kalam_store::index::{IndexEntries, markers};
use kalam_store::system_records::TRUNCATIONS;
use kalam_store::{Batch, Slice, hot_tier, stream_table};

use super::{Applier, ApplyError};

impl Applier {
    /// Removes the segments of the slices that a write has truncated, and abandons those that are being written. This
    /// changes in-memory state, so call it once the write can no longer be rejected.
    pub(super) fn remove_truncated_segments(
        &mut self,
        batch: &mut Batch,
        truncated: &[(TableNumber, Scope)],
    ) -> Result<(), ApplyError> {
        let mut slices = Vec::new();
        for (table, scope) in truncated {
            self.delete_slice_segments(batch, *table, scope)?;
            slices.push(Slice::new(*table, scope));
        }
        self.abandon_segments(batch, |slice| slices.contains(slice))?;
        Ok(())
    }
}

/// Truncates a slice at `seq`, except for its segments. No cold row is live afterwards, because its key is gone.
///
/// The ownership records of presence rows stay. Each is deleted when its socket closes or its row would have expired.
pub(super) fn truncate(
    batch: &mut Batch,
    slice: &Slice,
    indexes: &[IndexDef],
    seq: SeqId,
) -> Result<(), ApplyError> {
    clear_slice(batch, slice, indexes)?;
    TRUNCATIONS.put(batch, &(slice.table(), slice.clone()), &seq);
    Ok(())
}

/// Removes the hot rows, keys, tombstones and index entries of a slice.
pub(super) fn clear_slice(
    batch: &mut Batch,
    slice: &Slice,
    indexes: &[IndexDef],
) -> Result<(), ApplyError> {
    hot_tier::drop_slice(batch, slice)?;
    stream_table::drop_slice(batch, slice)?;
    for index in indexes {
        IndexEntries::new(slice, index.number).clear(batch)?;
    }
    markers::set_weight(batch, slice, 0)?;
    Ok(())
}

/// Deletes the resume floor of a purged user's slice, if it has one.
pub(super) fn delete_resume_floor(batch: &mut Batch, slice: Slice) -> Result<(), ApplyError> {
    let key = (slice.table(), slice);
    if TRUNCATIONS.get(batch, &key)?.is_some() {
        TRUNCATIONS.delete(batch, &key);
    }
    Ok(())
}
