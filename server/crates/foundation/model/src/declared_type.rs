//! Types that are stored as another type, and the result columns that carry them.

use std::fmt;
use std::sync::Arc;

use kalam_link_core::value::FieldFlag;
use kalam_link_core::{DataType, Value};
use serde::{Deserialize, Serialize};

use crate::enum_type::EnumType;
use crate::table::{ColumnDef, ColumnId, TableDef};

/// The SQL type of a value whose [`DataType`] only says how it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DeclaredType {
    /// A JSON array of the elements' wire forms. In a result, an element can be an array, which adds a dimension.
    Array(Arc<ColumnType>),
    Jsonb,
    /// TEXT that is one of the labels.
    Enum(Arc<EnumType>),
    /// A vector of any dimension.
    Vector,
    /// A timestamp with this number of fractional digits.
    Precision(u8),
    /// A DECIMAL that is declared with more digits than can be stored.
    WideDecimal {
        precision: u16,
        scale: u16,
    },
    /// TEXT in ISO 8601. Only a result can have this type.
    Interval,
    /// A JSON object with the values of `ROW(…)`, which have these types. Only a result can have this type.
    Record(Arc<[ColumnType]>),
    /// A name that only the catalog and SHOW CREATE distinguish from the stored type, because migration tools compare it.
    Synonym(TypeSynonym),
    /// CHAR(n), which is TEXT that never ends with a space.
    Char,
}

/// VARCHAR without a length, a CHAR(n) whose values may end with spaces, or NUMERIC without a precision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TypeSynonym {
    Varchar,
    Char,
    Numeric,
    /// TEXT in the output format of `tsvector`.
    Tsvector,
}

/// The complete type of a column, or of the elements of an array.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ColumnType {
    pub data_type: DataType,
    /// The maximum length of VARCHAR(n) and CHAR(n).
    pub max_chars: Option<u32>,
    pub declared: Option<DeclaredType>,
}

/// A result column. Clients receive it as a [`ClientField`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    pub data_type: DataType,
    pub index: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<FieldFlag>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<DeclaredType>,
    /// Only a routine or another query of the same statement needs this type, so it is never sent or stored.
    #[serde(skip)]
    pub hidden: Option<HiddenType>,
}

/// The type that SQL gives the values of a result column, although clients receive them as another type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HiddenType {
    /// JSON that is computed as a string, such as `coalesce(tags, '[]')`.
    Json,
    /// A TIMESTAMP that denotes an instant, such as `NOW()`.
    Instant,
    /// A NUMERIC without a precision, whose scale is not a part of its value.
    Numeric,
    /// TEXT that holds a UUID, such as `coalesce(owner, author)`.
    Uuid,
    /// TEXT that comes from a CHAR(n), and is compared without trailing spaces.
    Char,
    /// A decimal that is computed only from literals and integers, so that nobody has chosen its precision.
    Literal,
}

impl HiddenType {
    /// Returns the type of a table's column for these values, whose type is `shown`.
    #[must_use]
    pub const fn data_type(self, shown: DataType) -> DataType {
        match self {
            Self::Json => DataType::Json,
            Self::Instant => DataType::DateTime,
            Self::Numeric | Self::Uuid | Self::Char | Self::Literal => shown,
        }
    }
}

impl Field {
    #[must_use]
    pub fn new(name: impl Into<String>, data_type: DataType, index: usize) -> Self {
        Self {
            name: name.into(),
            data_type,
            index,
            flags: Vec::new(),
            declared: None,
            hidden: None,
        }
    }

    #[must_use]
    pub fn not_null(self) -> Self {
        let flags = vec![FieldFlag::NotNull];
        Self { flags, ..self }
    }

    /// Returns the field for the column of `table` at the position `index`.
    #[must_use]
    pub fn of_column(table: &TableDef, index: usize) -> Self {
        let column = &table.columns[index];
        let flags = [
            table.is_key(column.id).then_some(FieldFlag::PrimaryKey),
            (!column.nullable).then_some(FieldFlag::NotNull),
        ];
        let is_numeric = column.declared == Some(DeclaredType::Synonym(TypeSynonym::Numeric));
        Self {
            flags: flags.into_iter().flatten().collect(),
            declared: column.declared.clone().filter(DeclaredType::is_in_results),
            hidden: is_numeric.then_some(HiddenType::Numeric),
            ..Self::new(&column.name, column.data_type, index)
        }
    }
}

impl DeclaredType {
    #[must_use]
    pub const fn is_in_results(&self) -> bool {
        !matches!(self, Self::Synonym(_))
    }

    #[must_use]
    pub fn array_of(element: impl Into<ColumnType>) -> Self {
        Self::Array(Arc::new(element.into()))
    }

    /// Returns whether this is [`Char`](Self::Char) or an array of it.
    #[must_use]
    pub fn has_char(&self) -> bool {
        let element = self.element().and_then(|own| own.declared.as_ref());
        *element.unwrap_or(self) == Self::Char
    }

    /// Returns the element type of an array.
    #[must_use]
    pub fn element(&self) -> Option<&ColumnType> {
        match self {
            Self::Array(element) => Some(element),
            _ => None,
        }
    }

    /// Returns the type of an array's innermost values.
    #[must_use]
    pub fn element_type(&self) -> Option<DataType> {
        let element = self.element()?;
        let inner = element.declared.as_ref().and_then(Self::element_type);
        Some(inner.unwrap_or(element.data_type))
    }
}

