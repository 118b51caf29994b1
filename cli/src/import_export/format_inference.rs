//! Infers a column's format from all of its values: the decimal mark, the date order and the unit of numeric times.
//!
//! If the values are ambiguous, the import fails and asks for an option. It never guesses.

mod candidates;
mod decimal_mark;
mod time_unit;

use kalam_link::Field;

use self::candidates::{Evidence, Verdict, agreed};
use self::decimal_mark::DecimalMarkInference;
use self::time_unit::TimeUnitInference;
use super::ambiguity::{Ambiguity, SampleValue};
use super::conventions::date::{ParsedDateTime, begins_as_iso};
use super::conventions::{Convention, DateOrder, DecimalMark, NumericTime, PointMeaning};
use super::convert::{self, ColumnFormat};
use super::input_options::{ReadOptions, given_for};
use super::print_warnings::Notices;
use super::reader::Cell;

/// The evidence collected from the values of one column.
pub struct FormatInference {
    field: Field,
    marks: DecimalMarkInference,
    orders: Evidence<DateOrder>,
    /// The first date whose meaning depends on the order.
    ambiguous_date: Option<SampleValue>,
    units: TimeUnitInference,
}

/// The conventions that all columns of the input agree on. They apply to a column whose own values are ambiguous, and
/// only once the whole input has been read.
#[derive(Clone, Copy)]
pub struct InputConventions {
    mark: Option<DecimalMark>,
    order: Option<DateOrder>,
}

impl InputConventions {
    pub fn from_columns<'a>(inferences: impl Iterator<Item = &'a FormatInference> + Clone) -> Self {
        Self {
            mark: agreed(
                inferences
                    .clone()
                    .map(|inference| &inference.marks.evidence),
            ),
            order: agreed(inferences.map(|inference| &inference.orders)),
        }
    }
}

impl FormatInference {
    pub fn new(field: Field, point: PointMeaning) -> Self {
        Self {
            marks: DecimalMarkInference::new(field.data_type, point),
            orders: Evidence::new(),
            ambiguous_date: None,
            units: TimeUnitInference::new(field.data_type),
            field,
        }
    }

    pub fn observe(&mut self, cell: &Cell<'_>, line: u64) {
        let sample = || SampleValue {
            line,
            shown: convert::shown(cell),
        };
        match cell {
            Cell::Text(text) if convert::is_number(self.field.data_type) => {
                self.marks.observe(text.trim(), sample)
            }
            _ if !convert::is_time(self.field.data_type) => {}
            Cell::Text(text) if begins_as_iso(text) => self.units.has_written_times = true,
            _ => match (NumericTime::from_cell(cell), cell) {
                (Some(count), _) => self.units.observe(count, sample),
                (None, Cell::Text(text)) => self.observe_date(text.trim(), sample),
                (None, _) => {}
            },
        }
    }

    fn observe_date(&mut self, text: &str, sample: impl Fn() -> SampleValue) {
        let Some(written) = ParsedDateTime::read(text) else {
            return;
        };
        self.units.has_written_times = true;
        if let Some(date) = written.date.filter(|date| date.implied_order.is_none())
            && self
                .orders
                .observe(|order| date.in_usual_order(order), &sample)
        {
            self.ambiguous_date.get_or_insert_with(sample);
        }
    }

    /// Decides the column's format and prints what was inferred. Without the input-wide conventions, more values may
    /// still follow.
    pub fn infer(
        &mut self,
        options: &ReadOptions,
        conventions: Option<InputConventions>,
        notices: &mut Notices,
    ) -> Result<ColumnFormat, Ambiguity> {
        let name = &self.field.name;
        let mark = match given_for(&options.decimal, name) {
            Some(given) => given,
            None => announce(self.marks.decide(conventions)?, name, notices).unwrap_or_default(),
        };
        let order = match given_for(&options.date_order, name) {
            None => announce(self.order(conventions)?, name, notices),
            given => given,
        };
        let (unit, is_unit_certain) = match given_for(&options.time_unit, name) {
            None => (
                self.units.decide(conventions, name, notices)?,
                self.units.is_certain(),
            ),
            given => (given, true),
        };
        Ok(ColumnFormat {
            mark,
            order,
            unit,
            is_unit_certain,
        })
    }

    fn order(&self, conventions: Option<InputConventions>) -> Result<Option<DateOrder>, Ambiguity> {
        match (self.orders.verdict(), &self.ambiguous_date) {
            (Verdict::Only(order), _) => Ok(Some(order)),
            (Verdict::Mixed(question), _) => Err(question),
            (Verdict::Undecided(_), None) => Ok(None),
            (Verdict::Undecided(orders), Some(date)) => {
                match conventions.and_then(|conventions| conventions.order) {
                    Some(order) if orders.contains(&order) => Ok(Some(order)),
                    _ => Err(Ambiguity::between(&orders, date)),
                }
            }
        }
    }
}

fn announce<T: Convention>(found: Option<T>, column: &str, notices: &mut Notices) -> Option<T> {
    found.inspect(|found| notices.note(format_args!("{column}: {}", found.description())))
}
