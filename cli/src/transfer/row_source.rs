//! The rows of an input, one after the other, as parameters of an INSERT. A row that is none is refused, with its line;
//! only an input that cannot be read any further, or in more than one way, is an error.
//!
//! No row is given before the survey has seen it. A file is surveyed as a whole. A pipe is surveyed batch by batch, and
//! further ahead for as long as a question is open.

use kalam_link::{Field, Json};

use super::column_mapping::Mapping;
use super::error::Error;
use super::notices::Notes;
use super::reader::{Input, Outline, Reader};
use super::rejection::Refusal;
use super::target_columns::Columns;

/// With so many bytes a batch of a pipe is surveyed, however few rows it has.
const STEP_BYTES_MAX: usize = 4 << 20;

/// A row of the input.
pub struct Row {
    /// Where it begins in the file; for Parquet its number. From 1.
    pub line: u64,
    /// None: the row is blank.
    pub params: Result<Option<Params>, Refusal>,
    /// As it stood there.
    pub input: String,
}

/// One for each column that the source fills by then. None: the column's default.
pub type Params = Vec<Option<Json>>;

/// An opened input.
pub struct Source {
    pub input: Input,
    pub outline: Outline,
    pub columns: Columns,
    pub notes: Notes,
    reader: Box<dyn Reader>,
    /// How many rows of a pipe are surveyed at a time. None: all of the input is, or was.
    step_rows: Option<usize>,
    /// Rows that are surveyed and not given yet.
    ahead: usize,
}

impl Source {
    /// Surveys as much as is needed for the first rows.
    pub fn open(
        input: Input,
        reader: Box<dyn Reader>,
        mapping: Mapping,
        step_rows: Option<usize>,
        notes: Notes,
    ) -> Result<Self, Error> {
        let outline = reader.outline();
        let mut source = Self {
            columns: Columns::new(mapping, reader.names(), &input, outline.point)?,
            step_rows: step_rows.filter(|_| outline.length.is_none()),
            input,
            outline,
            notes,
            reader,
            ahead: 0,
        };
        source.survey()?;
        Ok(source)
    }

    /// Those that the rows so far fill, in the order of their parameters.
    pub fn fields(&self) -> Vec<Field> {
        self.columns.filled().cloned().collect()
    }

    pub fn next(&mut self) -> Result<Option<Row>, Error> {
        if self.ahead == 0 && self.step_rows.is_some() {
            self.reader.release();
            self.survey()?;
        }
        let row = match (self.reader.next()?, self.ahead) {
            (None, 0) => return Ok(None),
            (Some(_), 0) => {
                self.notes.warn(
                    "the file has grown during the import: the rows that were added are left out",
                );
                return Ok(None);
            }
            (Some(row), 1..) if self.columns.knows(row.names) => row,
            _ => {
                return Err(Error::Changed {
                    name: self.input.place.to_string(),
                });
            }
        };
        self.ahead -= 1;
        let params = row
            .cells
            .and_then(|cells| self.columns.params(cells, row.line, &mut self.notes));
        Ok(Some(Row {
            line: row.line,
            params,
            input: row.input.to_owned(),
        }))
    }

    fn survey(&mut self) -> Result<(), Error> {
        if let Some(rows) = self.outline.length
            && self.columns.have_types(&self.outline.types)
        {
            self.ahead = rows as usize;
        } else {
            self.read_ahead()?;
            self.reader.rewind(&mut self.notes)?;
        }
        self.columns.report(self.reader.names(), &mut self.notes)
    }

    /// Until it is settled how the rows so far are written.
    fn read_ahead(&mut self) -> Result<(), Error> {
        while self.survey_step()? {
            match self.columns.settle_so_far(&mut self.notes) {
                Ok(()) if self.reader.names().is_empty() => {}
                Err(Error::Question { question, .. }) if question.may_pass() => {}
                settled => return settled,
            }
        }
        self.step_rows = None;
        self.columns.settle_whole(&mut self.notes)
    }

    /// False: the input has ended.
    fn survey_step(&mut self) -> Result<bool, Error> {
        let (mut rows, mut bytes) = (0, 0);
        while self
            .step_rows
            .is_none_or(|rows_max| rows < rows_max && bytes < STEP_BYTES_MAX)
        {
            self.input.watch.check()?;
            let Some(row) = self.reader.next()? else {
                return Ok(false);
            };
            rows += 1;
            bytes += row.input.len();
            self.ahead += 1;
            self.columns.see(row, &mut self.notes);
        }
        Ok(true)
    }
}
