//! The type of a value as SQL sees it. A value keeps this type when it passes through a subquery, a CTE or a view.

use std::sync::Arc;

use kalam_functions::library::JSON_ORDER_KEY;
use kalam_functions::library::enums::ENUM_LABEL;
use kalam_functions::library::operators::{INTERVAL_LENGTH, INTERVAL_TEXT};
use kalam_functions::result_types::{is_decimal, is_numeric, union_type};
use kalam_link_core::{DataType, Value};
use kalam_model::{DeclaredType, EnumType, TypeSynonym};
use sqlparser::ast;

use super::compile::{cast_to, constant};
use super::enums::enum_position;
use super::origin::Origin;
use super::shared_call::SharedCall;
use super::{OnFailure, Ty, TypedNode};
use crate::Error;

/// The type of a column or an expression. It tells apart the types whose values are stored in the same way.
#[derive(Clone, Debug, PartialEq)]
pub enum SqlType {
    /// The type of a value that depends on a parameter, or that is computed only from NULLs.
    Unknown,
    /// The type of a bare NULL in a query. It takes the type of the other operands of a UNION.
    Null,
    /// A type whose values are stored as they are.
    Stored(DataType, Origin),
    /// A choice between JSON values, such as `coalesce(tags, '[]')`. Its values are strings until they are returned.
    JsonText,
    /// CHAR(n), which is compared without trailing spaces.
    Char,
    Tsvector,
    Enum(Arc<EnumType>),
    Interval,
    /// An array, with the enum type of its elements if they have one.
    Array(DataType, Option<Arc<EnumType>>),
    /// An array that got its type from its elements, as `ARRAY[…]` and `array_agg` do. Other operands can widen that type.
    InferredArray(DataType, Option<Arc<EnumType>>),
}

impl SqlType {
    /// Returns the type of a table's column or of a variable.
    #[must_use]
    pub fn of_column(data_type: DataType, declared: Option<&DeclaredType>) -> Self {
        match declared {
            Some(array @ DeclaredType::Array(element)) => {
                Self::Array(element.data_type, array.enum_type().cloned())
            }
            Some(DeclaredType::Enum(of)) => Self::Enum(Arc::clone(of)),
            Some(DeclaredType::Char) => Self::Char,
            Some(DeclaredType::Synonym(TypeSynonym::Tsvector)) => Self::Tsvector,
            Some(DeclaredType::Synonym(TypeSynonym::Numeric)) => {
                Self::computed(data_type, Origin::Unconstrained)
            }
            _ => Self::computed(data_type.value_type(), Origin::Declared),
        }
    }

    /// Returns the type of a value that is computed from operands of the origin `operands`.
    #[must_use]
    pub const fn computed(data_type: DataType, operands: Origin) -> Self {
        Self::Stored(data_type, operands.for_type(data_type))
    }

    /// Returns the type of the node that reads or computes the value.
    #[must_use]
    pub const fn ty(&self) -> Ty {
        match *self {
            Self::Unknown => Ty::Unknown,
            Self::Null => Ty::Null,
            Self::Stored(data_type, _) => Ty::Known(data_type),
            Self::JsonText | Self::Char | Self::Tsvector | Self::Enum(_) => {
                Ty::Known(DataType::Text)
            }
            Self::Interval => Ty::Interval,
            Self::Array(element, _) | Self::InferredArray(element, _) => Ty::Array(element),
        }
    }

    #[must_use]
    pub const fn origin(&self) -> Origin {
        match *self {
            Self::Stored(_, origin) => origin,
            _ => Origin::Plain,
        }
    }

    /// Returns the enum type of the value, or of its elements.
    #[must_use]
    pub const fn enum_type(&self) -> Option<&Arc<EnumType>> {
        match self {
            Self::Enum(of) | Self::Array(_, Some(of)) | Self::InferredArray(_, Some(of)) => {
                Some(of)
            }
            _ => None,
        }
    }

    /// Returns whether this is a decimal that is computed only from literals and integers.
    #[must_use]
    pub const fn is_literal_decimal(&self) -> bool {
        matches!(self, Self::Stored(DataType::Decimal { .. }, Origin::Plain))
    }

    /// Returns whether the values are JSON documents.
    #[must_use]
    pub const fn holds_json(&self) -> bool {
        matches!(self, Self::JsonText | Self::Stored(DataType::Json, _))
    }

    /// Returns whether [`sort_key`](Self::sort_key) orders the values.
    #[must_use]
    pub const fn is_sortable(&self) -> bool {
        !matches!(
            self,
            Self::Unknown
                | Self::Stored(DataType::Embedding(_), _)
                | Self::Array(..)
                | Self::InferredArray(..)
        )
    }

    /// Returns whether equal values are identical, so that they can be grouped without their [`sort_key`](Self::sort_key).
    #[must_use]
    pub fn has_one_form(&self) -> bool {
        match self {
            Self::Enum(of) => !of.is_citext(),
            Self::Interval => false,
            _ => self.is_sortable() && !self.holds_json(),
        }
    }

