//! Case folding of SQL identifiers.

use datafusion::sql::sqlparser::ast;

/// Returns the name that an identifier refers to. Unquoted identifiers are folded to lower case, as in PostgreSQL.
pub fn folded_name(ident: &ast::Ident) -> String {
    if ident.quote_style.is_some() {
        ident.value.clone()
    } else {
        ident.value.to_ascii_lowercase()
    }
}

/// Returns the folded last part of a name that may be qualified.
pub fn unqualified_name(name: &ast::ObjectName) -> Option<String> {
    name.0.last()?.as_ident().map(folded_name)
}
