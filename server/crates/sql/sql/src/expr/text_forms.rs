//! Converts the operands whose text does not follow from their value alone, before they become strings.
//!
//! A stored expression keeps the text that older servers compute, such as `1.0` for the float 1, because a topic filter must
//! have the same result on every node and in every replay of the log (I2).

use kalam_functions::library::casts::{FLOAT_WITH_POINT, INTERVAL_TO_TEXT, NUMERIC_TO_TEXT};
use kalam_link_core::{DataType, Value};
use kalam_model::ColumnDef;
use sqlparser::ast;

use super::arrays::Elements;
use super::compile::{Compiler, cast_to, constant};
use super::origin::Origin;
use super::shared_call::SharedCall;
use super::sql_type::SqlType;
use super::{Expr, OnFailure, Ty, TypedNode};
use crate::Error;

impl Expr {
    /// Gives an array or an interval PostgreSQL's notation, if it is assigned to a string column.
    pub fn assigned_to(mut self, column: &ColumnDef) -> Result<Self, Error> {
        if column.data_type == DataType::Text {
            self.root = match self.sql_type {
                SqlType::Interval => SharedCall::new(&INTERVAL_TO_TEXT)
                    .with_arguments(vec![self.root], &ast::Expr::value(ast::Value::Null))?,
                _ => super::arrays::array_as_text(self.root),
            };
        }
        Ok(self)
    }
}

impl Compiler<'_> {
    /// Compiles an operand that is about to become a string.
    pub(super) fn printed(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let (operand, origin) = self.with_origin(|this| this.any_operand(ast))?;
        let function = match origin {
            _ if operand.ty.element().is_some() => {
                // The planner prints its own lists in another notation.
                self.uses.uncertain_array |= self.elements_of(ast) == Some(Elements::Inferred);
                return self
                    .use_level_17(ast)
                    .map(|()| super::arrays::array_as_text(operand));
            }
            _ if operand.is_interval() => &INTERVAL_TO_TEXT,
            Origin::Unconstrained if !self.is_stored() => &NUMERIC_TO_TEXT,
            _ => return Ok(operand),
        };
        self.shared(function, vec![operand], ast)
    }

    /// In a stored expression, converts the booleans among the arguments of `concat`, which would otherwise write `t` and `f`.
    pub(super) fn keep_boolean_words(
        &self,
        operands: &mut [TypedNode],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        for operand in operands {
            if self.is_stored() && operand.ty == Ty::Known(DataType::Boolean) {
                *operand = cast_to(operand.clone(), DataType::Text, OnFailure::Error, ast)?;
            }
        }
        Ok(())
    }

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
