//! The type information of a resolved expression.

use arrow::datatypes::DataType as ArrowType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, cast, lit};
use kalam_arrow_results::wire_type_of;
use kalam_link_core::Decimal;
use kalam_model::ColumnType;
use kalam_sql::decimal_arithmetic::to_double;
use kalam_sql::expr_tree::Origin;

use crate::semantics::functions::decimal_arithmetic::decimal_of;

/// The type and origin of an expression.
#[derive(Clone, Debug)]
pub(super) struct TypeInfo {
    /// The Arrow type. It is also `Null` if DataFusion cannot determine a type, in which case DataFusion reports the
    /// error later.
    pub data_type: ArrowType,
    pub origin: Origin,
    /// The declared element type of an array.
    pub element: Option<ColumnType>,
}

impl TypeInfo {
    /// Creates the type information of an expression whose operands have the origin `operand_origin`.
    pub fn new(data_type: ArrowType, operand_origin: Origin) -> Self {
        let for_type = |origin: Origin| origin.for_type(wire_type_of(&data_type));
        let origin = match (&data_type, operand_origin) {
            (ArrowType::Decimal128(..), Origin::Literal)
            | (ArrowType::List(_), Origin::JsonList | Origin::Instant) => operand_origin,
            (ArrowType::Decimal128(..), _) => for_type(operand_origin).max(Origin::Declared),
            (own, _) if own.is_string() || own.is_primitive() && !operand_origin.is_string() => {
                for_type(operand_origin)
            }
            _ => Origin::Plain,
        };
        Self {
            data_type,
            origin,
            element: None,
        }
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
