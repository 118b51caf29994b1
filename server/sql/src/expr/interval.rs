//! Compiles interval literals. Only integers with units are supported here. Other formats go to the planner.

use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::compile::{Compiler, cast_to, constant, needs_planner};
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::operators::{self, TO_INTERVAL};
use crate::functions::{Interval, Type};

/// Returns the string of a literal, followed by its unit if that is written outside the quotes.
fn literal_text(written: &ast::Interval) -> Option<String> {
    let ast::Expr::Value(ast::ValueWithSpan {
        value: ast::Value::SingleQuotedString(text),
        ..
    }) = &*written.value
    else {
        return None;
    };
    Some(match &written.leading_field {
        Some(unit) => format!("{text} {unit}"),
        None => text.clone(),
    })
}

impl Compiler<'_> {
    pub(super) fn interval_literal(
        &mut self,
        written: &ast::Interval,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let text = literal_text(written).ok_or_else(|| needs_planner(ast))?;
        self.shared(&TO_INTERVAL, vec![constant(Value::Text(text))], ast)
    }

    /// Compiles a sum or difference with an interval literal, such as `NOW() + INTERVAL '7 days'`. Returns `None` if
    /// neither operand is such a literal.
    pub(super) fn add_interval_literal(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<Option<TypedNode>, Error> {
        let ((BinaryOperator::Plus | BinaryOperator::Minus, other, ast::Expr::Interval(written))
        | (BinaryOperator::Plus, ast::Expr::Interval(written), other)) = (op, left, right)
        else {
            return Ok(None);
        };
        let mut input = self.operand(other)?;
        if input.ty == Ty::Known(DataType::Date) {
            input = cast_to(input, DataType::Timestamp, OnFailure::Error, ast)?;
        }
        if !matches!(
            input.ty,
            Ty::Known(DataType::Timestamp | DataType::DateTime)
        ) {
            let function = operators::binary(op, input.argument_type(), Type::Interval);
            let function = function.ok_or_else(|| needs_planner(ast))?;
            let operands = vec![input, self.interval_literal(written, ast)?];
            return self.shared(function, operands, ast).map(Some);
        }
        let by = literal_text(written).and_then(|text| Interval::parse(&text));
        let by = match op {
            BinaryOperator::Minus => by.and_then(Interval::negated),
            _ => by,
        };
        Ok(Some(TypedNode {
            ty: input.ty,
            node: Node::AddInterval {
                input: Box::new(input),
                by: by.ok_or_else(|| needs_planner(ast))?,
            },
        }))
    }
}
