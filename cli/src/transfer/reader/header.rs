//! Which of the first rows of a table is its header, with titles and remarks perhaps above it.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::{Expected, Input};
use crate::transfer::column_names::folded;
use crate::transfer::error::Error;
use crate::transfer::notices::{Notes, excerpt};

/// Among so many rows it is looked for.
pub const ROWS_MAX: usize = 50;
/// As many as Excel has.
pub const COLUMNS_MAX: usize = 16_384;

/// One of the first rows that are not blank.
#[derive(Clone)]
pub struct TopRow {
    pub line: u64,
    pub fields: Vec<String>,
}

impl TopRow {
    pub fn filled(&self) -> impl Iterator<Item = &str> {
        self.fields
            .iter()
            .map(|field| field.trim())
            .filter(|field| !field.is_empty())
    }

    /// Fields up to the last that is filled.
    pub fn width(&self) -> usize {
        let last = self
            .fields
            .iter()
            .rposition(|field| !field.trim().is_empty());
        last.map_or(0, |last| last + 1)
    }
}

/// The header, or without one the first row.
#[derive(Clone, Copy)]
pub struct Found {
    /// Among the rows.
    pub place: usize,
    /// More for the better of two ways to cut the same text into fields.
    pub fit: usize,
    /// No later row and no other delimiter would be taken instead.
    pub is_certain: bool,
}

pub fn find(rows: &[TopRow], input: &Input, expected: Expected<'_>) -> Option<Found> {
    let first = rows.first()?;
    let is_first = input.csv.no_header || input.options.skip_lines.is_some();
    let candidates = if is_first { &rows[..1] } else { rows };
    let names = expected.names();
    if names.is_empty() {
        return Some(by_shape(candidates, rows));
    }
    if input.csv.no_header {
        let fits = |row: &&TopRow| row.fields.len() == names.len();
        let fit = rows.iter().filter(fits).count();
        return Some(Found {
            place: 0,
            fit,
            is_certain: fits(&first),
        });
    }
    by_names(candidates, &names)
}

/// The first row with most of the names.
fn by_names(rows: &[TopRow], names: &[String]) -> Option<Found> {
    let names: HashSet<String> = names.iter().map(|name| folded(name)).collect();
    let rate = |(place, row): (usize, &TopRow)| {
        let own: HashSet<String> = row.filled().map(folded).collect();
        let fit = own.intersection(&names).count();
        // One name among other words may as well be a value.
        let fit_min = if place == 0 { 1 } else { own.len().clamp(1, 2) };
        let is_certain = fit == names.len() || (fit > 1 && fit == row.fields.len());
        (fit >= fit_min).then_some(Found {
            place,
            fit,
            is_certain,
        })
    };
    let rated = rows.iter().enumerate().filter_map(rate);
    rated.min_by_key(|found| Reverse(found.fit))
}

/// The first row that fills most of the usual width, unless it begins with a number: then the rows have begun above it.
fn by_shape(candidates: &[TopRow], rows: &[TopRow]) -> Found {
    let median = |measure: fn(&TopRow) -> usize| {
        let mut all: Vec<usize> = rows.iter().map(measure).collect();
        *all.select_nth_unstable(rows.len() / 2).1
    };
    let usual = median(|row| row.filled().count());
    // Rows may end with a delimiter that the header lacks.
    let fields_min = median(|row| row.width().max(row.fields.len() - 1));
    let is_full = |row: &TopRow| {
        let filled = row.filled().count();
        // pandas leaves the name of its first column empty.
        let lacks_first = row.width() == usual && filled + 1 == usual;
        row.fields.len() >= fields_min && (2 * filled > usual || lacks_first)
    };
    let begins_with_number = |row: &TopRow| row.fields[0].parse::<f64>().is_ok();
    let place = candidates.iter().position(is_full);
    let place = place
        .filter(|place| !begins_with_number(&rows[*place]))
        .unwrap_or(0);
    let header = &rows[place];
    let suits =
        |row: &&TopRow| row.fields.len() >= header.width() && row.width() <= header.fields.len();
    let fit = match header.fields.len() {
        1 => 0,
        _ => rows[place..].iter().filter(suits).count(),
    };
    Found {
        place,
        fit,
        is_certain: false,
    }
}

/// The names of the columns, and the line after which the rows begin. Says what is passed over.
pub fn take(
    rows: &[TopRow],
    input: &Input,
    expected: Expected<'_>,
    notes: &mut Notes,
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
    let name = input.place.to_string();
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
    let header = &rows[found.place];
    if header.fields.len() > COLUMNS_MAX {
        return Err(Error::HeaderTooWide {
            line: header.line,
            fields_max: COLUMNS_MAX,
        });
    }
    if found.place > 0 {
        notes.note(format_args!(
            "line {} is the header, and what stands above it is left out ('{shown}'); --skip-lines says otherwise",
            header.line
        ));
    }
    let names = header.fields.iter().map(|name| name.trim().to_owned());
    Ok((names.collect(), header.line))
}
