//! Text that a spreadsheet would run as a formula. An apostrophe before it keeps it text there.

use std::borrow::Cow;

/// Text that has such apostrophes already gets one more, so that [`unguarded`] gives back every text as it was.
pub fn guarded(text: &str) -> Cow<'_, str> {
    match needs_guard(text) {
        true => Cow::Owned(format!("'{text}")),
        false => Cow::Borrowed(text),
    }
}

/// None: it has no such apostrophe.
pub fn unguarded(text: &str) -> Option<&str> {
    text.strip_prefix('\'').filter(|rest| needs_guard(rest))
}

fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches(['\'', ' ']);
    text.starts_with(['=', '+', '-', '@', '\t', '\r', '\n'])
}
