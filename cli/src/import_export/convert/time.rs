//! Converts values for date and time columns. They are sent as ISO 8601 strings, because the server treats the unit of
//! some numbers as ambiguous.

use chrono::NaiveDate;
use kalam_link::{DataType, Json, Value};

use super::{ConversionWarning, Converter, format_mismatch, shown};
use crate::import_export::conventions::date::{
    DateOrder, DateParts, ParsedDateTime, begins_as_iso,
};
use crate::import_export::conventions::numeric_time::{
    DAY_MICROS, DAYS, Magnitude, NumericTime, Origin, TimeUnit,
};
use crate::import_export::reader::Cell;
use crate::import_export::row_error::BadValue;
use crate::import_export::value_encoding::{has_mistakable_number, json_of, text_of, time_text};

impl Converter {
    pub(super) fn time(&mut self, cell: &Cell<'_>) -> Result<Json, BadValue> {
        let is_clock = self.data_type == DataType::Time;
        let micros = match cell {
            Cell::Text(text) if begins_as_iso(text) => return self.parse_text(text.trim(), cell),
            Cell::Typed(Value::Time(micros)) if is_clock => i128::from(*micros),
            Cell::Typed(Value::Timestamp(micros) | Value::DateTime(micros)) if !is_clock => {
                i128::from(*micros)
            }
            Cell::Typed(Value::Date(days)) if !is_clock => i128::from(*days) * DAY_MICROS,
            _ => match (NumericTime::from_cell(cell), cell) {
                (Some(count), _) => self.numeric_micros(count, cell)?,
                (None, Cell::Text(text)) => return self.parse_text(text.trim(), cell),
                (None, _) => return Err(self.invalid(cell)),
            },
        };
        let value = self.time_value(micros, cell)?;
        let is_number = self.keeps_numbers && !has_mistakable_number(&value);
        Ok(if is_number {
            json_of(&value)
        } else {
            parameter(&value)
        })
    }

    /// Converts a numeric time to microseconds.
    fn numeric_micros(&mut self, count: NumericTime, cell: &Cell<'_>) -> Result<i128, BadValue> {
        let data_type = self.data_type;
        if let Some(micros) = count.as_date.filter(|_| data_type != DataType::Time) {
            match (self.format.is_unit_certain, self.format.order) {
                (true, _) => {}
                (false, Some(DateOrder::Ymd)) => return Ok(micros.into()),
                (false, _) => return Err(BadValue::MayBeDate { shown: shown(cell) }),
            }
        }
        let unit = match self.format.unit {
            Some(unit) if count.origin != Origin::Signed => unit,
            _ if count.magnitude(data_type) == Magnitude::Neutral => {
                TimeUnit::protocol_default(data_type)
            }
            _ => {
                return Err(BadValue::NoUnit {
                    shown: shown(cell),
                    data_type,
                });
            }
        };
        let nanoseconds = count
            .nanoseconds(unit, data_type)
            .ok_or_else(|| self.invalid(cell))?;
        if nanoseconds % 1_000 != 0 {
            self.warn(ConversionWarning::Truncated);
        }
        let micros = nanoseconds.div_euclid(1_000);
        match unit == TimeUnit::protocol_default(data_type) || DAYS.contains(&(micros / DAY_MICROS))
        {
            true => Ok(micros),
            false => Err(format_mismatch(cell, unit)),
        }
    }

    fn parse_text(&mut self, text: &str, cell: &Cell<'_>) -> Result<Json, BadValue> {
        let written = ParsedDateTime::read(text).ok_or_else(|| self.invalid(cell))?;
        let clock = written.clock.unwrap_or_default();
        let day = match (written.date, self.data_type == DataType::Time) {
            (Some(date), false) => self.day(date, cell)?,
            // A time of day is placed on the default date, 1970-01-01.
            (None, true) if clock.offset_seconds.is_none() => NaiveDate::default(),
            _ => return Err(self.invalid(cell)),
        };
        let offset_seconds = clock.offset_seconds.unwrap_or(0);
        let (suits, offset_seconds) = match self.data_type {
            // A date with a time must be midnight in its own time zone, so the offset is ignored.
            DataType::Date => (written.clock.is_none(), 0),
            DataType::Timestamp if offset_seconds != 0 => {
                self.warn(ConversionWarning::MovedToUtc);
                (false, offset_seconds)
            }
            _ => (true, offset_seconds),
        };
        if written.is_iso && suits {
            return Ok(Json::from(text));
        }
        if clock.is_truncated {
            self.warn(ConversionWarning::Truncated);
        }
        let micros =
            day.and_time(clock.time).and_utc().timestamp_micros() - offset_seconds * 1_000_000;
        Ok(parameter(&self.time_value(micros.into(), cell)?))
    }

    fn day(&mut self, date: DateParts<'_>, cell: &Cell<'_>) -> Result<NaiveDate, BadValue> {
        let in_order = self.format.order.and_then(|order| date.in_order(order));
        let day = in_order
            .or_else(|| date.in_any_order())
            .ok_or_else(|| self.invalid(cell))?;
        if let (Some(order), None) = (self.format.order, in_order) {
            return Err(format_mismatch(cell, order));
        }
        if date.has_short_year() {
            self.warn(ConversionWarning::ShortYear);
        }
        Ok(day)
    }

    fn time_value(&self, micros: i128, cell: &Cell<'_>) -> Result<Value, BadValue> {
        let narrow = i64::try_from(micros).ok();
        let value = match self.data_type {
            DataType::Date if micros % DAY_MICROS != 0 => {
                return Err(BadValue::NotMidnight { shown: shown(cell) });
            }
            DataType::Date => i32::try_from(micros / DAY_MICROS).ok().map(Value::Date),
            DataType::Time => narrow
                .filter(|_| (0..DAY_MICROS).contains(&micros))
                .map(Value::Time),
            DataType::DateTime => narrow.map(Value::DateTime),
            _ => narrow.map(Value::Timestamp),
        };
        value.ok_or_else(|| self.invalid(cell))
    }
}

/// Returns the time as an ISO 8601 string, or as the protocol's number if its year is outside the range of ISO 8601.
fn parameter(time: &Value) -> Json {
    time_text(time).map_or_else(|| json_of(time), Json::String)
}

impl NumericTime {
    /// Parses a value as a numeric time. Returns `None` if it is not a number.
    pub fn from_cell(cell: &Cell<'_>) -> Option<Self> {
        match cell {
            Cell::Text(text) if text.starts_with("+-") => Self::read(&text[1..], Origin::Signed),
            Cell::Text(text) if text.starts_with('+') => Self::read(text, Origin::Signed),
            Cell::Text(text) => Self::read(text.trim(), Origin::Other),
            Cell::Number(digits) => Self::read(digits, Origin::Json),
            Cell::SpreadsheetNumber(number) => Self::read(&number.to_string(), Origin::Spreadsheet),
            Cell::Typed(value) if value.data_type().is_some_and(super::is_number) => {
                Self::read(&text_of(value)?, Origin::Other)
            }
            _ => None,
        }
    }
}
