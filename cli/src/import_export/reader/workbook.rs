//! Reads one sheet of an Excel workbook. The sheet is parsed once and its rows are spooled as JSON. A formula yields
//! the value that was saved with it.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::sync::atomic::Ordering;

use calamine::{DataRef, ExcelDateTime, Reader as _, SheetType, SheetVisible, Xlsx, XlsxError};
use kalam_link::{Json, Value, json};

use super::header::{self, HeadRow};
use super::rewind::RecordSpool;
use super::{Cell, ExpectedColumns, Input, InputMetadata, RawRow, Reader};
use crate::import_export::conventions::PointMeaning;
use crate::import_export::error::Error;
use crate::import_export::line_reader::{RECORD_BYTES_MAX, Record};
use crate::import_export::print_warnings::{Notices, format_list};
use crate::import_export::row_error::Rejection;

// All strings of a workbook are loaded into memory. A full sheet of ten columns takes about 400 MB.
const UNPACKED_BYTES_MAX: u64 = 512 << 20;
/// Excel's serial number for the first day after the year 9999.
const DAYS_MAX: f64 = 2_958_466.0;

type Workbook = Xlsx<BufReader<File>>;

/// A reader for one sheet of a workbook.
pub struct SheetReader {
    input: Input,
    rows: SpooledRows,
    names: Vec<String>,
    /// The line of the header. The data starts after it.
    header_line: u64,
    /// The last row read, as a JSON array.
    text: String,
}

pub fn open(
    input: &Input,
    expected: ExpectedColumns<'_>,
    notices: &mut Notices,
) -> Result<SheetReader, Error> {
    let file = input.open_seekable()?;
    if !is_small_enough(&file).map_err(|source| broken(input, source))? {
        let name = input.location.to_string();
        return Err(Error::WorkbookTooLarge {
            name,
            bytes_max: UNPACKED_BYTES_MAX,
        });
    }
    let file = BufReader::new(input.open_seekable()?);
    let mut workbook = Xlsx::new(file).map_err(|source| broken(input, source))?;
    let sheet = choose_sheet(&workbook, input, notices)?;
    let mut rows = SpooledRows::read(&mut workbook, &sheet, input)?;
    for row in &mut rows.top {
        row.fields.resize(rows.width, String::new());
    }
    let (names, header_line) = header::resolve(&rows.top, input, expected, notices)?;
    Ok(SheetReader {
        input: input.clone(),
        rows,
        names,
        header_line,
        text: String::new(),
    })
}

fn broken(input: &Input, source: XlsxError) -> Error {
    let (name, source) = (input.location.to_string(), Box::new(source));
    Error::Workbook { name, source }
}

/// Checks the decompressed size: first the size that the archive declares, which is fast, then the actual size.
fn is_small_enough(file: &File) -> Result<bool, XlsxError> {
    let mut archive = zip::ZipArchive::new(BufReader::new(file))?;
    if archive.decompressed_size() > Some(UNPACKED_BYTES_MAX.into()) {
        return Ok(false);
    }
    let mut budget = UNPACKED_BYTES_MAX + 1;
    for index in 0..archive.len() {
        budget -= io::copy(&mut archive.by_index(index)?.take(budget), &mut io::sink())?;
    }
    Ok(budget > 0)
}

fn choose_sheet(
    workbook: &Workbook,
    input: &Input,
    notices: &mut Notices,
) -> Result<String, Error> {
    let all = workbook.sheets_metadata().iter();
    let mut all = all.filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let sheets: Vec<String> = all.clone().map(|sheet| sheet.name.clone()).collect();
    if let Some(wanted) = &input.options.sheet {
        let found = all.find(|sheet| sheet.name.to_lowercase() == wanted.to_lowercase());
        let missing = || Error::NoSheet {
            sheet: wanted.clone(),
            sheets,
        };
        return found.map(|sheet| sheet.name.clone()).ok_or_else(missing);
    }
    let Some(first) = all.find(|sheet| sheet.visible == SheetVisible::Visible) else {
        return Err(Error::Empty {
            name: input.location.to_string(),
        });
    };
    if sheets.len() > 1 {
        let (first, sheets) = (&first.name, format_list(&sheets));
        notices.note(format_args!(
            "reading `{first}` of the sheets {sheets}; use --sheet to choose another"
        ));
    }
    Ok(first.name.clone())
}

/// The non-empty rows of a sheet.
#[derive(Default)]
struct SpooledRows {
    spool: RecordSpool,
    top: Vec<HeadRow>,
    /// The width of the widest row.
    width: usize,
    last_line: u64,
}

