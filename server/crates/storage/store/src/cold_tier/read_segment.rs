//! Reads a segment file in the table's current schema. Columns are matched by id and widened if necessary, and columns
//! added since are filled with their initial value.
//!
//! Columns are identified by their position in the current definition. The position after the last column stands for
//! `_seq`.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::{Int64Type, Schema, SchemaRef};
use kalam_model::{ColumnDef, DataType, Segment, SeqId, TableDef};
use kalam_segment::{ColumnBounds, NullPresence, Reader, RowRun, SelectedRows, file_field};

use crate::arrow_types::{SEQ_COLUMN, arrow_type};
use crate::error::Error;
use crate::row_codec::repeated;
use crate::row_layout::Layouts;
use crate::snapshot::Snapshot;

/// The Parquet field id of `_seq`. It is above every column id and below the ids that other tools reserve.
const SEQ_FIELD_ID: u32 = 2_000_000_000;

/// The maximum size of the initial values that one read fills in.
const FILLED_BYTES_MAX: usize = 4 << 20;

/// Returns the schema of a file written with this version of a table.
pub(super) fn schema_of(def: &TableDef) -> SchemaRef {
    let field = |column: &ColumnDef| {
        file_field(
            &column.name,
            arrow_type(column.data_type),
            column.nullable,
            column.id.0,
        )
    };
    let seq = file_field(
        SEQ_COLUMN,
        arrow_type(DataType::BigInt),
        false,
        SEQ_FIELD_ID,
    );
    Arc::new(Schema::new(
        def.columns
            .iter()
            .map(field)
            .chain([seq])
            .collect::<Vec<_>>(),
    ))
}

/// Returns the type of a column's bounds. A truncated UUID or JSON value is only a string.
pub(super) fn bound_type(data_type: DataType) -> DataType {
    match data_type {
        DataType::Uuid | DataType::Json | DataType::File => DataType::Text,
        other => other,
    }
}

pub(crate) fn seqs_of(column: &ArrayRef) -> impl DoubleEndedIterator<Item = SeqId> {
    column
        .as_primitive::<Int64Type>()
        .values()
        .iter()
        .map(|seq| SeqId(seq.cast_unsigned()))
}

/// Returns the version of the table that a segment was written with.
pub(crate) fn version_of<'a>(
    layouts: &'a Layouts,
    segment: &Segment,
) -> Result<&'a Arc<TableDef>, Error> {
    let (table, version) = (layouts.current().number.0, segment.schema_version);
    Ok(&layouts
        .version(version)
        .ok_or(Error::UnknownSchema { table, version })?
        .def)
}

/// Returns the position of a column in the file, or `None` if the column was added later.
pub(crate) fn position(layouts: &Layouts, segment: &Segment, column: usize) -> Option<usize> {
    match layouts.current().columns.get(column) {
        Some(column) => segment
            .columns
            .iter()
            .position(|stored| stored.id == column.id),
        None => Some(segment.columns.len()),
    }
}

/// Returns a column's statistics from the segment's record, without opening the file.
pub(crate) fn bounds(
    layouts: &Layouts,
    segment: &Segment,
    column: usize,
) -> Result<Option<ColumnBounds>, Error> {
    let Some(index) =
        position(layouts, segment, column).filter(|index| *index < segment.columns.len())
    else {
        return Ok(None);
    };
    let summary = &segment.columns[index];
    let data_type = bound_type(version_of(layouts, segment)?.columns[index].data_type);
    let stored = ColumnBounds {
        min: repeated(&summary.min, data_type, 1)?,
        max: repeated(&summary.max, data_type, 1)?,
        nulls: vec![NullPresence::of(summary.nulls, segment.rows)],
    };
    widened_bounds(layouts, column, stored).map(Some)
}

