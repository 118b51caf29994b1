//! The parameter and result types of functions.

use std::fmt;

use kalam_link_core::DataType;

use super::Datum;
use crate::result_types::{is_integer, is_numeric, is_text};

/// The type of an argument or a result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Type {
    /// The type of a bare NULL, or of a value that depends on an unbound parameter.
    Unknown,
    /// An interval, which no column can store.
    Interval,
    Of(DataType),
}

impl Type {
    pub(crate) const fn is_time(self) -> bool {
        matches!(
            self,
            Self::Of(DataType::Timestamp | DataType::DateTime | DataType::Date | DataType::Time)
        )
    }
}

impl fmt::Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => formatter.write_str("NULL"),
            Self::Interval => formatter.write_str("INTERVAL"),
            Self::Of(data_type) => write!(formatter, "{data_type}"),
        }
    }
}

/// The facts about an argument that are known before any row is read.
#[derive(Clone, Debug)]
pub struct Argument<'a> {
    pub ty: Type,
    /// The value of a literal. It determines the result type of `round(x, 2)` and `date_part('epoch', t)`.
    pub constant: Option<Datum<'a>>,
}

/// The set of types that a parameter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Any,
    /// A type that can be cast to TEXT.
    Printable,
    Boolean,
    Integer,
    Number,
    Text,
    /// A regular expression, or its flags.
    Pattern,
    /// The flags of a regular expression, or an integer that selects a part of its match.
    MatchOption,
    /// Bytes, or a string, which stands for its UTF-8 bytes.
    Bytes,
    /// JSON, a string that holds JSON, a number or a boolean.
    Json,
    /// An object key or an array index, or a list of them: `ARRAY['a', 'b']`, `'{a,b}'` or a JSON array.
    Path,
    /// A date or timestamp, or a string that holds one.
    Timestamp,
    /// An interval, or a string that holds one.
    Interval,
}

impl Kind {
    #[must_use]
    pub fn accepts(self, ty: Type) -> bool {
        use DataType as D;
        let own = match ty {
            Type::Unknown => return true,
            Type::Interval => return matches!(self, Self::Any | Self::Interval),
            Type::Of(own) => own,
        };
        match self {
            Self::Any => true,
            Self::Printable => !matches!(own, D::Bytes | D::Embedding(_)),
            Self::Boolean => own == D::Boolean,
            Self::Integer => is_integer(own),
            Self::Number => is_numeric(own),
            Self::Text | Self::Pattern => is_text(own),
            Self::Bytes => is_text(own) || own == D::Bytes,
            Self::Json => matches!(own, D::Json | D::Text | D::Boolean) || is_numeric(own),
            Self::Path | Self::MatchOption => is_text(own) || is_integer(own),
            Self::Timestamp => matches!(own, D::Timestamp | D::DateTime | D::Date | D::Text),
            Self::Interval => own == D::Text,
        }
    }
}

/// The rule for the result type of a function.
#[derive(Clone, Copy, Debug)]
pub(super) enum Returns {
    Fixed(Type),
    /// A rule that may also reject the arguments. Their number has already been checked.
    Computed(fn(&[Argument<'_>]) -> Option<Type>),
}

const fn fixed(data_type: DataType) -> Returns {
    Returns::Fixed(Type::Of(data_type))
}

pub(super) const BOOLEAN: Returns = fixed(DataType::Boolean);
pub(super) const INT: Returns = fixed(DataType::Int);
pub(super) const BIGINT: Returns = fixed(DataType::BigInt);
pub(super) const DOUBLE: Returns = fixed(DataType::Double);
pub(super) const TEXT: Returns = fixed(DataType::Text);
pub(super) const BYTES: Returns = fixed(DataType::Bytes);
pub(super) const JSON: Returns = fixed(DataType::Json);
pub(super) const DATE: Returns = fixed(DataType::Date);
pub(super) const TIME: Returns = fixed(DataType::Time);
pub(super) const TIMESTAMP: Returns = fixed(DataType::Timestamp);
pub(super) const DATETIME: Returns = fixed(DataType::DateTime);
pub(super) const INTERVAL: Returns = Returns::Fixed(Type::Interval);
pub(super) const LIKE_FIRST: Returns = Returns::Computed(|arguments| Some(arguments[0].ty));
