//! Prints the mail that a development server stores in its `mail.directory`.

use std::fs;
use std::path::Path;

use serde::Deserialize;

use super::{print, read_json};
use crate::error::Error;
use crate::output::escape_for_terminal;

#[derive(Deserialize)]
struct Mail {
    to: String,
    subject: String,
    link: Option<String>,
}

/// Prints the recipient and the link of each message, and deletes the message.
pub fn drain(directory: &Path) -> Result<(), Error> {
    let entries = fs::read_dir(directory).map_err(Error::reading(directory))?;
    let mut paths = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "json")
    });
    paths.sort();
    for path in paths {
        let Mail { to, subject, link } = read_json(&path)?;
        print(&escape_for_terminal(format!("Mail to {to}: {subject}")));
        if let Some(link) = link {
            print(&format!("  {link}"));
        }
        fs::remove_file(&path).map_err(Error::writing(&path))?;
    }
    Ok(())
}
