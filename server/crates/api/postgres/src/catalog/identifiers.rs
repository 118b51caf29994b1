//! Splits SQL identifiers by PostgreSQL's rules.

use kalam_link_core::statements::{Piece, pieces};
use kalam_sql::fold;
use sqlparser::ast::ObjectName;

/// Splits a qualified name into its case-folded parts. Returns `None` if the name is malformed.
pub(crate) fn split(text: &str) -> Option<Vec<String>> {
    let mut pieces = pieces(text).filter(|(kind, _)| *kind != Piece::Space);
    let mut parts = Vec::new();
    loop {
        parts.push(match pieces.next()? {
            (Piece::Word, word) => word.to_ascii_lowercase(),
            (Piece::QuotedName, quoted) => quoted[1..quoted.len() - 1].replace("\"\"", "\""),
            _ => return None,
        });
        match pieces.next() {
            None => return Some(parts),
            Some((_, ".")) => {}
            Some(_) => return None,
        }
    }
}

pub(crate) fn parts(name: &ObjectName) -> Vec<String> {
    name.0
        .iter()
        .filter_map(|part| part.as_ident())
        .map(fold)
        .collect()
}

/// Returns the name of a function or collation without the catalog's schema.
pub(crate) fn builtin_name(name: &ObjectName) -> String {
    match parts(name).as_slice() {
        [schema, name] if schema == "pg_catalog" || schema == "information_schema" => name.clone(),
        parts => parts.join("."),
    }
}
