//! Options that describe the input where its format cannot be detected.

use std::str::FromStr;

use clap::ValueEnum;
use encoding_rs::Encoding;
use serde::{Deserialize, Serialize};

use super::conventions::{DateOrder, DecimalMark, TimeUnit, word_for};
use super::error::Error;
use super::file_format::Format;

/// The options that override format detection.
#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[command(next_help_heading = "Input format (detected by default)")]
pub struct ReadOptions {
    /// Text encoding: utf-8, utf-16le, windows-1252, shift_jis, … [default: utf-8]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<String>,
    /// Number of lines to skip before the header
    #[arg(long, value_name = "N")]
    pub skip_lines: Option<u64>,
    /// Workbook sheet to import [default: the first]
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
    /// Decimal mark: point or comma
    #[arg(long, value_name = "[COLUMN=]MARK", value_delimiter = ',')]
    pub decimal: Vec<ForColumn<DecimalMark>>,
    /// Order of day, month and year in dates like 03/04/2024: dmy, mdy or ymd
    #[arg(long, value_name = "[COLUMN=]ORDER", value_delimiter = ',')]
    pub date_order: Vec<ForColumn<DateOrder>>,
    /// Unit of numbers in date and time columns: seconds, milliseconds, microseconds, nanoseconds, days or excel
    #[arg(long, value_name = "[COLUMN=]UNIT", value_delimiter = ',')]
    pub time_unit: Vec<ForColumn<TimeUnit>>,
}

impl ReadOptions {
    /// Rejects the options that do not apply to `format`.
    pub fn check(&self, format: Format) -> Result<(), Error> {
        let is_workbook = format == Format::Xlsx;
        let option = if self.sheet.is_some() && !is_workbook {
            "--sheet"
        } else if self.encoding.is_some() && (is_workbook || format == Format::Parquet) {
            "--encoding"
        } else if self.skip_lines.is_some() && !is_workbook && !format.is_delimited() {
            "--skip-lines"
        } else {
            return Ok(());
        };
        Err(Error::NotForFormat { option, format })
    }

    pub fn encoding(&self) -> Result<Option<&'static Encoding>, Error> {
        let known = |name: &String| {
            // PostgreSQL's name for windows-1252 is WIN1252.
            let label = match name.to_ascii_lowercase().strip_prefix("win") {
                Some("866") => "ibm866".to_owned(),
                Some(page) if page.parse::<u16>().is_ok() => format!("windows-{page}"),
                _ if name.eq_ignore_ascii_case("latin9") => "iso-8859-15".to_owned(),
                _ => name.clone(),
            };
            Encoding::for_label_no_replacement(label.as_bytes())
                .ok_or_else(|| Error::UnknownEncoding { name: name.clone() })
        };
        self.encoding.as_ref().map(known).transpose()
    }
}

/// An option value that applies to one column or to all columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForColumn<T> {
    pub column: Option<String>,
    pub value: T,
}

impl<T> ForColumn<T> {
    pub fn names(&self, column: &str) -> bool {
        let own = self.column.as_ref();
        own.is_some_and(|own| own.eq_ignore_ascii_case(column))
    }
}

impl<T: ValueEnum> FromStr for ForColumn<T> {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let (column, word) = match text.split_once('=') {
            Some((column, word)) => (Some(column.trim().to_owned()), word),
            None => (None, text),
        };
        let value = T::from_str(word.trim(), true).map_err(|_| Error::UnknownValue {
            value: word.to_owned(),
            known: T::value_variants().iter().map(word_for).collect(),
        })?;
        Ok(Self { column, value })
    }
}

/// Returns the value given for this column, or else the value given for all columns.
pub fn given_for<T: Copy>(given: &[ForColumn<T>], column: &str) -> Option<T> {
    let own = given.iter().rfind(|given| given.names(column));
    let for_all = || given.iter().rfind(|given| given.column.is_none());
    own.or_else(for_all).map(|given| given.value)
}
