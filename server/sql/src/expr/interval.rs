//! Adds a constant INTERVAL to a date or timestamp, as in `NOW() + INTERVAL '7 days'`. Only integers with units are
//! supported here. Other interval formats go to the planner.

use chrono::{DateTime, Months, TimeDelta};
use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::compile::{Compiler, cast_to, needs_planner};
use super::{Node, OnFailure, Ty, TypedNode};
use crate::coerce::time::SECOND_MICROS;
use crate::error::Error;
use crate::eval::{type_of, wrong_type};

/// A calendar interval. Its components may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interval {
    months: i32,
    days: i32,
    micros: i64,
}

impl Interval {
    fn read(written: &ast::Interval) -> Option<Self> {
        let ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::SingleQuotedString(text),
            ..
        }) = &*written.value
        else {
            return None;
        };
        let unit = written.leading_field.as_ref().map(ToString::to_string);
        let words: Vec<&str> = text
            .split_ascii_whitespace()
            .chain(unit.as_deref())
            .collect();
        let (pairs, rest) = words.as_chunks::<2>();
        if pairs.is_empty() || !rest.is_empty() {
            return None;
        }
        let mut interval = Self::default();
        for [number, unit] in pairs {
            interval.add(number.parse().ok()?, unit)?;
        }
        Some(interval)
    }

    fn add(&mut self, number: i32, unit: &str) -> Option<()> {
        let unit = unit.to_ascii_lowercase();
        let seconds = match unit.strip_suffix('s').unwrap_or(&unit) {
            "year" => return add_to(&mut self.months, number.checked_mul(12)?),
            "month" => return add_to(&mut self.months, number),
            "week" => return add_to(&mut self.days, number.checked_mul(7)?),
            "day" => return add_to(&mut self.days, number),
            "hour" => 3_600,
            "minute" => 60,
            "second" => 1,
            _ => return None,
        };
        let micros = i64::from(number).checked_mul(seconds * SECOND_MICROS)?;
        self.micros = self.micros.checked_add(micros)?;
        Some(())
    }

    fn negated(self) -> Option<Self> {
        Some(Self {
            months: self.months.checked_neg()?,
            days: self.days.checked_neg()?,
            micros: self.micros.checked_neg()?,
        })
    }

    /// Adds the interval to a timestamp value.
    pub(crate) fn add_to_value(self, value: &Value) -> Result<Value, Error> {
        let (Value::Timestamp(micros) | Value::DateTime(micros)) = value else {
            return match value {
                Value::Null => Ok(Value::Null),
                other => Err(wrong_type("a time", other)),
            };
        };
        let data_type = type_of(value)?;
        let moved = self
            .add_to_micros(*micros)
            .ok_or(Error::OutOfRange { data_type })?;
        Ok(match data_type {
            DataType::DateTime => Value::DateTime(moved),
            _ => Value::Timestamp(moved),
        })
    }

    /// Adds months first, as Arrow does. A day beyond the end of the resulting month is clamped to its last day.
    fn add_to_micros(self, micros: i64) -> Option<i64> {
        let start = DateTime::from_timestamp_micros(micros)?;
        let months = Months::new(self.months.unsigned_abs());
        let moved = if self.months < 0 {
            start.checked_sub_months(months)?
        } else {
            start.checked_add_months(months)?
        };
        let rest = TimeDelta::try_days(self.days.into())?
            .checked_add(&TimeDelta::microseconds(self.micros))?;
        Some(moved.checked_add_signed(rest)?.timestamp_micros())
    }
}

fn add_to(part: &mut i32, number: i32) -> Option<()> {
    *part = part.checked_add(number)?;
    Some(())
}

impl Compiler<'_> {
    /// Compiles a time plus or minus an interval. Returns `None` if neither operand is an interval literal.
    pub(super) fn interval_arithmetic(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<Option<TypedNode>, Error> {
        let (time, by) = match (op, left, right) {
            (BinaryOperator::Plus, time, ast::Expr::Interval(by))
            | (BinaryOperator::Plus, ast::Expr::Interval(by), time) => (time, Interval::read(by)),
            (BinaryOperator::Minus, time, ast::Expr::Interval(by)) => {
                (time, Interval::read(by).and_then(Interval::negated))
            }
            _ => return Ok(None),
        };
        let by = by.ok_or_else(|| needs_planner(ast))?;
        let mut input = self.expr(time)?;
        if input.ty == Ty::Known(DataType::Date) {
            input = cast_to(input, DataType::Timestamp, OnFailure::Error, ast)?;
        }
        if !matches!(
            input.ty,
            Ty::Known(DataType::Timestamp | DataType::DateTime)
        ) {
            return Err(needs_planner(ast));
        }
        Ok(Some(TypedNode {
            ty: input.ty,
            node: Node::AddInterval {
                input: Box::new(input),
                by,
            },
        }))
    }
}
