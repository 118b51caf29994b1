//! Compiles interval literals, and strings that stand for intervals.

use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::compile::{Compiler, cast_to, constant, needs_planner};
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::operators::{self, TO_INTERVAL};
use crate::functions::syntax::{interval_text, string_literal};
use crate::functions::time_zones::Zone;
use crate::functions::{Interval, Type};

impl Compiler<'_> {
    pub(super) fn interval_literal(
        &mut self,
        written: &ast::Interval,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let text = interval_text(written)?.ok_or_else(|| needs_planner(ast))?;
        self.shared(&TO_INTERVAL, vec![constant(Value::Text(text))], ast)
    }

    /// Converts a string literal that stands for an interval, as in `at + '1 day'`.
    pub(super) fn read_interval_string(
        &mut self,
        op: &BinaryOperator,
        operands: &mut [TypedNode; 2],
        written: [&ast::Expr; 2],
    ) -> Result<(), Error> {
        for (own, other) in [(0, 1), (1, 0)] {
            if let Some(text) = string_literal(written[own])
                && operators::is_interval_operand(op, text, operands[other].argument_type())
            {
                operands[own] =
                    self.shared(&TO_INTERVAL, vec![operands[own].clone()], written[own])?;
            }
        }
        Ok(())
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
        let has_days_of_24_hours = match input.ty {
            Ty::Known(DataType::DateTime) => Zone::of_session().is_none(),
            other => other == Ty::Known(DataType::Timestamp),
        };
        if !has_days_of_24_hours {
            let function = operators::binary(op, input.argument_type(), Type::Interval);
            let function = function.ok_or_else(|| needs_planner(ast))?;
            let operands = vec![input, self.interval_literal(written, ast)?];
            return self.shared(function, operands, ast).map(Some);
        }
        let by = interval_text(written)?
            .and_then(|text| Interval::parse_basic(&text).or_else(|| Interval::parse(&text)));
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
