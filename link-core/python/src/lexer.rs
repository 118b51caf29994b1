//! Exposes the SQL lexer, with which `parameters.py` finds placeholders outside strings and comments.

use kalam_link::core::statements::{Piece, pieces};
use pyo3::prelude::*;

/// Returns each piece of `sql`, and whether it is code rather than whitespace or a comment.
#[pyfunction]
pub(crate) fn sql_pieces(sql: &str) -> Vec<(String, bool)> {
    pieces(sql)
        .map(|(kind, text)| {
            (
                text.to_owned(),
                !matches!(kind, Piece::Space | Piece::Comment),
            )
        })
        .collect()
}
