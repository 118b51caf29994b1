//! Compiles explicit casts, and reads a string literal as the type that it is cast to or compared with.

use kalam_functions::bytea;
use kalam_functions::cast::{local_date, local_time};
use kalam_functions::decimal_arithmetic::{
    decimal_for_places, unconstrained_decimal, with_exponent,
};
use kalam_functions::result_types::{is_decimal, is_integer};
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::calls::without_noise;
use super::compile::{Compiler, cast_to, constant, needs_planner, numeric_literal};
use super::origin::Origin;
use super::session_zone::before_cast;
use super::shared_call::SharedCall;
use super::{Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::casts::{REJECT_ROUNDING, ROUND_JSON, TO_DECIMAL};
use crate::functions::named;
use crate::functions::operators::TO_INTERVAL;
use crate::functions::syntax::{rewritten_call, string_literal};
use crate::type_names::{column_type, is_unconstrained_decimal, is_unsized_vector};
use crate::vector_distance::parse_vector;

impl Compiler<'_> {
    pub(super) fn cast(
        &mut self,
        kind: &ast::CastKind,
        inner: &ast::Expr,
        data_type: &ast::DataType,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let on_failure = match kind {
            ast::CastKind::Cast | ast::CastKind::DoubleColon => OnFailure::Error,
            ast::CastKind::TryCast | ast::CastKind::SafeCast => OnFailure::Null,
        };
        let is_strict = on_failure == OnFailure::Error;
        let places = self.rounded_places.take();
        let may_round = places.is_some() || !is_strict;
        if is_strict && let Some(of) = self.named_enum(data_type) {
            return self.enum_cast(inner, data_type, &of, ast);
        }
        let is_interval = matches!(
            data_type,
            ast::DataType::Interval {
                fields: None,
                precision: None
            }
        );
        if is_interval && is_strict {
            return self.shared_call(&TO_INTERVAL, &[inner], ast);
        }
        if is_unsized_vector(data_type) && is_strict {
            return match string_literal(inner) {
                Some(text) => Ok(constant(Value::Embedding(parse_vector(text)?))),
                // The column or the other operand supplies the dimension.
                None => self.expr(inner),
            };
        }
        if rewritten_call(ast).is_some() {
            return self.special_call(ast);
        }
        let mut target = cast_target(data_type, ast)?;
        let mut input = match target {
            DataType::Text => self.printed(inner)?,
            _ => self.expr(inner)?,
        };
        if *data_type == ast::DataType::Bytea && is_strict && may_have_escapes(&input) {
            return self.shared(named("bytea"), vec![input], ast);
        }
        if is_unconstrained_decimal(data_type) {
            let is_literal = string_literal(inner).is_some() || numeric_literal(inner).is_some();
            if !is_literal && !may_round {
                input = self.with_rounding_check(input, ast)?;
            }
            target = match &input.node {
                Node::Constant(value) if is_literal => {
                    unconstrained_decimal(input.ty.known(), Some(value))
                }
                _ if input.ty == Ty::Unknown && is_strict => {
                    self.uses.declared_decimals += 1;
                    return self.shared(&TO_DECIMAL, vec![input], ast);
                }
                _ => match (input.ty.known(), places.and_then(decimal_for_places)) {
                    (
                        Some(DataType::Text | DataType::Json | DataType::Float | DataType::Double),
                        Some(wider),
                    ) if is_strict => wider,
                    (own, _) => unconstrained_decimal(own, None),
                },
            };
        }
        if is_integer(target)
            && input.ty == Ty::Known(DataType::Double)
            && self.origin < Origin::Declared
        {
            input = without_noise(input, self.origin, ast)?;
            input = self.shared(named("round"), vec![input, constant(Value::BigInt(0))], ast)?;
        }
        if is_integer(target) && input.ty == Ty::Known(DataType::Json) && is_strict {
            input = SharedCall::new(&ROUND_JSON).with_arguments(vec![input], ast)?;
        }
        if let Some(number) = string_literal(inner).and_then(with_exponent)
            && is_decimal(target)
        {
            input = constant(Value::Decimal(number));
        }
        // A conversion of a parameter would fail where TRY_CAST returns NULL.
        if is_strict || input.ty != Ty::Unknown {
            input = before_cast(input, target, ast)?;
        }
        drop_time(&mut input, target);
        drop_offset(&mut input, target);
        let is_time = matches!(target, DataType::Timestamp | DataType::DateTime);
        Ok(cast_to(input, target, on_failure, ast)?.with_rounded_time(is_time))
    }

    /// Rejects a string that a cast to NUMERIC would round, and also a float if the cast is exact.
    fn with_rounding_check(&self, input: TypedNode, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let is_checked = match input.ty {
            Ty::Known(DataType::Text | DataType::Json) => true,
            Ty::Known(DataType::Float | DataType::Double) => {
                self.exact_casts.contains(ast) && input.reads_row()
            }
            _ => false,
        };
        if is_checked {
            return SharedCall::new(&REJECT_ROUNDING).with_arguments(vec![input], ast);
        }
        Ok(input)
    }

    /// Converts the string literals among operands that are compared with BYTES or with a DATE.
    pub(super) fn read_compared_strings(
        &mut self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        let mut types = operands
            .iter()
            .filter_map(|operand| operand.ty.known())
            .filter(|own| *own != DataType::Text);
        let Some(target) = types.next().filter(|first| types.all(|own| own == *first)) else {
            return Ok(());
        };
        for (operand, ast) in operands.iter_mut().zip(written) {
            if target == DataType::Bytes
                && let Some(text) = string_literal(ast)
                && may_have_escapes(operand)
            {
                *operand = constant(Value::Bytes(bytea::decode(text)?));
            }
            if target == DataType::Timestamp
                && self.origin != Origin::Instant
                && let Some(text) = string_literal(ast)
            {
                crate::reject_offset(text)?;
            }
            drop_time(operand, target);
        }
        Ok(())
    }
}

/// Removes the time from a string constant, if `target` is DATE.
fn drop_time(input: &mut TypedNode, target: DataType) {
    if let Node::Constant(value) = &mut input.node
        && let Some(date) = local_date(value, target)
    {
        *value = date;
    }
}

/// Removes the offset from a string constant, if `target` is TIMESTAMP.
pub(super) fn drop_offset(input: &mut TypedNode, target: DataType) {
    if let Node::Constant(value) = &mut input.node
        && let Some(time) = local_time(value, target)
    {
        *value = time;
    }
}

/// Returns the target type of a cast. A type with a length limit needs the planner.
fn cast_target(written: &ast::DataType, ast: &ast::Expr) -> Result<DataType, Error> {
    match column_type(written) {
        Ok(target) if target.max_chars.is_none() => Ok(target.data_type),
        _ => Err(needs_planner(ast)),
    }
}

fn may_have_escapes(input: &TypedNode) -> bool {
    match &input.node {
        Node::Constant(Value::Text(text)) => text.contains('\\'),
        _ => matches!(input.ty, Ty::Unknown | Ty::Known(DataType::Text)),
    }
}
