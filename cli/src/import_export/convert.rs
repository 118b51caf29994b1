//! Converts a value from any input format to a statement parameter, using the format that was inferred for its column.

mod time;
mod typed_values;

pub use crate::output::is_number;
use std::borrow::Cow;

use kalam_link::core::cell::value_from_cell;
use kalam_link::core::decimal::Decimal;
use kalam_link::{DataType, Json, Value};

use super::conventions::{Convention, DateOrder, DecimalMark, TimeUnit, number};
use super::print_warnings::excerpt;
use super::reader::{Cell, nan_as_null};
use super::row_error::BadValue;
use super::value_encoding::text_of;

/// Spreadsheets show an integer with more digits than this in scientific notation.
const SPREADSHEET_DIGITS_MAX: usize = 11;
const TRUE_WORDS: [&str; 7] = ["true", "t", "1", "yes", "y", "on", "1.0"];
const FALSE_WORDS: [&str; 7] = ["false", "f", "0", "no", "n", "off", "0.0"];
const NULL_WORDS: [&str; 11] = [
    "n/a", "#n/a", "na", "nan", "nat", "null", "none", "nil", "-", "?", "\\n",
];

/// The format of a column's values.
#[derive(Clone, Copy, Debug, Default)]
pub struct ColumnFormat {
    pub mark: DecimalMark,
    /// The date order, or `None` if no date in the column is ambiguous.
    pub order: Option<DateOrder>,
    /// The unit of numeric times, or `None` to reject them.
    pub unit: Option<TimeUnit>,
    /// Whether the unit is certain enough to read even `20240131` as a number and not as a date.
    pub is_unit_certain: bool,
}

/// A change made to a value that the user should be warned about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConversionWarning {
    Truncated,
    MovedToUtc,
    ShortYear,
    NanAsNull,
}

impl ConversionWarning {
    pub fn text(self) -> &'static str {
        match self {
            Self::Truncated => "digits below the microsecond are truncated",
            Self::MovedToUtc => "times with an offset are stored as UTC",
            Self::ShortYear => "two-digit years are read as 1930 to 2029",
            Self::NanAsNull => "NaN is stored as NULL",
        }
    }
}

/// Converts the values of one column to parameters.
pub struct Converter {
    pub data_type: DataType,
    pub format: ColumnFormat,
    /// The value of `--null`.
    pub null: String,
    /// Whether numeric times are sent as numbers instead of ISO 8601 strings.
    pub keeps_numbers: bool,
    /// The warnings so far, without duplicates, in order of first occurrence.
    pub warnings: Vec<ConversionWarning>,
}

impl Converter {
    pub fn new(data_type: DataType, null: String) -> Self {
        Self {
            data_type,
            format: ColumnFormat::default(),
            null,
            keeps_numbers: false,
            warnings: Vec::new(),
        }
    }

    pub fn parameter(&mut self, cell: Cell<'_>) -> Result<Json, BadValue> {
        let data_type = self.data_type;
        let cell = match cell.for_column(data_type) {
            Cell::Null => return Ok(Json::Null),
            Cell::Text(text) if data_type == DataType::Text => return Ok(Json::from(text)),
            // pandas marks a missing value of any type with NaN.
            Cell::Number("NaN") if !matches!(data_type, DataType::Float | DataType::Double) => {
                self.warn(ConversionWarning::NanAsNull);
                return Ok(Json::Null);
            }
            Cell::Nested(json) if data_type == DataType::Json => match nan_as_null(json) {
                Some(valid) => {
                    self.warn(ConversionWarning::NanAsNull);
                    Cell::Text(valid.into())
                }
                None => Cell::Nested(json),
            },
            Cell::Truncated(value) => {
                self.warn(ConversionWarning::Truncated);
                Cell::Typed(value)
            }
            other => other,
        };
        self.convert(&cell).or_else(|bad| match &cell {
            // Tools that quote every field cannot write NULL as an unquoted empty field.
            Cell::Text(text) if text.trim().is_empty() || text.trim() == self.null => {
                Ok(Json::Null)
            }
            _ if is_among(shown(&cell).trim(), &NULL_WORDS) => Err(BadValue::MayBeNull {
                shown: shown(&cell),
                data_type,
            }),
            _ => Err(bad),
        })
    }

    fn convert(&mut self, cell: &Cell<'_>) -> Result<Json, BadValue> {
        let parameter = match (cell, self.data_type) {
            (Cell::FormulaError(_), _) => None,
            (_, data_type) if is_time(data_type) => return self.time(cell),
            (_, DataType::Boolean) => boolean(cell.text().trim()).map(Json::Bool),
            (Cell::Typed(value), data_type) => {
                return typed_values::parameter_for(value, data_type);
            }
            (Cell::Text(text), data_type) if is_number(data_type) => {
                return self.written_number(text.trim(), cell);
            }
            (Cell::Number(digits), data_type) if is_number(data_type) => self.json_number(digits),
            (Cell::SpreadsheetNumber(number), DataType::Double) => Some(Json::from(*number)),
            (Cell::SpreadsheetNumber(_), data_type) if is_number(data_type) => {
                self.number(&cell.text())
            }
            // The server describes an array column as JSON, so only the server can check PostgreSQL's form `{a,b}`.
            (Cell::Text(text), DataType::Json) if text.starts_with('{') && text.ends_with('}') => {
                Some(Json::from(cell.text()))
            }
            (_, DataType::Text | DataType::Json | DataType::File) => {
                self.checked(Json::from(cell.text()))
            }
            (Cell::Nested(json), _) => serde_json::from_str(json)
                .ok()
                .and_then(|json| self.checked(json)),
            (Cell::Text(text), _) => self.checked(Json::from(text.trim())),
            _ => None,
        };
        parameter.ok_or_else(|| self.invalid(cell))
    }

