//! Maps KalamDB's data types to PostgreSQL's.

use std::sync::LazyLock;

use kalam_model::{DataType, DeclaredType};
use postgres_types::{Kind, Oid, Type};

/// pgvector's type. It is not built in, so clients look up its oid by name.
pub(crate) static VECTOR: LazyLock<Type> = LazyLock::new(|| {
    Type::new(
        "vector".to_owned(),
        16_000,
        Kind::Simple,
        "pg_catalog".to_owned(),
    )
});

/// The array type, which pgvector's clients look up too.
static VECTOR_ARRAY: LazyLock<Type> = LazyLock::new(|| {
    Type::new(
        "_vector".to_owned(),
        15_999,
        Kind::Array(VECTOR.clone()),
        "pg_catalog".to_owned(),
    )
});

/// PostgreSQL's `FirstNormalObjectId`. Lower oids belong to built-in objects.
pub(crate) const USER_OID_MIN: Oid = 16_384;

/// The modifier of a type without a length or precision.
pub(crate) const NO_MODIFIER: i32 = -1;

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub name: String,
    pub pg_type: Type,
    pub modifier: i32,
}

impl Column {
    pub(crate) fn new(name: impl Into<String>, pg_type: Type) -> Self {
        Self {
            name: name.into(),
            pg_type,
            modifier: NO_MODIFIER,
        }
    }
}

pub(crate) fn from_oid(oid: Oid) -> Option<Type> {
    Type::from_oid(oid).or_else(|| {
        [&*VECTOR, &*VECTOR_ARRAY]
            .into_iter()
            .find(|own| own.oid() == oid)
            .cloned()
    })
}

pub(crate) fn pg_type(data_type: DataType) -> Type {
    match data_type {
        DataType::Boolean => Type::BOOL,
        DataType::SmallInt => Type::INT2,
        DataType::Int => Type::INT4,
        DataType::BigInt => Type::INT8,
        DataType::Float => Type::FLOAT4,
        DataType::Double => Type::FLOAT8,
        DataType::Decimal { .. } => Type::NUMERIC,
        DataType::Text => Type::TEXT,
        DataType::Timestamp => Type::TIMESTAMP,
        DataType::DateTime => Type::TIMESTAMPTZ,
        DataType::Date => Type::DATE,
        DataType::Time => Type::TIME,
        DataType::Json | DataType::File => Type::JSON,
        DataType::Bytes => Type::BYTEA,
        DataType::Uuid => Type::UUID,
        DataType::Embedding(_) => VECTOR.clone(),
    }
}

/// Returns the type of a column or a result. An enum or a record is sent as text, which every driver can read without a
/// catalog query.
pub(crate) fn column_type(data_type: DataType, declared: Option<&DeclaredType>) -> Type {
    match declared {
        Some(DeclaredType::Array(element)) => {
            array_type(column_type(element.data_type, element.declared.as_ref()))
        }
        Some(DeclaredType::Jsonb) => Type::JSONB,
        Some(DeclaredType::Vector) => VECTOR.clone(),
        Some(DeclaredType::Interval) => Type::INTERVAL,
        Some(DeclaredType::Record(_)) => Type::TEXT,
        _ => pg_type(data_type),
    }
}

/// Returns the type of an array, which is the same for any number of dimensions.
pub(crate) fn array_type(element: Type) -> Type {
    if matches!(element.kind(), Kind::Array(_)) {
        return element;
    }
    let arrays = [
        Type::BOOL_ARRAY,
        Type::INT2_ARRAY,
        Type::INT4_ARRAY,
        Type::INT8_ARRAY,
        Type::FLOAT4_ARRAY,
        Type::FLOAT8_ARRAY,
        Type::NUMERIC_ARRAY,
        Type::TIMESTAMP_ARRAY,
        Type::TIMESTAMPTZ_ARRAY,
        Type::DATE_ARRAY,
        Type::TIME_ARRAY,
        Type::JSON_ARRAY,
        Type::BYTEA_ARRAY,
        Type::UUID_ARRAY,
        Type::JSONB_ARRAY,
        Type::INTERVAL_ARRAY,
        VECTOR_ARRAY.clone(),
    ];
    let kind = Kind::Array(element);
    arrays
        .into_iter()
        .find(|array| *array.kind() == kind)
        .unwrap_or(Type::TEXT_ARRAY)
}

pub(crate) fn is_string(pg_type: &Type) -> bool {
    matches!(
        *pg_type,
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME | Type::CHAR | Type::UNKNOWN
    ) || matches!(pg_type.kind(), Kind::Enum(_))
}

/// Returns the type modifier, as `pg_attribute.atttypmod` shows it.
pub(crate) fn modifier(data_type: DataType) -> i32 {
    const HEADER_BYTES: i32 = 4;
    match data_type {
        DataType::Decimal { precision, scale } => {
            (i32::from(precision) << 16 | i32::from(scale)) + HEADER_BYTES
        }
        DataType::Embedding(dimensions) => dimensions as i32,
        _ => NO_MODIFIER,
    }
}

/// Returns the size of a value in bytes, or -1 if it varies, as `pg_type.typlen` shows it.
pub(crate) fn length(pg_type: &Type) -> i16 {
    match *pg_type {
        Type::BOOL | Type::CHAR => 1,
        Type::INT2 => 2,
        Type::INT4
        | Type::FLOAT4
        | Type::DATE
        | Type::OID
        | Type::REGCLASS
        | Type::REGTYPE
        | Type::REGPROC
        | Type::VOID => 4,
        Type::INT8 | Type::FLOAT8 | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => 8,
        Type::UUID | Type::INTERVAL => 16,
        Type::NAME => 64,
        _ => -1,
    }
}
