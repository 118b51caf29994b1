//! Reads the raw rows of an input in any format, without interpreting their values.
//!
//! An import reads the rows twice: first to infer the format of their values, then to send them.

mod delimited;
mod header;
mod json;
mod json_array;
mod nan_and_infinity;
mod parquet;
mod rewind;
mod text_stream;
mod workbook;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kalam_link::{DataType, Field, Value};

pub use self::nan_and_infinity::nan_as_null;
use super::conventions::PointMeaning;
use super::error::Error;
use super::file_format::Format;
use super::file_options::{CsvOptions, Location};
use super::input_options::ReadOptions;
use super::print_warnings::Notices;
use super::row_error::Rejection;

/// An input and the options that the user gave for it.
#[derive(Clone)]
pub struct Input {
    pub location: Location,
    pub format: Format,
    /// The columns of `--columns`.
    pub columns: Vec<String>,
    pub csv: CsvOptions,
    pub options: ReadOptions,
    pub monitor: Arc<ReadMonitor>,
}

/// State shared between the reader thread and the task that waits for it.
#[derive(Default)]
pub struct ReadMonitor {
    /// Number of bytes read, or of rows for Parquet and workbooks.
    pub position: AtomicU64,
    /// Whether the import has stopped waiting for the reader.
    pub is_abandoned: AtomicBool,
}

impl ReadMonitor {
    pub fn check(&self) -> Result<(), Error> {
        match self.is_abandoned.load(Ordering::Relaxed) {
            true => Err(Error::ReaderGone),
            false => Ok(()),
        }
    }
}

/// A rewindable source of raw rows in one file format.
pub trait Reader: Send {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error>;

    /// Returns to the first unreleased row, and finalizes what the rows so far revealed about the format.
    fn rewind(&mut self, notes: &mut Notices) -> Result<(), Error>;

    /// Declares that the rows so far will not be read again, so that a pipe can stop buffering them.
    fn release(&mut self) {}

    /// Returns the names of the input's columns. For JSON the list grows as rows are read.
    fn names(&self) -> &[String];

    fn outline(&self) -> InputMetadata;
}

/// Metadata about an input.
#[derive(Default)]
pub struct InputMetadata {
    /// The final value of the read position, or `None` for a pipe, whose length is unknown.
    pub length: Option<u64>,
    pub delimiter: Option<char>,
    pub point: PointMeaning,
    /// The column types by column index, if the format has types.
    pub types: BTreeMap<usize, DataType>,
}

/// One row as the reader found it.
pub struct RawRow<'a> {
    /// The 1-based line on which the row starts, or the row number for Parquet.
    pub line: u64,
    /// The row's original text.
    pub input: &'a str,
    /// The reader's column names.
    pub names: &'a [String],
    pub cells: Result<Cells<'a>, Rejection>,
}

/// The values of a row, each with its index in the reader's column names. A whitespace-only line has none.
pub type Cells<'a> = Vec<(usize, Cell<'a>)>;

/// One raw value of a row.
#[derive(Clone, Debug)]
pub enum Cell<'a> {
    Null,
    /// Text, possibly in a human format.
    Text(Cow<'a, str>),
    /// A JSON number as written, or Python's `NaN`, `Infinity` or `-Infinity`.
    Number(&'a str),
    /// A JSON object or array as written.
    Nested(&'a str),
    /// A number from a spreadsheet.
    SpreadsheetNumber(f64),
    /// A spreadsheet's error value for a failed formula.
    FormulaError(String),
    Typed(Value),
    /// A time whose nanoseconds were truncated.
    Truncated(Value),
}

/// The columns that an input is expected to have.
#[derive(Clone, Copy)]
pub enum ExpectedColumns<'a> {
    /// The columns of an existing table, or those selected from it.
    Columns(&'a [Field]),
    /// The columns of `--columns` for a table that does not exist yet. An empty list accepts any columns.
    New(&'a [String]),
}

impl ExpectedColumns<'_> {
    /// Returns the column names to use for an input without a header.
    fn names(self) -> Vec<String> {
        match self {
            Self::Columns(columns) => columns.iter().map(|field| field.name.clone()).collect(),
            Self::New(names) => names.to_vec(),
        }
    }
}

impl Input {
    pub fn open(
        &self,
        expected: ExpectedColumns<'_>,
        notices: &mut Notices,
    ) -> Result<Box<dyn Reader>, Error> {
        self.options.check(self.format)?;
        self.csv.check(self.format)?;
        if let Some(option) = self.csv.ineffective_option(self.format) {
            notices.warn(Error::NotForFormat {
                option,
                format: self.format,
            });
        }
        Ok(match self.format {
            Format::Csv | Format::Tsv => Box::new(delimited::open(self, expected, notices)?),
            Format::Ndjson | Format::Json => Box::new(json::open(self, expected)?),
            Format::Parquet => Box::new(parquet::open(self, expected, notices)?),
            Format::Xlsx => Box::new(workbook::open(self, expected, notices)?),
        })
    }

    fn unreadable(&self, source: std::io::Error) -> Error {
        let name = self.location.to_string();
        Error::Read { name, source }
    }

    /// Opens the input as a seekable file, for formats that are read from the end.
    fn open_seekable(&self) -> Result<std::fs::File, Error> {
        match &self.location {
            Location::File(path) => {
                std::fs::File::open(path).map_err(|source| self.unreadable(source))
            }
            Location::Standard => Err(Error::NotFromPipe {
                format: self.format,
            }),
        }
    }
}
