//! Yields an input's rows as INSERT parameters.
//!
//! An invalid row is rejected together with its line number. Only an unreadable or ambiguous input is an error.
//!
//! Format inference sees every row before it is yielded. A file is scanned completely first. A pipe is scanned one
//! batch ahead, or further while its format is still ambiguous.

use kalam_link::{Field, Json};

use super::column_mapping::Mapping;
use super::error::Error;
use super::notices::Notes;
use super::reader::{Input, Outline, Reader};
use super::rejection::Refusal;
use super::target_columns::Columns;

/// The maximum number of bytes in one inference step on a pipe, regardless of the row count.
const STEP_BYTES_MAX: usize = 4 << 20;

/// A converted or rejected row of the input.
pub struct Row {
    /// The 1-based line on which the row starts, or the row number for Parquet.
    pub line: u64,
    /// The row's parameters, or `None` if the row is blank.
    pub params: Result<Option<Params>, Refusal>,
    /// The row's original text.
    pub input: String,
}

/// One parameter for each column filled so far. `None` selects the column's default.
pub type Params = Vec<Option<Json>>;

/// An opened input that yields converted rows.
pub struct Source {
    pub input: Input,
    pub outline: Outline,
    pub columns: Columns,
    pub notes: Notes,
    reader: Box<dyn Reader>,
    /// Number of rows per inference step on a pipe, or `None` if the whole input is scanned in one pass or has been
    /// scanned.
    step_rows: Option<usize>,
    /// Number of rows that have been scanned but not yielded yet.
    ahead: usize,
}

impl Source {
    /// Opens the source, scanning as much of the input as the first rows need.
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

    /// Returns the columns that the rows so far fill, in parameter order.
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
                self.notes
                    .warn("the file grew during the import; the added rows are skipped");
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

    /// Scans ahead until the format of the rows so far is unambiguous.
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

    /// Scans one step of rows. Returns false at the end of the input.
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
