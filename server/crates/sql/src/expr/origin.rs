//! Tracks where a number comes from. Some numbers that are floats or integers here are decimals in PostgreSQL, and so
//! are rounded and divided as decimals. The planner applies the same rules.

use kalam_functions::result_types::{is_decimal, is_integer, is_numeric};
use kalam_link_core::DataType;
use sqlparser::ast;

use super::compile::{Compiler, numeric_literal};
use super::{Node, Ty, TypedNode};
use crate::error::Error;

/// The source of a number. A value that is computed from several numbers has the greatest of their origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// An ordinary integer, a decimal literal, a value that is not a number, or a float that is computed from those.
    /// Such a float is rounded with ties away from zero.
    Plain,
    /// An integer that a function such as `extract` or `round` returned. A division keeps its fraction.
    Extracted,
    /// A float or decimal from a column, a cast or a parameter, or a DOUBLE constant.
    Declared,
}

impl Origin {
    /// Returns the origin of `compiled`, whose operands have the origin `self`.
    pub(super) fn of_result(self, compiled: &TypedNode, ast: &ast::Expr) -> Self {
        let is_cast = matches!(ast, ast::Expr::Cast { .. } | ast::Expr::TypedString(_));
        let own = match compiled.ty {
            Ty::Unknown | Ty::Known(DataType::Embedding(_)) => return Self::Declared,
            Ty::Known(own) if is_numeric(own) => own,
            Ty::Known(_) | Ty::Array(_) | Ty::Null => return Self::Plain,
        };
        if is_integer(own) {
            let is_extracted = match &compiled.node {
                Node::Shared(call) if call.function.name() == "date_part" => true,
                _ => self == Self::Extracted && !is_cast,
            };
            return if is_extracted {
                Self::Extracted
            } else {
                Self::Plain
            };
        }
        let is_float_literal = !is_decimal(own) && numeric_literal(ast).is_some();
        if self == Self::Declared || is_cast || is_float_literal || compiled.is_column() {
            return Self::Declared;
        }
        Self::Plain
    }
}

impl Compiler<'_> {
    /// Runs `compile`, and also returns the origin of the expression that it compiled.
    pub(super) fn with_origin(
        &mut self,
        compile: impl FnOnce(&mut Self) -> Result<TypedNode, Error>,
    ) -> Result<(TypedNode, Origin), Error> {
        let earlier = std::mem::replace(&mut self.origin, Origin::Plain);
        let compiled = compile(self)?;
        let origin = self.origin;
        self.origin = origin.max(earlier);
        Ok((compiled, origin))
    }
}
