//! Compiles the expression that gives a column's values a new type. The old values are gone afterwards, so the
//! expression must not drop digits that the type allows, or reveal how a value is stored.

use std::ops::ControlFlow;

use kalam_functions::library::casts::{EXACT_DIGITS, INTERVAL_TO_TEXT, NUMERIC_TO_TEXT};
use kalam_link_core::DataType;
use kalam_model::{ColumnType, DeclaredType, TypeSynonym};
use sqlparser::ast;

use super::arrays::{array_as_json, array_as_text};
use super::compile::{cast_to, compile_root};
use super::origin::Origin;
use super::shared_call::SharedCall;
use super::sql_type::SqlType;
use super::{ColumnScope, Expr, OnFailure, Ty};
use crate::error::Error;
use crate::functions::Function;
use crate::functions::syntax::without_parentheses;
use crate::type_names::{defined_type, is_unconstrained_decimal};
use crate::walk;

/// Compiles an expression for [`Expr::write`] to a column of the type `target`.
pub fn compile_conversion(
    ast: &ast::Expr,
    scope: &ColumnScope<'_>,
    target: &ColumnType,
) -> Result<Expr, Error> {
    use DataType as D;
    let operand = operand_of_rounding_cast(ast, target);
    let source = operand.unwrap_or(ast);
    let exact_casts = unconstrained_casts(source);
    let mut expr = compile_root(source, scope, &exact_casts)?;
    let value = expr.root.clone();
    let call = |function: &'static Function| {
        SharedCall::new(function).with_arguments(vec![expr.root.clone()], ast)
    };
    let is_unconstrained = matches!(expr.sql_type, SqlType::Stored(_, Origin::Unconstrained));
    let is_document = matches!(target.declared, None | Some(DeclaredType::Jsonb));
    let converted = match (value.ty, target.data_type) {
        (Ty::Known(_), D::Decimal { .. }) if allows_more_digits(target) => call(&EXACT_DIGITS)?,
        (Ty::Known(_), to @ D::Decimal { .. }) if operand.is_some() => {
            cast_to(value, to, OnFailure::Error, ast)?
        }
        (Ty::Array(_), D::Text) => array_as_text(value),
        (Ty::Array(_), D::Json) if is_document => array_as_json(value),
        (Ty::Interval, D::Text) => call(&INTERVAL_TO_TEXT)?,
        (Ty::Known(D::Decimal { .. }), D::Text) if is_unconstrained => call(&NUMERIC_TO_TEXT)?,
        (Ty::Known(D::Boolean | D::Float | D::Double | D::Date), to @ D::Text)
        | (Ty::Known(D::Time | D::Timestamp | D::DateTime), to @ D::Text)
        | (Ty::Known(D::Float | D::Double), to @ (D::SmallInt | D::Int | D::BigInt)) => {
            cast_to(value, to, OnFailure::Error, ast)?
        }
        _ => return expr.with_interval_as_text(ast),
    };
    expr.root = converted;
    // The assignment would use a literal instead of its rounded value.
    expr.exact = expr.exact.filter(|_| operand.is_none());
    Ok(expr)
}

/// Returns the operand of a final cast that could round to fewer digits than `target` allows.
fn operand_of_rounding_cast<'a>(ast: &'a ast::Expr, target: &ColumnType) -> Option<&'a ast::Expr> {
    let ast::Expr::Cast {
        kind: ast::CastKind::Cast | ast::CastKind::DoubleColon,
        expr,
        data_type,
        ..
    } = without_parentheses(ast)
    else {
        return None;
    };
    let is_decimal = matches!(target.data_type, DataType::Decimal { .. });
    let is_target = defined_type(data_type).is_ok_and(|own| own == *target);
    let rounds = (is_decimal && is_unconstrained_decimal(data_type))
        || (is_target && allows_more_digits(target));
    rounds.then_some(&**expr)
}

/// Returns the casts to NUMERIC without a precision.
fn unconstrained_casts(ast: &ast::Expr) -> Vec<ast::Expr> {
    let mut casts = Vec::new();
    let _ = walk::expressions(ast, |expr| {
        if matches!(expr, ast::Expr::Cast { data_type, .. } if is_unconstrained_decimal(data_type))
        {
            casts.push(expr.clone());
        }
        ControlFlow::<()>::Continue(())
    });
    casts
}

/// Returns whether a type allows more fractional digits than its column stores.
fn allows_more_digits(of: &ColumnType) -> bool {
    match &of.declared {
        Some(DeclaredType::Array(element)) => allows_more_digits(element),
        Some(DeclaredType::Synonym(TypeSynonym::Numeric) | DeclaredType::WideDecimal { .. }) => {
            true
        }
        _ => false,
    }
}
