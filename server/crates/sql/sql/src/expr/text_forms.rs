//! Converts the operands whose text does not follow from their value alone, before they become strings.
//!
//! The editions before 4 have other strings, such as `1.0` for the float 1.

use kalam_functions::library::casts::{FLOAT_WITH_POINT, INTERVAL_TO_TEXT, NUMERIC_TO_TEXT};
use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, Edition};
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
                    .use_edition_3(ast)
                    .map(|()| super::arrays::array_as_text(operand));
            }
            _ if operand.is_interval() => &INTERVAL_TO_TEXT,
            Origin::Unconstrained if self.edition >= Edition::V4 => &NUMERIC_TO_TEXT,
            _ => return Ok(operand),
        };
        self.shared(function, vec![operand], ast)
    }

    /// Before edition 4, converts the booleans among the arguments of `concat`, which would otherwise write `t` and `f`.
    pub(super) fn keep_boolean_words(
        &self,
        operands: &mut [TypedNode],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        for operand in operands {
            if self.edition < Edition::V4 && operand.ty == Ty::Known(DataType::Boolean) {
                *operand = cast_to(operand.clone(), DataType::Text, OnFailure::Error, ast)?;
            }
        }
        Ok(())
    }

    /// Before edition 4, converts the floats among operands that are about to become strings.
    pub(super) fn keep_decimal_points(
        &self,
        operands: &mut [TypedNode],
        ast: &ast::Expr,
    ) -> Result<(), Error> {
        for operand in operands {
            if self.edition < Edition::V4
                && matches!(operand.ty, Ty::Known(DataType::Float | DataType::Double))
            {
                let number = std::mem::replace(operand, constant(Value::Null));
                *operand = SharedCall::new(&FLOAT_WITH_POINT).with_arguments(vec![number], ast)?;
            }
        }
        Ok(())
    }
}
