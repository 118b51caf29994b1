//! Finds the header among the first rows, which may start with titles or comments.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::{ExpectedColumns, Input};
use crate::import_export::column_names::normalized_name;
use crate::import_export::error::Error;
use crate::import_export::print_warnings::{Notices, excerpt};

/// Number of rows that are searched for the header.
pub const ROWS_MAX: usize = 50;
/// The maximum number of columns in Excel.
pub const COLUMNS_MAX: usize = 16_384;

/// One of the first non-blank rows.
#[derive(Clone)]
pub struct HeadRow {
    pub line: u64,
    pub fields: Vec<String>,
}

impl HeadRow {
    pub fn filled(&self) -> impl Iterator<Item = &str> {
        self.fields
            .iter()
            .map(|field| field.trim())
            .filter(|field| !field.is_empty())
    }

    /// Returns the number of fields up to the last non-empty one.
    pub fn width(&self) -> usize {
        let last = self
            .fields
            .iter()
            .rposition(|field| !field.trim().is_empty());
        last.map_or(0, |last| last + 1)
    }
}

/// The detected header, or the first row if the input has no header.
#[derive(Clone, Copy)]
pub struct HeaderMatch {
    /// The header's index among the first rows.
    pub index: usize,
    /// A score for comparing layouts of the same text. Higher is better.
    pub score: usize,
    /// Whether no later row and no other delimiter could be a better match.
    pub is_certain: bool,
}

pub fn find(rows: &[HeadRow], input: &Input, expected: ExpectedColumns<'_>) -> Option<HeaderMatch> {
    let first = rows.first()?;
    let is_first = input.csv.no_header || input.options.skip_lines.is_some();
    let candidates = if is_first { &rows[..1] } else { rows };
    let names = expected.names();
    if names.is_empty() {
        return Some(by_shape(candidates, rows));
    }
    if input.csv.no_header {
        let fits = |row: &&HeadRow| row.fields.len() == names.len();
        let score = rows.iter().filter(fits).count();
        return Some(HeaderMatch {
            index: 0,
            score,
            is_certain: fits(&first),
        });
    }
    by_names(candidates, &names)
}

/// Finds the first row that contains the most column names.
fn by_names(rows: &[HeadRow], names: &[String]) -> Option<HeaderMatch> {
    let names: HashSet<String> = names.iter().map(|name| normalized_name(name)).collect();
    let rate = |(index, row): (usize, &HeadRow)| {
        let own: HashSet<String> = row.filled().map(normalized_name).collect();
        let score = own.intersection(&names).count();
        // A single matching name among other words could just be a value.
        let fit_min = if index == 0 { 1 } else { own.len().clamp(1, 2) };
        let is_certain = score == names.len() || (score > 1 && score == row.fields.len());
        (score >= fit_min).then_some(HeaderMatch {
            index,
            score,
            is_certain,
        })
    };
    let rated = rows.iter().enumerate().filter_map(rate);
    rated.min_by_key(|found| Reverse(found.score))
}

/// Finds the first row that fills most of the typical width. If that row starts with a number, it is data, and the
/// first row is used instead.
fn by_shape(candidates: &[HeadRow], rows: &[HeadRow]) -> HeaderMatch {
    let median = |measure: fn(&HeadRow) -> usize| {
        let mut all: Vec<usize> = rows.iter().map(measure).collect();
        *all.select_nth_unstable(rows.len() / 2).1
    };
    let usual = median(|row| row.filled().count());
    // Data rows may have a trailing delimiter that the header lacks.
    let fields_min = median(|row| row.width().max(row.fields.len() - 1));
    let is_full = |row: &HeadRow| {
        let filled = row.filled().count();
        // pandas leaves the name of its first column empty.
        let lacks_first = row.width() == usual && filled + 1 == usual;
        row.fields.len() >= fields_min && (2 * filled > usual || lacks_first)
    };
    let begins_with_number = |row: &HeadRow| row.fields[0].parse::<f64>().is_ok();
    let index = candidates.iter().position(is_full);
    let index = index
        .filter(|index| !begins_with_number(&rows[*index]))
        .unwrap_or(0);
    let header = &rows[index];
    let is_suitable =
        |row: &&HeadRow| row.fields.len() >= header.width() && row.width() <= header.fields.len();
    let score = match header.fields.len() {
        1 => 0,
        _ => rows[index..].iter().filter(is_suitable).count(),
    };
    HeaderMatch {
        index,
        score,
        is_certain: false,
    }
}

/// Returns the column names and the line after which the data starts. Prints a note about any skipped lines.
pub fn resolve(
    rows: &[HeadRow],
    input: &Input,
    expected: ExpectedColumns<'_>,
    notices: &mut Notices,
) -> Result<(Vec<String>, u64), Error> {
    if input.csv.no_header {
        let mut names = expected.names();
        if names.is_empty() {
            let width = rows.first().map_or(0, |row| row.fields.len());
            names = (1..=width)
                .map(|number| format!("column_{number}"))
                .collect();
        }
        return Ok((names, input.options.skip_lines.unwrap_or(0)));
    }
    let name = input.location.to_string();
    let Some(first) = rows.first() else {
        return Err(Error::Empty { name });
    };
    let shown = excerpt(&first.filled().collect::<Vec<_>>().join(", "));
    let Some(found) = find(rows, input, expected) else {
        let (line, columns) = (first.line, expected.names());
        return Err(Error::NoHeader {
            name,
            line,
            shown,
            columns,
        });
    };
    let header = &rows[found.index];
    if header.fields.len() > COLUMNS_MAX {
        return Err(Error::HeaderTooWide {
            line: header.line,
            fields_max: COLUMNS_MAX,
        });
    }
    if found.index > 0 {
        notices.note(format_args!(
            "line {} is the header, and the lines above it are skipped ('{shown}'); use --skip-lines to override",
            header.line
        ));
    }
    let names = header.fields.iter().map(|name| name.trim().to_owned());
    Ok((names.collect(), header.line))
}
