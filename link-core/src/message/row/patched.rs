//! Applies a delta to a row. The result remembers its layout and its difference, so that nothing scans or compares its
//! text. One copy remains, because an application can hold both versions, each as one string.

use std::sync::{Arc, Weak};

use super::{Row, RowText, SEQ};
use crate::json::{JsonError, Object, Reader, fields};
use crate::json_text::JsonText;

/// A row that a delta has produced.
pub(super) struct PatchedRow {
    pub(super) text: JsonText,
    /// The end of each value in `text`, which has no whitespace before a value.
    pub(super) value_ends: Vec<usize>,
    /// The identity of the previous version, if a delta has produced that too.
    base: Weak<Self>,
    /// The objects `set` and `append`, separated by a comma. `set` includes `_seq`.
    patch: String,
    appended_columns: Vec<String>,
}

impl Row {
    /// Builds the next version. The objects `set` and `append` list their columns in the order of the row. `seq` is the
    /// JSON text of `_seq`, unless `set` has that column.
    pub(crate) fn patched(&self, set: &str, append: &str, seq: &str) -> Result<Self, JsonError> {
        let (values, suffixes) = (fields(set)?, fields(append)?);
        let (mut values, mut suffixes) = (values.as_slice(), suffixes.as_slice());
        let mut new = Object::reserving(self.as_json().len() + append.len());
        let (mut replaced, mut appended_columns) = (Object::new(), Vec::new());
        let (mut old_ends, mut value_ends) = (self.value_ends().iter(), Vec::new());
        let mut reader = Reader::new(self.as_json());
        reader.object(&mut |name, old| {
            let (mut start, mut rest) = (old.raw_until(old_ends.next())?, "");
            if let Some(value) = take(&mut values, name).or((name == SEQ).then_some(seq)) {
                replaced.raw(name, value);
                start = value;
            } else if let Some(suffix) = take(&mut suffixes, name) {
                let parts = start.strip_suffix('"').zip(suffix.strip_prefix('"'));
                (start, rest) = parts.ok_or_else(|| old.unexpected("a string"))?;
                appended_columns.push(name.to_owned());
            }
            new.raw(name, start);
            value_ends.push(new.continue_value(rest));
            Ok(())
        })?;
        if !values.is_empty() || !suffixes.is_empty() {
            return Err(reader.unexpected("a known column"));
        }
        Ok(Self(RowText::Patched(Arc::new(PatchedRow {
            text: JsonText::from_object(new),
            value_ends,
            base: match &self.0 {
                RowText::Plain(_) => Weak::new(),
                RowText::Patched(base) => Arc::downgrade(base),
            },
            patch: replaced.end() + "," + append,
            appended_columns,
        }))))
    }

    /// Returns the objects `set,append` that turn `old` into this row, and the names of the columns in `append`. Returns
    /// `None` unless consecutive deltas have produced the two rows.
    #[doc(hidden)]
    #[must_use]
    pub fn patch_from(&self, old: &Self) -> Option<(&str, &[String])> {
        let (RowText::Patched(new), RowText::Patched(old)) = (&self.0, &old.0) else {
            return None;
        };
        let is_next = std::ptr::eq(new.base.as_ptr(), Arc::as_ptr(old));
        is_next.then_some((new.patch.as_str(), new.appended_columns.as_slice()))
    }
}

/// Removes the first field and returns its value, if it has this name.
fn take<'a>(fields: &mut &[(String, &'a str)], name: &str) -> Option<&'a str> {
    let all = *fields;
    let (first, rest) = all.split_first()?;
    if first.0 != name {
        return None;
    }
    *fields = rest;
    Some(first.1)
}
