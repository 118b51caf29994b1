//! Formats, and where rows come from and go to.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::error::Error;

/// How rows stand in a file.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// RFC 4180; an empty field without quotes is NULL
    Csv,
    /// The same with tabs
    Tsv,
    /// One JSON object a line
    Ndjson,
    /// An array of JSON objects
    Json,
    Parquet,
    /// A workbook of Excel; for imports only
    Xlsx,
}

impl Format {
    pub fn is_delimited(self) -> bool {
        matches!(self, Self::Csv | Self::Tsv)
    }

    pub fn is_json(self) -> bool {
        matches!(self, Self::Ndjson | Self::Json)
    }

    fn of_extension(path: &Path) -> Option<Self> {
        let extension = path.extension()?.to_str()?.to_ascii_lowercase();
        Some(match extension.as_str() {
            "csv" => Self::Csv,
            "ndjson" | "jsonl" => Self::Ndjson,
            "tsv" => Self::Tsv,
            "json" => Self::Json,
            "parquet" => Self::Parquet,
            "xlsx" | "xlsm" => Self::Xlsx,
            _ => return None,
        })
    }
}

impl std::fmt::Display for Format {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Csv => "CSV",
            Self::Tsv => "TSV",
            Self::Ndjson => "NDJSON",
            Self::Json => "JSON",
            Self::Parquet => "Parquet",
            Self::Xlsx => "a workbook",
        })
    }
}

/// A file, or a standard stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    Standard,
    File(PathBuf),
}

impl Place {
    pub fn new(path: PathBuf) -> Self {
        if path.as_os_str() == "-" {
            Self::Standard
        } else {
            Self::File(path)
        }
    }

    /// Whether `path` leads to the file that is read from here, under this name or another.
    pub fn reads(&self, path: &Path) -> bool {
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

    /// An input may be packed text: `rows.csv.gz`.
    pub fn input_format(&self, given: Option<Format>) -> Result<Format, Error> {
        let is_packed = |path: &Path| {
            path.extension().is_some_and(|end| {
                end.eq_ignore_ascii_case("gz") || end.eq_ignore_ascii_case("zst")
            })
        };
        let inside = match self {
            Self::File(path) if is_packed(path) => Format::of_extension(&path.with_extension("")),
            _ => None,
        };
        self.format(given.or(inside))
    }

    pub fn format(&self, given: Option<Format>) -> Result<Format, Error> {
        let by_name = match self {
            Self::Standard => None,
            Self::File(path) => Format::of_extension(path),
        };
        given.or(by_name).ok_or_else(|| Error::UnknownFormat {
            name: self.to_string(),
        })
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Standard => f.write_str("the standard stream"),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

/// How a CSV file is written.
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[command(next_help_heading = "CSV")]
pub struct CsvOptions {
    /// The first line is a row, not the names of the columns
    #[arg(long)]
    pub no_header: bool,
    /// What stands between fields [default: an import finds it; a comma, in TSV a tab]
    #[arg(long, value_name = "CHARACTER",  value_parser = delimiter)]
    pub delimiter: Option<char>,
    /// The field without quotes that stands for NULL
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub null: String,
    /// For spreadsheets: byte order mark, CRLF, and an apostrophe before text that would run as a formula, which an
    /// import takes off again
    #[arg(long)]
    #[serde(default)]
    pub excel: bool,
}

impl CsvOptions {
    /// Refuses a text for NULL that would be more than one field, or none.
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

    /// An option that is given and does nothing to an import of `format`.
    pub fn without_effect(&self, format: Format) -> Option<&'static str> {
        match format {
            Format::Csv | Format::Tsv => None,
            _ if self.delimiter.is_some() => Some("--delimiter"),
            Format::Xlsx => None,
            _ => self.no_header.then_some("--no-header"),
        }
    }

    /// The one that is given, else the usual one.
    pub fn delimiter_byte(&self, format: Format) -> u8 {
        let usual = if format == Format::Tsv { '\t' } else { ',' };
        u8::try_from(self.delimiter.unwrap_or(usual)).expect("`delimiter` takes nothing but ASCII")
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
    fn the_text_for_null_is_one_field() {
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
