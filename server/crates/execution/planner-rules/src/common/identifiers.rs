//! The names of functions and other objects.

use kalam_sql::{ast, fold};

/// Returns the folded last part of a name that may be qualified.
pub fn unqualified_name(name: &ast::ObjectName) -> Option<String> {
    name.0.last()?.as_ident().map(fold)
}
