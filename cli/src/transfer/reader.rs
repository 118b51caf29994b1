//! The rows of an input as its format has them, before anything is known about what their values mean. An import reads
//! rows twice: first to see how their values are written, then to send them.

mod delimited;
mod encoding;
mod header;
mod json;
mod json_array;
mod non_finite;
mod parquet;
mod replay;
mod text_stream;
mod workbook;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kalam_link::{DataType, Field, Value};

pub use self::non_finite::nan_as_null;
use super::convert::PointIs;
use super::error::Error;
use super::file_format::{CsvOptions, Format, Place};
use super::input_options::ReadOptions;
use super::notices::Notes;
use super::rejection::Refusal;

/// An input, and what the user has said about it.
#[derive(Clone)]
pub struct Input {
    pub place: Place,
    pub format: Format,
    /// Those of `--columns`.
    pub columns: Vec<String>,
    pub csv: CsvOptions,
    pub options: ReadOptions,
    pub watch: Arc<Watch>,
}

/// Shared between the thread that reads and the one that waits for it.
#[derive(Default)]
pub struct Watch {
    /// Bytes that are read; rows for Parquet and workbooks.
    pub position: AtomicU64,
    /// Nobody waits any more.
    pub is_abandoned: AtomicBool,
}

impl Watch {
    pub fn check(&self) -> Result<(), Error> {
        match self.is_abandoned.load(Ordering::Relaxed) {
            true => Err(Error::ReaderGone),
            false => Ok(()),
        }
    }
}

pub trait Reader: Send {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error>;

    /// Goes back to the first row that is not released. What the rows so far have shown about the format is settled.
    fn rewind(&mut self, notes: &mut Notes) -> Result<(), Error>;

    /// The rows so far will not be read again. Only a pipe has to hold them.
    fn release(&mut self) {}

    /// Of the input's columns. JSON gets more of them as it is read.
    fn names(&self) -> &[String];

    fn outline(&self) -> Outline;
}

/// What a reader knows beside its rows.
#[derive(Default)]
pub struct Outline {
    /// What [`Watch::position`] counts to. None: a pipe, whose end may be far.
    pub length: Option<u64>,
    pub delimiter: Option<char>,
    pub point: PointIs,
    /// By the place of the column, where the format has types.
    pub types: BTreeMap<usize, DataType>,
}

pub struct RawRow<'a> {
    /// Where it begins in the file; for Parquet its number. From 1.
    pub line: u64,
    /// As it stood there.
    pub input: &'a str,
    /// Those of the reader.
    pub names: &'a [String],
    pub cells: Result<Cells<'a>, Refusal>,
}

/// Each with the place of its column among the reader's names. None at all: a line of spaces.
pub type Cells<'a> = Vec<(usize, Cell<'a>)>;

#[derive(Clone, Debug)]
pub enum Cell<'a> {
    Null,
    /// As people write values.
    Text(Cow<'a, str>),
    /// A number of JSON, as it is written, or Python's `NaN`, `Infinity` or `-Infinity`.
    Number(&'a str),
    /// An object or array of JSON, as it is written.
    Nested(&'a str),
    /// A number of a spreadsheet.
    Computed(f64),
    /// What a spreadsheet shows for a formula that fails.
    Failed(String),
    Typed(Value),
    /// A time whose nanoseconds are cut.
    Cut(Value),
}

/// The columns that an input is expected to have.
#[derive(Clone, Copy)]
pub enum Expected<'a> {
    /// Those of a table, or the chosen ones of them.
    Columns(&'a [Field]),
    /// There is no table yet: those that `--columns` names, else any.
    New(&'a [String]),
}

impl Expected<'_> {
    /// For an input that has no names of its own.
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
        expected: Expected<'_>,
        notes: &mut Notes,
    ) -> Result<Box<dyn Reader>, Error> {
        self.options.check(self.format)?;
        self.csv.check(self.format)?;
        if let Some(option) = self.csv.without_effect(self.format) {
            notes.warn(Error::NotForFormat {
                option,
                format: self.format,
            });
        }
        Ok(match self.format {
            Format::Csv | Format::Tsv => Box::new(delimited::open(self, expected, notes)?),
            Format::Ndjson | Format::Json => Box::new(json::open(self, expected)?),
            Format::Parquet => Box::new(parquet::open(self, expected, notes)?),
            Format::Xlsx => Box::new(workbook::open(self, expected, notes)?),
        })
    }

    fn unreadable(&self, source: std::io::Error) -> Error {
        let name = self.place.to_string();
        Error::Read { name, source }
    }

    /// For the formats that are read from their end.
    fn whole_file(&self) -> Result<std::fs::File, Error> {
        match &self.place {
            Place::File(path) => {
                std::fs::File::open(path).map_err(|source| self.unreadable(source))
            }
            Place::Standard => Err(Error::NotFromPipe {
                format: self.format,
            }),
        }
    }
}
