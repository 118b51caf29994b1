//! Formats query results, with one writer per output format. `cell` converts individual values to text.

mod cell;
mod csv;
mod json;
mod markdown;
mod table;
mod unaligned;

use std::borrow::Cow;
use std::io::{self, Write};

use clap::ValueEnum;
use kalam_link::{DataType, Field, Json, QueryResult};
use unicode_width::UnicodeWidthStr as _;

pub use cell::{display_text, readable, text};
pub use json::distinct_names;
pub use kalam_cli_common::color::ColorMode;
pub use kalam_cli_common::text::{escape_for_terminal, pluralize};

pub const fn is_number(data_type: DataType) -> bool {
    use DataType as D;
    matches!(
        data_type,
        D::SmallInt | D::Int | D::BigInt | D::Float | D::Double | D::Decimal { .. }
    )
}

/// The output format of query results.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Aligned columns
    Table,
    /// One line per value
    Expanded,
    /// `table`, or `expanded` if the table is wider than the terminal
    Auto,
    /// Values separated by `|`
    Unaligned,
    /// An array of objects per result
    Json,
    /// One object per line
    Ndjson,
    /// RFC 4180, with a header
    Csv,
    /// A Markdown table
    Markdown,
}

/// The display settings for query results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Style {
    pub format: Format,
    /// The text shown for NULL in formats that cannot represent it.
    pub null: String,
    pub header: Header,
    pub colors: ColorMode,
}

/// Whether tables and CSV start with the column names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    Shown,
    Hidden,
}

/// A borrowed result set: its columns and its rows.
#[derive(Clone, Copy, Debug)]
pub struct Rows<'a> {
    pub schema: &'a [Field],
    pub rows: &'a [Vec<Json>],
}

impl<'a> Rows<'a> {
    /// Returns the rows of a result, or `None` if the statement returns no rows.
    #[must_use]
    pub fn from_result(result: &'a QueryResult) -> Option<Self> {
        let rows = result.rows.as_deref()?;
        Some(Self {
            schema: &result.schema,
            rows,
        })
    }

    /// Returns the column names, escaped for a terminal.
    fn display_names(self) -> impl Iterator<Item = Cow<'a, str>> {
        self.schema
            .iter()
            .map(|field| escape_for_terminal(&field.name))
    }

    /// Pairs each value of a row with its column. A short row yields fewer pairs.
    fn cells(self, row: &'a [Json]) -> impl Iterator<Item = (&'a Field, &'a Json)> {
        self.schema.iter().zip(row)
    }
}

/// Writes rows in the format that `style` selects.
pub fn write(rows: Rows<'_>, style: &Style, out: &mut dyn Write) -> io::Result<()> {
    let has_arrays = rows.schema.iter().any(|field| field.element_type.is_some());
    let is_json = matches!(style.format, Format::Json | Format::Ndjson);
    let converted = (has_arrays && !is_json).then(|| {
        Vec::from_iter(rows.rows.iter().map(|row| {
            Vec::from_iter(
                rows.cells(row)
                    .map(|(field, value)| readable(value, field).into_owned()),
            )
        }))
    });
    let rows = Rows {
        schema: rows.schema,
        rows: converted.as_deref().unwrap_or(rows.rows),
    };
    match style.format {
        Format::Table | Format::Auto => table::write(rows, style, out),
        Format::Unaligned => unaligned::write(rows, style, out),
        Format::Expanded => table::write_expanded(rows, style, out),
        Format::Json => json::write_array(rows, out),
        Format::Ndjson => json::write_lines(rows, out),
        Format::Csv => csv::write(rows, style, out),
        Format::Markdown => markdown::write(rows, style, out),
    }
}

/// Formats rows for a terminal that has `width` columns, or for a file or pipe if `width` is `None`.
pub fn render(rows: Rows<'_>, style: &Style, width: Option<usize>) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    write(rows, style, &mut text)?;
    let exceeds = |width: usize| {
        String::from_utf8_lossy(&text)
            .lines()
            .any(|line| line.width() > width)
    };
    if style.format == Format::Auto && width.is_some_and(exceeds) {
        text.clear();
        let expanded = Style {
            format: Format::Expanded,
            ..style.clone()
        };
        write(rows, &expanded, &mut text)?;
    }
    Ok(text)
}

/// Returns whether a format is meant for people, and therefore ends with a row count.
#[must_use]
pub fn has_footer(format: Format) -> bool {
    matches!(format, Format::Table | Format::Expanded | Format::Auto)
}

/// Writes to standard output and flushes it.
pub fn print(bytes: &[u8]) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes)?;
    stdout.flush()
}

#[cfg(test)]
mod tests;
