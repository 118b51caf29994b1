//! Tracks where a value comes from. Some numbers that are floats or integers here are decimals in PostgreSQL, and so
//! are rounded and divided as decimals. Some timestamps have a time zone there. The planner applies the same rules.

use kalam_functions::decimal_arithmetic::{DECIMAL_SCALE_DEFAULT, unconstrained_decimal};
use kalam_functions::result_types::{is_decimal, is_integer, is_numeric};
use kalam_link_core::{DataType, Value};
use kalam_model::{DeclaredType, TypeSynonym};
use sqlparser::ast;

use super::compile::{Compiler, numeric_literal};
use super::{Node, Ty, TypedNode};
use crate::error::Error;
use crate::type_names::is_unconstrained_decimal;

/// The source of a number or a timestamp. A value that is computed from several others has the greatest of their origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// An ordinary integer, a decimal literal, a value that is not a number, or a float that is computed from those.
    /// Such a float is rounded with ties away from zero.
    Plain,
    /// An integer that is a BIGINT in PostgreSQL too, so that its sum is a decimal there.
    BigInt,
    /// A sum of BIGINTs, or an integer that a function such as `extract` or `round` returned. A division keeps its fraction.
    Extracted,
    /// A float or decimal from a column, a cast or a parameter, or a DOUBLE constant.
    Declared,
    /// A NUMERIC without a precision, or a decimal that is computed from one. Its scale is not a part of its value.
    Unconstrained,
    /// A TIMESTAMP that denotes an instant, as NOW() does.
    Instant,
}

impl Origin {
    /// Returns the origin of a value of this type, whose operands have the origin `self`.
    pub(super) const fn for_type(self, data_type: DataType) -> Self {
        match (self, data_type) {
            (Self::Instant, DataType::Timestamp) => self,
            (Self::Unconstrained, DataType::Decimal { scale, .. })
                if scale >= DECIMAL_SCALE_DEFAULT =>
            {
                self
            }
            (Self::Unconstrained, _) => Self::Declared.for_type(data_type),
            (Self::Extracted, _) if is_integer(data_type) => self,
            (Self::BigInt | Self::Declared, DataType::BigInt) => Self::BigInt,
            (Self::Declared, _) if is_numeric(data_type) && !is_integer(data_type) => self,
            (_, DataType::Embedding(_)) => Self::Declared,
            _ => Self::Plain,
        }
    }

    /// Returns the origin of `compiled`, whose operands have the origin `self`.
    pub(super) fn of_result(self, compiled: &TypedNode, ast: &ast::Expr) -> Self {
        let own = match compiled.ty {
            Ty::Unknown => return Self::Declared,
            Ty::Known(own) => own,
            Ty::Array(_) | Ty::Interval | Ty::Null => return Self::Plain,
        };
        let is_cast = matches!(ast, ast::Expr::Cast { .. } | ast::Expr::TypedString(_));
        let source = match &compiled.node {
            Node::Shared(call) if call.function.name() == "date_part" && is_integer(own) => {
                Self::Extracted
            }
            _ if is_cast || compiled.is_column() => Self::Declared,
            _ if numeric_literal(ast).is_none() => self,
            Node::Constant(Value::BigInt(number)) if i32::try_from(*number).is_ok() => Self::Plain,
            _ if is_decimal(own) => Self::Plain,
            _ => Self::Declared,
        };
        source.for_type(own)
    }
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