    /// Returns the type of a column of a UNION or of VALUES, or `None` if only the planner knows it.
    #[must_use]
    pub fn union(&self, other: &Self) -> Option<Self> {
        match (self, other) {
            (Self::Enum(of), _) | (_, Self::Enum(of)) if of.is_citext() && self != other => None,
            (Self::Stored(own, first), Self::Stored(other, second)) if own == other => {
                Some(Self::Stored(*own, first.common(*second)))
            }
            // The planner applies the session's time zone.
            (Self::Stored(DataType::DateTime, _), Self::Stored(..))
            | (Self::Stored(..), Self::Stored(DataType::DateTime, _))
                if crate::Zone::of_session().is_some() =>
            {
                None
            }
            // The planner rounds the decimal to a FLOAT.
            (Self::Stored(DataType::Float, _), Self::Stored(own, _))
            | (Self::Stored(own, _), Self::Stored(DataType::Float, _))
                if is_decimal(*own) =>
            {
                None
            }
            // The planner reads a constant such as `1e20` as a decimal there.
            (Self::Stored(DataType::Double, _), exact @ Self::Stored(own, _))
            | (exact @ Self::Stored(own, _), Self::Stored(DataType::Double, _))
                if is_decimal(*own) && !exact.is_literal_decimal() =>
            {
                None
            }
            (Self::Stored(own, first), Self::Stored(other, second)) => {
                let common = match (*own, *other) {
                    (DataType::Date, time @ (DataType::Timestamp | DataType::DateTime))
                    | (time @ (DataType::Timestamp | DataType::DateTime), DataType::Date) => time,
                    (own, other) if is_numeric(own) && is_numeric(other) => union_type(own, other)?,
                    (own, other) => {
                        union_type(own, other).filter(|time| *time == DataType::DateTime)?
                    }
                };
                Some(Self::computed(common, *first.max(second)))
            }
            (Self::Null, other) | (other, Self::Null) => Some(other.clone()),
            (labels @ Self::Enum(_), Self::Stored(DataType::Text, _))
            | (Self::Stored(DataType::Text, _), labels @ Self::Enum(_)) => Some(labels.clone()),
            (Self::Char, Self::Stored(DataType::Text, _))
            | (Self::Stored(DataType::Text, _), Self::Char) => {
                Some(Self::Stored(DataType::Text, Origin::Plain))
            }
            _ => (self == other).then(|| self.clone()),
        }
    }

    /// Returns the type that a client sees for a computed value. An unknown type is TEXT.
    #[must_use]
    pub fn in_result(&self) -> (DataType, Option<DeclaredType>) {
        match self {
            Self::Stored(data_type, _) => (*data_type, None),
            Self::JsonText => (DataType::Json, None),
            Self::Unknown | Self::Null | Self::Char | Self::Tsvector => (DataType::Text, None),
            Self::Enum(of) => (DataType::Text, Some(DeclaredType::Enum(Arc::clone(of)))),
            Self::Interval => (DataType::Text, Some(DeclaredType::Interval)),
            Self::Array(element, _) | Self::InferredArray(element, _) => {
                (DataType::Json, Some(DeclaredType::array_of(*element)))
            }
        }
    }

    /// Converts a value to its type [in a result](Self::in_result).
    pub fn to_result(&self, value: TypedNode, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match self {
            Self::Interval => SharedCall::new(&INTERVAL_TEXT).with_arguments(vec![value], ast),
            Self::JsonText => self.to_json_argument(value, ast),
            _ => Ok(value),
        }
    }

    /// Returns the node by which a value is sorted, or `None` if that is the value itself.
    pub fn sort_key(&self, value: &TypedNode, ast: &ast::Expr) -> Result<Option<TypedNode>, Error> {
        match self {
            Self::Enum(of) => enum_position(value.clone(), of, ast).map(Some),
            Self::Interval => SharedCall::new(&INTERVAL_LENGTH)
                .with_arguments(vec![value.clone()], ast)
                .map(Some),
            _ if self.holds_json() => SharedCall::new(&JSON_ORDER_KEY)
                .with_arguments(vec![value.clone()], ast)
                .map(Some),
            _ => Ok(None),
        }
    }

    /// Converts the [`sort_key`](Self::sort_key) of an enum value back to its label.
    pub fn label_at(
        of: &EnumType,
        position: TypedNode,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let labels = constant(Value::Text(of.encode()));
        SharedCall::new(&ENUM_LABEL).with_arguments(vec![position, labels], ast)
    }

    /// Converts a value to the type that the JSON functions need, in which an instant has its offset.
    pub fn to_json_argument(&self, value: TypedNode, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match self {
            Self::JsonText => cast_to(value, DataType::Json, OnFailure::Error, ast),
            Self::Stored(_, Origin::Instant) => {
                cast_to(value, DataType::DateTime, OnFailure::Error, ast)
            }
            _ => Ok(value),
        }
    }
}