impl SpooledRows {
    fn read(workbook: &mut Workbook, sheet: &str, input: &Input) -> Result<Self, Error> {
        let broken = |source| broken(input, source);
        let mut cells = workbook.worksheet_cells_reader(sheet).map_err(broken)?;
        let mut rows = Self::default();
        let (mut row, mut row_bytes) = (Vec::new(), 0);
        while let Some(cell) = cells.next_cell().map_err(broken)? {
            input.monitor.check()?;
            let (line, index) = cell.get_position();
            let (line, index) = (u64::from(line) + 1, index as usize);
            let value = json_of(cell.get_value());
            if value.is_null() || Some(line) <= input.options.skip_lines {
                continue;
            }
            if line != rows.last_line {
                rows.push(&std::mem::take(&mut row))?;
                (rows.last_line, row_bytes) = (line, 0);
            }
            row_bytes += value.as_str().map_or(0, str::len);
            if row_bytes > RECORD_BYTES_MAX {
                return Err(Error::LineTooLong {
                    line,
                    bytes_max: RECORD_BYTES_MAX,
                });
            }
            if index >= header::COLUMNS_MAX {
                return Err(broken(XlsxError::Unexpected(
                    "a cell is beyond the last column",
                )));
            }
            row.resize(row.len().max(index + 1), Json::Null);
            row[index] = value;
        }
        rows.push(&row)?;
        rows.spool.rewind()?;
        Ok(rows)
    }

    fn push(&mut self, row: &[Json]) -> Result<(), Error> {
        if row.is_empty() {
            return Ok(());
        }
        let line = self.last_line;
        self.width = self.width.max(row.len());
        if self.top.len() < header::ROWS_MAX {
            let fields = row.iter().map(|value| match value {
                Json::Null => String::new(),
                Json::String(text) => text.clone(),
                other => other
                    .as_f64()
                    .map_or_else(|| other.to_string(), |number| number.to_string()),
            });
            self.top.push(HeadRow {
                line,
                fields: fields.collect(),
            });
        }
        let bytes = serde_json::to_vec(row).expect("cells are JSON");
        self.spool.push(&Record { line, bytes })
    }
}

fn json_of(value: &DataRef<'_>) -> Json {
    let text = |text: &str| {
        if text.is_empty() {
            Json::Null
        } else {
            json!(text)
        }
    };
    match value {
        DataRef::Empty => Json::Null,
        DataRef::Bool(flag) => json!(flag),
        DataRef::Int(number) => json!(number),
        DataRef::Float(number) if number.is_finite() => json!(number),
        DataRef::Float(number) => json!(number.to_string()),
        DataRef::SharedString(own) => text(own),
        DataRef::String(own) | DataRef::DateTimeIso(own) | DataRef::DurationIso(own) => text(own),
        DataRef::DateTime(time) => {
            time_text(time).map_or_else(|| json!(time.as_f64()), Json::String)
        }
        DataRef::Error(error) => json!({ "error": error.to_string() }),
    }
}

/// Formats an Excel time as ISO 8601. Returns `None` if it is neither a date nor a time of day.
fn time_text(time: &ExcelDateTime) -> Option<String> {
    let days = time.as_f64();
    let days_max = if time.is_duration() { 1.0 } else { DAYS_MAX };
    if !(0.0..days_max).contains(&days) {
        return None;
    }
    let (year, month, day, hour, minute, second, milli) = time.to_ymd_hms_milli();
    let date = format!("{year:04}-{month:02}-{day:02}");
    let clock = format!("{hour:02}:{minute:02}:{second:02}.{milli:03}");
    Some(match clock.trim_end_matches(".000") {
        clock if days < 1.0 => clock.to_owned(),
        "00:00:00" => date,
        clock => format!("{date}T{clock}"),
    })
}

fn cell_of(value: Json, null: &str) -> Cell<'static> {
    if let Some(error) = value["error"].as_str() {
        return if error == null {
            Cell::Null
        } else {
            Cell::FormulaError(error.to_owned())
        };
    }
    match value {
        Json::Bool(flag) => Cell::Typed(Value::Boolean(flag)),
        Json::String(text) if text != null => Cell::Text(text.into()),
        other => {
            let number = other.as_f64().filter(|number| null.parse() != Ok(*number));
            number.map_or(Cell::Null, Cell::SpreadsheetNumber)
        }
    }
}

impl Reader for SheetReader {
    fn next(&mut self) -> Result<Option<RawRow<'_>>, Error> {
        let Record { line, bytes } = loop {
            match self.rows.spool.next()? {
                None => return Ok(None),
                Some(record) if record.line > self.header_line => break record,
                Some(_) => {}
            }
        };
        self.input.monitor.position.store(line, Ordering::Relaxed);
        self.text = String::from_utf8(bytes).expect("the row was spooled as JSON");
        let values: Vec<Json> =
            serde_json::from_str(&self.text).expect("the row was spooled as JSON");
        let (found, wanted) = (values.len(), self.names.len());
        let cells = values
            .into_iter()
            .map(|value| cell_of(value, &self.input.csv.null));
        let cells = match found > wanted {
            true => Err(Rejection::CellCount { found, wanted }),
            false => Ok(cells.enumerate().collect()),
        };
        Ok(Some(RawRow {
            line,
            input: &self.text,
            names: &self.names,
            cells,
        }))
    }

    fn rewind(&mut self, _: &mut Notices) -> Result<(), Error> {
        self.rows.spool.rewind()
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn outline(&self) -> InputMetadata {
        InputMetadata {
            length: Some(self.rows.last_line),
            point: PointMeaning::LikelyDecimal,
            ..InputMetadata::default()
        }
    }
}
