//! Values and column types, which the server, the clients and the wire format share.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::decimal::Decimal;

/// The type of a column. It serializes to its wire form, such as `"BigInt"` or
/// `{"Decimal":{"precision":10,"scale":2}}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DataType {
    Boolean,
    SmallInt,
    Int,
    BigInt,
    /// A 32-bit float.
    Float,
    /// A 64-bit float.
    Double,
    /// An exact decimal, where 1 ≤ precision ≤ 38 and scale ≤ precision.
    Decimal {
        precision: u8,
        scale: u8,
    },
    Text,
    /// Microseconds since the Unix epoch, without a time zone.
    Timestamp,
    /// Microseconds since the Unix epoch, in UTC.
    DateTime,
    /// Days since the Unix epoch.
    Date,
    /// Microseconds since midnight.
    Time,
    /// JSON text, which is validated when it is written.
    Json,
    Bytes,
    Uuid,
    /// A vector of this many 32-bit floats.
    Embedding(u32),
    /// An uploaded file. Its value is a [`Value::Json`] that holds a [`FileInfo`](crate::file::FileInfo).
    File,
}

impl DataType {
    /// The maximum dimension of an embedding.
    pub const EMBEDDING_MAX: u32 = 16_384;

    /// All types of [`Value`]s that have no parameters.
    pub const PLAIN: [Self; 14] = [
        Self::Boolean,
        Self::SmallInt,
        Self::Int,
        Self::BigInt,
        Self::Float,
        Self::Double,
        Self::Text,
        Self::Timestamp,
        Self::DateTime,
        Self::Date,
        Self::Time,
        Self::Json,
        Self::Bytes,
        Self::Uuid,
    ];

    /// Returns the type that the values of such a column have in expressions: JSON for FILE, and otherwise the same type.
    #[must_use]
    pub const fn value_type(self) -> Self {
        match self {
            Self::File => Self::Json,
            other => other,
        }
    }

    /// Returns the type's wire name, without its parameters.
    #[must_use]
    pub const fn wire_name(self) -> &'static str {
        match self {
            Self::Boolean => "Boolean",
            Self::SmallInt => "SmallInt",
            Self::Int => "Int",
            Self::BigInt => "BigInt",
            Self::Float => "Float",
            Self::Double => "Double",
            Self::Decimal { .. } => "Decimal",
            Self::Text => "Text",
            Self::Timestamp => "Timestamp",
            Self::DateTime => "DateTime",
            Self::Date => "Date",
            Self::Time => "Time",
            Self::Json => "Json",
            Self::Bytes => "Bytes",
            Self::Uuid => "Uuid",
            Self::Embedding(_) => "Embedding",
            Self::File => "File",
        }
    }
}

impl fmt::Display for DataType {
    /// Formats the SQL name, as DESCRIBE shows it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean => f.write_str("BOOLEAN"),
            Self::SmallInt => f.write_str("SMALLINT"),
            Self::Int => f.write_str("INT"),
            Self::BigInt => f.write_str("BIGINT"),
            Self::Float => f.write_str("REAL"),
            Self::Double => f.write_str("DOUBLE"),
            Self::Decimal { precision, scale } => write!(f, "DECIMAL({precision},{scale})"),
            Self::Text => f.write_str("TEXT"),
            Self::Timestamp => f.write_str("TIMESTAMP"),
            Self::DateTime => f.write_str("DATETIME"),
            Self::Date => f.write_str("DATE"),
            Self::Time => f.write_str("TIME"),
            Self::Json => f.write_str("JSON"),
            Self::Bytes => f.write_str("BYTES"),
            Self::Uuid => f.write_str("UUID"),
            Self::Embedding(length) => write!(f, "EMBEDDING({length})"),
            Self::File => f.write_str("FILE"),
        }
    }
}

/// The description of a result column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    pub data_type: DataType,
    /// The column's 0-based position in a row.
    pub index: usize,
    /// The column's constraints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<FieldFlag>,
    /// The type of an array's innermost values. A subscription reports it separately.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element_type: Option<DataType>,
}

