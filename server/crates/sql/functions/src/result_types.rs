//! Computes result types and common types by DataFusion's rules.
//!
//! DataFusion represents JSON and UUID as text, so they are treated as text here whenever two types are combined. An
//! [`Origin`] records the type that PostgreSQL has instead. String literals and parameters are *untyped*: they take the type
//! of the other operands.

use std::borrow::Cow;

use kalam_link_core::cell::{UuidText, parse_uuid};
use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, DeclaredType};

use crate::cast::{OnFailure, cast};
use crate::coerce::check_json;
use crate::decimal_arithmetic::{Arithmetic, DECIMAL_SCALE_DEFAULT, PrecisionScale};

/// The static type of an expression node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Ty {
    /// The type of a bare NULL.
    Null,
    /// A type that depends on a parameter.
    Unknown,
    Known(DataType),
    /// An array of this element type, whose value is JSON.
    Array(DataType),
    /// An interval, whose value is packed into BYTES.
    Interval,
}

impl Ty {
    pub const fn known(self) -> Option<DataType> {
        match self {
            Self::Known(data_type) => Some(data_type),
            Self::Array(_) => Some(DataType::Json),
            Self::Interval => Some(DataType::Bytes),
            Self::Null | Self::Unknown => None,
        }
    }

    pub const fn element(self) -> Option<DataType> {
        match self {
            Self::Array(element) => Some(element),
            _ => None,
        }
    }

    pub fn of_column(column: &ColumnDef) -> Self {
        Self::of_declared(column.data_type, column.declared.as_ref())
    }

    pub fn of_declared(data_type: DataType, declared: Option<&DeclaredType>) -> Self {
        match declared {
            Some(DeclaredType::Array(element)) => Self::Array(element.data_type),
            _ => Self::Known(data_type.value_type()),
        }
    }

    pub fn of(value: &Value) -> Self {
        match value {
            Value::Decimal(number) => Self::Known(PrecisionScale::of(*number).data_type()),
            other => other.data_type().map_or(Self::Null, Self::Known),
        }
    }

    /// Returns whether the value can be a boolean.
    pub const fn may_be_boolean(self) -> bool {
        matches!(
            self,
            Self::Null | Self::Unknown | Self::Known(DataType::Boolean)
        )
    }

    /// Returns whether the value can be text.
    pub const fn may_be_text(self) -> bool {
        match self {
            Self::Null | Self::Unknown => true,
            Self::Known(data_type) => is_text(data_type),
            Self::Array(_) | Self::Interval => false,
        }
    }
}

/// The source of a value, which shows the type that it has in PostgreSQL. A number or a timestamp that is computed from
/// several others has the greatest of their origins. The origins below `Plain` pass only to an expression that returns
/// one of its operands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A list of strings that hold JSON, such as `array_agg(settings)`.
    JsonList,
    /// A string that holds JSON. Its type may be TEXT, as for `coalesce(tags, '[]')`.
    Json,
    /// A UUID. Its type may be TEXT, as for `coalesce(owner, author)`.
    Uuid,
    /// A CHAR(n), which has no trailing spaces.
    Char,
    /// An ordinary integer, a value that is not a number, or a float that is computed from exact numbers, such as an
    /// average. PostgreSQL uses a decimal for such a float, so ties are rounded away from zero.
    Plain,
    /// An integer that USING has joined to a `BigInt`. PostgreSQL gives that type to the merged column, but not to the
    /// qualified one.
    MaybeBigInt,
    /// An integer that is a BIGINT in PostgreSQL too, so that its sum is a decimal there. A small literal is `Plain`.
    BigInt,
    /// An integer that USING has joined to an `Extracted`, or a sum of `MaybeBigInt`. An integer division of it is rejected.
    MaybeExtracted,
    /// An integer from `extract` or `round`, or a sum of BIGINTs. PostgreSQL uses a decimal here, so a division keeps its
    /// fraction.
    Extracted,
    /// In a plan, a decimal that is computed only from literals and integers. Inexact functions receive it as
    /// a DOUBLE. In a row expression, such a decimal is `Plain`.
    Literal,
    /// A decimal or float from a column or a cast, a DOUBLE constant, or a literal with too many digits for a DOUBLE.
    #[default]
    Declared,
    /// A NUMERIC without a precision, or a decimal that is computed from one. Its scale is not a part of its value.
    Unconstrained,
    /// A TIMESTAMP that denotes an instant, as NOW() does, or a list of them.
    Instant,
}

