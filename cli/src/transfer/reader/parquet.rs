//! The rows of a Parquet file, with the types that it has for them.

use std::sync::atomic::Ordering;

use arrow::datatypes::{DataType as ArrowType, TimeUnit};
use kalam_link::{DataType, Json};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::errors::ParquetError;

use super::{Cell, Expected, Input, Outline, RawRow, Reader};
use crate::transfer::cells::{self, Plain};
use crate::transfer::error::Error;
use crate::transfer::names::folded;
use crate::transfer::notes::Notes;
use crate::transfer::refusal::Refusal;

const BATCH_ROWS: usize = 4096;

pub struct ParquetRows {
    input: Input,
    names: Vec<String>,
    /// Those that are expected; the others are not read.
    columns: Vec<Column>,
    length: u64,
    batches: ParquetRecordBatchReader,
    batch: Vec<Plain>,
    /// The rows of `batch` that are not read yet.
    unread: std::ops::Range<usize>,
    number: u64,
    /// The row that was read last, as a JSON array.
    text: String,
}

struct Column {
    /// In the file.
    place: usize,
    data_type: DataType,
    has_nanoseconds: bool,
}

pub fn open(input: &Input, expected: Expected<'_>) -> Result<ParquetRows, Error> {
    let file = builder(input)?;
    let expected: Vec<String> = expected.names().iter().map(|name| folded(name)).collect();
    let fields = file.schema().fields();
    let mut columns = Vec::new();
    for (place, field) in fields.iter().enumerate() {
        if !expected.is_empty() && !expected.contains(&folded(field.name())) {
            continue;
        }
        let column = cells::column(field).ok_or_else(|| Error::NoColumnFor {
            column: field.name().clone(),
            kind: field.data_type().to_string(),
        })?;
        let has_nanoseconds = matches!(
            field.data_type(),
            ArrowType::Timestamp(TimeUnit::Nanosecond, _) | ArrowType::Time64(TimeUnit::Nanosecond)
        );
        columns.push(Column {
            place,
            data_type: column.data_type,
            has_nanoseconds,
        });
    }
    Ok(ParquetRows {
        input: input.clone(),
        names: fields.iter().map(|field| field.name().clone()).collect(),
        length: u64::try_from(file.metadata().file_metadata().num_rows()).unwrap_or_default(),
        batches: batches(input, &columns)?,
        columns,
        batch: Vec::new(),
        unread: 0..0,
        number: 0,
        text: String::new(),
    })
}

fn builder(input: &Input) -> Result<ParquetRecordBatchReaderBuilder<std::fs::File>, Error> {
    ParquetRecordBatchReaderBuilder::try_new(input.whole_file()?)
        .map_err(|source| broken(input, source))
}

fn batches(input: &Input, columns: &[Column]) -> Result<ParquetRecordBatchReader, Error> {
    let file = builder(input)?;
    let read = ProjectionMask::roots(
        file.parquet_schema(),
        columns.iter().map(|column| column.place),
    );
    let batches = file
        .with_projection(read)
        .with_batch_size(BATCH_ROWS)
        .build();
    batches.map_err(|source| broken(input, source))
}

fn broken(input: &Input, source: ParquetError) -> Error {
    let name = input.place.to_string();
    Error::Parquet { name, source }
}

impl ParquetRows {
    /// The place of the next row in `batch`.
    fn advance(&mut self) -> Result<Option<usize>, Error> {
        while self.unread.is_empty() {
            let Some(batch) = self.batches.next() else {
                return Ok(None);
            };
            let batch = batch.map_err(Error::Decode)?;
            let arrays = batch.columns().iter().zip(&self.columns);
            let plain = arrays.map(|(array, column)| Plain::of(array, column.data_type));
            self.batch = plain.collect::<Result<_, _>>()?;
            self.unread = 0..batch.num_rows();
        }
        self.number += 1;
        self.input
            .watch
            .position
            .store(self.number, Ordering::Relaxed);
        Ok(self.unread.next())
    }
}

impl Reader for ParquetRows {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error> {
        let Some(row) = self.advance()? else {
            return Ok(None);
        };
        let columns = self.batch.iter().zip(&self.columns);
        let values = columns
            .clone()
            .map(|(plain, column)| cells::value_at(&plain.values, column.data_type, row));
        let values: Vec<_> = values.collect();
        let shown: Vec<Json> = values.iter().map(cells::parameter_of).collect();
        self.text = serde_json::to_string(&shown).expect("cells are JSON");
        let cells = columns
            .zip(values)
            .map(|((plain, column), value)| match plain.is_lost(row) {
                false => Ok((column.place, Cell::Typed(value))),
                true if column.has_nanoseconds => Ok((column.place, Cell::Cut(value))),
                true => Err(Refusal::Lost {
                    column: self.names[column.place].clone(),
                }),
            });
        Ok(Some(RawRow {
            line: self.number,
            input: &self.text,
            names: &self.names,
            cells: cells.collect(),
        }))
    }

    fn rewind(&mut self, _: &mut Notes) -> Result<(), Error> {
        self.batches = batches(&self.input, &self.columns)?;
        (self.unread, self.number) = (0..0, 0);
        Ok(())
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn outline(&self) -> Outline {
        let types = self
            .columns
            .iter()
            .map(|column| (column.place, column.data_type));
        Outline {
            length: Some(self.length),
            types: types.collect(),
            ..Outline::default()
        }
    }
}
