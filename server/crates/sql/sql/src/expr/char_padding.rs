//! Ignores the trailing spaces of the constants and parameters that are compared with a CHAR(n) column.
//!
//! The column stores no trailing spaces. It therefore stays bare, so that indexes apply.

use kalam_link_core::{DataType, Value};
use kalam_model::DeclaredType;
use sqlparser::ast;

use super::compile::{Compiler, constant};
use super::operand_types::to_comparable;
use super::shared_call::SharedCall;
use super::sql_type::SqlType;
use super::{ColumnScope, Node, Ty, TypedNode};
use crate::error::Error;
use crate::functions::named;
use crate::functions::syntax::without_parentheses;

impl Compiler<'_> {
    pub(super) fn trim_char_constants(
        &self,
        operands: &mut [TypedNode],
        written: &[&ast::Expr],
    ) -> Result<(), Error> {
        let mut pairs = operands.iter().zip(written);
        if !pairs.any(|(operand, ast)| self.is_char_column(operand, without_parentheses(ast))) {
            return Ok(());
        }
        for (operand, ast) in operands.iter_mut().zip(written) {
            if matches!(operand.ty, Ty::Known(DataType::Text) | Ty::Unknown) && !operand.reads_row()
            {
                let text = std::mem::replace(operand, constant(Value::Null));
                let text = to_comparable(text, Some(DataType::Text), ast)?;
                *operand = SharedCall::new(named("rtrim")).with_arguments(vec![text], ast)?;
            }
        }
        Ok(())
    }

    fn is_char_column(&self, operand: &TypedNode, ast: &ast::Expr) -> bool {
        match (self.scope, &operand.node) {
            _ if let Some(resolved) = self.resolved(ast) => resolved.sql_type == SqlType::Char,
            (
                ColumnScope::Table { table, .. } | ColumnScope::TableAndExcluded { table, .. },
                Node::Column(index) | Node::Outer(index),
            ) => {
                matches!(
                    ast,
                    ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_)
                ) && table.columns[*index].declared == Some(DeclaredType::Char)
            }
            _ => false,
        }
    }
}