impl Origin {
    /// Returns the origin of a value of this type, whose operands have the origin `self`.
    pub const fn for_type(self, data_type: DataType) -> Self {
        match (self, data_type) {
            (Self::Instant, DataType::Timestamp) => self,
            (_, DataType::Text) if self.is_string() => self,
            (Self::Unconstrained, DataType::Decimal { scale, .. })
                if scale >= DECIMAL_SCALE_DEFAULT =>
            {
                self
            }
            (Self::Unconstrained, _) => Self::Declared.for_type(data_type),
            (Self::MaybeBigInt | Self::MaybeExtracted | Self::Extracted, _)
                if is_integer(data_type) =>
            {
                self
            }
            (Self::BigInt | Self::Declared, DataType::BigInt) => Self::BigInt,
            (Self::Declared, _) if is_numeric(data_type) && !is_integer(data_type) => self,
            (_, DataType::Embedding(_)) => Self::Declared,
            _ => Self::Plain,
        }
    }

    /// Returns the origin of an integer that USING joins to one of the origin `other`, if that changes it.
    pub fn merged_with(self, other: Self) -> Option<Self> {
        match other {
            _ if other <= self => None,
            Self::MaybeBigInt | Self::BigInt => Some(Self::MaybeBigInt),
            Self::MaybeExtracted | Self::Extracted => Some(Self::MaybeExtracted),
            _ => None,
        }
    }

    /// Returns the origin of a sum of integers, if PostgreSQL may return a decimal where the result here is a BIGINT.
    pub const fn of_sum(self) -> Option<Self> {
        match self {
            Self::MaybeBigInt => Some(Self::MaybeExtracted),
            Self::BigInt => Some(Self::Extracted),
            _ => None,
        }
    }

    /// Returns whether the origin stands for a type that is represented as a string.
    pub const fn is_string(self) -> bool {
        matches!(self, Self::Json | Self::Uuid | Self::Char)
    }

    /// Returns the origin of a choice between two values.
    #[must_use]
    pub fn common(self, other: Self) -> Self {
        match self == other {
            true => self,
            false => self.max(other).max(Self::Plain),
        }
    }

    /// Returns an untyped string in the form that the strings of this origin have, or `None` if it is not one of them.
    pub fn read_untyped(self, text: &str) -> Option<Cow<'_, str>> {
        match self {
            Self::Json => check_json(text).ok().map(|()| text.into()),
            Self::Uuid => parse_uuid(text).map(|uuid| UuidText(&uuid).to_string().into()),
            Self::Char => Some(text.trim_end_matches(' ').into()),
            _ => None,
        }
    }
}

/// Returns whether the untyped strings of a choice, such as CASE or a column of a UNION, are cast to this type of another
/// operand. Numbers follow the rules of [`untyped_numbers`].
pub const fn is_type_of_untyped(data_type: DataType) -> bool {
    is_point_in_time(data_type)
        || matches!(
            data_type,
            DataType::Boolean | DataType::Date | DataType::Time | DataType::Bytes
        )
}

