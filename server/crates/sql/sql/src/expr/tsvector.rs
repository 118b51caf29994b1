//! Recognises `tsvector` operands, which are TEXT values with their own `length` and `||`.

use sqlparser::ast;

use super::compile::Compiler;
use super::sql_type::SqlType;
use crate::functions::tsearch::VECTOR_FUNCTIONS;
use crate::scalar_functions::simple_call;

impl Compiler<'_> {
    /// Returns whether `||` has two `tsvector` operands. A literal takes the type of the other operand.
    pub(super) fn joins_tsvectors(&self, left: &ast::Expr, right: &ast::Expr) -> bool {
        let is_literal = |operand| matches!(operand, &ast::Expr::Value(_));
        match self.is_tsvector(right) {
            true => is_literal(left) || self.is_tsvector(left),
            false => is_literal(right) && self.is_tsvector(left),
        }
    }

    pub(super) fn is_tsvector(&self, ast: &ast::Expr) -> bool {
        use ast::Expr as E;
        if let Some(operand) = self.resolved(ast) {
            return operand.sql_type == SqlType::Tsvector;
        }
        let is_column = |name: &ast::Ident| {
            let mut columns = self.typed_columns().iter();
            columns.any(|own| own.is_tsvector() && own.name == crate::fold(name))
        };
        match ast {
            E::Identifier(name) => is_column(name),
            E::CompoundIdentifier(parts) => parts.last().is_some_and(is_column),
            E::Nested(inner) => self.is_tsvector(inner),
            E::BinaryOp {
                left,
                op: ast::BinaryOperator::StringConcat,
                right,
            } => self.joins_tsvectors(left, right),
            E::Case { conditions, .. } => {
                conditions.iter().any(|when| self.is_tsvector(&when.result))
            }
            E::Function(function) => simple_call(function).is_some_and(|(name, arguments)| {
                VECTOR_FUNCTIONS.contains(&&*name)
                    || name == "coalesce" && arguments.iter().any(|one| self.is_tsvector(one))
            }),
            _ => false,
        }
    }
}
