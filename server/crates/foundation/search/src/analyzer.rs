//! Converts text to the terms that a full-text index stores.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::str::FromStr;

use rust_stemmers::{Algorithm, Stemmer};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::lexemes::{self, Configuration, Dictionary};
use crate::tokenizer::{Accents, Tokens, normalize};

/// The last character of a term that is a word as it was written. No stem has it, so only prefix queries find such a term.
const UNSTEMMED_SUFFIX: char = '!';

/// A revision of the text analysis of all languages. An index stores it, because `apply` must keep its output
/// until every member of a cluster knows the next one. Queries always use the current version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AnalyzerVersion {
    /// Stems a word only after removing its accents.
    #[default]
    V1,
    /// Also stems a word with its accents, and knows all emoji. In a query, it stems prefixes and ignores clitics.
    V2,
    /// Changes only the lexemes of `to_tsvector`: a word keeps its combining marks, and an underscore can end a host name.
    V3,
    /// Has the letters and the case pairs of Unicode 18, and stems the Greek words that earlier releases left whole.
    V4,
}

impl AnalyzerVersion {
    pub const CURRENT: Self = Self::V4;

    #[must_use]
    pub const fn is_first(&self) -> bool {
        matches!(self, Self::V1)
    }
}

/// The text analysis for one language.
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
    /// The lexemes of PostgreSQL's `to_tsvector`, and those of a stored `tsvector`. Only a GIN index has them.
    SimpleLexemes,
    EnglishLexemes,
    Tsvector,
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
        match self {
            Self::SimpleLexemes => "pg_catalog.simple",
            Self::EnglishLexemes => "pg_catalog.english",
            Self::Tsvector => "tsvector",
            language => LANGUAGES[language as usize].1,
        }
    }

    #[must_use]
    pub const fn is_lexemes(self) -> bool {
        self as usize >= LANGUAGES.len()
    }

    /// Returns `None` for a language.
    fn lexemes(self, text: &str, version: AnalyzerVersion) -> Option<Vec<String>> {
        let dictionary = match self {
            Self::SimpleLexemes => Dictionary::Simple,
            Self::EnglishLexemes => Dictionary::English,
            _ => return self.is_lexemes().then(|| lexemes::of_vector(text)),
        };
        Some(
            Configuration {
                dictionary,
                version,
            }
            .lexemes(text)
            .into_iter()
            .map(|(lexeme, _)| lexeme)
            .collect(),
        )
    }

    /// Returns the stems of a text's words. A word that differs from its stem is also a term, so that `meeti*` finds
    /// "meeting".
    #[must_use]
    pub fn analyze(self, text: &str, version: AnalyzerVersion) -> AnalyzedText {
        if let Some(lexemes) = self.lexemes(text, version) {
            return AnalyzedText {
                length: lexemes.len(),
                frequencies: lexemes
                    .into_iter()
                    .map(|lexeme| (lexemes::to_term(lexeme), 1))
                    .collect(),
            };
        }
        let mut words = BTreeMap::<_, usize>::new();
        for token in Tokens::new(text, version) {
            *words.entry((token.text, token.original)).or_default() += 1;
        }
        let mut analyzed = AnalyzedText::default();
        for ((word, original), count) in words {
            let stems = self.stems(&word, original, version);
            let is_stem = stems.iter().flatten().any(|stem| *stem == word);
            let unstemmed = (!is_stem).then(|| format!("{word}{UNSTEMMED_SUFFIX}"));
            for term in stems
                .into_iter()
                .flatten()
                .map(Cow::into_owned)
                .chain(unstemmed)
            {
                *analyzed.frequencies.entry(term).or_default() += count;
            }
            analyzed.length += count;
        }
        analyzed
    }

    /// Returns the distinct stems of a normalised word. Two words match if they share a stem.
    ///
    /// A stemmer needs the accents to relate "notificación" to "notificaciones". The stem of the word without accents relates
    /// it to "notificacion". Each stem has the word's [`initial`], so that matching can skip most words without stemming them.
    pub(crate) fn stems<'a>(
        self,
        word: &'a str,
        original: Option<&str>,
        version: AnalyzerVersion,
    ) -> [Option<Cow<'a, str>>; 2] {
        let Some(algorithm) = LANGUAGES[self as usize].2 else {
            return [Some(word.into()), None];
        };
        let unaccented =
            |stem: &str| -> Cow<'a, str> { normalize(stem, Accents::Remove).into_owned().into() };
        let (mut plain, mut accented) = (run_stemmer(algorithm, word), None);
        if version != AnalyzerVersion::V1 {
            // Some stemmers add accents.
            if !word.starts_with(&*plain) {
                plain = unaccented(&plain);
            }
            accented = original
                .map(|original| normalize(original, Accents::Keep))
                .filter(|with_accents| with_accents != word)
                .map(|with_accents| unaccented(&run_stemmer(algorithm, &with_accents)));
        }
        if initial(&plain) != initial(word) {
            plain = word.into();
        }
        let accented = accented.filter(|stem| *stem != plain && initial(stem) == initial(word));
        [Some(plain), accented]
    }
}

