//! Prints an import's notes and warnings to standard error, each only once.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{self, Write as _};

use indicatif::ProgressBar;

use crate::output::escape_for_terminal;

const EXCERPT_CHARS_MAX: usize = 60;
const LISTED_MAX: usize = 20;

/// A printer that suppresses duplicate notices.
pub struct Notices {
    /// The progress bar, which is suspended while a notice is printed.
    pub bar: ProgressBar,
    printed: HashSet<String>,
}

impl Notices {
    pub fn new(bar: ProgressBar) -> Self {
        let printed = HashSet::new();
        Self { bar, printed }
    }

    /// Prints a note about something that was detected.
    pub fn note(&mut self, text: impl Display) {
        self.print(format!("note: {text}"));
    }

    /// Prints a warning about data that is skipped or may be misread.
    pub fn warn(&mut self, text: impl Display) {
        self.print(format!("warning: {text}"));
    }

    pub fn print(&mut self, text: String) {
        if self.printed.contains(&text) {
            return;
        }
        self.bar.suspend(|| {
            // Ignore a failed write, which does not affect the import.
            let _ = writeln!(io::stderr().lock(), "{}", escape_for_terminal(&text));
        });
        self.printed.insert(text);
    }
}

/// Truncates a value for use in a message.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Formats a list of names for a message, truncating a long list.
pub fn format_list(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(LISTED_MAX);
    let shown: Vec<_> = shown
        .map(|name| format!("`{}`", excerpt(name.as_ref())))
        .collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
