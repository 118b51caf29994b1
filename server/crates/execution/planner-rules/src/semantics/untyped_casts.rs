//! Gets the string literals and parameters of a choice, as in `coalesce(day, $1)`, past DataFusion's check of its signature.
//!
//! DataFusion makes that check while it builds a projection, when the types of the other operands are not final: a date
//! plus an interval is still a date. The casts are therefore provisional, and type resolution removes them from strings.

use std::mem::take;

use arrow::datatypes::{DataType as ArrowType, Field};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _};
use kalam_arrow_results::{is_time_span, wire_type_of};
use kalam_link_core::DataType;
use kalam_segment::arrow_types::typed_field;
use kalam_sql::expr_tree::is_type_of_untyped;

use super::functions::date_time::INTERVAL;
use crate::limits::cancellation;

/// The field name that marks a provisional cast.
const UNTYPED: &str = "untyped";

/// Returns the operand of a provisional cast, or else the expression itself.
#[must_use]
pub fn without_untyped_cast(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast(cast) if cast.field.name() == UNTYPED => &cast.expr,
        other => other,
    }
}

/// Casts the untyped operands of a choice to the type of the first other operand.
pub(super) fn cast_untyped(operands: Vec<&mut Expr>, schema: &DFSchema) -> Result<()> {
    let (untyped, typed): (Vec<_>, Vec<_>) = operands.into_iter().partition(|operand| {
        matches!(
            operand,
            Expr::Placeholder(_) | Expr::Literal(ScalarValue::Utf8(_), _)
        )
    });
    if untyped.is_empty() {
        return Ok(());
    }
    cancellation::check()?;
    let mut types = typed.iter().filter_map(|own| own.get_type(schema).ok());
    let first = types.find(|own| !own.is_null());
    let Some(target) = first.as_ref().and_then(type_of_untyped) else {
        return Ok(());
    };
    // DataFusion finds no common type for bytes and a bare NULL.
    let is_null = |own: &&mut Expr| matches!(**own, Expr::Literal(ScalarValue::Null, _));
    let nulls = (typed.into_iter()).filter(|own| target == ArrowType::Binary && is_null(own));
    for operand in untyped.into_iter().chain(nulls) {
        // A client sends bytes in base64, so such a parameter is not a string.
        if let (Expr::Placeholder(parameter), ArrowType::Binary) = (&mut *operand, &target) {
            parameter.field = Some(typed_field("", DataType::Bytes, true).into());
        }
        let field = Field::new(UNTYPED, target.clone(), true).into();
        *operand = Expr::Cast(Cast::new_from_field(Box::new(take(operand)), field));
    }
    Ok(())
}

/// Returns the type that an untyped string has in a choice with a value of the type `other`, unless it stays a string.
pub(super) fn type_of_untyped(other: &ArrowType) -> Option<ArrowType> {
    let is_taken = match other {
        _ if is_time_span(other) => return Some(INTERVAL),
        ArrowType::List(item) => !item.data_type().is_nested() && !is_time_span(item.data_type()),
        _ => is_type_of_untyped(wire_type_of(other)),
    };
    is_taken.then(|| other.clone())
}
