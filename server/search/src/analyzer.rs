//! Converts text to the terms that a full-text index stores.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use rust_stemmers::{Algorithm, Stemmer};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::tokenizer::Tokens;

/// The last character of a term that is a word as it was written. No stem has it, so only prefix queries find such a term.
const UNSTEMMED_SUFFIX: char = '!';

/// The text analysis for one language. Index definitions store it, so a different output needs a new variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Analyzer {
    /// No stemming.
    #[default]
    Simple,
    Arabic,
    Danish,
    Dutch,
    English,
    Finnish,
    French,
    German,
    Greek,
    Hungarian,
    Italian,
    Norwegian,
    Portuguese,
    Romanian,
    Russian,
    Spanish,
    Swedish,
    Tamil,
    Turkish,
}

/// The name and the stemmer of each analyzer, in the order of the variants.
const LANGUAGES: [(Analyzer, &str, Option<Algorithm>); 19] = [
    (Analyzer::Simple, "simple", None),
    (Analyzer::Arabic, "arabic", Some(Algorithm::Arabic)),
    (Analyzer::Danish, "danish", Some(Algorithm::Danish)),
    (Analyzer::Dutch, "dutch", Some(Algorithm::Dutch)),
    (Analyzer::English, "english", Some(Algorithm::English)),
    (Analyzer::Finnish, "finnish", Some(Algorithm::Finnish)),
    (Analyzer::French, "french", Some(Algorithm::French)),
    (Analyzer::German, "german", Some(Algorithm::German)),
    (Analyzer::Greek, "greek", Some(Algorithm::Greek)),
    (Analyzer::Hungarian, "hungarian", Some(Algorithm::Hungarian)),
    (Analyzer::Italian, "italian", Some(Algorithm::Italian)),
    (Analyzer::Norwegian, "norwegian", Some(Algorithm::Norwegian)),
    (
        Analyzer::Portuguese,
        "portuguese",
        Some(Algorithm::Portuguese),
    ),
    (Analyzer::Romanian, "romanian", Some(Algorithm::Romanian)),
    (Analyzer::Russian, "russian", Some(Algorithm::Russian)),
    (Analyzer::Spanish, "spanish", Some(Algorithm::Spanish)),
    (Analyzer::Swedish, "swedish", Some(Algorithm::Swedish)),
    (Analyzer::Tamil, "tamil", Some(Algorithm::Tamil)),
    (Analyzer::Turkish, "turkish", Some(Algorithm::Turkish)),
];

/// The terms of one text.
#[derive(Debug, Default)]
pub struct AnalyzedText {
    /// The number of occurrences of each term.
    pub frequencies: BTreeMap<String, usize>,
    /// The number of tokens.
    pub length: usize,
}

impl Analyzer {
    /// Returns the name of the language in SQL.
    #[must_use]
    pub const fn language(self) -> &'static str {
        LANGUAGES[self as usize].1
    }

    /// Returns the stems of a text's words. A word that differs from its stem is also a term, so that `meeti*` finds
    /// "meeting".
    #[must_use]
    pub fn analyze(self, text: &str) -> AnalyzedText {
        let mut words = BTreeMap::<_, usize>::new();
        for token in Tokens::new(text) {
            *words.entry(token.text).or_default() += 1;
        }
        let mut analyzed = AnalyzedText::default();
        for (word, count) in words {
            let stem = self.stem(&word);
            if stem != word {
                analyzed
                    .frequencies
                    .insert(format!("{word}{UNSTEMMED_SUFFIX}"), count);
            }
            *analyzed.frequencies.entry(stem.into_owned()).or_default() += count;
            analyzed.length += count;
        }
        analyzed
    }

    /// Returns the stem of a normalised word. It has the word's [`initial`], so that matching can skip most words without
    /// stemming them.
    pub(crate) fn stem(self, word: &str) -> Cow<'_, str> {
        let stem = LANGUAGES[self as usize]
            .2
            .map(|algorithm| Stemmer::create(algorithm).stem(word));
        stem.filter(|stem| initial(stem) == initial(word))
            .unwrap_or(Cow::Borrowed(word))
    }
}

/// Returns the first character of a word if it is ASCII, and one value for all other characters.
pub(crate) fn initial(word: &str) -> Option<u8> {
    word.bytes().next().map(|byte| byte.min(0x80))
}

impl FromStr for Analyzer {
    type Err = Error;

    fn from_str(language: &str) -> Result<Self, Error> {
        let found = LANGUAGES
            .iter()
            .find(|(_, name, _)| name.eq_ignore_ascii_case(language));
        found
            .map(|(analyzer, ..)| *analyzer)
            .ok_or_else(|| Error::UnknownLanguage {
                known: LANGUAGES.map(|(_, name, _)| name).join(", "),
            })
    }
}

#[cfg(test)]
mod tests {
    use std::hash::Hasher as _;

    use twox_hash::XxHash64;

    use super::*;

    const WORDS: &str = "meetings generously dying Häuser kinderen mangées canciones parlavano informações flickorna bøgerne \
        taloissa házakban copiilor kitaplarımız книгами ανθρώπους والمدرسة மரங்கள்";

    #[test]
    fn i2_the_terms_of_every_character_and_language_are_frozen() {
        let mut hasher = XxHash64::with_seed(0);
        let mut add = |analyzed: AnalyzedText| {
            for (term, count) in analyzed.frequencies {
                hasher.write(format!("{term} {count} ").as_bytes());
            }
        };
        for c in char::MIN..=char::MAX {
            add(Analyzer::Simple.analyze(&format!("{c}{c} a{c}b")));
        }
        for (analyzer, name, _) in LANGUAGES {
            assert_eq!(analyzer.language(), name);
            add(analyzer.analyze(WORDS));
        }
        assert_eq!(hasher.finish(), 11_550_788_884_983_285_479);
    }

    /// A panic in a stemmer would stop every member of a cluster.
    #[test]
    fn every_stemmer_handles_random_words_in_mixed_scripts() {
        let alphabets = [
            ('a', 'z'),
            ('α', 'ω'),
            ('а', 'я'),
            ('\u{621}', '\u{64a}'),
            ('\u{b85}', '\u{bcd}'),
            ('一', '三'),
            ('𐐨', '𐐪'),
        ];
        let alphabets = alphabets.map(|(first, last)| Vec::from_iter(first..=last));
        let rounds: u64 = if std::env::var_os("KALAMDB_LONG_TESTS").is_some() {
            1_000_000
        } else {
            20_000
        };
        for round in 0..rounds {
            let random = |index: usize| XxHash64::oneshot(round, &[index as u8]) as usize;
            let word = String::from_iter((0..=random(100) % 9).map(|index| {
                let script = if random(20 + index) % 6 == 0 {
                    random(40 + index)
                } else {
                    random(101)
                };
                let alphabet = &alphabets[script % alphabets.len()];
                alphabet[random(index) % alphabet.len()]
            }));
            for (analyzer, ..) in LANGUAGES {
                assert!(
                    !analyzer.analyze(&word).frequencies.contains_key(""),
                    "{word}"
                );
            }
        }
    }
}
