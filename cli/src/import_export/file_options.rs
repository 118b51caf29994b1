//! The location that rows are read from or written to, and the CSV options.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::Error;
use super::file_format::Format;

/// A file, or standard input or output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Standard,
    File(PathBuf),
}

impl Location {
    pub fn new(path: PathBuf) -> Self {
        if path.as_os_str() == "-" {
            Self::Standard
        } else {
            Self::File(path)
        }
    }

    /// Returns whether `path` is the same file as this input, possibly under another name.
    pub fn is_same_file(&self, path: &Path) -> bool {
        let identity = |path: &Path| {
            let metadata = std::fs::metadata(path).ok()?;
            Some((metadata.dev(), metadata.ino()))
        };
        let own = match self {
            Self::Standard => Path::new("/dev/stdin"),
            Self::File(file) => file,
        };
        identity(own).is_some_and(|own| Some(own) == identity(path))
    }

    /// Determines an input's format, looking past a compression suffix as in `rows.csv.gz`.
    pub fn input_format(&self, given: Option<Format>) -> Result<Format, Error> {
        let is_compressed = |path: &Path| {
            path.extension().is_some_and(|end| {
                end.eq_ignore_ascii_case("gz") || end.eq_ignore_ascii_case("zst")
            })
        };
        let inside = match self {
            Self::File(path) if is_compressed(path) => {
                Format::from_extension(&path.with_extension(""))
            }
            _ => None,
        };
        self.format(given.or(inside))
    }

    pub fn format(&self, given: Option<Format>) -> Result<Format, Error> {
        let by_name = match self {
            Self::Standard => None,
            Self::File(path) => Format::from_extension(path),
        };
        given.or(by_name).ok_or_else(|| Error::UnknownFormat {
            name: self.to_string(),
        })
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Standard => f.write_str("the standard stream"),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

/// The options for reading and writing CSV.
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[command(next_help_heading = "CSV")]
pub struct CsvOptions {
    /// Treat the first line as data, not as column names
    #[arg(long)]
    pub no_header: bool,
    /// Field separator [default: detected on import; otherwise a comma, or a tab for TSV]
    #[arg(long, value_name = "CHARACTER",  value_parser = delimiter)]
    pub delimiter: Option<char>,
    /// Unquoted string that represents NULL
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub null: String,
    /// Use spreadsheet conventions: a byte order mark, CRLF, and an apostrophe before text that would run as a formula
    /// (removed on import)
    #[arg(long)]
    #[serde(default)]
    pub excel: bool,
}

impl CsvOptions {
    /// Rejects a NULL string that cannot be written as one unquoted field, and `--excel` with other formats.
    pub fn check(&self, format: Format) -> Result<(), Error> {
        let delimiter = char::from(self.delimiter_byte(format));
        match format.is_delimited() {
            true if self.null.contains([delimiter, '"', '\n', '\r']) => Err(Error::Null),
            false if self.excel => Err(Error::NotForFormat {
                option: "--excel",
                format,
            }),
            _ => Ok(()),
        }
    }

    /// Returns an option that is set but has no effect on an import of `format`.
    pub fn ineffective_option(&self, format: Format) -> Option<&'static str> {
        match format {
            Format::Csv | Format::Tsv => None,
            _ if self.delimiter.is_some() => Some("--delimiter"),
            Format::Xlsx => None,
            _ => self.no_header.then_some("--no-header"),
        }
    }

    /// Returns the `--delimiter`, or the format's default.
    pub fn delimiter_byte(&self, format: Format) -> u8 {
        let default = if format == Format::Tsv { '\t' } else { ',' };
        u8::try_from(self.delimiter.unwrap_or(default)).expect("`delimiter` accepts only ASCII")
    }
}

pub fn delimiter(text: &str) -> Result<char, Error> {
    let mut characters = text.chars();
    match (characters.next(), characters.next()) {
        (Some(one), None) if one.is_ascii() && !matches!(one, '"' | '\n' | '\r') => Ok(one),
        _ if text == "\\t" => Ok('\t'),
        _ => Err(Error::Delimiter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_string_must_be_one_field() {
        let check = |null: &str| {
            let (delimiter, null) = (Some(';'), null.to_owned());
            let options = CsvOptions {
                delimiter,
                null,
                ..CsvOptions::default()
            };
            options.check(Format::Csv).is_ok()
        };
        assert!(check("") && check("\\N") && check("a,b"));
        assert!(!check("a;b") && !check("\"\"") && !check("\n"));
    }
}
