//! The type information of a resolved expression.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, cast, lit};
use kalam_link_core::Decimal;
use kalam_sql::decimal_arithmetic::{DECIMAL_SCALE_DEFAULT, to_double};

use crate::semantics::functions::decimal_arithmetic::decimal_of;

/// The source of a number, which determines how it is rounded and returned. A value that is computed from several
/// numbers has the greatest of their origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A list of strings that hold JSON, such as `array_agg(settings)`.
    JsonList,
    /// A string that holds JSON. Its type may be TEXT, as for `coalesce(tags, '[]')`. Computed values do not inherit it.
    Json,
    /// An ordinary integer, a value that is not a number, or a float that is computed from exact numbers, such as an
    /// average. PostgreSQL uses a decimal for such a float, so ties are rounded away from zero.
    Plain,
    /// An integer that is a BIGINT in PostgreSQL too. A small literal, which is a BIGINT only here, is `Plain`.
    BigInt,
    /// An integer from `extract` or `round`, or a sum of BIGINTs. PostgreSQL uses a decimal here, so a division keeps its
    /// fraction.
    Extracted,
    /// A decimal that is computed only from literals and integers. Clients and inexact functions receive it as a
    /// DOUBLE.
    Literal,
    /// A decimal or float from a column or a cast, a DOUBLE constant, or a literal with too many digits for a DOUBLE.
    #[default]
    Declared,
    /// A NUMERIC without a precision, or a decimal that is computed from one. Its scale is not a part of its value.
    Unconstrained,
    /// A TIMESTAMP that denotes an instant, as NOW() does, or a list of them.
    Instant,
}

/// The type and origin of an expression.
#[derive(Clone, Debug)]
pub(super) struct TypeInfo {
    /// The Arrow type. It is also `Null` if DataFusion cannot determine a type, in which case DataFusion reports the
    /// error later.
    pub data_type: ArrowType,
    pub origin: Origin,
}

impl TypeInfo {
    /// Creates the type information of an expression whose operands have the origin `operand_origin`.
    pub fn new(data_type: ArrowType, operand_origin: Origin) -> Self {
        let origin = match (&data_type, operand_origin) {
            (ArrowType::Decimal128(..), Origin::Literal) => Origin::Literal,
            (ArrowType::Decimal128(_, scale), Origin::Unconstrained)
                if scale.unsigned_abs() >= DECIMAL_SCALE_DEFAULT =>
            {
                Origin::Unconstrained
            }
            (_, Origin::Unconstrained) => return Self::new(data_type, Origin::Declared),
            (ArrowType::Decimal128(..), _) => Origin::Declared,
            (own, Origin::Extracted) if own.is_integer() => Origin::Extracted,
            (ArrowType::Int64 | ArrowType::UInt64, Origin::BigInt | Origin::Declared) => {
                Origin::BigInt
            }
            (own, Origin::Declared) if own.is_floating() => Origin::Declared,
            (own, Origin::Json) if own.is_string() => Origin::Json,
            (ArrowType::List(_), Origin::JsonList) => Origin::JsonList,
            (ArrowType::Timestamp(_, None) | ArrowType::List(_), Origin::Instant) => {
                Origin::Instant
            }
            _ => Origin::Plain,
        };
        Self { data_type, origin }
    }
}

/// A subexpression together with its type, which can be cast in place.
pub(super) struct Operand<'a> {
    pub expr: &'a mut Expr,
    pub typed: &'a mut TypeInfo,
}

impl<'a> Operand<'a> {
    pub fn all(
        exprs: impl IntoIterator<Item = &'a mut Expr>,
        types: impl IntoIterator<Item = &'a mut TypeInfo>,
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
        self.is_decimal() && self.typed.origin >= Origin::Declared
    }

    pub fn text(&self) -> Option<&str> {
        self.expr.as_literal()?.try_as_str().flatten()
    }

    /// Replaces the expression with `wrap` applied to it. A decimal that is created this way does not count as
    /// declared.
    pub fn wrap(&mut self, data_type: ArrowType, wrap: impl FnOnce(Expr) -> Expr) {
        *self.expr = wrap(std::mem::take(self.expr));
        let origin = match data_type {
            ArrowType::Decimal128(..) if !self.is_decimal() => Origin::Literal,
            _ => self.typed.origin,
        };
        *self.typed = TypeInfo::new(data_type, origin);
    }

    pub fn replace(&mut self, value: ScalarValue) {
        self.wrap(value.data_type(), |_| lit(value));
    }

    pub fn cast(&mut self, target: &ArrowType) {
        match decimal_literal(self.expr) {
            // Some functions accept only a literal, not a cast.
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