/// Reads the untyped strings of a CASE or a UNION as numbers, if the `others` are numbers. Returns `None` if any string is no
/// number, as in `CASE WHEN n > 9 THEN 'many' ELSE n END`, whose result is TEXT.
pub fn untyped_numbers<'a>(
    texts: impl Iterator<Item = &'a str>,
    others: impl Iterator<Item = Ty>,
) -> Option<Vec<Value>> {
    let target = fold_types(others, union_type)?.known()?;
    let read = |text: &str| {
        let exact = || text.trim().parse().ok().map(Value::Decimal);
        if is_decimal(target) {
            return exact();
        }
        let value = Cow::Owned(Value::Text(text.to_owned()));
        cast(value, target, OnFailure::Error).ok().or_else(exact)
    };
    is_numeric(target).then(|| texts.map(read).collect::<Option<Vec<_>>>())?
}

/// Returns whether a choice between these types rounds its decimals to FLOAT, which is their common type in PostgreSQL.
/// The result is still a DOUBLE.
pub fn rounds_decimals_to_float(mut types: impl Iterator<Item = DataType> + Clone) -> bool {
    types.clone().any(|own| own == DataType::Float) && types.all(|own| own != DataType::Double)
}

/// Returns whether an operand is an integer that a FLOAT may not hold exactly, so that the two must be compared with 64 bits, as
/// in PostgreSQL. A small `constant` is compared as a FLOAT, for which an index can be used.
pub fn exceeds_float(data_type: DataType, constant: Option<i64>) -> bool {
    matches!(data_type, DataType::Int | DataType::BigInt)
        && constant.is_none_or(|number| number.unsigned_abs() > 1 << f32::MANTISSA_DIGITS)
}

pub const fn is_text(data_type: DataType) -> bool {
    matches!(data_type, DataType::Text | DataType::Json | DataType::Uuid)
}

/// Ranks integer types by width. Returns `None` for other types.
#[inline]
const fn integer_rank(data_type: DataType) -> Option<u8> {
    match data_type {
        DataType::SmallInt => Some(1),
        DataType::Int => Some(2),
        DataType::BigInt => Some(3),
        _ => None,
    }
}

#[inline]
pub const fn is_integer(data_type: DataType) -> bool {
    integer_rank(data_type).is_some()
}

#[inline]
pub const fn is_numeric(data_type: DataType) -> bool {
    is_integer(data_type)
        || matches!(
            data_type,
            DataType::Float | DataType::Double | DataType::Decimal { .. }
        )
}

pub const fn is_decimal(data_type: DataType) -> bool {
    matches!(data_type, DataType::Decimal { .. })
}

const fn is_point_in_time(data_type: DataType) -> bool {
    matches!(data_type, DataType::Timestamp | DataType::DateTime)
}

/// Returns the wider of two numeric types, if both are integers or either is a float.
fn wider_number(left: DataType, right: DataType) -> Option<DataType> {
    if !is_numeric(left) || !is_numeric(right) {
        return None;
    }
    let either = |wanted| left == wanted || right == wanted;
    if either(DataType::Double) {
        return Some(DataType::Double);
    }
    if either(DataType::Float) {
        let has_decimal = is_decimal(left) || is_decimal(right);
        return Some(if has_decimal {
            DataType::Double
        } else {
            DataType::Float
        });
    }
    match (integer_rank(left), integer_rank(right)) {
        (Some(a), Some(b)) => Some(if a >= b { left } else { right }),
        _ => None,
    }
}

/// Returns the common type of two numeric types in comparisons and branches. Floats take precedence over decimals, as
/// in PostgreSQL.
fn common_number(left: DataType, right: DataType) -> Option<DataType> {
    wider_number(left, right).or_else(|| {
        Some(
            PrecisionScale::of_type(left)?
                .common(PrecisionScale::of_type(right)?)
                .data_type(),
        )
    })
}

