//! Parses what people type into a search box: words, `"phrases"`, `OR`, `-word` and `prefix*`. No input is a syntax error.

use super::{Phrase, TERMS_MAX, Term, TextQuery};
use crate::analyzer::Analyzer;
use crate::error::Error;
use crate::tokenizer::{TokenKind, Tokens};

/// The maximum number of words. A run of characters in a script without spaces counts as one word.
const WORDS_MAX: usize = 32;

/// Phones and word processors replace straight quotes with those of the user's language.
const QUOTES: [char; 9] = ['"', '“', '”', '„', '«', '»', '「', '」', '＂'];

impl TextQuery {
    /// Parses a query. Fails only if it has too many words.
    pub fn parse(mut input: &str, analyzer: Analyzer) -> Result<Self, Error> {
        let mut query = Self {
            analyzer,
            ..Self::default()
        };
        let (mut words, mut follows_or) = (0, false);
        let has_operands = input.trim_matches(is_space) != "OR";
        while let Some(item) = next_item(&mut input) {
            if item == "OR" && has_operands {
                follows_or = true;
                continue;
            }
            let phrase = query.add_phrase(item, &mut words)?;
            match query.clauses.last_mut() {
                _ if phrase.is_empty() => continue,
                _ if is_excluded(item) => query.excluded.push(phrase),
                Some(clause) if follows_or => clause.push(phrase),
                _ => query.clauses.push(vec![phrase]),
            }
            follows_or = false;
        }
        Ok(query)
    }

    /// Adds the terms of an item. Punctuation joins words into a phrase, as in `e-mail`.
    fn add_phrase(&mut self, item: &str, words: &mut usize) -> Result<Phrase, Error> {
        let has_star = item.trim_end_matches(QUOTES).ends_with('*');
        let (start, mut tokens, mut previous) =
            (self.terms.len(), Tokens::new(item).peekable(), None);
        while let Some(token) = tokens.next() {
            *words += usize::from(token.kind != TokenKind::Bigram);
            check_length(*words, WORDS_MAX, "words")?;
            check_length(
                self.terms.len() + 1,
                TERMS_MAX,
                "words and characters of scripts without spaces",
            )?;
            match (previous.replace(token.kind), token.kind) {
                (None, _) => self.starts |= 1 << self.terms.len(),
                (Some(TokenKind::Bigram), TokenKind::Unigram) => {
                    self.implied |= 1 << self.terms.len()
                }
                _ => {}
            }
            // The run may continue in the text, where its last character then starts a bigram.
            let is_prefix =
                token.kind == TokenKind::Unigram || (has_star && tokens.peek().is_none());
            let text = if is_prefix {
                token.text.into_owned()
            } else {
                self.analyzer.stem(&token.text).into_owned()
            };
            self.terms.push(Term { text, is_prefix });
        }
        Ok(start..self.terms.len())
    }
}

/// Takes the next word or quoted phrase, including its operators. An unclosed phrase extends to the end.
fn next_item<'a>(input: &mut &'a str) -> Option<&'a str> {
    let text = input.trim_start_matches(is_separator);
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    *input = match unsigned.strip_prefix(QUOTES) {
        Some(phrase) => phrase
            .split_once(QUOTES)
            .map_or("", |(_, rest)| rest.trim_start_matches('*')),
        None => unsigned.trim_start_matches(|c| !is_separator(c) && !QUOTES.contains(&c)),
    };
    (!text.is_empty()).then(|| &text[..text.len() - input.len()])
}

/// Returns whether an item starts with a single minus sign. `--force` is a search for that flag.
fn is_excluded(item: &str) -> bool {
    item.starts_with('-') && !item.starts_with("--")
}

const fn is_separator(c: char) -> bool {
    is_space(c) || matches!(c, ',' | ';' | '、' | '，')
}

/// Unlike `char::is_whitespace`, this does not depend on the compiler's Unicode version.
const fn is_space(c: char) -> bool {
    matches!(c, '\0'..=' ' | '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}')
}

const fn check_length(length: usize, max: usize, unit: &'static str) -> Result<(), Error> {
    if length > max {
        return Err(Error::QueryTooLong { max, unit });
    }
    Ok(())
}
