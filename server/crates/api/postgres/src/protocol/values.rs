//! PostgreSQL's text and binary formats of values. A conversion goes through the text format, except in
//! `row_encoder`.

pub(crate) mod array;
pub(crate) mod binary;
mod numeric;
pub(crate) mod time;
pub(crate) mod time_input;

pub(crate) use kalam_sql::bytea;

use crate::protocol::error::{Error, sqlstate};

/// The format codes of a Bind message: none for text, one for all values, or one for each value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Formats(pub Vec<i16>);

impl Formats {
    pub(crate) fn check(&self, values: usize) -> Result<(), Error> {
        if values > usize::from(u16::MAX) {
            return Err(Error::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "a row can have at most 65535 columns",
            ));
        }
        if self.0.iter().any(|code| !matches!(code, 0 | 1))
            || (self.0.len() > 1 && self.0.len() != values)
        {
            return Err(Error::protocol(format!(
                "invalid format codes for {values} values"
            )));
        }
        Ok(())
    }

    pub(crate) fn has_binary(&self) -> bool {
        self.0.contains(&1)
    }

    #[inline]
    pub(crate) fn is_binary(&self, index: usize) -> bool {
        self.0.get(index).or(self.0.first()) == Some(&1)
    }
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    str::from_utf8(bytes).map_err(|_| {
        Error::new(
            sqlstate::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\"",
        )
    })
}

pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "y" | "yes" | "on" | "1" => Some(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}
