//! Infers a column's format from all of its values: the decimal mark, the date order and the unit of numeric times.
//!
//! If the values are ambiguous, the import fails and asks for an option. It never guesses.

mod candidates;
mod decimal_mark;
mod time_unit;

use kalam_link::Field;

use self::candidates::{Evidence, Verdict, agreed};
pub use self::candidates::{Question, Witness};
use self::decimal_mark::Marks;
use self::time_unit::Units;
use super::convert::date::{Written, begins_as_iso};
use super::convert::{self, Convention, Count, DateOrder, DecimalMark, Form, PointIs};
use super::input_options::{ReadOptions, given_for};
use super::notices::Notes;
use super::reader::Cell;

/// The evidence collected from the values of one column.
pub struct Survey {
    field: Field,
    marks: Marks,
    orders: Evidence<DateOrder>,
    /// The first date whose meaning depends on the order.
    open_date: Option<Witness>,
    units: Units,
}

/// The conventions that all columns of the input agree on. They apply to a column whose own values are ambiguous, and
/// only once the whole input has been read.
#[derive(Clone, Copy)]
pub struct Whole {
    mark: Option<DecimalMark>,
    order: Option<DateOrder>,
}

impl Whole {
    pub fn of<'a>(surveys: impl Iterator<Item = &'a Survey> + Clone) -> Self {
        Self {
            mark: agreed(surveys.clone().map(|survey| &survey.marks.evidence)),
            order: agreed(surveys.map(|survey| &survey.orders)),
        }
    }
}

impl Survey {
    pub fn new(field: Field, point: PointIs) -> Self {
        Self {
            marks: Marks::new(field.data_type, point),
            orders: Evidence::new(),
            open_date: None,
            units: Units::new(field.data_type),
            field,
        }
    }

    pub fn see(&mut self, cell: &Cell<'_>, line: u64) {
        let witness = || Witness {
            line,
            shown: convert::shown(cell),
        };
        match cell {
            Cell::Text(text) if convert::is_number(self.field.data_type) => {
                self.marks.see(text.trim(), witness)
            }
            _ if !convert::is_time(self.field.data_type) => {}
            Cell::Text(text) if begins_as_iso(text) => self.units.has_written_times = true,
            _ => match (Count::of(cell), cell) {
                (Some(count), _) => self.units.see(count, witness),
                (None, Cell::Text(text)) => self.see_date(text.trim(), witness),
                (None, _) => {}
            },
        }
    }

    fn see_date(&mut self, text: &str, witness: impl Fn() -> Witness) {
        let Some(written) = Written::read(text) else {
            return;
        };
        self.units.has_written_times = true;
        if let Some(date) = written.date.filter(|date| date.own_order.is_none())
            && self
                .orders
                .see(|order| date.in_usual_order(order), &witness)
        {
            self.open_date.get_or_insert_with(witness);
        }
    }

    /// Decides the column's format and prints what was inferred. Without the input-wide conventions, more values may
    /// still follow.
    pub fn form(
        &mut self,
        options: &ReadOptions,
        whole: Option<Whole>,
        notes: &mut Notes,
    ) -> Result<Form, Question> {
        let name = &self.field.name;
        let mark = match given_for(&options.decimal, name) {
            Some(given) => given,
            None => said(self.marks.decide(whole)?, name, notes).unwrap_or_default(),
        };
        let order = match given_for(&options.date_order, name) {
            None => said(self.order(whole)?, name, notes),
            given => given,
        };
        let (unit, is_unit_certain) = match given_for(&options.time_unit, name) {
            None => (
                self.units.decide(whole, name, notes)?,
                self.units.is_certain(),
            ),
            given => (given, true),
        };
        Ok(Form {
            mark,
            order,
            unit,
            is_unit_certain,
        })
    }

    fn order(&self, whole: Option<Whole>) -> Result<Option<DateOrder>, Question> {
        match (self.orders.verdict(), &self.open_date) {
            (Verdict::Only(order), _) => Ok(Some(order)),
            (Verdict::Mixed(question), _) => Err(question),
            (Verdict::Open(_), None) => Ok(None),
            (Verdict::Open(orders), Some(date)) => match whole.and_then(|whole| whole.order) {
                Some(order) if orders.contains(&order) => Ok(Some(order)),
                _ => Err(Question::between(&orders, date)),
            },
        }
    }
}

fn said<T: Convention>(found: Option<T>, column: &str, notes: &mut Notes) -> Option<T> {
    found.inspect(|found| notes.note(format_args!("{column}: {}", found.form())))
}
