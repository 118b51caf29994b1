//! `unaccent()`, which removes accents and replaces ligatures and typographic punctuation.

use std::collections::HashMap;
use std::sync::LazyLock;

use super::signature::Kind::Text;
use super::signature::TEXT;
use super::{Datum, Function};
use crate::error::Error;

/// The replacement of each character. The file has the rules of PostgreSQL 17's `unaccent` extension (PostgreSQL License), which derive
/// from Unicode's data and CLDR. Rules are separated by tabs or line breaks, and each is a character followed by its replacement.
static RULES: LazyLock<HashMap<char, &str>> = LazyLock::new(|| {
    let rules = include_str!("unaccent.txt")
        .split(['\t', '\n'])
        .map(str::chars);
    rules
        .filter_map(|mut rule| Some((rule.next()?, rule.as_str())))
        .collect()
});

pub(super) const FUNCTIONS: &[Function] =
    &[Function::new("unaccent", &[Text, Text], TEXT, |call| {
        let text = call.text(call.arguments.len() - 1)?;
        if call.arguments.len() == 2 && call.text(0)?.rsplit('.').next() != Some("unaccent") {
            return Err(Error::argument("the only dictionary is 'unaccent'"));
        }
        // No replacement is more than three times as long as its character.
        call.check_size(if text.is_ascii() {
            text.len()
        } else {
            text.len() * 3
        })?;
        let replace = |part| RULES.get(&str::chars(part).next()?).copied();
        Ok(Datum::Text(
            text.split_inclusive(|_| true)
                .map(|part| replace(part).unwrap_or(part))
                .collect(),
        ))
    })
    .optional(1)];
