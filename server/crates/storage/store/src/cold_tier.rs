//! The cold tier's records: which rows of a slice are in segments, and which of those are dead (I14).
//!
//! ```text
//! | segment: seq 1..900 | segment: seq 901..1300 | family rows: seq 1301 and later |    ordered, no overlap
//! keys    primary key -> seq, for every live row, hot or cold
//! dead    seqs inside segments whose rows were updated or deleted since
//! ```
//!
//! This file only reads and writes records, so `apply` may use it. The submodules access the segment files.

mod build_segment;
pub mod directories;
pub mod file_records;
mod missing_files;
pub(crate) mod read_segment;
pub mod rebuild_database;
pub mod row_sizes;
pub mod storage_owner;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use kalam_model::{
    GroupId, Scope, Segment, SeqId, SeqRange, SliceDirectory, TableNumber, TableOptions,
};
use kalam_segment::Storage;

pub use build_segment::{BuiltSegment, SegmentBuilder};
pub use missing_files::{missing_files, next_missing_files};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::hot_tier;
use crate::key_encoding::{self, Slice};
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;
use crate::system_records::{self, DEAD, DeadRow, SEGMENTS};
use crate::write_batch::Batch;

/// Returns the storage with this id.
pub fn storage(snapshot: &Snapshot, id: &str) -> Result<Arc<Storage>, Error> {
    if id == TableOptions::LOCAL_STORAGE {
        return Ok(snapshot.files()?.local());
    }
    let def = system_records::STORAGES.get(snapshot, id)?;
    let def = def.ok_or_else(|| kalam_segment::Error::NoStorage {
        storage: id.to_owned(),
    })?;
    Ok(snapshot.files()?.storage(&def)?)
}

/// Returns the table's layouts as of the snapshot, or `None` if the table was dropped.
pub fn layouts(snapshot: &Snapshot, table: TableNumber) -> Result<Option<Arc<Layouts>>, Error> {
    let versions = system_records::SCHEMAS.under(snapshot, &(GroupId::LOCAL, table))?;
    Ok((!versions.is_empty()).then(|| Arc::new(Layouts::new(versions))))
}

