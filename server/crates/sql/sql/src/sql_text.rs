//! Writes names, strings and comments as SQL text.

use kalam_link_core::quote;
use kalam_link_core::statements::{Piece, pieces};
use kalam_model::TableId;

/// Quotes a name if needed. The keywords are PostgreSQL's reserved words, and those that start a clause in DDL.
pub fn identifier(name: &str) -> String {
    quote::if_needed_or(name, |word| {
        quote::POSTGRES_KEYWORDS.get(word) == Some(&"R")
            || matches!(word, "concurrently" | "exclude" | "if" | "like")
    })
}

pub fn qualified(id: &TableId) -> String {
    let namespace = identifier(id.namespace.as_str());
    format!("{namespace}.{}", identifier(&id.name))
}

pub fn commented_out(text: &str) -> String {
    let lines = text.split(['\n', '\r']).map(|line| format!("-- {line}"));
    Vec::from_iter(lines).join("\n")
}

/// Rewrites the strings that contain control characters as `E'…'`, so that they survive a change of line endings. NUL
/// has no escape sequence, and a routine's dollar-quoted body keeps its lines.
pub fn escape_strings(sql: &str) -> String {
    let needs_escape = |c: char| c.is_control() && c != '\0';
    let mut escaped = String::with_capacity(sql.len());
    for (piece, text) in pieces(sql) {
        if piece != Piece::String
            || text.starts_with('$')
            || !text.contains(needs_escape)
            || text.contains('\0')
        {
            escaped.push_str(text);
            continue;
        }
        let is_plain = text.starts_with('\'');
        if is_plain {
            escaped.push('E');
        }
        for c in text.chars() {
            match c {
                '\\' if is_plain => escaped.push_str("\\\\"),
                '\n' | '\r' | '\t' => escaped.extend(c.escape_default()),
                _ if needs_escape(c) => escaped += &format!("\\u{:04x}", u32::from(c)),
                _ => escaped.push(c),
            }
        }
    }
    escaped
}
