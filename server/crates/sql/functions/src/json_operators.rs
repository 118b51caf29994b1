//! The JSON operators `->`, `->>` and `||`.
//!
//! As in PostgreSQL, `->` returns JSON and `->>` returns text. Results are slices of the original document, so numbers
//! keep their exact digits.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use kalam_link_core::DataType;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::TEXT_BYTES_MAX;
use crate::cast::invalid;
use crate::coerce::check_json;
use crate::error::Error;

/// The right operand of `->` or `->>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonKey<'a> {
    /// An object key.
    Name(&'a str),
    /// A 0-based array index. A negative index counts from the end.
    Index(i64),
}

/// Returns the JSON at `key` in `document`, if it exists. Fails if the document is not valid JSON, and for the first
/// or last element of a scalar, which PostgreSQL defines differently for `json` and `jsonb`.
pub fn json_value<'a>(document: &'a str, key: JsonKey<'_>) -> Result<Option<&'a str>, Error> {
    let found = match (key, document.trim_start().as_bytes().first()) {
        (JsonKey::Name(name), Some(b'{')) => member(document, name),
        (JsonKey::Index(index), Some(b'[')) => item(document, index),
        (JsonKey::Index(0 | -1), Some(b'"' | b't' | b'f' | b'-' | b'0'..=b'9')) => {
            return Err(Error::UnsupportedValue {
                what: "the index 0 or -1 of a JSON scalar".to_owned(),
                hint: Some(
                    "to get NULL for a value that is not an array, write j #> '{0}' or j #>> '{0}'",
                ),
            });
        }
        _ => return Ok(None),
    };
    let found = found.map_err(|_| invalid(document, DataType::Json))?;
    Ok(found.map(RawValue::get))
}

/// Converts JSON to text for `->>`: a string is unquoted and `null` becomes `None`. Fails if a string is not valid
/// Unicode.
pub fn json_text(json: &str) -> Result<Option<Cow<'_, str>>, Error> {
    if json == "null" {
        return Ok(None);
    }
    if !json.starts_with('"') {
        return Ok(Some(Cow::Borrowed(json)));
    }
    let text = unquote(json).map_err(|_| invalid(json, DataType::Text))?;
    Ok(Some(text))
}

/// Returns the text of a JSON string. Only a string with escapes is copied.
pub(crate) fn unquote(json: &str) -> serde_json::Result<Cow<'_, str>> {
    let inner = json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    match inner.filter(|inner| !needs_escapes(inner)) {
        Some(text) => Ok(Cow::Borrowed(text)),
        None => serde_json::from_str(json).map(Cow::Owned),
    }
}

/// Returns whether a string has a character that JSON escapes. Without an early exit, the compiler vectorizes the check.
pub(crate) fn needs_escapes(text: &str) -> bool {
    text.bytes().fold(false, |found, byte| {
        found | (byte < b' ') | (byte == b'"') | (byte == b'\\')
    })
}

/// Replaces each escape that is half of a surrogate pair with U+FFFD. JSON allows such an escape, and JavaScript writes one
/// for a string that was truncated inside an emoji, but it has no UTF-8 form.
#[must_use]
pub fn replace_unpaired_surrogates(json: &str) -> Cow<'_, str> {
    const REPLACEMENT: &str = "\\ufffd";
    const LENGTH: usize = REPLACEMENT.len();
    let unit =
        |at: usize| u16::from_str_radix(json.get(at..at + LENGTH)?.strip_prefix("\\u")?, 16).ok();
    let (mut replaced, mut at) = (Cow::Borrowed(json), 0);
    while let Some(skipped) = json
        .get(at..)
        .and_then(|rest| memchr::memchr(b'\\', rest.as_bytes()))
    {
        at += skipped;
        at += match unit(at) {
            Some(0xd800..=0xdbff) if matches!(unit(at + LENGTH), Some(0xdc00..=0xdfff)) => {
                2 * LENGTH
            }
            Some(0xd800..=0xdfff) => {
                replaced
                    .to_mut()
                    .replace_range(at..at + LENGTH, REPLACEMENT);
                LENGTH
            }
            _ => 2,
        };
    }
    replaced
}

