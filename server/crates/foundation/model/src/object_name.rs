//! Names of namespaces, tables and columns.

use std::fmt;
use std::sync::{Arc, LazyLock};

use kalam_link_core::quote;
use serde::{Deserialize, Serialize};

/// The maximum length of an identifier in bytes, the same as in PostgreSQL.
pub const IDENTIFIER_BYTES_MAX: usize = 63;

/// Namespaces that belong to the server.
pub const RESERVED_NAMESPACES: [&str; 3] = ["system", "information_schema", "pg_catalog"];

/// The namespace of unqualified names, unless the request sets another. It is created on the first start.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The reason why a string is not a valid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error(
        "invalid name `{0}`: must contain only letters, digits and underscores, and must not start with a digit"
    )]
    Malformed(String),
    #[error("a name must not be empty")]
    Empty,
    #[error("invalid name `{0}`: must not contain {1:?}")]
    Character(String, char),
    #[error("name `{0}` is longer than 63 bytes")]
    TooLong(String),
    #[error("name `{0}` is reserved: column and namespace names must not start with an underscore")]
    Underscore(String),
    #[error("namespace `{0}` is reserved")]
    ReservedNamespace(String),
}

/// Checks that `name` matches `[A-Za-z_][A-Za-z0-9_]*` and has at most 63 bytes. Case is preserved, because the parser
/// has already folded unquoted names.
pub fn check_identifier(name: &str) -> Result<(), NameError> {
    let mut characters = name.chars();
    let is_valid = characters
        .next()
        .is_some_and(|c| c.is_ascii_alphabetic() || c == '_')
        && characters.all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_valid {
        return Err(NameError::Malformed(name.to_owned()));
    }
    if name.len() > IDENTIFIER_BYTES_MAX {
        return Err(NameError::TooLong(name.to_owned()));
    }
    Ok(())
}

/// Checks a name that may need quotes, such as that of a column or an index. It never needs escapes in SQL or JSON.
pub fn check_name(name: &str) -> Result<(), NameError> {
    check_characters(name, |c| matches!(c, '"' | '\\'))
}

/// Checks the name of a table, which is also a part of paths, and which clients split from its namespace at a dot.
pub fn check_table_name(name: &str) -> Result<(), NameError> {
    check_characters(name, |c| matches!(c, '"' | '\\' | '.' | '/'))
}

fn check_characters(name: &str, is_forbidden: impl Fn(char) -> bool) -> Result<(), NameError> {
    match name.chars().find(|c| c.is_control() || is_forbidden(*c)) {
        Some(character) => Err(NameError::Character(name.to_owned(), character)),
        None if name.is_empty() => Err(NameError::Empty),
        None if name.len() > IDENTIFIER_BYTES_MAX => Err(NameError::TooLong(name.to_owned())),
        None => Ok(()),
    }
}

/// Checks the name of a new column or namespace: it must pass [`check_name`] and not start with an underscore.
pub fn check_new_identifier(name: &str) -> Result<(), NameError> {
    check_name(name)?;
    if name.starts_with('_') {
        return Err(NameError::Underscore(name.to_owned()));
    }
    Ok(())
}

/// The name of a namespace, which corresponds to a schema in PostgreSQL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Namespace(Arc<str>);

impl Namespace {
    pub fn new(name: &str) -> Result<Self, NameError> {
        check_identifier(name)?;
        Ok(Self(Arc::from(name)))
    }

    /// Checks a name for CREATE NAMESPACE. It must not be reserved or start with an underscore.
    pub fn new_for_user(name: &str) -> Result<Self, NameError> {
        check_identifier(name)?;
        check_new_identifier(name)?;
        if RESERVED_NAMESPACES
            .iter()
            .any(|reserved| reserved.eq_ignore_ascii_case(name))
        {
            return Err(NameError::ReservedNamespace(name.to_owned()));
        }
        Ok(Self(Arc::from(name)))
    }

    #[must_use]
    pub fn default_namespace() -> Self {
        static DEFAULT: LazyLock<Arc<str>> = LazyLock::new(|| Arc::from(DEFAULT_NAMESPACE));
        Self(Arc::clone(&DEFAULT))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether this is one of the server's own namespaces.
    #[must_use]
    pub fn is_reserved(&self) -> bool {
        RESERVED_NAMESPACES.contains(&self.as_str())
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The qualified name of a table, view or topic: `namespace.name`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TableId {
    pub namespace: Namespace,
    pub name: Arc<str>,
}

impl TableId {
    pub fn new(namespace: Namespace, name: &str) -> Result<Self, NameError> {
        check_table_name(name)?;
        Ok(Self {
            namespace,
            name: Arc::from(name),
        })
    }

    /// Returns the qualified name, with quotes where they are needed.
    #[must_use]
    pub fn to_sql(&self) -> String {
        let [namespace, name] =
            [self.namespace.as_str(), &self.name].map(quote::postgres_identifier);
        format!("{namespace}.{name}")
    }
}

impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_plain_words() {
        for good in ["a", "_seq", "Messages2", &"x".repeat(63)] {
            assert_eq!(check_identifier(good), Ok(()));
        }
        for bad in ["", "1a", "a-b", "a b", "ä", "a.b", "../x", &"x".repeat(64)] {
            assert!(check_identifier(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn reserved_names_are_rejected_for_new_objects() {
        assert_eq!(
            Namespace::new_for_user("System"),
            Err(NameError::ReservedNamespace("System".into()))
        );
        assert_eq!(
            check_new_identifier("_x"),
            Err(NameError::Underscore("_x".into()))
        );
    }
}
