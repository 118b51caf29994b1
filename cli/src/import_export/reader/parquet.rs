//! Reads the typed rows of a Parquet file.

mod file;
mod segment;
mod types;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType as ArrowType, TimeUnit};
use kalam_link::{DataType, Json};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;

use self::file::ParquetFile;
use self::segment::Manifest;
use self::types::Destination;
use super::{Cell, ExpectedColumns, Input, InputMetadata, RawRow, Reader};
use crate::import_export::column_names::normalized_name;
use crate::import_export::error::Error;
use crate::import_export::print_warnings::Notices;
use crate::import_export::row_error::Rejection;
use crate::import_export::value_encoding::{self, NormalizedArray};

/// A reader for Parquet files.
pub struct ParquetReader {
    file: ParquetFile,
    names: Vec<String>,
    /// The columns that are imported. The others are not read.
    columns: Vec<Column>,
    batches: ParquetRecordBatchReader,
    batch: Vec<NormalizedArray>,
    /// The indexes of the unread rows in `batch`.
    unread: std::ops::Range<usize>,
    number: u64,
    /// The numbers of a segment's rows that are skipped.
    dead_rows: BTreeSet<u64>,
    /// The last row read, as a JSON array.
    text: String,
}

/// One imported column of the file.
struct Column {
    /// The column's index in the file.
    index: usize,
    data_type: DataType,
    has_nanoseconds: bool,
    /// A second reader for an INT96 column, which reads it as nanoseconds.
    int96: Option<ParquetRecordBatchReader>,
}

pub fn open(
    input: &Input,
    expected: ExpectedColumns<'_>,
    notices: &mut Notices,
) -> Result<ParquetReader, Error> {
    let file = ParquetFile::open(input)?;
    let manifest = Manifest::load_for(&file)?;
    let dead_rows = manifest.dead_rows(&file)?;
    if !dead_rows.is_empty() {
        let count = dead_rows.len();
        notices.note(format_args!(
            "skipping the segment's outdated and deleted rows: {count}"
        ));
    }
    let fields = file.fields().iter();
    let mut names: Vec<String> = fields.map(|field| field.name().clone()).collect();
    if segment::is_segment(&file) {
        for system_column in [segment::SEQ_COLUMN, "_row_id"] {
            names.pop_if(|name| *name == system_column && !input.columns.contains(name));
        }
    }
    let mut columns = Vec::new();
    for (index, name) in names.iter().enumerate() {
        if let Some(destination) = destination(name, expected, &manifest) {
            columns.push(Column::new(&file, index, destination)?);
        }
    }
    Ok(ParquetReader {
        batches: start_reading(&file, &mut columns)?,
        file,
        names,
        columns,
        batch: Vec::new(),
        unread: 0..0,
        number: 0,
        dead_rows,
        text: String::new(),
    })
}

/// Returns `None` for a column that is not imported.
fn destination(
    name: &str,
    expected: ExpectedColumns<'_>,
    manifest: &Manifest,
) -> Option<Destination> {
    let normalized = normalized_name(name);
    match expected {
        ExpectedColumns::Columns(fields) => {
            let exact = fields.iter().find(|field| field.name == name);
            let similar = || {
                fields
                    .iter()
                    .find(|field| normalized_name(&field.name) == normalized)
            };
            Some(Destination::Existing(exact.or_else(similar)?.data_type))
        }
        ExpectedColumns::New(chosen) => {
            let is_chosen =
                chosen.is_empty() || chosen.iter().any(|own| normalized_name(own) == normalized);
            let declared = manifest.declared_type(name);
            is_chosen.then_some(Destination::New { declared })
        }
    }
}

fn start_reading(
    file: &ParquetFile,
    columns: &mut [Column],
) -> Result<ParquetRecordBatchReader, Error> {
    for column in columns
        .iter_mut()
        .filter(|column| file.is_int96(column.index))
    {
        column.int96 = Some(file.read_int96(column.index)?);
    }
    file.read(columns.iter().map(|column| column.index).collect())
}

impl Column {
    fn new(file: &ParquetFile, index: usize, destination: Destination) -> Result<Self, Error> {
        let field = &file.fields()[index];
        let data_type = types::choose(file, index, destination)?;
        let is_nanoseconds = matches!(
            field.data_type(),
            ArrowType::Timestamp(TimeUnit::Nanosecond, _) | ArrowType::Time64(TimeUnit::Nanosecond)
        );
        Ok(Self {
            index,
            data_type: data_type.ok_or_else(|| Error::NoColumnType {
                column: field.name().clone(),
                kind: field.data_type().to_string(),
            })?,
            has_nanoseconds: is_nanoseconds || file.is_int96(index),
            int96: None,
        })
    }

    /// Converts one batch of the column. Must be called once for each batch, in order.
    fn convert(&mut self, array: &ArrayRef) -> Result<NormalizedArray, Error> {
        let mut plain = NormalizedArray::from_array(array, self.data_type)?;
        if let Some(batch) = self.int96.as_mut().and_then(Iterator::next) {
            let batch = batch.map_err(Error::Decode)?;
            plain.lost = Some(file::has_nanoseconds(array, batch.column(0)));
        }
        Ok(plain)
    }
}

impl ParquetReader {
    /// Returns the index of the next row in `batch`, loading the next batch if needed.
    fn advance(&mut self) -> Result<Option<usize>, Error> {
        while self.unread.is_empty() {
            let Some(batch) = self.batches.next() else {
                return Ok(None);
            };
            let batch = batch.map_err(Error::Decode)?;
            let arrays = batch.columns().iter().zip(&mut self.columns);
            let plain = arrays.map(|(array, column)| column.convert(array));
            self.batch = plain.collect::<Result<_, _>>()?;
            self.unread = 0..batch.num_rows();
        }
        self.number += 1;
        let position = &self.file.input.monitor.position;
        position.store(self.number, Ordering::Relaxed);
        Ok(self.unread.next())
    }
}

impl Reader for ParquetReader {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error> {
        let row = loop {
            match self.advance()? {
                Some(_) if self.dead_rows.contains(&self.number) => {}
                Some(row) => break row,
                None => return Ok(None),
            }
        };
        let columns = self.batch.iter().zip(&self.columns);
        let values = columns
            .clone()
            .map(|(plain, column)| value_encoding::value_at(&plain.values, column.data_type, row));
        let values: Vec<_> = values.collect();
        let shown: Vec<Json> = values.iter().map(value_encoding::parameter_of).collect();
        self.text = serde_json::to_string(&shown).expect("cells are JSON");
        let cells = columns
            .zip(values)
            .map(|((plain, column), value)| match plain.is_lost(row) {
                false => Ok((column.index, Cell::Typed(value))),
                true if column.has_nanoseconds => Ok((column.index, Cell::Truncated(value))),
                true => Err(Rejection::Lossy {
                    column: self.names[column.index].clone(),
                }),
            });
        Ok(Some(RawRow {
            line: self.number,
            input: &self.text,
            names: &self.names,
            cells: cells.collect(),
        }))
    }

    fn rewind(&mut self, _: &mut Notices) -> Result<(), Error> {
        self.batches = start_reading(&self.file, &mut self.columns)?;
        (self.unread, self.number) = (0..0, 0);
        Ok(())
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn outline(&self) -> InputMetadata {
        let types = self
            .columns
            .iter()
            .map(|column| (column.index, column.data_type));
        let rows = u64::try_from(self.file.footer().num_rows()).unwrap_or_default();
        InputMetadata {
            length: Some(rows - self.dead_rows.len() as u64),
            types: types.collect(),
            ..InputMetadata::default()
        }
    }
}