/// Returns the segments that overlap a range, in order.
pub fn segments(
    reader: &impl Reader,
    slice: &Slice,
    seqs: SeqRange,
) -> Result<Vec<Segment>, Error> {
    let mut found = Vec::new();
    let (from, to) = (
        SEGMENTS.key(&(slice, seqs.first)),
        key_encoding::prefix_end(&SEGMENTS.key(slice)),
    );
    reader.scan(Family::Meta, &from..&to, &mut |_, bytes| {
        let segment: Segment = system_records::decode("segment", bytes)?;
        let is_last = segment.seqs.last >= seqs.last;
        found.extend(segment.seqs.overlaps(seqs).then_some(segment));
        Ok(if is_last {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(found)
}

/// Returns the next `limit` segments of all slices, and advances `cursor`. Start with an empty cursor.
pub fn next_segments(
    reader: &impl Reader,
    cursor: &mut Vec<u8>,
    limit: usize,
) -> Result<Vec<Segment>, Error> {
    SEGMENTS.next_page(reader, cursor, limit)
}

/// Returns the directory of a segment, if the segment is pending or listed and its table exists.
pub fn directory_of_live(
    snapshot: &Snapshot,
    segment: &Segment,
) -> Result<Option<SliceDirectory>, Error> {
    let Some(directory) = system_records::DIRECTORIES.get(snapshot, &segment.place)? else {
        return Ok(None);
    };
    let slice = Slice::of(&directory);
    let pending = system_records::PENDING_SEGMENTS.get(snapshot, &slice)?;
    let is_known = pending.is_some_and(|pending| pending.name == segment.name)
        || segments(snapshot, &slice, segment.seqs)?
            .iter()
            .any(|listed| listed.name == segment.name);
    Ok((is_known && layouts(snapshot, directory.table)?.is_some()).then_some(directory))
}

/// Returns the directories in which a slice has segments.
pub fn directories_of(
    reader: &impl Reader,
    table: TableNumber,
    scope: &Scope,
) -> Result<Vec<SliceDirectory>, Error> {
    let segments = segments(reader, &Slice::new(table, scope), SeqRange::ALL)?;
    let locations = BTreeSet::from_iter(segments.into_iter().map(|segment| segment.place));
    Ok(locations
        .into_iter()
        .map(|location| SliceDirectory {
            table,
            scope: scope.clone(),
            place: location,
        })
        .collect())
}

/// Returns the part of a range after its segments. Only that part can contain hot rows.
#[must_use]
pub fn hot_part(seqs: SeqRange, segments: &[Segment]) -> SeqRange {
    segments
        .last()
        .map_or(seqs, |last| seqs.after(last.seqs.last))
}

/// The range, count and size of a run of consecutive hot rows.
#[derive(Clone, Copy, Debug)]
pub struct HotRun {
    pub seqs: SeqRange,
    pub rows: u64,
    pub bytes: u64,
}

/// Measures the hot rows at the start of a range, stopping once `enough` returns true. Returns `None` if the range has
/// no hot rows.
pub fn hot_rows(
    reader: &impl Reader,
    slice: &Slice,
    seqs: SeqRange,
    enough: impl Fn(&HotRun) -> bool,
) -> Result<Option<HotRun>, Error> {
    let mut found = None;
    if seqs.is_empty() {
        return Ok(found);
    }
    let (from, to) = hot_tier::seq_bounds(slice, seqs.first..=seqs.last);
    reader.scan(Family::Rows, &from..&to, &mut |key, row| {
        let seq = key_encoding::seq_of(key)?;
        let hot = found.get_or_insert(HotRun {
            seqs: SeqRange::new(seq, seq),
            rows: 0,
            bytes: 0,
        });
        hot.seqs.last = seq;
        hot.rows += 1;
        hot.bytes += hot_tier::row_bytes(row)? as u64;
        Ok(if enough(hot) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })?;
    Ok(found)
}

/// Marks a row of the segment `name` as dead. The segment may still be pending.
pub fn mark_dead(batch: &mut Batch, slice: &Slice, name: SeqId, seq: SeqId) {
    DEAD.put(batch, &(slice.clone(), name, seq), &DeadRow {});
}

pub(crate) fn is_dead(
    reader: &impl Reader,
    slice: &Slice,
    name: SeqId,
    seq: SeqId,
) -> Result<bool, Error> {
    Ok(reader
        .get(Family::Meta, &DEAD.key(&(slice, name, seq)))?
        .is_some())
}

/// Returns the sequence numbers of a segment's dead rows within a range, in order.
pub(crate) fn dead(
    reader: &impl Reader,
    slice: &Slice,
    name: SeqId,
    seqs: SeqRange,
) -> Result<Vec<SeqId>, Error> {
    let (from, to) = (
        DEAD.key(&(slice, name, seqs.first)),
        key_encoding::prefix_end(&DEAD.key(&(slice, name, seqs.last))),
    );
    let mut found = Vec::new();
    reader.scan(Family::Meta, &from..&to, &mut |key, _| {
        found.push(key_encoding::seq_of(key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Counts the dead rows of a segment.
pub fn dead_rows(reader: &impl Reader, slice: &Slice, segment: &Segment) -> Result<u64, Error> {
    Ok(dead(reader, slice, segment.name, segment.seqs)?.len() as u64)
}

pub fn clear_dead_rows(batch: &mut Batch, slice: &Slice, name: SeqId) -> Result<(), Error> {
    batch.clear(
        Family::Meta,
        key_encoding::prefix_range(&DEAD.key(&(slice, name))),
    )
}

/// Deletes the records of the segments in a range and of their dead rows, and returns those segments. Primary key
/// entries are kept.
pub fn take_segments(
    batch: &mut Batch,
    slice: &Slice,
    seqs: SeqRange,
) -> Result<Vec<Segment>, Error> {
    let old = segments(batch, slice, seqs)?;
    for segment in &old {
        SEGMENTS.delete(batch, &(slice.clone(), segment.seqs.last));
        clear_dead_rows(batch, slice, segment.name)?;
        row_sizes::clear(batch, slice, segment.name)?;
    }
    Ok(old)
}

/// Replaces all segments and hot rows in a range with `new`, and returns the replaced segments.
pub fn replace(
    batch: &mut Batch,
    slice: &Slice,
    seqs: SeqRange,
    new: Option<&Segment>,
) -> Result<Vec<Segment>, Error> {
    let old = take_segments(batch, slice, seqs)?;
    let hot = hot_part(seqs, &old);
    let (from, to) = hot_tier::seq_bounds(slice, hot.first..=hot.last);
    hot_tier::delete_bases(batch, slice, &from..&to)?;
    batch.clear(Family::Rows, from..to)?;
    if let Some(new) = new {
        SEGMENTS.put(batch, &(slice.clone(), new.seqs.last), new);
    }
    Ok(old)
}

/// Statistics about the segments of a slice.
pub struct ColdSummary {
    /// The segments, each with its number of dead rows.
    pub segments: Vec<(Segment, u64)>,
    pub live_rows: u64,
    pub dead_rows: u64,
    pub bytes: u64,
    /// The range that contains the hot rows.
    pub hot: SeqRange,
}

impl ColdSummary {
    pub fn of(reader: &impl Reader, slice: &Slice) -> Result<Self, Error> {
        let all = segments(reader, slice, SeqRange::ALL)?;
        let hot = hot_part(SeqRange::ALL, &all);
        let mut summary = Self {
            segments: Vec::new(),
            live_rows: 0,
            dead_rows: 0,
            bytes: 0,
            hot,
        };
        for segment in all {
            let dead = dead_rows(reader, slice, &segment)?;
            summary.live_rows += segment.rows.saturating_sub(dead);
            summary.dead_rows += dead;
            summary.bytes += segment.bytes;
            summary.segments.push((segment, dead));
        }
        Ok(summary)
    }
}

#[cfg(test)]
mod tests;
