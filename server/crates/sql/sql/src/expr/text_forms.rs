//! Converts the operands whose text does not follow from their value alone, before they become strings.

use kalam_functions::library::casts::{INTERVAL_TO_TEXT, NUMERIC_TO_TEXT};
use kalam_link_core::DataType;
use kalam_model::ColumnDef;
use sqlparser::ast;

use super::arrays::Elements;
use super::compile::Compiler;
use super::origin::Origin;
use super::session_zone::before_cast;
use super::shared_call::SharedCall;
use super::sql_type::SqlType;
use super::{Expr, TypedNode};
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
                return Ok(super::arrays::array_as_text(operand));
            }
            _ if operand.is_interval() => &INTERVAL_TO_TEXT,
            Origin::Unconstrained => &NUMERIC_TO_TEXT,
            _ => return before_cast(operand, DataType::Text, ast),
        };
        self.shared(function, vec![operand], ast)
    }
}
