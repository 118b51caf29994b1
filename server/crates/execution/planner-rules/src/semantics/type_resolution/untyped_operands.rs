//! Gives string literals, which include the bound parameters, the type of the other operands. It also traces the strings
//! that hold a UUID or a CHAR(n), whose field metadata is lost in a choice or an aggregate.

use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable as _};
use kalam_arrow_results::{declared_type, is_time_span, wire_type, wire_type_of};
use kalam_link_core::{DataType, Value};
use kalam_model::DeclaredType;
use kalam_sql::array_operation::ArrayOperation;
use kalam_sql::expr_tree::{Origin, Ty, untyped_numbers};

use super::operand::{Operand, TypeInfo};
use crate::common::scalar_values::{decimal_scalar, scalar_of};
use crate::semantics::enum_order::SELECTORS;
use crate::semantics::functions::array_call::ArrayCall;
use crate::semantics::functions::scalar_function::sql_error;
use crate::semantics::functions::shared::{call_by_name, choices};
use crate::semantics::untyped_casts::{type_of_untyped, without_untyped_cast};

/// Returns the origin of a string that holds a UUID or a CHAR(n). `inherited` is that of its column, subquery or operands.
pub(super) fn string_origin(
    expr: &Expr,
    inherited: Option<Origin>,
    parts: &[TypeInfo],
    schema: &DFSchema,
) -> Option<Origin> {
    let declared = || origin_of_field(&expr.to_field(schema).ok()?.1);
    let selected = |name: &str| parts.first().filter(|_| SELECTORS.contains(&name));
    let origin = match expr {
        _ if choices(expr).is_some() => parts.iter().map(|own| own.origin).reduce(Origin::common),
        Expr::Alias(_) => inherited,
        Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_) => {
            inherited.filter(|own| own.is_string()).or_else(declared)
        }
        Expr::Literal(_, Some(_)) => declared(),
        Expr::Cast(cast) => origin_of_field(&cast.field),
        // Computing the field of other calls would be slow, and they return no such type.
        Expr::ScalarFunction(call)
            if call.name().contains("uuid") || ArrayCall::of(&call.func).is_some() =>
        {
            declared()
        }
        Expr::AggregateFunction(call) => selected(call.func.name()).map(|own| own.origin),
        Expr::WindowFunction(call) => selected(call.fun.name()).map(|own| own.origin),
        _ => None,
    };
    origin.filter(|own| matches!(own, Origin::Uuid | Origin::Char))
}

fn origin_of_field(field: &Field) -> Option<Origin> {
    if wire_type(field) == DataType::Uuid {
        return Some(Origin::Uuid);
    }
    (declared_type(field)? == DeclaredType::Char).then_some(Origin::Char)
}

