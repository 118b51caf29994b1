//! Yields an input's rows as INSERT parameters.
//!
//! An invalid row is rejected together with its line number. Only an unreadable or ambiguous input is an error.
//!
//! Format inference sees every row before it is yielded. A file is scanned completely first. A pipe is scanned one
//! batch ahead, or further while its format is still ambiguous.

use kalam_link::Field;

use super::column_mapping::ColumnMapping;
use super::error::Error;
use super::print_warnings::Notices;
use super::reader::{Input, InputMetadata, Reader};
use super::row_error::Rejection;
use super::target_columns::{Params, TargetColumns};

/// The maximum number of bytes in one inference step on a pipe, regardless of the row count.
const STEP_BYTES_MAX: usize = 4 << 20;

/// A converted or rejected row of the input.
pub struct Row {
    /// The 1-based line on which the row starts, or the row number for Parquet.
    pub line: u64,
    /// The row's parameters, or `None` if the row is blank.
    pub params: Result<Option<Params>, Rejection>,
    /// The row's original text.
    pub input: String,
}

/// An opened input that yields converted rows.
pub struct RowSource {
    pub input: Input,
    pub outline: InputMetadata,
    pub columns: TargetColumns,
    pub notices: Notices,
    reader: Box<dyn Reader>,
    /// Number of rows per inference step on a pipe, or `None` if the whole input is scanned in one pass or has been
    /// scanned.
    step_rows: Option<usize>,
    /// Number of rows that have been scanned but not yielded yet.
    ahead: usize,
}

impl RowSource {
    /// Opens the source, scanning as much of the input as the first rows need.
    pub fn open(
        input: Input,
        reader: Box<dyn Reader>,
        mapping: ColumnMapping,
        step_rows: Option<usize>,
        notices: Notices,
    ) -> Result<Self, Error> {
        let outline = reader.outline();
        let mut source = Self {
            columns: TargetColumns::new(mapping, reader.names(), &input, outline.point)?,
            step_rows: step_rows.filter(|_| outline.length.is_none()),
            input,
            outline,
            notices,
            reader,
            ahead: 0,
        };
        source.infer_formats()?;
        Ok(source)
    }

    /// Returns the columns that the rows so far fill, in parameter order.
    pub fn fields(&self) -> Vec<Field> {
        self.columns.filled().cloned().collect()
    }

    pub fn next(&mut self) -> Result<Option<Row>, Error> {
        if self.ahead == 0 && self.step_rows.is_some() {
            self.reader.release();
            self.infer_formats()?;
        }
        let row = match (self.reader.next()?, self.ahead) {
            (None, 0) => return Ok(None),
            (Some(row), 1..) if self.columns.has_seen_columns(row.names) => row,
            _ => {
                return Err(Error::Changed {
                    name: self.input.location.to_string(),
                });
            }
        };
        self.ahead -= 1;
        let params = row
            .cells
            .and_then(|cells| self.columns.params(cells, row.line, &mut self.notices));
        Ok(Some(Row {
            line: row.line,
            params,
            input: row.input.to_owned(),
        }))
    }

    fn infer_formats(&mut self) -> Result<(), Error> {
        if let Some(rows) = self.outline.length
            && self.columns.have_types(&self.outline.types)
        {
            self.ahead = rows as usize;
        } else {
            self.read_ahead()?;
            self.reader.rewind(&mut self.notices)?;
        }
        self.columns.report(self.reader.names(), &mut self.notices)
    }

    /// Scans ahead until the format of the rows so far is unambiguous.
    fn read_ahead(&mut self) -> Result<(), Error> {
        while self.scan_step()? {
            match self.columns.decide_formats_so_far(&mut self.notices) {
                Ok(()) if self.reader.names().is_empty() => {}
                Err(Error::AmbiguousFormat { question, .. }) if question.may_resolve() => {}
                settled => return settled,
            }
        }
        self.step_rows = None;
        self.columns.decide_final_formats(&mut self.notices)
    }

    /// Scans one step of rows. Returns false at the end of the input.
    fn scan_step(&mut self) -> Result<bool, Error> {
        let (mut rows, mut bytes) = (0, 0);
        while self
            .step_rows
            .is_none_or(|rows_max| rows < rows_max && bytes < STEP_BYTES_MAX)
        {
            self.input.monitor.check()?;
            let Some(row) = self.reader.next()? else {
                return Ok(false);
            };
            rows += 1;
            bytes += row.input.len();
            self.ahead += 1;
            self.columns.observe(row);
        }
        Ok(true)
    }
}