/// Returns a word's stem, or the word itself if the stemmer panics. Stemmers slice strings by byte offsets, and a panic in
/// `apply` would stop every member of a cluster.
fn run_stemmer(algorithm: Algorithm, word: &str) -> Cow<'_, str> {
    catch_unwind(|| Stemmer::create(algorithm).stem(word)).unwrap_or(Cow::Borrowed(word))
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

    fn hash_of_terms(version: AnalyzerVersion, more_words: &str) -> u64 {
        let mut hasher = XxHash64::with_seed(0);
        let mut add = |analyzed: AnalyzedText| {
            for (term, count) in analyzed.frequencies {
                hasher.write(format!("{term} {count} ").as_bytes());
            }
        };
        for c in char::MIN..=char::MAX {
            add(Analyzer::Simple.analyze(&format!("{c}{c} a{c}b"), version));
        }
        for (analyzer, name, _) in LANGUAGES {
            assert_eq!(analyzer.language(), name);
            add(analyzer.analyze(&format!("{WORDS} {more_words}"), version));
        }
        hasher.finish()
    }

    #[test]
    fn i2_the_terms_of_version_1_are_frozen() {
        assert_eq!(
            hash_of_terms(AnalyzerVersion::V1, ""),
            11_550_788_884_983_285_479
        );
    }

    #[test]
    fn i2_the_terms_of_version_2_are_frozen() {
        let symbols = String::from_iter(('!'..='\u{32ff}').map(|c| format!("{c}\u{fe0f} ")));
        let words = format!("notificación İzmirli informație 🏴\u{e0067}\u{e007f} {symbols}");
        assert_eq!(
            hash_of_terms(AnalyzerVersion::V2, &words),
            548_966_970_906_949_038
        );
    }

    #[test]
    fn a_greek_word_with_a_stale_slice_offset_is_stemmed() {
        let analyzed = Analyzer::Greek.analyze("αντίθετε", AnalyzerVersion::CURRENT);
        assert_eq!(
            Vec::from_iter(analyzed.frequencies.into_keys()),
            ["αντιθετ", "αντιθετε!"]
        );
    }

    #[test]
    fn every_stemmer_handles_random_words_in_mixed_scripts() {
        let alphabets = [
            ('a', 'z'),
            ('à', 'ş'),
            ('ά', 'ώ'),
            ('α', 'ω'),
            ('а', 'я'),
            ('\u{621}', '\u{64a}'),
            ('\u{b85}', '\u{bcd}'),
            ('一', '三'),
            ('𐐨', '𐐪'),
        ];
        let alphabets = alphabets.map(|(first, last)| Vec::from_iter(first..=last));
        let rounds: u64 = kalam_testkit::by_form(2_000, 100_000, 1_000_000);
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
                    !analyzer
                        .analyze(&word, AnalyzerVersion::CURRENT)
                        .frequencies
                        .contains_key(""),
                    "{word}"
                );
            }
        }
    }
}