/// Returns whether `text` is a JSON object or array.
#[must_use]
pub fn is_json_container(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && check_json(text).is_ok()
}

/// Implements PostgreSQL's `jsonb || jsonb`. Two objects are merged, and the right one takes precedence. Other values
/// are concatenated as arrays, with a non-array treated as an array of one element.
pub fn json_concat(left: &str, right: &str) -> Result<String, Error> {
    if left.len() + right.len() > TEXT_BYTES_MAX {
        return Err(Error::TextBytes {
            operation: "||",
            bytes_max: TEXT_BYTES_MAX,
        });
    }
    let starts_with = |document: &str, bracket| document.trim_start().starts_with(bracket);
    let merged = if starts_with(left, '{') && starts_with(right, '{') {
        let mut members: BTreeMap<String, &RawValue> = parse(left)?;
        members.append(&mut parse(right)?);
        serde_json::to_string(&members)
    } else {
        let mut items: Vec<&RawValue> = Vec::new();
        for document in [left, right] {
            if starts_with(document, '[') {
                items.append(&mut parse(document)?);
            } else {
                items.push(parse(document)?);
            }
        }
        serde_json::to_string(&items)
    };
    Ok(merged.expect("strings and parsed JSON can be serialized"))
}

fn parse<'a, T: serde::Deserialize<'a>>(document: &'a str) -> Result<T, Error> {
    serde_json::from_str(document).map_err(|_| invalid(document, DataType::Json))
}

/// Looks up a key in an object. If the key is duplicated, the last one wins.
fn member<'a>(object: &'a str, name: &str) -> serde_json::Result<Option<&'a RawValue>> {
    struct Members<'n>(&'n str);
    impl<'de> Visitor<'de> for Members<'_> {
        type Value = Option<&'de RawValue>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an object")
        }

        #[inline]
        fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
            let mut found = None;
            while let Some(is_it) = members.next_key_seed(IsName(self.0))? {
                if is_it {
                    found = Some(members.next_value()?);
                } else {
                    members.next_value::<IgnoredAny>()?;
                }
            }
            Ok(found)
        }
    }
    serde_json::Deserializer::from_str(object).deserialize_map(Members(name))
}

/// A serde visitor that compares an object key without copying it.
struct IsName<'n>(&'n str);

impl<'de> DeserializeSeed<'de> for IsName<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<bool, D::Error> {
        name.deserialize_str(self)
    }
}

impl Visitor<'_> for IsName<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}

fn item(array: &str, index: i64) -> serde_json::Result<Option<&RawValue>> {
    let items: Vec<&RawValue> = serde_json::from_str(array)?;
    let from_end = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    let index = if index < 0 {
        items.len().checked_sub(from_end)
    } else {
        Some(from_end)
    };
    Ok(index.and_then(|index| items.get(index).copied()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_original_formatting() {
        let document = r#" {"a": 1.50, "b\u0031": [null, "x", {"c": "\u00e9"}], "a": 2.0} "#;
        let at = |document, key| json_value(document, key).unwrap();
        assert_eq!(at(document, JsonKey::Name("a")), Some("2.0"));
        let list = at(document, JsonKey::Name("b1")).unwrap();
        assert_eq!(at(list, JsonKey::Index(1)), Some(r#""x""#));
        assert_eq!(at(list, JsonKey::Index(-3)), Some("null"));
        for index in [3, -4, i64::MAX, i64::MIN] {
            assert_eq!(at(list, JsonKey::Index(index)), None);
        }
        assert_eq!(at(list, JsonKey::Name("c")), None);
        assert_eq!(at(document, JsonKey::Index(0)), None);
        assert!(json_value("{no json", JsonKey::Name("a")).is_err());
    }

    #[test]
    fn text_has_no_quotes() {
        for (json, text) in [
            ("null", None),
            ("1.50", Some("1.50")),
            (r#""\u00e9\n""#, Some("é\n")),
            (r#"{"a":1}"#, Some(r#"{"a":1}"#)),
        ] {
            assert_eq!(json_text(json).unwrap().as_deref(), text);
        }
        assert!(json_text(r#""\ud800""#).is_err(), "half a character");
    }
}
