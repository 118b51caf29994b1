//! Compiles unary and binary operators.

use kalam_functions::decimal_arithmetic::PrecisionScale;
use kalam_functions::result_types::{arithmetic_type, is_numeric};
use kalam_link_core::DataType;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::compile::{Compiler, cast_to, needs_planner, require, unsigned_number};
use super::conditions::negate;
use super::literal::{self, Sign};
use super::operand_types::{Purpose, infer_numeric_parameter};
use super::origin::Origin;
use super::{Arithmetic, Comparison, Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::{self, Type};
use crate::scalar_functions::Function;
use crate::vector_distance::metric_of_operator;

impl Compiler<'_> {
    pub(super) fn unary(
        &mut self,
        op: UnaryOperator,
        inner: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        match op {
            UnaryOperator::Not => {
                let input = self.expr(inner)?;
                require(input.ty.may_be_boolean(), ast)?;
                Ok(negate(input))
            }
            UnaryOperator::Minus | UnaryOperator::Plus => {
                let sign = if op == UnaryOperator::Minus {
                    Sign::Minus
                } else {
                    Sign::Plus
                };
                if let Some(digits) = unsigned_number(inner) {
                    return literal::number(digits, sign)?
                        .map(|number| self.number(number))
                        .ok_or_else(|| needs_planner(ast));
                }
                let input = self.operand(inner)?;
                if input.is_interval() && op == UnaryOperator::Minus {
                    return self.shared(&functions::operators::NEGATE_INTERVAL, vec![input], ast);
                }
                let numeric = input.ty.known().is_none_or(is_numeric);
                match sign {
                    _ if !numeric => Err(needs_planner(ast)),
                    Sign::Plus => Ok(input),
                    Sign::Minus => Ok(TypedNode {
                        ty: input.ty,
                        node: Node::Negate(Box::new(input)),
                    }),
                }
            }
            _ => self.special_call(ast),
        }
    }

    pub(super) fn binary(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        if let Some(metric) = metric_of_operator(op) {
            return self.distance(metric, [left, right], ast);
        }
        let arithmetic = match op {
            BinaryOperator::Plus => Arithmetic::Add,
            BinaryOperator::Minus => Arithmetic::Subtract,
            BinaryOperator::Multiply => Arithmetic::Multiply,
            BinaryOperator::Divide => Arithmetic::Divide,
            BinaryOperator::Modulo => Arithmetic::Remainder,
            BinaryOperator::And | BinaryOperator::Or => return self.junction(op, ast),
            BinaryOperator::StringConcat => return self.concat(left, right, ast),
            BinaryOperator::Arrow => return self.call(Function::JsonGet, &[left, right], ast),
            BinaryOperator::LongArrow => {
                return self.call(Function::JsonGetText, &[left, right], ast);
            }
            BinaryOperator::Eq => return self.compare(Comparison::Equal, left, right, ast),
            BinaryOperator::NotEq => return self.compare(Comparison::NotEqual, left, right, ast),
            BinaryOperator::Lt => return self.compare(Comparison::Less, left, right, ast),
            BinaryOperator::LtEq => return self.compare(Comparison::LessOrEqual, left, right, ast),
            BinaryOperator::Gt => return self.compare(Comparison::Greater, left, right, ast),
            BinaryOperator::GtEq => {
                return self.compare(Comparison::GreaterOrEqual, left, right, ast);
            }
            _ => {
                let op = match op {
                    BinaryOperator::PGRegexMatch if self.is_citext(left) => {
                        &BinaryOperator::PGRegexIMatch
                    }
                    BinaryOperator::PGRegexNotMatch if self.is_citext(left) => {
                        &BinaryOperator::PGRegexNotIMatch
                    }
                    other => other,
                };
                let function = functions::operators::binary(op, Type::Unknown, Type::Unknown);
                return self.shared_call(
                    function.ok_or_else(|| needs_planner(ast))?,
                    &[left, right],
                    ast,
                );
            }
        };
        match self.add_interval_literal(left, op, right, ast)? {
            Some(moved) => Ok(moved),
            None => self.arithmetic((arithmetic, op), [left, right], ast),
        }
    }

    /// Compiles `+`, `-`, `*`, `/` or `%`, which for JSON and intervals are functions.
    pub(super) fn arithmetic(
        &mut self,
        (operator, written): (Arithmetic, &BinaryOperator),
        [left, right]: [&ast::Expr; 2],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let declared_before = self.uses.declared_decimals;
        let left_operand = self.arithmetic_operand(operator, left)?;
        if let (Ty::Known(DataType::Json), Arithmetic::Subtract) = (left_operand.ty, operator) {
            return self.json_minus(left_operand, right, ast);
        }
        let mut operands = [left_operand, self.arithmetic_operand(operator, right)?];
        self.read_interval_string(written, &mut operands, [left, right])?;
        if operator == Arithmetic::Subtract
            && operands
                .iter()
                .any(|own| own.ty == Ty::Known(DataType::Date))
        {
            for operand in &mut operands {
                operand.type_null(DataType::Date);
            }
        }
        let [left_type, right_type] = operands.each_ref().map(TypedNode::argument_type);
        if let Some(function) = functions::operators::binary(written, left_type, right_type) {
            return self.shared(function, operands.into(), ast);
        }
        // A parameter that is added to a timestamp is an interval.
        let adds_interval = operator == Arithmetic::Add
            && matches!(
                operands[0].ty,
                Ty::Known(DataType::Timestamp | DataType::DateTime)
            )
            && matches!(operands[1].node, Node::Parameter { .. });
        if adds_interval || operands.iter().any(TypedNode::is_interval) {
            return Err(needs_planner(ast));
        }
        let purpose = match operator {
            Arithmetic::Divide | Arithmetic::Remainder => Purpose::Division,
            _ => Purpose::ExactResult,
        };
        self.align_constants(&mut operands, &[left, right], purpose, declared_before)?;
        let [a, b] = operands;
        let types = [a.ty, b.ty];
        let operands = [
            infer_numeric_parameter(a, types[1]),
            infer_numeric_parameter(b, types[0]),
        ];
        let ty = arithmetic_type(operator, operands[0].ty, operands[1].ty)
            .ok_or_else(|| needs_planner(ast))?;
        Ok(TypedNode {
            node: Node::Arithmetic {
                operator,
                operands: Box::new(operands),
            },
            ty,
        })
    }

    /// Compiles one operand. In a division, a result of `extract` becomes a decimal, so that the fraction is kept.
    fn arithmetic_operand(
        &mut self,
        operator: Arithmetic,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let (operand, origin) = self.with_origin(|compiler| compiler.operand_keeping_json(ast))?;
        if operator == Arithmetic::Divide && origin == Origin::MaybeExtracted {
            return Err(needs_planner(ast));
        }
        if operator != Arithmetic::Divide || origin != Origin::Extracted {
            return Ok(operand);
        }
        let digits = operand.ty.known().and_then(PrecisionScale::of_type);
        let decimal = digits.ok_or_else(|| needs_planner(ast))?.data_type();
        cast_to(operand, decimal, OnFailure::Error, ast)
    }

    fn json_minus(
        &mut self,
        json: TypedNode,
        keys: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let function = functions::named("jsonb_delete");
        let keys = self.argument(function, 1, keys)?;
        self.shared(function, vec![json, keys], ast)
    }
}
