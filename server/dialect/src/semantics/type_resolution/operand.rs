//! What is known of an expression whose type is settled.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, cast, lit};
use kalam_link_core::Decimal;
use kalam_sql::decimals::to_double;

use crate::semantics::functions::decimal_arithmetic::decimal_of;

/// Where a number comes from. What is computed from several has the greatest of their origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// Any other integer, what is no number, and a float that is computed from exact numbers, such as an average.
    /// PostgreSQL has a decimal for that, so its halves are rounded away from zero.
    Plain,
    /// An integer of `extract`. PostgreSQL has a decimal there, so that a division keeps its fraction.
    Extracted,
    /// A decimal of literals and integers alone. For clients, and for functions that are not exact, it is a DOUBLE.
    Literal,
    /// A decimal or float of a column or a cast, a constant DOUBLE, or a number too long for one.
    #[default]
    Declared,
}

#[derive(Clone, Debug)]
pub(super) struct Typed {
    /// `Null` also where DataFusion finds none, which it is going to say itself.
    pub data_type: ArrowType,
    pub origin: Origin,
}

impl Typed {
    /// Of an expression that is made of something with that origin.
    pub fn new(data_type: ArrowType, made_of: Origin) -> Self {
        let origin = match (&data_type, made_of) {
            (ArrowType::Decimal128(..), Origin::Literal) => Origin::Literal,
            (ArrowType::Decimal128(..), _) => Origin::Declared,
            (own, Origin::Extracted) if own.is_integer() => Origin::Extracted,
            (own, Origin::Declared) if own.is_floating() => Origin::Declared,
            _ => Origin::Plain,
        };
        Self { data_type, origin }
    }
}

/// A part of an expression that can be given another type.
pub(super) struct Operand<'a> {
    pub expr: &'a mut Expr,
    pub typed: &'a mut Typed,
}

impl<'a> Operand<'a> {
    pub fn all(
        exprs: impl IntoIterator<Item = &'a mut Expr>,
        types: impl IntoIterator<Item = &'a mut Typed>,
    ) -> Vec<Self> {
        exprs
            .into_iter()
            .zip(types)
            .map(|(expr, typed)| Self { expr, typed })
            .collect()
    }

    pub const fn data_type(&self) -> &ArrowType {
        &self.typed.data_type
    }

    pub const fn is_decimal(&self) -> bool {
        matches!(self.data_type(), ArrowType::Decimal128(..))
    }

    pub fn is_declared_decimal(&self) -> bool {
        self.is_decimal() && self.typed.origin == Origin::Declared
    }

    pub fn text(&self) -> Option<&str> {
        self.expr.as_literal()?.try_as_str().flatten()
    }

    /// Puts `wrap` of the expression in its place. Nobody has declared a decimal that comes about this way.
    pub fn wrap(&mut self, data_type: ArrowType, wrap: impl FnOnce(Expr) -> Expr) {
        *self.expr = wrap(std::mem::take(self.expr));
        let origin = match data_type {
            ArrowType::Decimal128(..) if !self.is_decimal() => Origin::Literal,
            _ => self.typed.origin,
        };
        *self.typed = Typed::new(data_type, origin);
    }

    pub fn replace(&mut self, value: ScalarValue) {
        self.wrap(value.data_type(), |_| lit(value));
    }

    pub fn cast(&mut self, target: &ArrowType) {
        match decimal_literal(self.expr) {
            // Some functions take nothing but a literal.
            Some(number) if *target == ArrowType::Float64 => self.replace(to_double(number).into()),
            _ if self.data_type() == target => {}
            _ => self.wrap(target.clone(), |expr| cast(expr, target.clone())),
        }
    }
}

pub(super) fn decimal_literal(expr: &Expr) -> Option<Decimal> {
    match expr.as_literal()? {
        ScalarValue::Decimal128(Some(unscaled), _, scale) => decimal_of(*unscaled, *scale).ok(),
        _ => None,
    }
}
