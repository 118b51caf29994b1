//! Keeps the text that a stored expression computes for a float, such as `1.0` for 1. Statements write `1`, as PostgreSQL
//! does, but a topic filter must have the same result on every node and in every replay of the log (I2).

use kalam_functions::library::casts::FLOAT_WITH_POINT;
use kalam_link_core::{DataType, Value};
use sqlparser::ast;

use super::compile::{Compiler, constant};
use super::shared_call::SharedCall;
use super::{Ty, TypedNode};
use crate::Error;

impl Compiler<'_> {
    /// In a stored expression, converts the floats among operands that are about to become strings.
    pub(super) fn keep_decimal_points(
        &self,
        operands: &mut [TypedNode],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        for operand in operands {
            if self.is_stored()
                && matches!(operand.ty, Ty::Known(DataType::Float | DataType::Double))
            {
                let number = std::mem::replace(operand, constant(Value::Null));
                *operand = SharedCall::new(&FLOAT_WITH_POINT).with_arguments(vec![number], ast)?;
            }
        }
        Ok(())
    }
}
