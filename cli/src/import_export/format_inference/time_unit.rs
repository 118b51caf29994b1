//! Infers the unit of the numbers in a date or time column.

use kalam_link::DataType;

use super::InputConventions;
use crate::import_export::ambiguity::{Ambiguity, SampleValue};
use crate::import_export::conventions::{
    Convention as _, Magnitude, NumericTime, Origin, TimeUnit,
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
    /// Whether all numbers so far are JSON numbers, in which a date is a count of days.
    is_json: bool,
}

impl TimeUnitInference {
    pub fn new(data_type: DataType) -> Self {
        Self {
            data_type,
            has_written_times: false,
            magnitudes: Vec::new(),
            is_json: true,
        }
    }

    pub fn observe(&mut self, count: NumericTime, sample: impl Fn() -> SampleValue) {
        let magnitude = count.magnitude(self.data_type);
        if magnitude == Magnitude::Neutral
            || (count.as_date.is_some() && self.data_type != DataType::Time)
        {
            return;
        }
        self.is_json &= count.origin == Origin::Json;
        if self.first(magnitude).is_none() {
            self.magnitudes.push((magnitude, sample()));
        }
    }

    /// Decides the unit and prints it. Returns `None` if there are no numbers or they are to be rejected.
    pub fn decide(
        &self,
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
        let (excel, unusual) = (self.first(Magnitude::Excel), self.first(Magnitude::Unusual));
        let doubtful = match &units[..] {
            [] => match (excel.or(self.first(Magnitude::NotACount)), unusual) {
                (None, None) => return Ok(None),
                // A later number may still reveal the unit.
                (None, Some(value)) if conventions.is_none() && data_type != DataType::Date => {
                    return Err(ask(value));
                }
                (Some(value), _) | (None, Some(value)) => value,
            },
            // Excel serial dates before 1982 look like days since 1970.
            [(TimeUnit::Days, days)] => match excel.or(unusual) {
                Some(value) => value,
                None if self.is_json => return Ok(Some(usual)),
                None => days,
            },
            [(unit, _)] => {
                if *unit != usual {
                    notices.note(format_args!("{column}: {}", unit.description()));
                }
                return Ok(Some(*unit));
            }
            [first, second, ..] => return Err(Ambiguity::mixed(first, second)),
        };
        match self.has_written_times {
            true => Ok(None),
            false => Err(ask(doubtful)),
        }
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
