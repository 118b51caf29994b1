//! Validated JSON that is stored as text.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::json::{JsonError, Object, one_value};

/// A JSON value that is stored as text and parsed on demand. Two values are equal if their text is.
#[derive(Clone, PartialEq, Eq)]
pub struct JsonText(Box<str>);

impl JsonText {
    /// Validates and wraps `text`.
    ///
    /// # Errors
    ///
    /// Fails unless `text` is a single JSON value.
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        Ok(Self::checked(one_value(text)?))
    }

    /// Wraps text that is already validated.
    pub(crate) fn checked(text: &str) -> Self {
        Self(Box::from(text))
    }

    /// Closes an object whose fields are already validated.
    pub(crate) fn from_object(object: Object) -> Self {
        Self(object.end().into())
    }

    /// Serializes `value`.
    ///
    /// # Panics
    ///
    /// Panics if the value's `Serialize` implementation fails, which it never does for plain data.
    #[must_use]
    pub fn of(value: &impl Serialize) -> Self {
        let text = serde_json::to_string(value);
        Self(text.expect("plain data is written to memory").into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<Box<RawValue>> for JsonText {
    fn from(raw: Box<RawValue>) -> Self {
        Self(raw.into())
    }
}

impl fmt::Debug for JsonText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for JsonText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::Error as _;
        let raw: &RawValue = serde_json::from_str(&self.0).map_err(S::Error::custom)?;
        raw.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for JsonText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Box::<RawValue>::deserialize(deserializer)?.into())
    }
}