/// Converts the constants that are compared with a boolean, an interval, a UUID or a CHAR(n). The other operands stay bare,
/// so that indexes apply.
pub(super) fn type_compared(operands: &mut [Operand<'_>]) -> Result<()> {
    let target = (operands.iter().map(Operand::data_type))
        .find(|own| **own == ArrowType::Boolean || is_time_span(own))
        .and_then(type_of_untyped);
    if let Some(target) = target {
        for literal in operands.iter_mut().filter(|own| own.text().is_some()) {
            literal.cast(&target);
        }
        return Ok(());
    }
    let mut origins = operands.iter().map(|own| own.typed.origin);
    let Some(origin) = origins.find(|own| matches!(own, Origin::Uuid | Origin::Char)) else {
        return Ok(());
    };
    // A UUID and a TEXT column are compared as strings.
    let is_other = |own: &Operand<'_>| own.typed.origin != origin && !is_untyped(own);
    if origin == Origin::Uuid && operands.iter().any(is_other) {
        return Ok(());
    }
    let reads_row = |part: &Expr| {
        Ok(matches!(
            part,
            Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::ScalarSubquery(_)
        ))
    };
    for operand in operands {
        if operand.text().is_some() {
            read_string(operand, origin);
        } else if origin == Origin::Char
            && operand.data_type().is_string()
            && !operand.expr.exists(reads_row)?
        {
            operand.wrap(ArrowType::Utf8, |text| call_by_name("rtrim", vec![text]));
        }
    }
    Ok(())
}

/// Converts the untyped operands of a choice, apart from those that become numbers or timestamps.
pub(super) fn type_alternatives(operands: &mut [Operand<'_>]) -> Result<()> {
    for operand in operands.iter_mut() {
        if let (Expr::Cast(_), literal @ Expr::Literal(ScalarValue::Utf8(_), _)) =
            (&*operand.expr, without_untyped_cast(operand.expr))
        {
            *operand.expr = literal.clone();
            *operand.typed = TypeInfo::new(ArrowType::Utf8, Origin::Plain);
        }
    }
    let (untyped, typed): (Vec<_>, Vec<_>) = operands.iter_mut().partition(|own| is_untyped(own));
    let Some(origin) = (typed.iter().map(|own| own.typed.origin)).reduce(Origin::common) else {
        return Ok(());
    };
    let is_timestamp = |own: &&mut Operand<'_>| matches!(own.data_type(), ArrowType::Timestamp(..));
    let first = typed.iter().find(|own| !own.data_type().is_null());
    let target = (first.and_then(|own| type_of_untyped(own.data_type())))
        .filter(|_| !typed.iter().any(is_timestamp));
    for operand in untyped {
        match (&target, operand.text()) {
            _ if origin.is_string() => read_string(operand, origin),
            (Some(ArrowType::Binary), Some(text)) => {
                let bytes = kalam_sql::bytea::decode(text).map_err(sql_error)?;
                operand.replace(ScalarValue::Binary(Some(bytes)));
            }
            (Some(list @ ArrowType::List(item)), Some(_)) => {
                let declared = typed.iter().find_map(|own| own.typed.element.clone());
                let element = declared.unwrap_or_else(|| wire_type_of(item.data_type()).into());
                operand.wrap(list.clone(), |text| {
                    ArrayCall::call(ArrayOperation::Cast, &element, vec![text])
                });
            }
            (Some(target), _) if operand.data_type().is_string() => operand.cast(target),
            _ => {}
        }
    }
    Ok(())
}

/// Converts the untyped strings of a CASE or a UNION, if the other operands are numbers.
pub(super) fn read_numbers(operands: &mut [Operand<'_>]) {
    let present = operands.iter_mut().filter(|own| !own.data_type().is_null());
    let (mut strings, others): (Vec<_>, Vec<_>) = present.partition(|own| is_untyped(own));
    strings.retain(|own| own.text().is_some());
    let numbers = untyped_numbers(
        strings.iter().filter_map(|own| own.text()),
        (others.iter()).map(|own| Ty::Known(wire_type_of(own.data_type()))),
    );
    for (operand, number) in strings.into_iter().zip(numbers.unwrap_or_default()) {
        operand.replace(match number {
            Value::Decimal(exact) => decimal_scalar(exact),
            other => scalar_of(&other, other.data_type().expect("a number is not NULL")),
        });
    }
}

/// Returns whether `literal` is an untyped string that is a valid value of the type of `other`, which is no number.
pub(super) fn is_readable_as(literal: &Operand<'_>, other: &Operand<'_>) -> bool {
    let text = literal.text().filter(|_| is_untyped(literal));
    match (text, type_of_untyped(other.data_type())) {
        (Some(text), Some(ArrowType::Binary)) => text.starts_with("\\x"),
        (Some(text), Some(ArrowType::List(_))) => text.starts_with('{'),
        (Some(text), Some(target)) => ScalarValue::from(text).cast_to(&target).is_ok(),
        _ => false,
    }
}

/// Returns whether the operand is NULL, or a string literal without a cast.
fn is_untyped(operand: &Operand<'_>) -> bool {
    matches!(
        operand.expr,
        Expr::Literal(ScalarValue::Utf8(_) | ScalarValue::Null, None)
    )
}

/// Gives a literal the form and the origin of the other strings. A string that is no such value stays TEXT.
fn read_string(literal: &mut Operand<'_>, origin: Origin) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = &mut *literal.expr {
        let Some(read) = origin.read_untyped(text).map(String::from) else {
            return;
        };
        *text = read;
    }
    literal.typed.origin = origin;
}
