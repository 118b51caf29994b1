//! `NaN`, `Infinity` and `-Infinity` without quotes. They are not JSON, but Python's `json` module writes them.

use super::json_array::StringState;

/// Replaces each such word with an empty array of the same length, so that a JSON parser accepts the text and every value
/// keeps its position. Returns `None` if there is no such word.
pub fn masked(json: &str) -> Option<String> {
    let masks = [
        ("NaN", "[ ]"),
        ("Infinity", "[      ]"),
        ("-Infinity", "[       ]"),
    ];
    replace_outside_strings(json, &masks)
}

/// Replaces each `NaN` outside strings with `null`. Returns `None` if there is no `NaN`.
pub fn nan_as_null(json: &str) -> Option<String> {
    replace_outside_strings(json, &[("NaN", "null")])
}

fn replace_outside_strings(json: &str, replacements: &[(&str, &str)]) -> Option<String> {
    if !replacements.iter().any(|(word, _)| json.contains(word)) {
        return None;
    }
    let mut strings = StringState::Outside;
    let mut replaced = String::new();
    let mut copied = 0;
    for (position, byte) in json.bytes().enumerate() {
        if !strings.is_outside_after(byte) || position < copied {
            continue;
        }
        let rest = &json.as_bytes()[position..];
        let mut candidates = replacements.iter();
        if let Some((word, replacement)) =
            candidates.find(|(word, _)| rest.starts_with(word.as_bytes()))
        {
            replaced.push_str(&json[copied..position]);
            replaced.push_str(replacement);
            copied = position + word.len();
        }
    }
    (copied > 0).then(|| replaced + &json[copied..])
}
