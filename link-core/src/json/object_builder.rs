//! Writes JSON objects.

use super::append_string;

/// Most objects fit, and so need one allocation.
const SPARE_BYTES: usize = 128;

/// A builder for the text of a JSON object.
pub struct Object(String);

impl Object {
    #[must_use]
    #[expect(
        clippy::new_without_default,
        reason = "an unfinished object is not a useful default"
    )]
    pub fn new() -> Self {
        Self::reserving(0)
    }

    /// Starts an object with room for `bytes` more than usual.
    pub(crate) fn reserving(bytes: usize) -> Self {
        Self(String::with_capacity(SPARE_BYTES + bytes) + "{")
    }

    /// Continues an object that has no surrounding whitespace.
    #[must_use]
    pub fn extending(object: &str) -> Self {
        Self(object.strip_suffix('}').unwrap_or("{").to_owned())
    }

    /// Adds a string field.
    pub fn text(&mut self, name: &str, value: &str) {
        self.name(name);
        append_string(value, &mut self.0);
    }

    /// Adds a field whose value is already encoded as JSON.
    pub fn raw(&mut self, name: &str, json: &str) {
        self.name(name);
        self.0.push_str(json);
    }

    /// Continues the JSON text of the last value, and returns the position of its end.
    pub(crate) fn continue_value(&mut self, json: &str) -> usize {
        self.0.push_str(json);
        self.0.len()
    }

    /// Adds a numeric field, unless `value` is `None`.
    pub fn number(&mut self, name: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.raw(name, &value.to_string());
        }
    }

    /// Closes the object and returns its text.
    #[must_use]
    pub fn end(mut self) -> String {
        self.0.push('}');
        self.0
    }

    fn name(&mut self, name: &str) {
        if self.0.len() > 1 {
            self.0.push(',');
        }
        append_string(name, &mut self.0);
        self.0.push(':');
    }
}
