//! JavaScript bindings for the SQL lexer.

use kalam_link_core::statements;
use wasm_bindgen::prelude::*;

/// Returns the only statement in `text`, if it can safely be wrapped in parentheses.
#[wasm_bindgen]
#[must_use]
pub fn enclosable(text: &str) -> Option<String> {
    statements::enclosable(text).map(str::to_owned)
}

/// Adds `before` to the number of every parameter. Returns `None` unless the highest parameter is `count`.
#[wasm_bindgen]
#[must_use]
pub fn renumbered(text: &str, before: usize, count: usize) -> Option<String> {
    statements::renumbered(text, before, count)
}

/// Applies a default namespace to a live query. `prefix` is the namespace and a dot, or empty if there is none.
#[wasm_bindgen(js_name = withNamespace)]
#[must_use]
pub fn with_namespace(text: String, prefix: &str) -> String {
    match prefix.strip_suffix('.') {
        Some(namespace) => statements::in_namespace(&text, namespace),
        None => text,
    }
}

/// Returns the start and end of each statement, in UTF-16 code units.
#[wasm_bindgen(js_name = statementBounds)]
#[must_use]
pub fn statement_bounds(text: &str) -> Vec<usize> {
    let (mut bounds, mut byte, mut unit) = (Vec::new(), 0, 0);
    for piece in statements::split(text) {
        for next in [piece.start, piece.start + piece.text.len()] {
            unit += text
                .get(byte..next)
                .unwrap_or_default()
                .chars()
                .map(char::len_utf16)
                .sum::<usize>();
            byte = next;
            bounds.push(unit);
        }
    }
    bounds
}
