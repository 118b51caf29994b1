//! The summary of an import or export, and the line that shows it.

use std::fmt;
use std::time::Duration;

use crate::output::pluralize;

/// The summary of an import or export.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub direction: Direction,
    /// The target table, or the name of the output.
    pub to: String,
    /// Number of rows transferred, including those of earlier runs of a resumed import.
    pub rows: u64,
    /// Number of rows transferred by this run.
    pub rows_of_this_run: u64,
    pub rejected: u64,
    /// Number of rows skipped because their keys already existed.
    pub skipped: u64,
    /// The input line up to which every row has been processed.
    pub last_line: u64,
    pub took: Duration,
    pub end: Completion,
}

/// Whether a transfer is an import or an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    #[default]
    Import,
    Export,
}

/// The way in which a transfer finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completion {
    #[default]
    Complete,
    /// Stopped by Ctrl-C.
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
    /// Formats the summary line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rows, to) = (pluralize(self.rows, "row"), &self.to);
        match (self.direction, self.end) {
            (Direction::Import, Completion::Complete) => write!(f, "imported {rows} into {to}")?,
            (Direction::Export, Completion::Complete) => write!(f, "exported {rows} to {to}")?,
            (Direction::Import, Completion::Interrupted { .. }) => {
                write!(f, "interrupted: imported {rows} into {to}")?;
            }
            (Direction::Export, Completion::Interrupted { .. }) => {
                return write!(
                    f,
                    "interrupted after {rows}: the export to {to} is incomplete"
                );
            }
        }
        if self.skipped > 0 {
            write!(f, ", {} already existed", self.skipped)?;
        }
        if self.rejected > 0 {
            write!(f, ", {} rejected", self.rejected)?;
        }
        let seconds = self.took.as_secs_f64();
        write!(f, " in {seconds:.1} s ({} rows/s)", self.rows_per_second())?;
        match self.end {
            Completion::Complete => Ok(()),
            Completion::Interrupted { resumable } => {
                write!(f, "; every row up to line {} was processed", self.last_line)?;
                if resumable {
                    f.write_str(", and --resume completes the import")?;
                }
                Ok(())
            }
        }
    }
}

/// Prints the summary to standard error, so that it does not mix with exported rows.
pub fn print_summary(report: &Report) {
    use std::io::Write as _;
    // Ignore a failed write, because the exit code also reports the outcome.
    let _ = writeln!(std::io::stderr().lock(), "{report}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_transfer_reports_its_progress() {
        let summary = |direction, to: &str| {
            let report = Report {
                direction,
                to: to.to_owned(),
                rows: 2,
                last_line: 3,
                end: Completion::Interrupted { resumable: false },
                ..Report::default()
            };
            report.to_string()
        };
        assert_eq!(
            summary(Direction::Export, "a.csv"),
            "interrupted after 2 rows: the export to a.csv is incomplete"
        );
        let import = summary(Direction::Import, "a.b");
        assert!(import.starts_with("interrupted: imported 2 rows into a.b in "));
        assert!(import.ends_with("; every row up to line 3 was processed"));
    }
}
