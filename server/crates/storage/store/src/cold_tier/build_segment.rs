//! Builds a segment by writing the live rows of a range to a new file. This is a flush if the range holds hot rows, and
//! a compaction if it holds segments.

use std::sync::Arc;

use arrow::array::ArrayRef;
use bytes::Bytes;
use kalam_model::{
    ColumnDef, ColumnSummary, PendingSegment, Row, RowSizes, Segment, SeqRange, TableDef,
    Timestamp, Value,
};
use kalam_segment::{Storage, Writer, file_names};

use super::read_segment::{bound_type, schema_of, seqs_of};
use crate::arrow_values::stored_values;
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::key_encoding::Slice;
use crate::row_codec;
use crate::row_layout::Layouts;
use crate::slice::{BatchScan, ScanRequest, SliceReader};
use crate::snapshot::Snapshot;

const BATCH_ROWS: usize = 8_192;

/// Longer bounds are discarded. Parquet truncates bounds, but keeps a maximum at full length if it cannot round it up.
const BOUND_BYTES_MAX: usize = 64;

/// A builder that encodes a segment's file in memory, one batch at a time.
pub struct SegmentBuilder {
    pending: PendingSegment,
    table: Arc<TableDef>,
    batches: BatchScan,
    writer: Writer,
    /// The range of the rows written so far.
    seqs: Option<SeqRange>,
    /// The layouts with which the rows are measured, if the segment needs their sizes.
    measured_with: Option<Arc<Layouts>>,
    row_sizes: Vec<RowSizes>,
}

/// An encoded segment that has not been written to a storage yet.
pub struct BuiltSegment {
    segment: Segment,
    bytes: Bytes,
    /// The records that the command `AddSegment` must include.
    pub row_sizes: Vec<RowSizes>,
}

impl SegmentBuilder {
    /// Starts building. `snapshot` must be taken exactly at the segment's `BeginSegment` command, because every row
    /// that is later marked dead under the segment's name must be in the file.
    pub fn new(
        snapshot: &Snapshot,
        layouts: &Arc<Layouts>,
        pending: PendingSegment,
    ) -> Result<Self, Error> {
        let table = Arc::clone(layouts.current());
        let reader = SliceReader::new(
            snapshot,
            layouts,
            Slice::new(table.number, &pending.folder.scope),
            Timestamp::default(),
        );
        Ok(Self {
            batches: reader.batches(
                ScanRequest::everything(&table),
                None,
                pending.seqs,
                Direction::Forward,
            )?,
            writer: Writer::new(schema_of(&table))?,
            measured_with: table.options.on_purge.map(|_| Arc::clone(layouts)),
            row_sizes: Vec::new(),
            pending,
            table,
            seqs: None,
        })
    }

    /// Encodes the next batch of rows. Returns false when there are no more.
    pub async fn step(&mut self) -> Result<bool, Error> {
        let Some(columns) = self.batches.next(BATCH_ROWS, usize::MAX).await? else {
            return Ok(false);
        };
        if columns.rows > 0 {
            for seq in seqs_of(&columns.arrays[self.table.columns.len()]) {
                self.seqs.get_or_insert(SeqRange::new(seq, seq)).last = seq;
            }
            if let Some(layouts) = &self.measured_with {
                measure_rows(layouts, &columns.arrays, &mut self.row_sizes)?;
            }
            self.writer.append(columns.arrays)?;
        }
        Ok(true)
    }

    /// Finishes the file. Returns `None` if the range had no live rows.
    pub fn finish(self, now: Timestamp) -> Result<Option<BuiltSegment>, Error> {
        let Some((written, seqs)) = self.writer.finish()?.zip(self.seqs) else {
            return Ok(None);
        };
        let columns = self
            .table
            .columns
            .iter()
            .zip(written.nulls)
            .zip(written.bounds);
        let segment = Segment {
            name: self.pending.name,
            place: self.pending.folder.place,
            seqs,
            rows: written.rows,
            bytes: written.bytes.len() as u64,
            tail_bytes: written.tail_bytes,
            tail_crc: written.tail_crc,
            schema_version: self.table.schema_version,
            written_at: now,
            columns: columns
                .map(|((column, nulls), bounds)| summary(column, nulls, bounds))
                .collect::<Result<_, _>>()?,
        };
        Ok(Some(BuiltSegment {
            segment,
            bytes: written.bytes,
            row_sizes: self.row_sizes,
        }))
    }
}

impl BuiltSegment {
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.segment.bytes
    }

    /// Writes the file to the storage. The segment may be added only after this has returned.
    pub async fn store(self, storage: &Storage) -> Result<Segment, Error> {
        storage
            .put(
                &file_names::path(&self.segment.place, self.segment.name),
                self.bytes,
            )
            .await?;
        Ok(self.segment)
    }
}

/// Appends the size that each row would have in the hot tier. `arrays` has the current columns, followed by `_seq`.
fn measure_rows(
    layouts: &Layouts,
    arrays: &[ArrayRef],
    sizes: &mut Vec<RowSizes>,
) -> Result<(), Error> {
    let columns = &layouts.current().columns;
    let values = columns.iter().zip(arrays);
    let mut values =
        Vec::from_iter(values.map(|(column, array)| stored_values(column.data_type, array)));
    for seq in seqs_of(&arrays[columns.len()]) {
        let row = values.iter_mut().filter_map(Iterator::next);
        let row = Row(row.collect::<Result<_, _>>()?);
        RowSizes::append(sizes, seq, row_codec::encoded_bytes(layouts, &row) as u64);
    }
    Ok(())
}

fn summary(
    column: &ColumnDef,
    nulls: u64,
    bounds: Option<[ArrayRef; 2]>,
) -> Result<ColumnSummary, Error> {
    let bound = |end: usize| -> Result<Value, Error> {
        let value = bounds
            .as_ref()
            .and_then(|bounds| stored_values(bound_type(column.data_type), &bounds[end]).next());
        Ok(value
            .transpose()?
            .filter(|value| value.heap_bytes() <= BOUND_BYTES_MAX)
            .unwrap_or(Value::Null))
    };
    Ok(ColumnSummary {
        id: column.id,
        min: bound(0)?,
        max: bound(1)?,
        nulls,
    })
}
