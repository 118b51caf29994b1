//! The script with which an administrator opens what `access` has left closed.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

use crate::error::Error;

const HEADER: &str = "\
-- Each statement opens or creates an object that kalam import has left closed or left out. Users may then be able to do more than in the source.
-- Correct or accept each reason, delete the other statements, and run this file with kalam -f.
-- Open an object together with the objects that it depends on. The file is one transaction, so users see all changes or none.
";

#[derive(Default)]
pub(super) struct Review {
    script: String,
    /// The statements of the script that open tables, each with its semicolon.
    pub table_openings: String,
}

impl Review {
    pub fn add(&mut self, subject: &str, reasons: &[String], opening: &str) {
        for reason in reasons {
            // A line break in a name would end the comment.
            let comment = format!("{subject}: {reason}").replace(char::is_control, " ");
            self.script += &format!("\n-- {comment}");
        }
        self.script += &format!("\n{opening};\n");
    }

    pub fn append(&mut self, other: &Self) {
        self.script += &other.script;
        self.table_openings += &other.table_openings;
    }

    /// Writes the script to a new file in the current directory, because an earlier file may have been edited.
    pub fn write(&self, is_check: bool) -> Result<Option<PathBuf>, Error> {
        if self.script.is_empty() {
            return Ok(None);
        }
        let numbered = (2..u16::MAX).map(|number| format!("-{number}"));
        let mut paths = std::iter::once(String::new())
            .chain(numbered)
            .map(|suffix| PathBuf::from(format!("kalam-import-review{suffix}.sql")));
        let path = paths.find(|path| !path.exists()).unwrap_or_default();
        if !is_check {
            File::create_new(&path)
                .and_then(|mut file| write!(file, "{HEADER}\nBEGIN;\n{}\nCOMMIT;\n", self.script))
                .map_err(Error::writing(&path))?;
        }
        Ok(Some(path))
    }
}
