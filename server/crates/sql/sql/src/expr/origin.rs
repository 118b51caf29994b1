//! Tracks where a value comes from. Some numbers that are floats or integers here are decimals in PostgreSQL, and so
//! are rounded and divided as decimals. Some timestamps have a time zone there. The planner applies the same rules.

use kalam_functions::decimal_arithmetic::unconstrained_decimal;
pub use kalam_functions::result_types::Origin;
use kalam_functions::result_types::{is_decimal, is_integer};
use kalam_link_core::Value;
use kalam_model::{DeclaredType, TypeSynonym};
use sqlparser::ast;

use super::compile::{Compiler, numeric_literal};
use super::{Node, Ty, TypedNode};
use crate::error::Error;
use crate::type_names::is_unconstrained_decimal;

/// Returns the origin of `compiled`, whose operands have the origin `operands`.
pub(super) fn result_origin(operands: Origin, compiled: &TypedNode, ast: &ast::Expr) -> Origin {
    let own = match compiled.ty {
        Ty::Unknown => return Origin::Declared,
        Ty::Known(own) => own,
        Ty::Array(_) | Ty::Interval | Ty::Null => return Origin::Plain,
    };
    let is_cast = matches!(ast, ast::Expr::Cast { .. } | ast::Expr::TypedString(_));
    let source = match &compiled.node {
        Node::Shared(call) if call.function.name() == "date_part" && is_integer(own) => {
            Origin::Extracted
        }
        _ if is_cast || compiled.is_column() => Origin::Declared,
        _ if numeric_literal(ast).is_none() => operands,
        Node::Constant(Value::BigInt(number)) if i32::try_from(*number).is_ok() => Origin::Plain,
        _ if is_decimal(own) => Origin::Plain,
        _ => Origin::Declared,
    };
    source.for_type(own)
}

impl Compiler<'_> {
    /// Returns whether a node reads a NUMERIC column without a precision, or casts a value to the type of such a column.
    pub(super) fn is_unconstrained(&self, compiled: &TypedNode, ast: &ast::Expr) -> bool {
        compiled.ty == Ty::Known(unconstrained_decimal(None, None))
            && match (ast, &compiled.node) {
                (ast::Expr::Cast { data_type, .. }, _) => is_unconstrained_decimal(data_type),
                (_, Node::Column(at) | Node::Outer(at)) => (self.typed_columns().get(*at))
                    .is_some_and(|column| {
                        column.declared == Some(DeclaredType::Synonym(TypeSynonym::Numeric))
                    }),
                _ => false,
            }
    }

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
