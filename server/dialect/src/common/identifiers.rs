//! Case folding of SQL identifiers.

use datafusion::sql::sqlparser::ast;

/// Unquoted identifiers fold to lower case.
pub fn folded(ident: &ast::Ident) -> String {
    if ident.quote_style.is_some() {
        ident.value.clone()
    } else {
        ident.value.to_ascii_lowercase()
    }
}
