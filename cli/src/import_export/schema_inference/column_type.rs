//! Infers the type that can hold every value of a column. When in doubt it chooses TEXT, which loses nothing.

use std::net::Ipv4Addr;

use chrono::NaiveDate;
use kalam_link::core::cell::parse_uuid;
use kalam_link::core::decimal::Decimal;
use kalam_link::{DataType, Value};

use crate::import_export::conventions::date::ParsedDateTime;
use crate::import_export::conventions::number::{not_finite, plain_number};
use crate::import_export::conventions::numeric_time::DAY_MICROS;
use crate::import_export::conventions::{Convention as _, DecimalMark, is_mistakable};
use crate::import_export::convert::is_among;
use crate::import_export::file_format::Format;
use crate::import_export::reader::Cell;

/// The minimum DECIMAL precision, which leaves room for larger values later.
const PRECISION_MIN: u8 = 18;
/// The maximum number of significant digits in a DOUBLE's text.
const DOUBLE_DIGITS: u8 = 17;
/// The types for which a JSON export writes both numbers and strings.
const TIME_TYPES: [DataType; 4] = [
    DataType::Date,
    DataType::Time,
    DataType::Timestamp,
    DataType::DateTime,
];

/// The type inferred for a column from the values so far.
#[derive(Clone, Default)]
pub struct TypeGuess {
    /// The type so far, or `None` before the first value. DOUBLE stands for every numeric type.
    kind: Option<DataType>,
    /// Digit statistics when the numbers are read with a decimal point and with a decimal comma.
    digits: [Digits; 2],
    /// False while every number came from a text cell of a workbook. Such a column is text.
    has_number: bool,
    /// For each of `TIME_TYPES`, whether the column has a value that a JSON export of that type would not write.
    is_ruled_out: [bool; TIME_TYPES.len()],
}

/// The largest digit counts among a column's numbers.
#[derive(Clone, Copy, Default)]
struct Digits {
    whole: u8,
    scale: u8,
    exceeds_bigint: bool,
    exceeds_double: bool,
    /// Whether any number has an exponent or is not finite.
    has_float: bool,
    /// Whether any value is invalid with this decimal mark, or too long for every type.
    has_unfit: bool,
}

impl TypeGuess {
    pub fn observe(&mut self, cell: &Cell<'_>, format: Format) {
        if cell.is_blank() {
            return;
        }
        for (is_ruled_out, data_type) in self.is_ruled_out.iter_mut().zip(TIME_TYPES) {
            *is_ruled_out = *is_ruled_out || !format.is_json() || !is_exported_as(cell, data_type);
        }
        if self.kind == Some(DataType::Text) {
            return;
        }
        let kind = match cell {
            Cell::Text(text) if format.is_json() => kind_of_json_string(text.trim()),
            Cell::Text(text) => self.kind_of_text(text.trim()),
            Cell::Number(_) | Cell::SpreadsheetNumber(_) => {
                let plain = cell.text();
                self.digits
                    .iter_mut()
                    .for_each(|digits| digits.observe(Some(&plain)));
                // Among values that are not numbers, NaN marks a missing value.
                if matches!(cell, Cell::Number("NaN")) {
                    return;
                }
                DataType::Double
            }
            Cell::Nested(_) => DataType::Json,
            Cell::Typed(Value::Boolean(_)) => DataType::Boolean,
            // The row is rejected later.
            Cell::FormulaError(_) => return,
            _ => DataType::Text,
        };
        self.has_number |= format != Format::Xlsx || matches!(cell, Cell::SpreadsheetNumber(_));
        self.kind = Some(match (self.kind.unwrap_or(kind), kind) {
            (before, _) if before == kind => kind,
            (DataType::Date, time @ (DataType::Timestamp | DataType::DateTime))
            | (time @ (DataType::Timestamp | DataType::DateTime), DataType::Date) => time,
            _ => DataType::Text,
        });
    }

    fn kind_of_text(&mut self, text: &str) -> DataType {
        let number = |mark| plain_number(text, mark).or_else(|| not_finite(text).map(Into::into));
        if is_among(text, &["true", "false", "yes", "no"]) {
            DataType::Boolean
        } else if !is_code(text) && DecimalMark::all().any(|mark| number(mark).is_some()) {
            for mark in DecimalMark::all() {
                self.digits[mark as usize].observe(number(mark).as_deref());
            }
            DataType::Double
        } else {
            kind_of_string(text)
        }
    }

    pub fn has_values(&self) -> bool {
        self.kind.is_some()
    }

