//! Reads CSV and TSV. The delimiter and the header are detected from the first lines.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::io::BufRead;
use std::ops::RangeInclusive;

use encoding_rs::Encoding;

use super::header::{self, HeadRow, HeaderMatch};
use super::rewind::{Replay, records_from};
use super::text_stream::{self, TextStream};
use super::{Cell, Cells, ExpectedColumns, Input, InputMetadata, RawRow, Reader};
use crate::import_export::conventions::PointMeaning;
use crate::import_export::csv::{self, Dialect, Field};
use crate::import_export::error::Error;
use crate::import_export::file_options::{self, CsvOptions};
use crate::import_export::formula_escape;
use crate::import_export::line_reader::{LineEnd, Lines, Record};
use crate::import_export::print_warnings::Notices;
use crate::import_export::row_error::Rejection;

const DELIMITERS: [u8; 4] = *b",;\t|";

/// A reader for CSV and TSV.
pub struct DelimitedReader {
    records: Replay,
    encoding: &'static Encoding,
    dialect: Dialect,
    options: CsvOptions,
    names: Vec<String>,
    /// The line of the header. The data starts after it.
    header_line: u64,
    /// The valid number of fields per row. It is a range because trailing delimiters add empty fields.
    widths: RangeInclusive<usize>,
    length: Option<u64>,
    /// The first line that seems to have a formula escaped by `kalam export --excel`.
    escaped_formula_line: Option<u64>,
    /// The text of the last row read.
    text: String,
}

pub fn open(
    input: &Input,
    expected: ExpectedColumns<'_>,
    notices: &mut Notices,
) -> Result<DelimitedReader, Error> {
    let mut text = TextStream::open(input)?;
    let mut sample_head = |rows: usize| {
        let lines = rows.saturating_add(input.options.skip_lines.unwrap_or(0) as usize);
        let head = text
            .bytes
            .lines(lines)
            .map_err(|source| input.unreadable(source))?;
        HeadSample::best(head, input, expected)
    };
    // A pipe can be slow, so wait only for the first row if that is conclusive.
    let mut sample = sample_head(if input.csv.no_header { 1 } else { 2 })?;
    let is_even = sample
        .rows
        .windows(2)
        .all(|pair| pair[0].fields.len() == pair[1].fields.len());
    if !is_even || !sample.header.is_some_and(|found| found.is_certain) {
        sample = sample_head(header::ROWS_MAX)?;
    }
    if sample.rows.is_empty() && !input.csv.no_header {
        return Err(empty_input_error(text, sample.layout, input));
    }
    let (names, header_line) = header::resolve(&sample.rows, input, expected, notices)?;
    let (layout, name) = (sample.layout, input.location.to_string());
    Ok(DelimitedReader {
        encoding: text.encoding,
        length: text.length,
        records: Replay::new(input, text, move |stream| {
            records_from(layout.records(stream, name.clone()))
        }),
        dialect: layout.dialect,
        options: input.csv.clone(),
        widths: sample.widths(&names, header_line),
        names,
        header_line,
        escaped_formula_line: None,
        text: String::new(),
    })
}

/// Returns the reason why there are no rows: the first record is malformed, or the input is empty.
fn empty_input_error(text: TextStream, layout: Layout, input: &Input) -> Error {
    let name = input.location.to_string();
    let first = layout.records(text.bytes.into_stream(), name.clone())();
    first.err().unwrap_or(Error::Empty { name })
}

/// One candidate way to split the input into records and fields.
#[derive(Clone, Copy)]
struct Layout {
    dialect: Dialect,
    line_end: LineEnd,
    /// Number of leading lines that are not CSV.
    skipped: u64,
}

impl Layout {
    fn records(
        self,
        bytes: impl BufRead,
        name: String,
    ) -> impl FnMut() -> Result<Option<Record>, Error> {
        let mut lines = Lines::new(bytes, name, self.line_end);
        move || {
            while lines.count < self.skipped && lines.append_to(&mut Vec::new())? {}
            csv::next_record(&mut lines, self.dialect)
        }
    }
}

/// The first rows of the input, parsed with one layout.
struct HeadSample {
    layout: Layout,
    rows: Vec<HeadRow>,
    header: Option<HeaderMatch>,
}

