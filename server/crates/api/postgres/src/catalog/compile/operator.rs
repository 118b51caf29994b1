//! Compiles logical, arithmetic and concatenation operators.

use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};

use super::{Compiler, Scalar};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, types, unsupported};
use crate::protocol::error::sqlstate;
use crate::protocol::{Error, Type};

impl Compiler {
    pub(super) fn unary(&mut self, operator: UnaryOperator, operand: &Expr) -> Result<Scalar> {
        if operator == UnaryOperator::Not {
            return Ok(self.expr_as(operand, &Type::BOOL)?.negate_if(true));
        }
        let operand = self.expr(operand)?;
        self.arithmetic(
            Scalar::constant(Type::INT2, Value::Int(0)),
            &operator.to_string(),
            operand,
        )
    }

    pub(super) fn binary(
        &mut self,
        left: &Expr,
        operator: &BinaryOperator,
        right: &Expr,
    ) -> Result<Scalar> {
        if matches!(operator, BinaryOperator::And | BinaryOperator::Or) {
            let mut operands = Vec::new();
            for operand in [flatten(left, operator), flatten(right, operator)].concat() {
                operands.push(self.expr_as(operand, &Type::BOOL)?);
            }
            let decisive = *operator == BinaryOperator::Or;
            return Ok(Scalar::new(Type::BOOL, move |run| {
                fold_logic(decisive, operands.iter().map(|one| one.eval(run)))
            }));
        }
        let (left, right) = (self.expr(left)?, self.expr(right)?);
        match symbol(operator).as_str() {
            "||" => self.concatenate(left, right),
            symbol @ ("+" | "-" | "*" | "/" | "%" | "&" | "|" | ">>" | "<<") => {
                self.arithmetic(left, symbol, right)
            }
            symbol => self.compare(left, symbol, right),
        }
    }

    fn arithmetic(&mut self, left: Scalar, symbol: &str, right: Scalar) -> Result<Scalar> {
        let (left, right) = self.unify_pair(left, right)?;
        let pg_type = left.pg_type.clone();
        let is_integer = matches!(pg_type, Type::INT2 | Type::INT4 | Type::INT8);
        let apply: fn(i64, i64) -> Option<i64> = match (symbol, is_integer) {
            ("+", true) => i64::checked_add,
            ("-", true) => i64::checked_sub,
            ("*", true) => i64::checked_mul,
            ("/", true) => i64::checked_div,
            ("%", true) => i64::checked_rem,
            ("&", true) => |left, right| Some(left & right),
            ("|", true) => |left, right| Some(left | right),
            ("<<", true) => |left, right| left.checked_shl(right.try_into().ok()?),
            (">>", true) => |left, right| left.checked_shr(right.try_into().ok()?),
            _ => {
                return Err(unsupported(format_args!(
                    "the operator {symbol} for {pg_type}"
                )));
            }
        };
        Ok(left.combine(right, pg_type.clone(), move |_, left, right| {
            match apply(left.int(), right.int()) {
                None if right.int() == 0 => {
                    Err(Error::new(sqlstate::DIVISION_BY_ZERO, "division by zero"))
                }
                result => cast::in_range(result, &pg_type),
            }
        }))
    }

    fn concatenate(&mut self, left: Scalar, right: Scalar) -> Result<Scalar> {
        if types::element(&left.pg_type)
            .or(types::element(&right.pg_type))
            .is_none()
        {
            let (left, right) = (self.cast(left, &Type::TEXT), self.cast(right, &Type::TEXT));
            return Ok(left.combine(right, Type::TEXT, |run, left, right| {
                run.admit([left.text(), right.text()].concat().into())
            }));
        }
        let (left, right) = self.unify_pair(as_array(left)?, as_array(right)?)?;
        Ok(Scalar::new(left.pg_type.clone(), move |run| {
            match (left.eval(run)?, right.eval(run)?) {
                (Value::Null, other) | (other, Value::Null) => Ok(other),
                (left, right) => run.admit(Value::array([left.items(), right.items()].concat())),
            }
        }))
    }
}

/// Returns the operands of an AND or OR chain from left to right, without recursion.
pub(super) fn flatten<'e>(expr: &'e Expr, operator: &BinaryOperator) -> Vec<&'e Expr> {
    let (mut pending, mut operands) = (vec![expr], Vec::new());
    while let Some(expr) = pending.pop() {
        match expr {
            Expr::Nested(inner) => pending.push(inner),
            Expr::BinaryOp { left, op, right } if op == operator => {
                pending.extend([&**right, &**left])
            }
            _ => operands.push(expr),
        }
    }
    operands
}

/// Combines conditions in three-valued logic. The `decisive` value is true for OR, and false for AND.
pub(super) fn fold_logic(
    decisive: bool,
    conditions: impl Iterator<Item = Result<Value>>,
) -> Result<Value> {
    let mut result = Value::Bool(!decisive);
    for condition in conditions {
        match condition? {
            Value::Null => result = Value::Null,
            value if value.is_true() == decisive => return Ok(value),
            _ => {}
        }
    }
    Ok(result)
}

/// Returns the symbol of an operator, which may be written as `OPERATOR(pg_catalog.~)`.
pub(super) fn symbol(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(parts) => {
            parts.join(".").replacen("pg_catalog.", "", 1)
        }
        _ => operator.to_string(),
    }
}

fn as_array(operand: Scalar) -> Result<Scalar> {
    if operand.pg_type == Type::UNKNOWN || types::element(&operand.pg_type).is_some() {
        return Ok(operand);
    }
    let array = types::array_of(&operand.pg_type)?;
    Ok(operand.map(array, |item| Value::array([item])))
}