fn widened_bounds(
    layouts: &Layouts,
    column: usize,
    bounds: ColumnBounds,
) -> Result<ColumnBounds, Error> {
    Ok(ColumnBounds {
        min: widened(layouts, column, bounds.min)?,
        max: widened(layouts, column, bounds.max)?,
        nulls: bounds.nulls,
    })
}

fn widened(layouts: &Layouts, column: usize, stored: ArrayRef) -> Result<ArrayRef, Error> {
    let wanted = layouts
        .current()
        .columns
        .get(column)
        .map(|column| arrow_type(column.data_type));
    match wanted {
        Some(wanted) if wanted != *stored.data_type() => arrow::compute::cast(&stored, &wanted)
            .map_err(|_| Error::corrupt("segment", "a column has an unexpected type")),
        _ => Ok(stored),
    }
}

/// An open segment, read in the table's current schema.
pub(crate) struct SegmentFile {
    pub reader: Reader,
    layouts: Arc<Layouts>,
}

impl SegmentFile {
    pub async fn open(
        snapshot: &Snapshot,
        layouts: &Arc<Layouts>,
        segment: Segment,
    ) -> Result<Self, Error> {
        let version = version_of(layouts, &segment)?;
        let storage = super::storage(snapshot, &segment.place.storage)?;
        let reader =
            Reader::open(snapshot.files()?, storage, segment, || schema_of(version)).await?;
        Ok(Self {
            reader,
            layouts: Arc::clone(layouts),
        })
    }

    /// Returns how many rows may be read in one call. The row group size limits the stored data, but not the values
    /// filled in for columns added since.
    pub fn rows_max(&self) -> usize {
        let (current, stored) = (self.layouts.current(), &self.reader.segment().columns);
        let newest_stored = stored.iter().map(|column| column.id).max();
        let added = current
            .columns
            .iter()
            .filter(|column| Some(column.id) > newest_stored);
        let bytes = added.map(|column| match column.data_type {
            DataType::Embedding(length) => length as usize * size_of::<f32>(),
            _ => size_of::<i128>() + column.initial.heap_bytes(),
        });
        FILLED_BYTES_MAX.div_ceil(bytes.sum::<usize>().max(1))
    }

    pub async fn seqs(&self, selected: &SelectedRows) -> Result<ArrayRef, Error> {
        Ok(self
            .reader
            .read(selected, &[self.reader.segment().columns.len()])
            .await?
            .remove(0))
    }

    pub async fn read(
        &self,
        selected: &SelectedRows,
        columns: &[usize],
    ) -> Result<Vec<ArrayRef>, Error> {
        let positions = self.positions(columns);
        let stored: Vec<usize> = positions.iter().copied().flatten().collect();
        let mut stored = self.reader.read(selected, &stored).await?.into_iter();
        let layouts = &self.layouts;
        let array = |(&column, position): (&usize, Option<usize>)| match position
            .and_then(|_| stored.next())
        {
            Some(array) => widened(layouts, column, array),
            None => repeated(
                layouts.initial(column),
                layouts.current().columns[column].data_type,
                selected.rows(),
            ),
        };
        columns.iter().zip(positions).map(array).collect()
    }

    /// Splits a row group into runs, and returns the statistics of these columns for each run.
    pub fn bounded_runs(
        &self,
        group: usize,
        columns: &[usize],
    ) -> Result<(Vec<RowRun>, Vec<Option<ColumnBounds>>), Error> {
        let (runs, stored) = self.reader.bounded_runs(group, &self.positions(columns))?;
        let bounds = columns.iter().zip(stored).map(|(column, stored)| {
            stored
                .map(|stored| widened_bounds(&self.layouts, *column, stored))
                .transpose()
        });
        Ok((runs, bounds.collect::<Result<_, _>>()?))
    }

    fn positions(&self, columns: &[usize]) -> Vec<Option<usize>> {
        columns
            .iter()
            .map(|column| position(&self.layouts, self.reader.segment(), *column))
            .collect()
    }
}
