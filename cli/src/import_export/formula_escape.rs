//! Prevents CSV injection. A spreadsheet runs some text as a formula unless it starts with an apostrophe.

use std::borrow::Cow;

/// Prefixes formula-like text with an apostrophe. Text that is already prefixed gets another one, so that `unescape`
/// restores every value exactly.
pub fn escape(text: &str) -> Cow<'_, str> {
    match needs_escape(text) {
        true => Cow::Owned(format!("'{text}")),
        false => Cow::Borrowed(text),
    }
}

/// Removes the apostrophe that `escape` added. Returns `None` if there is none.
pub fn unescape(text: &str) -> Option<&str> {
    text.strip_prefix('\'').filter(|rest| needs_escape(rest))
}

fn needs_escape(text: &str) -> bool {
    let text = text.trim_start_matches(['\'', ' ']);
    text.starts_with(['=', '+', '-', '@', '\t', '\r', '\n'])
}