    fn written_number(&self, text: &str, cell: &Cell<'_>) -> Result<Json, BadValue> {
        let parameter = match number::plain_number(text, self.format.mark) {
            Some(plain) => self.number(&plain),
            None if DecimalMark::all().any(|mark| number::plain_number(text, mark).is_some()) => {
                return Err(format_mismatch(cell, self.format.mark));
            }
            None => number::not_finite(text).and_then(|word| self.checked(Json::from(word))),
        };
        parameter.ok_or_else(|| self.invalid(cell))
    }

    /// Converts a JSON number. It stays a JSON number only for column types that a float represents exactly.
    fn json_number(&self, digits: &str) -> Option<Json> {
        match self.data_type {
            DataType::Decimal { .. } | DataType::BigInt => self.number(digits),
            _ if number::not_finite(digits).is_some() => self.checked(Json::from(digits)),
            _ => self
                .checked(serde_json::from_str(digits).ok()?)
                .or_else(|| self.number(digits)),
        }
    }

    /// Converts a normalized number. An integer column accepts `3.0` but not `3.5`.
    fn number(&self, plain: &str) -> Option<Json> {
        if !is_integer(self.data_type) || !plain.contains(['.', 'e', 'E']) {
            return self.checked(Json::from(plain));
        }
        let whole = plain
            .parse::<Decimal>()
            .ok()?
            .rescale(Decimal::PRECISION_MAX, 0)
            .ok()?;
        let whole = whole.to_string();
        // Spreadsheets display and save a long number as 1.23457E+15, so its last digits are already lost.
        let written = plain.split(['e', 'E']).next()?;
        let digits = |text: &str| text.bytes().filter(u8::is_ascii_digit).count();
        let is_shortened = digits(&whole) > digits(written).max(SPREADSHEET_DIGITS_MAX);
        self.checked(Json::from(whole)).filter(|_| !is_shortened)
    }

    fn checked(&self, parameter: Json) -> Option<Json> {
        value_from_cell(&parameter, self.data_type)
            .is_ok()
            .then_some(parameter)
    }

    fn invalid(&self, cell: &Cell<'_>) -> BadValue {
        BadValue::Invalid {
            shown: shown(cell),
            data_type: self.data_type,
        }
    }

    fn warn(&mut self, warning: ConversionWarning) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

impl Cell<'_> {
    /// Adapts a Parquet value to the column type. Strings become ordinary text, except for BYTES columns, where
    /// ordinary text would be read as base64. Bytes become text for date and time columns, because some tools write
    /// strings as bytes.
    pub fn for_column(self, data_type: DataType) -> Self {
        match self {
            Self::Typed(Value::Null) => Self::Null,
            Self::Typed(Value::Text(text)) if data_type != DataType::Bytes => {
                Self::Text(text.into())
            }
            Self::Typed(Value::Bytes(bytes)) if is_time(data_type) => {
                Self::Text(String::from_utf8_lossy(&bytes).into_owned().into())
            }
            other => other,
        }
    }

    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Null => Cow::Borrowed(""),
            Self::Text(text) => Cow::Borrowed(text),
            Self::FormulaError(text) => Cow::Borrowed(text),
            Self::Number(json) | Self::Nested(json) => Cow::Borrowed(json),
            Self::SpreadsheetNumber(number) => number::spreadsheet_text(*number).into(),
            Self::Typed(value) | Self::Truncated(value) => {
                text_of(value).unwrap_or_default().into()
            }
        }
    }

    pub fn is_blank(&self) -> bool {
        match self {
            Self::Text(text) => text.trim().is_empty(),
            other => matches!(other, Self::Null),
        }
    }
}

pub fn shown(cell: &Cell<'_>) -> String {
    excerpt(&cell.text())
}

fn format_mismatch<T: Convention>(cell: &Cell<'_>, taken: T) -> BadValue {
    BadValue::FormatMismatch {
        shown: shown(cell),
        form: taken.description(),
        option: T::OPTION,
    }
}

fn boolean(text: &str) -> Option<bool> {
    let is_true = is_among(text, &TRUE_WORDS);
    (is_true || is_among(text, &FALSE_WORDS)).then_some(is_true)
}

pub fn is_among(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(text))
}

pub fn is_integer(data_type: DataType) -> bool {
    matches!(
        data_type,
        DataType::SmallInt | DataType::Int | DataType::BigInt
    )
}

pub fn is_time(data_type: DataType) -> bool {
    matches!(
        data_type,
        DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time
    )
}

#[cfg(test)]
mod tests;