impl HeadSample {
    /// Returns the layout that fits best. Ties go to the most common delimiter.
    fn best(head: &[u8], input: &Input, expected: ExpectedColumns<'_>) -> Result<Self, Error> {
        let declared = declared_delimiter(head).filter(|_| !input.csv.no_header);
        let skipped = input
            .options
            .skip_lines
            .unwrap_or(0)
            .max(declared.is_some().into());
        let usual = input.csv.delimiter_byte(input.format);
        let delimiters = match input.csv.delimiter.or(declared) {
            Some(delimiter) => vec![delimiter as u8],
            // With a single column, any delimiter that does not occur would fit, so use the default.
            None if input.csv.no_header && expected.names().len() == 1 => vec![usual],
            None => std::iter::once(usual)
                .chain(DELIMITERS.into_iter().filter(|other| *other != usual))
                .collect(),
        };
        let line_end = LineEnd::detect(head);
        let samples = delimiters.into_iter().map(|delimiter| {
            let [plain, padded] = [false, true].map(|is_padded| {
                let dialect = Dialect {
                    delimiter,
                    is_padded,
                };
                Self::read(
                    head,
                    Layout {
                        dialect,
                        line_end,
                        skipped,
                    },
                    input,
                    expected,
                )
            });
            if !input.csv.no_header && padded.has_spaces_in_header(head) {
                padded
            } else {
                plain
            }
        });
        let mut samples: Vec<Self> = samples.collect();
        samples.sort_by_key(|sample| Reverse(sample.rank()));
        // Without a header or a table, the number of fields is unknown and a tie cannot be broken.
        if input.csv.no_header
            && expected.names().is_empty()
            && let [first, second, ..] = &samples[..]
            && first
                .rank()
                .zip(second.rank())
                .is_some_and(|((fit, _), (other, _))| fit == other)
        {
            let [first, second] =
                [first, second].map(|sample| sample.layout.dialect.delimiter.into());
            return Err(Error::TwoDelimiters { first, second });
        }
        Ok(samples.swap_remove(0))
    }

    /// Returns the layout's score and its header's width, or `None` if it does not fit at all.
    fn rank(&self) -> Option<(usize, usize)> {
        let found = self.header.filter(|found| found.score > 0)?;
        Some((found.score, self.rows[found.index].width()))
    }

    fn read(head: &[u8], layout: Layout, input: &Input, expected: ExpectedColumns<'_>) -> Self {
        let row = |Record { line, bytes }| {
            let text = String::from_utf8_lossy(&bytes).into_owned();
            let fields = csv::fields(&text, layout.dialect);
            let fields: Result<_, _> = fields
                .map(|field| field.map(|field| field.text.into_owned()))
                .collect();
            // A title line does not have to be valid CSV.
            HeadRow {
                line,
                fields: fields.unwrap_or_else(|_| vec![text]),
            }
        };
        let rows = records_of_head(head, layout)
            .map(row)
            .filter(|row| row.width() > 0);
        let rows: Vec<HeadRow> = rows.take(header::ROWS_MAX).collect();
        let header = header::find(&rows, input, expected);
        Self {
            layout,
            rows,
            header,
        }
    }

    /// Returns whether every delimiter in the header is followed by a space.
    fn has_spaces_in_header(&self, head: &[u8]) -> bool {
        let Some(header) = self.header.map(|found| &self.rows[found.index]) else {
            return false;
        };
        let delimiter = self.layout.dialect.delimiter;
        let record = records_of_head(head, self.layout).find(|record| record.line == header.line);
        let bytes = record.map(|record| record.bytes).unwrap_or_default();
        let outside_quotes = bytes.split(|byte| *byte == b'"').step_by(2);
        let mut pairs = outside_quotes
            .flat_map(|part| part.windows(2))
            .filter(|pair| pair[0] == delimiter)
            .peekable();
        pairs.peek().is_some() && pairs.all(|pair| pair[1] == b' ')
    }

