//! Stores the size of each cold row of a SHARED table with an owner column, so that quotas need no segment file.

use std::ops::ControlFlow;

use kalam_model::{RowSizes, Segment, SeqId, TableDef};

use crate::db::{Family, Reader};
use crate::error::Error;
use crate::key_encoding::{self, Slice};
use crate::system_records::{self, Space};
use crate::write_batch::Batch;

/// The records by the name of their segment and the sequence number of their last row. Only shared slices have any, so they
/// belong to the main group, in which segment names are unique.
const ROW_SIZES: Space<(SeqId, SeqId), RowSizes> = Space::new(172, "row sizes");

/// Returns whether a segment lacks the records that rewriting it would add.
pub fn are_missing(
    reader: &impl Reader,
    table: &TableDef,
    segment: &Segment,
) -> Result<bool, Error> {
    Ok(table.options.on_purge.is_some() && find(reader, segment, segment.seqs.first)?.is_none())
}

/// Returns the first of a segment's records that ends at or after `seq`.
pub fn find(
    reader: &impl Reader,
    segment: &Segment,
    seq: SeqId,
) -> Result<Option<RowSizes>, Error> {
    let from = ROW_SIZES.key(&(segment.name, seq));
    let (to, mut found) = (
        key_encoding::prefix_end(&ROW_SIZES.key(&segment.name)),
        None,
    );
    reader.scan(Family::Meta, &from..&to, &mut |_, bytes| {
        found = Some(system_records::decode("row sizes", bytes)?);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(found)
}

pub fn put(batch: &mut Batch, slice: &Slice, name: SeqId, records: &[RowSizes]) {
    for record in records.iter().filter(|_| slice.is_shared()) {
        ROW_SIZES.put(batch, &(name, record.last), record);
    }
}

pub(crate) fn clear(batch: &mut Batch, slice: &Slice, name: SeqId) -> Result<(), Error> {
    if !slice.is_shared() {
        return Ok(());
    }
    batch.clear(
        Family::Meta,
        key_encoding::prefix_range(&ROW_SIZES.key(&name)),
    )
}
