//! The names of enum types. The parser has no catalog, so it takes any unknown type name for an enum, and the name is
//! resolved when the statement runs.

use std::sync::Arc;

use kalam_link_core::quote;
use kalam_model::{EnumType, Namespace, TableId};
use sqlparser::ast::{ArrayElemTypeDef, DataType, EnumMember};

use crate::error::Error;
use crate::query_allowlist::folded_parts;
use crate::type_names::{HINT, element_type};

/// The namespace of a type name that has no qualifier. No real namespace starts with an underscore.
const UNQUALIFIED: &str = "_";

/// Returns the name of a type that is not built in. [`qualify`] completes the name.
#[must_use]
pub fn written_name(written: &DataType) -> Option<TableId> {
    let DataType::Custom(name, modifiers) = written else {
        return None;
    };
    let parts = folded_parts(name).ok()?;
    let (namespace, name) = match &parts[..] {
        [name] => (UNQUALIFIED, name),
        [namespace, name] => (namespace.as_str(), name),
        _ => return None,
    };
    let id = TableId::new(Namespace::new(namespace).ok()?, name).ok()?;
    (modifiers.is_empty() && !["vector", "embedding", "jsonpath"].contains(&name.as_str()))
        .then_some(id)
}

#[must_use]
pub fn qualify(written: &TableId, namespace: &Namespace) -> TableId {
    let mut id = written.clone();
    if id.namespace.as_str() == UNQUALIFIED {
        id.namespace = namespace.clone();
    }
    id
}

#[must_use]
pub fn unknown_type(id: &TableId) -> Error {
    Error::unsupported_with_hint(format!("the type {}", id.name), HINT)
}

/// Returns a cast that contains the whole definition of its type, so that it compiles in any scope. `brackets` is
/// empty, or `[]` for an array.
#[must_use]
pub fn inline_cast(operand: &str, of: &EnumType, brackets: &str) -> String {
    format!(
        "CAST({operand} AS ENUM({}){brackets})",
        quote::literal(&of.encode())
    )
}

/// Returns the type of an [`inline_cast`].
#[must_use]
pub fn inline_type(written: &DataType) -> Option<Arc<EnumType>> {
    match element_type(written).unwrap_or(written) {
        DataType::Enum(members, None) if let [EnumMember::Name(encoded)] = &members[..] => {
            EnumType::decode(encoded)
        }
        _ => None,
    }
}

/// Returns TEXT for a scalar type, and `TEXT[]` for an array.
#[must_use]
pub fn stored_type(written: &DataType) -> DataType {
    match written {
        DataType::Array(_) => DataType::Array(ArrayElemTypeDef::SquareBracket(
            Box::new(DataType::Text),
            None,
        )),
        _ => DataType::Text,
    }
}