/// Returns the type in which two values are compared, or `None` if they are incomparable or follow special rules.
pub fn comparison_type(left: DataType, right: DataType) -> Option<DataType> {
    use DataType as D;
    if matches!(left, D::Embedding(_)) || matches!(right, D::Embedding(_)) {
        return None;
    }
    if left == right {
        return Some(left);
    }
    if let Some(number) = common_number(left, right) {
        return Some(number);
    }
    match (left, right) {
        _ if is_text(left) && is_text(right) => Some(D::Text),
        (D::Uuid, _) | (_, D::Uuid) => None,
        // Casting the string to the type of a literal such as `0.5` would round it to one decimal place.
        (text, D::Decimal { .. }) | (D::Decimal { .. }, text) if is_text(text) => Some(D::Double),
        (text, other) | (other, text)
            if is_text(text)
                && (is_numeric(other)
                    || is_point_in_time(other)
                    || matches!(other, D::Date | D::Time | D::Bytes)) =>
        {
            Some(other)
        }
        _ if is_point_in_time(left) && is_point_in_time(right) => Some(D::DateTime),
        (D::Date, other) | (other, D::Date) if is_point_in_time(other) => Some(D::Timestamp),
        _ => None,
    }
}

/// Returns the common type of two CASE branches.
pub fn union_type(left: DataType, right: DataType) -> Option<DataType> {
    use DataType as D;
    if matches!(left, D::Embedding(_)) || matches!(right, D::Embedding(_)) {
        return (left == right).then_some(left);
    }
    if is_text(left) && is_text(right) {
        return Some(D::Text);
    }
    if left == right {
        return Some(left);
    }
    if let Some(number) = common_number(left, right) {
        return Some(number);
    }
    let text_and_number =
        (is_text(left) && is_numeric(right)) || (is_text(right) && is_numeric(left));
    if text_and_number {
        return Some(D::Text);
    }
    (is_point_in_time(left) && is_point_in_time(right)).then_some(D::DateTime)
}

/// Reduces `types` with `common`. Returns `None` if two of them have no common type.
pub fn fold_types(
    types: impl IntoIterator<Item = Ty>,
    common: fn(DataType, DataType) -> Option<DataType>,
) -> Option<Ty> {
    let mut folded = Ty::Null;
    for ty in types {
        folded = match (folded, ty) {
            (Ty::Unknown, _) | (_, Ty::Unknown) => Ty::Unknown,
            (Ty::Null, other) | (other, Ty::Null) => other,
            (Ty::Known(left), Ty::Known(right)) => Ty::Known(common(left, right)?),
            (left, right) => (left == right).then_some(left)?,
        };
    }
    Some(folded)
}

/// Returns the result type of an arithmetic operator, or `None` if it needs the planner.
pub fn arithmetic_type(operator: Arithmetic, left: Ty, right: Ty) -> Option<Ty> {
    let (left, right) = match (left, right) {
        (Ty::Null, Ty::Null) => return Some(Ty::Known(DataType::BigInt)),
        (Ty::Null, Ty::Known(other)) | (Ty::Known(other), Ty::Null) if is_numeric(other) => {
            (other, other)
        }
        (Ty::Known(left), Ty::Known(right)) => (left, right),
        (Ty::Unknown, _) | (_, Ty::Unknown) => return Some(Ty::Unknown),
        _ => return None,
    };
    arithmetic_of_known(operator, left, right).map(Ty::Known)
}

fn arithmetic_of_known(operator: Arithmetic, left: DataType, right: DataType) -> Option<DataType> {
    match (operator, left, right) {
        (Arithmetic::Subtract, DataType::Date, DataType::Date) => return Some(DataType::BigInt),
        (Arithmetic::Add | Arithmetic::Subtract, DataType::Date, days) if is_integer(days) => {
            return Some(DataType::Date);
        }
        (Arithmetic::Add, days, DataType::Date) if is_integer(days) => return Some(DataType::Date),
        _ => {}
    }
    if let Some(number) = wider_number(left, right) {
        // As in PostgreSQL, only two FLOATs are computed with 32 bits.
        let is_mixed = number == DataType::Float && left != right;
        return Some(if is_mixed { DataType::Double } else { number });
    }
    Some(
        PrecisionScale::of_type(left)?
            .result(operator, PrecisionScale::of_type(right)?)
            .data_type(),
    )
}
