//! Writes names, strings and comments as SQL text.

use kalam_link_core::statements::{Piece, pieces};
use kalam_model::TableId;

/// PostgreSQL's reserved words, and the words that start a clause where DDL expects a name.
const RESERVED: &str = "all analyse analyze and any array as asc asymmetric both case cast check collate column \
    concurrently constraint create current_catalog current_date current_role current_time current_timestamp \
    current_user default deferrable desc distinct do else end except exclude false fetch for foreign from grant group \
    having if in initially intersect into lateral leading like limit localtime localtimestamp not null offset on only \
    or order placing primary references returning select session_user some symmetric table then to trailing true \
    union unique user using variadic when where window with";

/// Returns a name, in quotes if it needs them.
pub(crate) fn identifier(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if name.chars().all(is_plain)
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && !RESERVED.split(' ').any(|word| word == name)
    {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn qualified(id: &TableId) -> String {
    let namespace = identifier(id.namespace.as_str());
    format!("{namespace}.{}", identifier(&id.name))
}

pub(super) fn string(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(super) fn commented_out(text: &str) -> String {
    let lines = text.split(['\n', '\r']).map(|line| format!("-- {line}"));
    Vec::from_iter(lines).join("\n")
}

/// Rewrites the strings that contain control characters as `E'…'`, so that they survive a change of line endings. NUL
/// has no escape sequence.
pub(super) fn escape_strings(sql: &str) -> String {
    let needs_escape = |c: char| c.is_control() && c != '\0';
    let mut escaped = String::with_capacity(sql.len());
    for (piece, text) in pieces(sql) {
        if piece != Piece::String || !text.contains(needs_escape) || text.contains('\0') {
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
