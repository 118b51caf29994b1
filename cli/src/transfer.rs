//! Rows in bulk: `kalam import`, `kalam export` and `\copy`.
//!
//! In an import a `reader` cuts the input into cells, the `survey` finds how each column is written, `convert` makes
//! parameters of the cells, and `batches` sends them. An export writes to a `sink`.

mod column_mapping;
mod column_names;
mod convert;
pub mod copy;
mod csv;
mod error;
pub mod export;
mod file_format;
mod file_writer;
mod format_inference;
mod formula_escape;
pub mod import;
mod input_options;
mod insert_batches;
mod line_reader;
mod notices;
mod progress;
mod reader;
mod rejection;
mod row_source;
mod schema_inference;
mod state_file;
mod target_columns;
mod target_table;
mod value_encoding;

pub use copy::copy;
pub use error::Error;

use std::fmt;
use std::time::Duration;

use crate::output::counted;

/// What a transfer did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub direction: Direction,
    /// The table, or what the rows were written to.
    pub to: String,
    /// Rows that are in, those of earlier runs included.
    pub rows: u64,
    /// Of these, rows that this run transferred.
    pub rows_of_this_run: u64,
    pub refused: u64,
    /// Rows that were not written because their keys were there.
    pub skipped: u64,
    /// Last line of the input whose row, and every one before it, is dealt with.
    pub last_line: u64,
    pub took: Duration,
    pub end: End,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    #[default]
    Import,
    Export,
}

/// How a transfer came to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    #[default]
    Whole,
    /// By Ctrl-C; can it be resumed?
    Interrupted { resumable: bool },
}

impl Report {
    #[must_use]
    pub fn rows_per_second(&self) -> u64 {
        let micros = self.took.as_micros().max(1);
        u64::try_from(u128::from(self.rows_of_this_run) * 1_000_000 / micros).unwrap_or(u64::MAX)
    }
}

impl fmt::Display for Report {
    /// The closing line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rows, to) = (counted(self.rows, "row"), &self.to);
        match (self.direction, self.end) {
            (Direction::Import, End::Whole) => write!(f, "imported {rows} into {to}")?,
            (Direction::Export, End::Whole) => write!(f, "exported {rows} to {to}")?,
            (Direction::Import, End::Interrupted { .. }) => {
                write!(f, "interrupted: imported {rows} into {to}")?;
            }
            (Direction::Export, End::Interrupted { .. }) => {
                return write!(
                    f,
                    "interrupted after {rows}: the export to {to} is not whole"
                );
            }
        }
        if self.skipped > 0 {
            write!(f, ", {} were there already", self.skipped)?;
        }
        if self.refused > 0 {
            write!(f, ", {} refused", self.refused)?;
        }
        let seconds = self.took.as_secs_f64();
        write!(f, " in {seconds:.1} s ({} rows/s)", self.rows_per_second())?;
        match self.end {
            End::Whole => Ok(()),
            End::Interrupted { resumable } => {
                write!(f, "; every row up to line {} is dealt with", self.last_line)?;
                if resumable {
                    f.write_str(", and --resume goes on after it")?;
                }
                Ok(())
            }
        }
    }
}

/// The closing line, where it is not mixed with rows.
fn say(report: &Report) {
    use std::io::Write as _;
    // Nobody reads it: the exit code says the same.
    let _ = writeln!(std::io::stderr().lock(), "{report}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_transfer_says_what_is_there() {
        let said = |direction, to: &str| {
            let report = Report {
                direction,
                to: to.to_owned(),
                rows: 2,
                last_line: 3,
                end: End::Interrupted { resumable: false },
                ..Report::default()
            };
            report.to_string()
        };
        assert_eq!(
            said(Direction::Export, "a.csv"),
            "interrupted after 2 rows: the export to a.csv is not whole"
        );
        let import = said(Direction::Import, "a.b");
        assert!(import.starts_with("interrupted: imported 2 rows into a.b in "));
        assert!(import.ends_with("; every row up to line 3 is dealt with"));
    }
}