    /// Returns the valid number of fields per row. A single row with an extra field is probably shifted, even if that
    /// field is empty. Rows may therefore be wider than the header only if the first rows all are.
    fn widths(&self, names: &[String], header_line: u64) -> RangeInclusive<usize> {
        let named = names
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(0, |last| last + 1);
        let rows = self.rows.iter().filter(|row| row.line > header_line);
        let rows = rows.filter(|row| row.fields.len() >= named);
        let is_usual = rows.clone().count() > 1;
        let usual = rows
            .map(|row| row.fields.len())
            .min()
            .filter(|_| is_usual)
            .unwrap_or(0);
        named..=usual.max(names.len())
    }
}

/// Returns the records up to the first error, which may just be the end of the buffered head. A real error is reported
/// later, when the rows are read.
fn records_of_head(head: &[u8], layout: Layout) -> impl Iterator<Item = Record> {
    let mut next = layout.records(head, String::new());
    std::iter::from_fn(move || next().ok()?)
}

/// Returns the delimiter from an Excel-style first line such as `sep=;`.
fn declared_delimiter(head: &[u8]) -> Option<char> {
    let line = head.split(|byte| matches!(byte, b'\r' | b'\n')).next()?;
    let line = str::from_utf8(line).ok()?.trim_matches('"');
    file_options::delimiter(line.strip_prefix("sep=")?).ok()
}

impl Reader for DelimitedReader {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error> {
        let line = loop {
            let Some(record) = self.records.next()? else {
                return Ok(None);
            };
            let line = record.line;
            self.text = text_stream::decode(record, self.encoding)?;
            // An empty line means NULL only if the input has a single column.
            if line > self.header_line && (!self.text.is_empty() || self.names.len() == 1) {
                break line;
            }
        };
        if !self.options.excel && self.escaped_formula_line.is_none() && self.has_escaped_formula()
        {
            self.escaped_formula_line = Some(line);
        }
        let cells = self.cells();
        Ok(Some(RawRow {
            line,
            input: &self.text,
            names: &self.names,
            cells,
        }))
    }

    fn rewind(&mut self, notices: &mut Notices) -> Result<(), Error> {
        if let Some(line) = self.escaped_formula_line {
            notices.note(format_args!(
                "line {line} has an apostrophe before what looks like a formula, which is kept; use --excel to remove it"
            ));
        }
        self.records.rewind()
    }

    fn release(&mut self) {
        self.records.release();
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn outline(&self) -> InputMetadata {
        let point = match (self.options.delimiter, self.dialect.delimiter) {
            (Some(_), _) | (_, b',') => PointMeaning::Decimal,
            // Spreadsheets use semicolons in locales that have a decimal comma.
            (None, b';') => PointMeaning::Unknown,
            (None, _) => PointMeaning::LikelyDecimal,
        };
        let delimiter = Some(char::from(self.dialect.delimiter));
        InputMetadata {
            length: self.length,
            delimiter,
            point,
            ..InputMetadata::default()
        }
    }
}

impl DelimitedReader {
    fn has_escaped_formula(&self) -> bool {
        let mut fields = csv::fields(&self.text, self.dialect).flatten();
        self.text.contains('\'')
            && fields.any(|field| formula_escape::unescape(&field.text).is_some())
    }

    fn cells(&self) -> Result<Cells<'_>, Rejection> {
        let wanted = self.names.len();
        let mut cells = Vec::with_capacity(wanted);
        let (mut found, mut filled) = (0, 0);
        for field in csv::fields(&self.text, self.dialect) {
            let field = field?;
            found += 1;
            if field.text.bytes().any(|byte| !byte.is_ascii_whitespace()) {
                filled = found;
            }
            if found <= wanted {
                cells.push((found - 1, self.cell(field)));
            }
        }
        match (self.widths.contains(&found) && filled <= wanted, filled) {
            (true, _) => Ok(cells),
            (false, 0) => Ok(Vec::new()),
            (false, _) => Err(Rejection::FieldCount { found, wanted }),
        }
    }

    fn cell<'a>(&self, field: Field<'a>) -> Cell<'a> {
        if !field.quoted && field.text == self.options.null {
            return Cell::Null;
        }
        if self.options.excel
            && let Some(text) = formula_escape::unescape(&field.text)
        {
            return Cell::Text(Cow::Owned(text.to_owned()));
        }
        Cell::Text(field.text)
    }
}
