//! Reads single fields and items of JSON text, for small documents that need no type of their own.

use super::{JsonError, Reader};

/// Returns the JSON text of an object's field. Returns `None` if it is missing or null, or if `object` is malformed before it.
#[must_use]
pub fn field<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    raw_field(object, &[], name).filter(|value| *value != "null")
}

/// Like [`field`], but returns a null too. `ends` has the end of each value, or is empty.
pub(crate) fn raw_field<'a>(object: &'a str, ends: &[usize], name: &str) -> Option<&'a str> {
    let (mut found, mut ends) = (None, ends.iter());
    let _ = Reader::new(object).object(&mut |key, value| {
        let text = value.raw_until(ends.next())?;
        if key == name {
            found = Some(text);
            // An error stops the reader early.
            return Err(value.unexpected("nothing more"));
        }
        Ok(())
    });
    found
}

/// Returns a field if it is a string.
#[must_use]
pub fn text_field(object: &str, name: &str) -> Option<String> {
    Some(Reader::new(field(object, name)?).text().ok()?.into_owned())
}

/// Returns a field if it is an unsigned integer.
#[must_use]
pub fn number_field(object: &str, name: &str) -> Option<u64> {
    field(object, name)?.parse().ok()
}

/// Returns the JSON text of each item of a field that is an array.
#[must_use]
pub fn items<'a>(object: &'a str, name: &str) -> Vec<&'a str> {
    let mut items = Vec::new();
    let _ = Reader::new(field(object, name).unwrap_or_default()).array(&mut |item| {
        items.push(item.raw()?);
        Ok(())
    });
    items
}

/// Returns the names of an object's fields, each with the JSON text of its value.
pub(crate) fn fields(object: &str) -> Result<Vec<(String, &str)>, JsonError> {
    let mut fields = Vec::new();
    Reader::new(object).object(&mut |name, value| {
        fields.push((name.to_owned(), value.raw()?));
        Ok(())
    })?;
    Ok(fields)
}

/// Joins JSON values to an array.
pub fn array<'a>(items: impl Iterator<Item = &'a str>) -> String {
    let mut array = super::comma_separated(items);
    array.insert(0, '[');
    array + "]"
}