    /// Returns the type before the decimal mark is known, with DOUBLE standing for every numeric type.
    pub fn kind(&self) -> DataType {
        let exported = self.is_ruled_out.iter().position(|is_out| !is_out);
        if let (Some(DataType::Text), Some(index)) = (self.kind, exported) {
            return TIME_TYPES[index];
        }
        let is_unfit = self
            .digits
            .iter()
            .all(|digits| digits.data_type() == DataType::Text);
        let is_text = is_unfit || (self.kind == Some(DataType::Double) && !self.has_number);
        self.kind.filter(|_| !is_text).unwrap_or(DataType::Text)
    }

    pub fn number_type(&self, mark: DecimalMark) -> DataType {
        self.digits[mark as usize].data_type()
    }
}

/// Returns whether a JSON export writes a date or time of `data_type` like this: as a string exactly if its number would
/// be misread.
fn is_exported_as(cell: &Cell<'_>, data_type: DataType) -> bool {
    let number_of = |text: &str| {
        let written = ParsedDateTime::read(text)?;
        let day = match written.date {
            Some(date) => date.in_any_order()?,
            None => NaiveDate::default(),
        };
        let time = day.and_time(written.clock.unwrap_or_default().time);
        let micros = time.and_utc().timestamp_micros();
        match data_type {
            DataType::Date => i64::try_from(i128::from(micros) / DAY_MICROS).ok(),
            _ => Some(micros),
        }
    };
    match cell {
        Cell::Number(digits) => digits
            .parse::<i64>()
            .is_ok_and(|number| !is_mistakable(number, data_type)),
        Cell::Text(text) if kind_of_json_string(text) == data_type => {
            number_of(text.trim()).is_some_and(|number| is_mistakable(number, data_type))
        }
        _ => false,
    }
}

/// Detects postcodes, phone numbers and similar codes that a numeric type would alter, such as `01067`, `+4930`,
/// `555 123`, `12E3` and `10.100.200.250`.
fn is_code(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..])
        || text.parse::<Ipv4Addr>().is_ok()
        || ((text.starts_with(['+', '(']) || text.ends_with('-')) && !text.contains(['.', ',']))
        || (text.contains([' ', 'e', 'E']) && !text.contains(['.', ',', '+', '-']))
}

/// Infers the type of a JSON string. JSON has its own numbers and booleans, so a string is neither. `2024.1.15` is more
/// likely a version than a date.
fn kind_of_json_string(text: &str) -> DataType {
    match text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        true => DataType::Text,
        false => kind_of_string(text),
    }
}

fn kind_of_string(text: &str) -> DataType {
    if text.contains('-') && parse_uuid(text).is_some() {
        DataType::Uuid
    } else {
        kind_of_time(text).unwrap_or(DataType::Text)
    }
}

fn kind_of_time(text: &str) -> Option<DataType> {
    let written = ParsedDateTime::read(text)?;
    let has_zone = written.clock.map(|clock| clock.offset_seconds.is_some());
    let Some(date) = written.date else {
        return (has_zone == Some(false)).then_some(DataType::Time);
    };
    // `1.2.10` is more likely a version than a date.
    let is_other = date.has_short_year() && date.implied_order.is_none() && !text.contains('/');
    date.in_any_order()
        .filter(|_| !is_other)
        .map(|_| match has_zone {
            None => DataType::Date,
            Some(false) => DataType::Timestamp,
            Some(true) => DataType::DateTime,
        })
}

impl Digits {
    fn observe(&mut self, plain: Option<&str>) {
        let Some(plain) = plain else {
            self.has_unfit = true;
            return;
        };
        if plain.contains(char::is_alphabetic) {
            self.has_float = true;
            return;
        }
        let Ok(number) = plain.parse::<Decimal>() else {
            self.has_unfit = true;
            return;
        };
        let digits = number
            .unscaled()
            .unsigned_abs()
            .checked_ilog10()
            .map_or(0, |log| log as u8 + 1);
        self.whole = self.whole.max(digits.saturating_sub(number.scale()));
        self.scale = self.scale.max(number.scale());
        self.exceeds_bigint |= i64::try_from(number.unscaled()).is_err();
        self.exceeds_double |= digits > DOUBLE_DIGITS || u32::from(self.whole) > f64::DIGITS;
    }

    fn data_type(self) -> DataType {
        let (digits, scale) = (self.whole + self.scale, self.scale);
        let needs_float = self.has_float || digits > Decimal::PRECISION_MAX;
        if self.has_unfit || (needs_float && self.exceeds_double) {
            DataType::Text
        } else if needs_float {
            DataType::Double
        } else if scale == 0 && !self.exceeds_bigint {
            DataType::BigInt
        } else {
            let precision = if digits < PRECISION_MIN {
                PRECISION_MIN
            } else {
                Decimal::PRECISION_MAX
            };
            DataType::Decimal { precision, scale }
        }
    }
}
