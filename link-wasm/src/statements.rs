//! What the core knows of SQL text.

use kalam_link_core::statements;
use wasm_bindgen::prelude::*;

/// The only statement of a text, if parentheses around it hold it.
#[wasm_bindgen]
#[must_use]
pub fn enclosable(text: &str) -> Option<String> {
    statements::enclosable(text).map(str::to_owned)
}

/// The text with `before` added to the number of each parameter, if its highest is number `count`.
#[wasm_bindgen]
#[must_use]
pub fn renumbered(text: &str, before: usize, count: usize) -> Option<String> {
    statements::renumbered(text, before, count)
}

/// The text of a live query with `prefix` before its table, unless that has a namespace.
#[wasm_bindgen(js_name = withNamespace)]
#[must_use]
pub fn with_namespace(mut text: String, prefix: &str) -> String {
    if let Some(at) = statements::bare_table(&text) {
        text.insert_str(at, prefix);
    }
    text
}

/// Where each statement begins and ends, counted as JavaScript counts.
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