impl ColumnType {
    #[must_use]
    pub const fn declared(data_type: DataType, declared: DeclaredType) -> Self {
        Self {
            data_type,
            max_chars: None,
            declared: Some(declared),
        }
    }

    /// Returns whether the declared type and the length allow every stored value of `old`, without a conversion.
    #[must_use]
    pub fn allows_values_of(&self, old: &Self) -> bool {
        use DeclaredType as D;
        let is_allowed = match (&self.declared, &old.declared) {
            (Some(D::Array(new)), Some(D::Array(old))) => {
                new.data_type == old.data_type && new.allows_values_of(old)
            }
            (Some(D::Enum(new)), Some(D::Enum(old))) => {
                old.labels.iter().all(|label| new.labels.contains(label))
            }
            (Some(D::Precision(new)), Some(D::Precision(old))) => old <= new,
            (
                Some(
                    D::Array(_)
                    | D::Enum(_)
                    | D::Precision(..6)
                    | D::Vector
                    | D::Synonym(TypeSynonym::Tsvector),
                ),
                _,
            )
            | (_, Some(D::Array(_))) => self.declared == old.declared,
            _ => true,
        };
        is_allowed
            && self
                .max_chars
                .is_none_or(|new| old.max_chars.is_some_and(|old| old <= new))
    }

    /// Returns a nullable column of this type, so that any value can be converted by the rules for columns.
    #[must_use]
    pub fn column(&self, name: &str) -> ColumnDef {
        ColumnDef {
            id: ColumnId(0),
            name: name.to_owned(),
            data_type: self.data_type,
            nullable: true,
            default: None,
            max_chars: self.max_chars,
            declared: self.declared.clone(),
            sql_version: crate::SqlVersion::V3,
            initial: Value::Null,
            comment: None,
        }
    }
}

impl From<DataType> for ColumnType {
    fn from(data_type: DataType) -> Self {
        Self {
            data_type,
            max_chars: None,
            declared: None,
        }
    }
}

/// Formats the SQL name, as DESCRIBE shows it. The alternate form, for SHOW CREATE, keeps a synonym.
impl fmt::Display for ColumnType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.declared, self.max_chars) {
            (Some(DeclaredType::Array(element)), _) => {
                fmt::Display::fmt(element, f).and_then(|()| f.write_str("[]"))
            }
            (Some(DeclaredType::Jsonb), _) => f.write_str("JSONB"),
            (Some(DeclaredType::Enum(own)), _) if own.is_citext() => f.write_str("CITEXT"),
            (Some(DeclaredType::Enum(own)), _) => f.write_str(&own.id.to_sql()),
            (Some(DeclaredType::WideDecimal { precision, scale }), _) => {
                write!(f, "DECIMAL({precision},{scale})")
            }
            (Some(DeclaredType::Vector), _) => f.write_str("VECTOR"),
            (Some(DeclaredType::Precision(digits)), _) => write!(f, "{}({digits})", self.data_type),
            (Some(DeclaredType::Interval), _) => f.write_str("INTERVAL"),
            (Some(DeclaredType::Record(_)), _) => write!(f, "{}", self.data_type),
            (Some(DeclaredType::Synonym(synonym)), chars) if f.alternate() => match synonym {
                TypeSynonym::Varchar => f.write_str("VARCHAR"),
                TypeSynonym::Char => write!(f, "CHAR({})", chars.unwrap_or(1)),
                TypeSynonym::Numeric => f.write_str("NUMERIC"),
                TypeSynonym::Tsvector => f.write_str("TSVECTOR"),
            },
            (Some(DeclaredType::Char), Some(chars)) if f.alternate() => write!(f, "CHAR({chars})"),
            (None | Some(DeclaredType::Synonym(_) | DeclaredType::Char), chars) => match chars {
                Some(chars) => write!(f, "VARCHAR({chars})"),
                None => write!(f, "{}", self.data_type),
            },
        }
    }
}

impl ColumnDef {
    #[must_use]
    pub fn column_type(&self) -> ColumnType {
        ColumnType {
            data_type: self.data_type,
            max_chars: self.max_chars,
            declared: self.declared.clone(),
        }
    }

    #[must_use]
    pub fn is_tsvector(&self) -> bool {
        self.declared == Some(DeclaredType::Synonym(TypeSynonym::Tsvector))
    }

    /// Returns the element type of an array column.
    #[inline]
    #[must_use]
    pub fn element(&self) -> Option<&ColumnType> {
        self.declared.as_ref()?.element()
    }
}

impl Field {
    #[inline]
    #[must_use]
    pub const fn is_array(&self) -> bool {
        matches!(self.declared, Some(DeclaredType::Array(_)))
    }

    #[must_use]
    pub fn element_type(&self) -> Option<DataType> {
        self.declared.as_ref()?.element_type()
    }

    #[must_use]
    pub fn for_clients(&self) -> ClientField<'_> {
        ClientField {
            name: &self.name,
            data_type: self.data_type,
            index: self.index,
            flags: &self.flags,
            element_type: self.element_type(),
        }
    }
}

/// The wire format of a result column.
#[derive(Serialize)]
pub struct ClientField<'a> {
    name: &'a str,
    data_type: DataType,
    index: usize,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    flags: &'a [FieldFlag],
    #[serde(skip_serializing_if = "Option::is_none")]
    element_type: Option<DataType>,
}
