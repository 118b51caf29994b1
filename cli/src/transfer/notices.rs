//! Prints an import's notes and warnings to standard error, each only once.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{self, Write as _};

use indicatif::ProgressBar;

use crate::output::harmless;

const EXCERPT_CHARS_MAX: usize = 60;
const LISTED_MAX: usize = 20;

/// A printer that suppresses duplicate notices.
pub struct Notes {
    /// The progress bar, which is suspended while a notice is printed.
    pub bar: ProgressBar,
    said: HashSet<String>,
}

impl Notes {
    pub fn new(bar: ProgressBar) -> Self {
        let said = HashSet::new();
        Self { bar, said }
    }

    /// Prints a note about something that was detected.
    pub fn note(&mut self, text: impl Display) {
        self.say(format!("note: {text}"));
    }

    /// Prints a warning about data that is skipped or may be misread.
    pub fn warn(&mut self, text: impl Display) {
        self.say(format!("warning: {text}"));
    }

    pub fn say(&mut self, text: String) {
        if self.said.contains(&text) {
            return;
        }
        self.bar.suspend(|| {
            // Ignore a failed write, which does not affect the import.
            let _ = writeln!(io::stderr().lock(), "{}", harmless(&text));
        });
        self.said.insert(text);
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
pub fn listed(names: &[impl AsRef<str>]) -> String {
    let shown = names.iter().take(LISTED_MAX);
    let shown: Vec<_> = shown
        .map(|name| format!("`{}`", excerpt(name.as_ref())))
        .collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
