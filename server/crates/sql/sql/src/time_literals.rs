//! Adds the session's offset to the `timestamptz` literals of a new view, CHECK constraint or policy. A stored definition reads
//! a time without an offset in UTC, but PostgreSQL reads it in the zone of the session that creates the definition.

use std::ops::ControlFlow;

use kalam_model::{DataType, TableDef};
use sqlparser::ast::{self, BinaryOperator as Op, Expr, Value, VisitMut};

use crate::expr::{ColumnScope, Ty, compile_operand};
use crate::{Error, Zone, defined_type, element_type, walk};

/// Returns whether a string depends on the time zone if it is read as a `timestamptz`.
#[must_use]
pub fn lacks_offset(text: &str) -> bool {
    !Zone::UTC.with_offsets(text).is_ok_and(|own| own == text)
}

/// Returns the first string literal that [lacks an offset](lacks_offset).
#[must_use]
pub fn first_without_offset(tree: &impl ast::Visit) -> Option<String> {
    let found = walk::expressions(tree, |part| {
        let text = match part {
            Expr::Value(own) => local_time(&own.value),
            Expr::TypedString(own) => local_time(&own.value.value),
            _ => None,
        };
        text.map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    found.break_value()
}

/// Visits each comparison of an operand with times that lack an offset. `each` gets the operand, and can return a replacement
/// for the comparison.
pub fn visit_comparisons(tree: &mut impl VisitMut, mut each: impl FnMut(&Expr) -> Option<Expr>) {
    let _ = walk::expressions_mut(tree, |expr| {
        if let Some(replacement) = compared(expr).and_then(|(operand, _)| each(operand)) {
            *expr = replacement;
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Adds the offset of `zone` to the literals that are instants. `operands` has the type of each operand of
/// [`visit_comparisons`], if it is known. Fails if a time has neither such a type nor a cast.
pub fn add_offsets<T: Clone + ast::Visit + VisitMut>(
    tree: &mut T,
    zone: Zone,
    operands: &[Option<DataType>],
) -> Result<(), Error> {
    let mut untyped = tree.clone();
    replace_typed(&mut untyped, operands, &|_, _| Ok(String::new()))?;
    if let Some(time) = first_without_offset(&untyped) {
        return Err(Error::Invalid {
            message: format!(
                "'{time}' has no offset and no known type, so the definition cannot store it in the session's time zone"
            ),
            hint: Some("name its type, as in '2026-01-31'::timestamptz or '2026-01-31'::date"),
        });
    }
    replace_typed(tree, operands, &|time, data_type| match data_type {
        DataType::DateTime => zone.with_offsets(&time),
        _ => Ok(time),
    })
}

/// Works like [`add_offsets`] for a condition on the rows of `table`.
pub fn condition_with_offsets(
    condition: &Expr,
    table: &TableDef,
    zone: Zone,
) -> Result<Expr, Error> {
    let (mut stored, mut operands) = (condition.clone(), Vec::new());
    if zone == Zone::UTC {
        return Ok(stored);
    }
    let type_of = |operand: &Expr| {
        // The names in a subquery can be those of another table.
        let is_its_subquery = |part: &Expr| {
            matches!(
                part,
                Expr::Exists { .. } | Expr::InSubquery { .. } | Expr::Subquery(_)
            ) && walk::any_expression(part, |inner| inner == operand)
        };
        if walk::any_expression(condition, is_its_subquery) {
            return None;
        }
        let scope = ColumnScope::Table { table, alias: None };
        match zone
            .scope(|| compile_operand(operand, &scope))
            .ok()?
            .root
            .ty
        {
            Ty::Known(data_type) => Some(data_type),
            _ => None,
        }
    };
    visit_comparisons(&mut stored, |operand| {
        operands.push(type_of(operand));
        None
    });
    add_offsets(&mut stored, zone, &operands)?;
    Ok(stored)
}

/// Replaces each time without an offset whose type is known from a cast or from `operands`.
fn replace_typed(
    tree: &mut impl VisitMut,
    operands: &[Option<DataType>],
    replace: &dyn Fn(String, DataType) -> Result<String, Error>,
) -> Result<(), Error> {
    let written = |own: &ast::DataType| {
        let resolved = defined_type(element_type(own).unwrap_or(own));
        resolved.ok().map(|own| own.data_type)
    };
    let mut operands = operands.iter().copied();
    let mut replace_in = |expr: &mut Expr| -> Result<(), Error> {
        let (data_type, values) = match expr {
            Expr::TypedString(own) => (written(&own.data_type), vec![&mut own.value.value]),
            Expr::Cast {
                expr, data_type, ..
            } => (written(data_type), Vec::from_iter(time_in(expr))),
            other => match compared(other) {
                Some((_, times)) => (operands.next().flatten(), times),
                None => return Ok(()),
            },
        };
        for value in values {
            if let Some((time, data_type)) = local_time(value).zip(data_type) {
                *value = Value::SingleQuotedString(replace(time, data_type)?);
            }
        }
        Ok(())
    };
    let flow = walk::expressions_mut(tree, |expr| {
        replace_in(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    flow.break_value().map_or(Ok(()), Err)
}

/// Returns the operand of a comparison and the times without an offset that it is compared with, if there are any.
fn compared(comparison: &mut Expr) -> Option<(&Expr, Vec<&mut Value>)> {
    let (operand, others): (&Expr, Vec<&mut Expr>) = match comparison {
        Expr::BinaryOp {
            left,
            op: Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq,
            right,
        }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right) => match **left {
            Expr::Value(_) => (&**right, vec![&mut **left]),
            _ => (&**left, vec![&mut **right]),
        },
        Expr::Between {
            expr, low, high, ..
        } => (&**expr, vec![&mut **low, &mut **high]),
        Expr::InList { expr, list, .. } => (&**expr, Vec::from_iter(list)),
        _ => return None,
    };
    let times = Vec::from_iter(others.into_iter().filter_map(time_in));
    (!times.is_empty()).then_some((operand, times))
}

fn time_in(expr: &mut Expr) -> Option<&mut Value> {
    let Expr::Value(own) = expr else { return None };
    local_time(&own.value).is_some().then_some(&mut own.value)
}

fn local_time(value: &Value) -> Option<String> {
    value
        .clone()
        .into_string()
        .filter(|text| lacks_offset(text))
}