/// A constraint of a result column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldFlag {
    #[serde(rename = "pk")]
    PrimaryKey,
    #[serde(rename = "nn")]
    NotNull,
    #[serde(rename = "uq")]
    Unique,
}

/// A SQL value. [`DataType`] documents the units of the date and time variants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Value {
    Null,
    Boolean(bool),
    SmallInt(i16),
    Int(i32),
    BigInt(i64),
    Float(f32),
    Double(f64),
    Decimal(Decimal),
    Text(String),
    Timestamp(i64),
    DateTime(i64),
    Date(i32),
    Time(i64),
    Json(String),
    Bytes(Vec<u8>),
    Uuid([u8; 16]),
    Embedding(Vec<f32>),
}

impl Value {
    #[must_use]
    #[inline]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the value's type, or `None` for NULL. A decimal's precision is reported as 38, because a value does not
    /// store it.
    #[must_use]
    pub fn data_type(&self) -> Option<DataType> {
        Some(match self {
            Self::Null => return None,
            Self::Boolean(_) => DataType::Boolean,
            Self::SmallInt(_) => DataType::SmallInt,
            Self::Int(_) => DataType::Int,
            Self::BigInt(_) => DataType::BigInt,
            Self::Float(_) => DataType::Float,
            Self::Double(_) => DataType::Double,
            Self::Decimal(decimal) => DataType::Decimal {
                precision: Decimal::PRECISION_MAX,
                scale: decimal.scale(),
            },
            Self::Text(_) => DataType::Text,
            Self::Timestamp(_) => DataType::Timestamp,
            Self::DateTime(_) => DataType::DateTime,
            Self::Date(_) => DataType::Date,
            Self::Time(_) => DataType::Time,
            Self::Json(_) => DataType::Json,
            Self::Bytes(_) => DataType::Bytes,
            Self::Uuid(_) => DataType::Uuid,
            Self::Embedding(values) => {
                DataType::Embedding(u32::try_from(values.len()).unwrap_or(u32::MAX))
            }
        })
    }

    /// Returns the size of the value's heap data in bytes, for enforcing memory limits.
    #[must_use]
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Text(text) | Self::Json(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Embedding(values) => values.len() * 4,
            _ => 0,
        }
    }

    /// Compares two values of the same column. NULL sorts last, NaN sorts after every number, -0 equals 0, and text is
    /// compared by code point. Returns `None` for different types.
    #[must_use]
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        Some(match (self, other) {
            (Self::Null, Self::Null) => Ordering::Equal,
            (Self::Null, _) => Ordering::Greater,
            (_, Self::Null) => Ordering::Less,
            (Self::Boolean(a), Self::Boolean(b)) => a.cmp(b),
            (Self::SmallInt(a), Self::SmallInt(b)) => a.cmp(b),
            (Self::Int(a), Self::Int(b)) | (Self::Date(a), Self::Date(b)) => a.cmp(b),
            (Self::BigInt(a), Self::BigInt(b))
            | (Self::Timestamp(a), Self::Timestamp(b))
            | (Self::DateTime(a), Self::DateTime(b))
            | (Self::Time(a), Self::Time(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => compare_floats(f64::from(*a), f64::from(*b)),
            (Self::Double(a), Self::Double(b)) => compare_floats(*a, *b),
            (Self::Decimal(a), Self::Decimal(b)) => a.compare(*b),
            (Self::Text(a), Self::Text(b)) | (Self::Json(a), Self::Json(b)) => a.cmp(b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Uuid(a), Self::Uuid(b)) => a.cmp(b),
            (Self::Embedding(a), Self::Embedding(b)) => a
                .iter()
                .zip(b)
                .map(|(x, y)| compare_floats(f64::from(*x), f64::from(*y)))
                .find(|order| order.is_ne())
                .unwrap_or_else(|| a.len().cmp(&b.len())),
            _ => return None,
        })
    }
}

/// Compares floats in a total order: NaN equals NaN and sorts last, and -0 equals 0.
#[must_use]
pub fn compare_floats(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b)
        .unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.compare(other) == Some(Ordering::Equal)
    }
}
impl Eq for Value {}
