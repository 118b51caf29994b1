//! The names of PostgreSQL's types, and the rules for combining them.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::catalog::{Result, unsupported};
use crate::protocol::error::sqlstate;
use crate::protocol::types::{VECTOR, from_oid};
use crate::protocol::{Error, Kind, Type};

/// The length header, which the modifiers of `varchar` and `numeric` include.
pub(crate) const HEADER_BYTES: i32 = 4;

pub(crate) static ALL: LazyLock<Vec<Type>> =
    LazyLock::new(|| (0..=VECTOR.oid()).filter_map(from_oid).collect());

/// The SQL names that differ from `pg_type.typname`. The first name of a type is the one that is shown.
static SQL_NAMES: [(&str, Type); 19] = [
    ("boolean", Type::BOOL),
    ("smallint", Type::INT2),
    ("integer", Type::INT4),
    ("int", Type::INT4),
    ("bigint", Type::INT8),
    ("real", Type::FLOAT4),
    ("double precision", Type::FLOAT8),
    ("float", Type::FLOAT8),
    ("numeric", Type::NUMERIC),
    ("decimal", Type::NUMERIC),
    ("\"char\"", Type::CHAR),
    ("character", Type::BPCHAR),
    ("character varying", Type::VARCHAR),
    ("bit varying", Type::VARBIT),
    ("\"any\"", Type::ANY),
    ("time without time zone", Type::TIME),
    ("time with time zone", Type::TIMETZ),
    ("timestamp without time zone", Type::TIMESTAMP),
    ("timestamp with time zone", Type::TIMESTAMPTZ),
];

/// The types whose values are integers. An expression that combines two of them has the later type.
static NUMBERS: [Type; 13] = [
    Type::INT2,
    Type::INT4,
    Type::INT8,
    Type::NUMERIC,
    Type::FLOAT4,
    Type::FLOAT8,
    Type::XID,
    Type::REGPROCEDURE,
    Type::REGPROC,
    Type::REGCLASS,
    Type::REGTYPE,
    Type::REGNAMESPACE,
    Type::OID,
];

pub(crate) fn is_number(pg_type: &Type) -> bool {
    NUMBERS.contains(pg_type)
}

pub(crate) fn is_string(pg_type: &Type) -> bool {
    matches!(
        *pg_type,
        Type::TEXT
            | Type::VARCHAR
            | Type::BPCHAR
            | Type::NAME
            | Type::CHAR
            | Type::PG_NODE_TREE
            | Type::UNKNOWN
    )
}

pub(crate) fn is_vector(pg_type: &Type) -> bool {
    matches!(*pg_type, Type::INT2_VECTOR | Type::OID_VECTOR)
}

pub(crate) fn element(pg_type: &Type) -> Option<&Type> {
    if let Kind::Array(element) = pg_type.kind() {
        Some(element)
    } else {
        None
    }
}

pub(crate) fn array_of(pg_type: &Type) -> Result<Type> {
    let array = by_name(&format!("_{}", pg_type.name())).filter(|array| element(array).is_some());
    array.ok_or_else(|| unsupported(format_args!("an array of {}", name(pg_type))))
}

/// Returns the type of a literal or parameter whose context does not determine one.
pub(crate) fn or_text(pg_type: &Type) -> Type {
    if *pg_type == Type::UNKNOWN {
        Type::TEXT
    } else {
        pg_type.clone()
    }
}

/// Returns the type in which values of two types are compared or combined.
pub(crate) fn common(left: &Type, right: &Type) -> Result<Type> {
    let rank = |pg_type| NUMBERS.iter().position(|number| number == pg_type);
    if left == right || *right == Type::UNKNOWN {
        Ok(left.clone())
    } else if *left == Type::UNKNOWN {
        Ok(right.clone())
    } else if let (Some(left), Some(right)) = (rank(left), rank(right)) {
        Ok(NUMBERS[left.max(right)].clone())
    } else if is_string(left) && is_string(right) {
        Ok(Type::TEXT)
    } else if let (Some(left), Some(right)) = (element(left), element(right)) {
        array_of(&common(left, right)?)
    } else {
        Err(mismatch(left, right))
    }
}

pub(crate) fn mismatch(left: &Type, right: &Type) -> Error {
    let message = format!("types {} and {} cannot be matched", name(left), name(right));
    Error::new(sqlstate::DATATYPE_MISMATCH, message)
}

pub(crate) fn by_oid(oid: i64) -> Option<Type> {
    from_oid(oid.try_into().ok()?)
}

/// Finds a type by any of its SQL names. A modifier is ignored.
pub(crate) fn by_name(text: &str) -> Option<Type> {
    static BY_NAME: LazyLock<HashMap<&str, &Type>> = LazyLock::new(|| {
        let aliases = SQL_NAMES.iter().map(|(name, pg_type)| (*name, pg_type));
        ALL.iter()
            .map(|one| (one.name(), one))
            .chain(aliases)
            .collect()
    });
    let mut text = text.trim().to_ascii_lowercase().replace('"', "");
    if let Some((before, rest)) = text.split_once('(') {
        text = format!("{}{}", before.trim_end(), rest.split_once(')')?.1);
    }
    let base = text.strip_prefix("pg_catalog.").unwrap_or(&text);
    let base = *BY_NAME.get(base.trim_end_matches("[]"))?;
    if text.ends_with("[]") {
        array_of(base).ok()
    } else {
        Some(base.clone())
    }
}

pub(crate) fn name(pg_type: &Type) -> String {
    format(pg_type, -1)
}

/// Returns the SQL name with the modifier, as `format_type` does.
pub(crate) fn format(pg_type: &Type, modifier: i64) -> String {
    if let Some(element) = element(pg_type).filter(|_| !is_vector(pg_type)) {
        return format(element, modifier) + "[]";
    }
    let alias = SQL_NAMES.iter().find(|(_, other)| other == pg_type);
    let name = alias.map_or(pg_type.name(), |(name, _)| name);
    let size = modifier.saturating_sub(HEADER_BYTES.into());
    match *pg_type {
        Type::NUMERIC if size >= 0 => format!("{name}({},{})", size >> 16, size & 0xffff),
        Type::TIMESTAMP | Type::TIMESTAMPTZ if modifier >= 0 => {
            name.replacen(' ', &format!("({modifier}) "), 1)
        }
        Type::VARCHAR | Type::BPCHAR if size > 0 => format!("{name}({size})"),
        _ if *pg_type == *VECTOR && modifier > 0 => format!("{name}({modifier})"),
        _ => name.to_owned(),
    }
}
