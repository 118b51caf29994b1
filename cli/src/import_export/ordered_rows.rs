//! Yields the rows of an import in file order, except that a row follows the rows that it references.
//!
//! Held rows wait in a temporary file, because they can be almost the whole input.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use kalam_link::core::parents_first::{ParentsFirst, SelfReferences};

use super::error::Error;
use super::row_source::{Row, RowSource};
use super::target_columns::Params;

/// The rows of a source in insertion order. The order is deterministic, which resuming relies on.
pub struct OrderedRows {
    order: ParentsFirst,
    held: HeldRows,
    /// The remaining groups of held rows, once the input has ended.
    released: Option<std::vec::IntoIter<Vec<usize>>>,
    /// The last line up to which no row was held.
    pub last_line: u64,
}

/// The temporary file, and the bytes of each row in it.
#[derive(Default)]
struct HeldRows {
    file: Option<File>,
    ranges: Vec<Range<u64>>,
}

impl OrderedRows {
    pub fn new(references: SelfReferences) -> Self {
        Self {
            order: ParentsFirst::new(references),
            held: HeldRows::default(),
            released: None,
            last_line: 0,
        }
    }

    /// Returns the next row, or the next rows that reference each other in a cycle.
    pub fn next_group(&mut self, source: &mut RowSource) -> Result<Option<Vec<Row>>, Error> {
        while self.released.is_none()
            && let Some(row) = source.next()?
        {
            if let Ok(Some(params)) = &row.params
                && !self.order.admit(|name| {
                    params
                        .get(
                            source
                                .columns
                                .filled()
                                .position(|field| field.name == name)?,
                        )?
                        .as_ref()
                })
            {
                self.held
                    .push(&row, params)
                    .map_err(|source| Error::Write {
                        name: file_name(),
                        source,
                    })?;
                continue;
            }
            if self.held.ranges.is_empty() {
                self.last_line = row.line;
            }
            return Ok(Some(vec![row]));
        }
        let released = self
            .released
            .get_or_insert_with(|| self.order.release().into_iter());
        let rows: Option<io::Result<Vec<Row>>> = released.next().map(|group| {
            group
                .into_iter()
                .map(|position| self.held.get(position))
                .collect()
        });
        rows.transpose().map_err(|source| Error::Read {
            name: file_name(),
            source,
        })
    }
}

impl HeldRows {
    fn push(&mut self, row: &Row, params: &Params) -> io::Result<()> {
        // As an `Option`, a default would be serialized like NULL.
        let params = Vec::from_iter(params.iter().map(Option::as_slice));
        let bytes = serde_json::to_vec(&(row.line, params, &row.input))?;
        let start = self.ranges.last().map_or(0, |last| last.end);
        self.ranges.push(start..start + bytes.len() as u64);
        self.file()?.write_all_at(&bytes, start)
    }

    fn get(&mut self, position: usize) -> io::Result<Row> {
        let Range { start, end } = self.ranges[position];
        let mut bytes = vec![0; (end - start) as usize];
        self.file()?.read_exact_at(&mut bytes, start)?;
        let (line, mut params, input): (u64, Vec<Vec<kalam_link::Json>>, String) =
            serde_json::from_slice(&bytes)?;
        let params = Ok(Some(params.iter_mut().map(Vec::pop).collect()));
        Ok(Row {
            line,
            params,
            input,
        })
    }

    fn file(&mut self) -> io::Result<&File> {
        let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        Ok(self.file.insert(file))
    }
}

fn file_name() -> String {
    format!("a temporary file in {}", std::env::temp_dir().display())
}
