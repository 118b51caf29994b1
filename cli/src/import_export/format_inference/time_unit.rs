//! Infers the unit of the numbers in a date or time column.

use kalam_link::DataType;

use super::InputConventions;
use crate::import_export::ambiguity::{Ambiguity, SampleValue};
use crate::import_export::conventions::{
    Convention as _, Magnitude, NumericTime, Origin, TimeUnit, word_for,
};
use crate::import_export::print_warnings::Notices;

/// The evidence for the unit of a column's numeric times.
pub struct TimeUnitInference {
    data_type: DataType,
    /// Whether the column also has dates or times as text. If so, a number without a clear unit rejects only its row,
    /// not the whole import.
    pub has_written_times: bool,
    /// The first number of each magnitude.
    magnitudes: Vec<(Magnitude, SampleValue)>,
    /// Whether all numbers so far could come from a KalamDB export.
    may_be_export: bool,
}

impl TimeUnitInference {
    pub fn new(data_type: DataType) -> Self {
        Self {
            data_type,
            has_written_times: false,
            magnitudes: Vec::new(),
            may_be_export: true,
        }
    }

    pub fn observe(&mut self, count: NumericTime, sample: impl Fn() -> SampleValue) {
        let magnitude = count.magnitude(self.data_type);
        if magnitude == Magnitude::Neutral
            || (count.as_date.is_some() && self.data_type != DataType::Time)
        {
            return;
        }
        self.may_be_export &= count.origin == Origin::Json;
        if self.first(magnitude).is_none() {
            self.magnitudes.push((magnitude, sample()));
        }
    }

    /// Decides the unit and prints it. Returns `None` if there are no numbers or they are to be rejected.
    pub fn decide(
        &mut self,
        conventions: Option<InputConventions>,
        column: &str,
        notices: &mut Notices,
    ) -> Result<Option<TimeUnit>, Ambiguity> {
        let data_type = self.data_type;
        let usual = TimeUnit::protocol_default(data_type);
        let ask = |value: &SampleValue| Ambiguity::NoUnit {
            value: value.clone(),
            data_type,
        };
        let units: Vec<_> = self.units().collect();
        let no_count = match units[..] {
            [] => self
                .first(Magnitude::Excel)
                .or(self.first(Magnitude::NotACount)),
            // Excel serial dates before 1982 look like days since 1970.
            [(TimeUnit::Days, _)] => self.first(Magnitude::Excel),
            _ => None,
        };
        if let Some(value) = no_count {
            return if self.has_written_times {
                Ok(None)
            } else {
                Err(ask(value))
            };
        }
        let doubtful = match (&units[..], self.first(Magnitude::Unusual)) {
            ([], None) => return Ok(None),
            ([], Some(value)) if conventions.is_none() && data_type != DataType::Date => {
                return Err(ask(value));
            }
            ([] | [(TimeUnit::Days, _)], Some(value)) => value,
            ([(TimeUnit::Days, value)], _) if !self.may_be_export => value,
            ([(unit, _)], _) if *unit == usual => return Ok(Some(usual)),
            ([(unit, _)], _) => {
                notices.note(format_args!("{column}: {}", unit.description()));
                // Rows from a pipe are now stored with this unit, so the decision must not change to microseconds
                // later.
                self.may_be_export = false;
                return Ok(Some(*unit));
            }
            // This is an export that has times in early 1970 as well as later ones.
            ([first, second, ..], _)
                if self.may_be_export && self.first(Magnitude::Of(usual)).is_some() =>
            {
                if first.0 == usual {
                    &second.1
                } else {
                    &first.1
                }
            }
            ([first, second, ..], _) => return Err(Ambiguity::mixed(first, second)),
        };
        let start = if data_type == DataType::Time {
            "midnight"
        } else {
            "1970"
        };
        notices.warn(format_args!(
            "{column}: {doubtful} is read as {} since {start}; use --time-unit to choose another unit, such as excel",
            word_for(&usual)
        ));
        Ok(Some(usual))
    }

    pub fn is_certain(&self) -> bool {
        self.units().any(|(unit, _)| unit != TimeUnit::Days)
    }

    fn units(&self) -> impl Iterator<Item = (TimeUnit, SampleValue)> {
        self.magnitudes
            .iter()
            .filter_map(|(magnitude, sample)| match magnitude {
                Magnitude::Of(unit) => Some((*unit, sample.clone())),
                _ => None,
            })
    }

    fn first(&self, magnitude: Magnitude) -> Option<&SampleValue> {
        let found = self.magnitudes.iter().find(|(own, _)| *own == magnitude);
        found.map(|(_, sample)| sample)
    }
}
