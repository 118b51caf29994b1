//! Rows that are stored as the JSON text that the server sent, and parsed on demand.
//!
//! A client that only forwards rows never parses them, and one that keeps them needs one allocation per row.

mod patched;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value as Json;

use crate::json::{JsonError, Reader, raw_field};
use crate::json_text::JsonText;
use patched::PatchedRow;

/// A row's values, keyed by column name.
pub type RowObject = serde_json::Map<String, Json>;

/// The name of the sequence number column, which every row has.
pub(crate) const SEQ: &str = "_seq";

/// A row of a live query: a JSON object with one field per column, plus `_seq`.
///
/// The row is stored as text. [`get`](Self::get) scans it on each call, so use [`cells`](Self::cells) to read many
/// columns.
#[derive(Clone)]
pub struct Row(RowText);

/// The storage of a row.
#[derive(Clone)]
enum RowText {
    Plain(JsonText),
    /// The result of a delta, which the delta's slot shares with the subscription.
    Patched(Arc<PatchedRow>),
}

impl Row {
    /// Validates and wraps `text`.
    ///
    /// # Errors
    ///
    /// Fails unless `text` is a JSON object.
    pub fn from_json(text: &str) -> Result<Self, JsonError> {
        let mut reader = Reader::new(text);
        let row = Self::read(&mut reader)?;
        reader.end()?;
        Ok(row)
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, JsonError> {
        let text = reader.raw()?;
        if text.starts_with('{') {
            Ok(Self(RowText::Plain(JsonText::checked(text))))
        } else {
            Err(reader.unexpected("an object before this"))
        }
    }

    /// Returns the row's JSON text.
    #[must_use]
    pub fn as_json(&self) -> &str {
        self.text().as_str()
    }

    /// Returns the JSON text of one column, or `None` if the row has no such column.
    #[must_use]
    pub fn raw(&self, column: &str) -> Option<&str> {
        raw_field(self.as_json(), self.value_ends(), column)
    }

    /// Parses the value of one column. Returns `None` if the row has no such column.
    #[must_use]
    pub fn get(&self, column: &str) -> Option<Json> {
        serde_json::from_str(self.raw(column)?).ok()
    }

    /// Parses the values of all columns.
    #[must_use]
    pub fn cells(&self) -> RowObject {
        serde_json::from_str(self.as_json()).unwrap_or_default()
    }

    fn text(&self) -> &JsonText {
        match &self.0 {
            RowText::Plain(text) => text,
            RowText::Patched(row) => &row.text,
        }
    }

    fn value_ends(&self) -> &[usize] {
        match &self.0 {
            RowText::Plain(_) => &[],
            RowText::Patched(row) => &row.value_ends,
        }
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.as_json() == other.as_json()
    }
}

impl Eq for Row {}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Row").field(self.text()).finish()
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.text().serialize(serializer)
    }
}

impl From<&RowObject> for Row {
    fn from(cells: &RowObject) -> Self {
        Self(RowText::Plain(JsonText::of(cells)))
    }
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = JsonText::deserialize(deserializer)?;
        if text.as_str().starts_with('{') {
            Ok(Self(RowText::Plain(text)))
        } else {
            Err(de::Error::custom("a row is not an object"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    #[test]
    fn columns_are_found_by_name_regardless_of_their_neighbours() {
        let row =
            Row::from_json(r#"{"a\"b":"x","n":{"n":1, "c":2},"c":[1,"}"],"_seq":"5"}"#).unwrap();
        assert_eq!(row.raw("a\"b"), Some("\"x\""));
        assert_eq!(row.raw("c"), Some(r#"[1,"}"]"#));
        assert_eq!(row.raw(SEQ), Some("\"5\""));
        assert_eq!(row.raw("d"), None);
        assert_eq!(row.get("n"), Some(serde_json::json!({"n": 1, "c": 2})));
        assert_eq!(Row::from(&row.cells()).cells(), row.cells());
    }

    #[test]
    fn a_row_must_be_an_object() {
        for text in ["[]", "1", "null", "\"{}\"", "{", "{}x"] {
            assert!(Row::from_json(text).is_err(), "{text}");
        }
    }
}
