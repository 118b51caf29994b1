//! What an import says about how it reads its input: each thing once, on standard error.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{self, Write as _};

use indicatif::ProgressBar;

use crate::output::harmless;

const EXCERPT_CHARS_MAX: usize = 60;
const LISTED_MAX: usize = 20;

pub struct Notes {
    /// Makes room for each line.
    pub bar: ProgressBar,
    said: HashSet<String>,
}

impl Notes {
    pub fn new(bar: ProgressBar) -> Self {
        let said = HashSet::new();
        Self { bar, said }
    }

    /// Something was found out.
    pub fn note(&mut self, text: impl Display) {
        self.say(format!("note: {text}"));
    }

    /// Something is left out, or may be meant otherwise.
    pub fn warn(&mut self, text: impl Display) {
        self.say(format!("warning: {text}"));
    }

    pub fn say(&mut self, text: String) {
        if self.said.contains(&text) {
            return;
        }
        self.bar.suspend(|| {
            // Nobody reads it: the import is the same.
            let _ = writeln!(io::stderr().lock(), "{}", harmless(&text));
        });
        self.said.insert(text);
    }
}

/// As much of a value as a message has room for.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// As many names as a message has room for.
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
