//! The parameters of a statement, in the form in which a client sends them.

use serde::Serialize;
use serde_json::Value as Json;

use crate::json::{JsonError, Reader};
use crate::json_text::JsonText;

/// The values of `$1`, `$2`, …, stored as the text of a JSON array.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Params(JsonText);

impl Params {
    /// Validates and wraps `text`.
    ///
    /// # Errors
    ///
    /// Fails unless `text` is a JSON array.
    pub fn from_json(text: &str) -> Result<Self, JsonError> {
        Reader::new(text).array(&mut |item| item.raw().map(drop))?;
        Ok(Self(JsonText::parse(text)?))
    }

    /// Encodes `values` as parameters.
    #[must_use]
    pub fn of(values: &[Json]) -> Self {
        Self(JsonText::of(&values))
    }

    /// Like [`of`](Self::of), but returns `None` if `values` is empty.
    #[must_use]
    pub fn some(values: &[Json]) -> Option<Self> {
        (!values.is_empty()).then(|| Self::of(values))
    }

    #[must_use]
    pub fn as_json(&self) -> &str {
        self.0.as_str()
    }
}
