//! Parses what people type into a search box: words, `"phrases"`, `OR`, `-word` and `prefix*`. No input is a syntax error.
//! A natural question has no operators.

use super::{Phrase, QueryMode, TERMS_MAX, Term, TextQuery};
use crate::analyzer::{Analyzer, AnalyzerVersion};
use crate::error::Error;
use crate::tokenizer::{Token, TokenKind, Tokens};

/// The maximum number of words. A run of characters in a script without spaces counts as one word.
const WORDS_MAX: usize = 32;

/// The amount of text that is read at each end of a natural question. It bounds the work.
const NATURAL_END_BYTES: usize = 8 << 10;

/// Phones and word processors replace straight quotes with those of the user's language.
const QUOTES: [char; 9] = ['"', '“', '”', '„', '«', '»', '「', '」', '＂'];

const APOSTROPHES: [char; 2] = ['\'', '’'];

impl TextQuery {
    /// Like [`parse`](Self::parse), for the query of `text_search`.
    pub fn parse_in_mode(input: &str, analyzer: Analyzer, mode: QueryMode) -> Result<Self, Error> {
        match mode {
            QueryMode::SearchBox => Self::parse(input, analyzer),
            QueryMode::Natural => Ok(Self::natural(input, analyzer)),
        }
    }

    /// Parses a query. Fails only if it has too many words.
    pub fn parse(mut input: &str, analyzer: Analyzer) -> Result<Self, Error> {
        let mut query = Self {
            analyzer,
            version: AnalyzerVersion::CURRENT,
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

    /// Returns a query for any word of the input. Words are taken from both ends in turn, because a question usually precedes or
    /// follows a pasted text.
    fn natural(input: &str, analyzer: Analyzer) -> Self {
        let mut query = Self {
            analyzer,
            version: AnalyzerVersion::CURRENT,
            ..Self::default()
        };
        let head = &input[..input.floor_char_boundary(NATURAL_END_BYTES)];
        let tail =
            &input[input.floor_char_boundary(input.len().saturating_sub(NATURAL_END_BYTES))..];
        let (head, tail) = (query.natural_words(head), query.natural_words(tail));
        let in_turn =
            (0..head.len().max(tail.len())).flat_map(|at| [head.get(at), tail.iter().nth_back(at)]);
        let mut clause = Vec::new();
        for token in in_turn.flatten() {
            let position = query.terms.len();
            if position == TERMS_MAX {
                break;
            }
            let terms = query.alternatives(token, token.kind == TokenKind::Unigram);
            let long_word = long_term(token, false);
            let is_known = (0..position).any(|at| {
                query.terms[at] == terms && query.long_words.get(&at) == long_word.as_ref()
            });
            if !is_known {
                query
                    .long_words
                    .extend(long_word.map(|term| (position, term)));
                query.terms.push(terms);
                query.starts |= 1 << position;
                clause.push(position..position + 1);
            }
        }
        query.clauses.extend((!clause.is_empty()).then_some(clause));
        query
    }

    /// Returns the tokens of a text, except clitics and the characters that end a bigram, which would match too much.
    fn natural_words<'a>(&self, text: &'a str) -> Vec<Token<'a>> {
        let (mut words, mut previous) = (Vec::new(), None);
        for item in text.split(is_separator) {
            for token in Tokens::new(self.without_clitics(item), self.version) {
                let follows_bigram = previous.replace(token.kind) == Some(TokenKind::Bigram);
                if !follows_bigram || token.kind != TokenKind::Unigram {
                    words.push(token);
                }
            }
        }
        words
    }

    /// Adds the terms of an item. Punctuation joins words into a phrase, as in `e-mail`.
    fn add_phrase(&mut self, item: &str, words: &mut usize) -> Result<Phrase, Error> {
        let item = self.without_clitics(item);
        let has_star = item.trim_end_matches(QUOTES).ends_with('*');
        let (start, mut tokens, mut previous) = (
            self.terms.len(),
            Tokens::new(item, self.version).peekable(),
            None,
        );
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
            if let Some(term) = long_term(&token, is_prefix) {
                self.long_words.insert(self.terms.len(), term);
            }
            self.terms.push(self.alternatives(&token, is_prefix));
        }
        Ok(start..self.terms.len())
    }

    /// Removes an elided word from the start of an item, as in `l'avion`, and a possessive from its end. Both are tokens of
    /// their own, so the rest still finds the text that has them.
    fn without_clitics<'a>(&self, item: &'a str) -> &'a str {
        let is_one_of = |part: &str, clitics: &str| {
            let word = part.trim_matches(|c: char| c.is_ascii_punctuation() || QUOTES.contains(&c));
            clitics
                .split(' ')
                .any(|clitic| clitic.eq_ignore_ascii_case(word))
        };
        let after = |clitics: &str| {
            let (first, rest) = item.split_once(APOSTROPHES)?;
            is_one_of(first, clitics).then_some(rest)
        };
        let rest = match self.analyzer {
            Analyzer::English => item
                .rsplit_once(APOSTROPHES)
                .and_then(|(rest, last)| is_one_of(last, "s").then_some(rest)),
            Analyzer::French => after("c d j l m n qu s t"),
            Analyzer::Italian => after("agl all c d dagl dall degl dell l negl nell sugl sull un"),
            _ => None,
        };
        rest.filter(|rest| Tokens::new(rest, self.version).next().is_some())
            .unwrap_or(item)
    }

    /// Returns the terms of which a text must have one. A prefix also finds everything that the whole word finds.
    fn alternatives(&self, token: &Token<'_>, is_prefix: bool) -> Vec<Term> {
        let term = |text: &str, is_prefix| Term {
            text: text.to_owned(),
            is_prefix,
        };
        let mut terms = Vec::from_iter(is_prefix.then(|| term(&token.text, true)));
        let stems = self
            .analyzer
            .stems(&token.text, token.original, self.version);
        for stem in stems.iter().flatten() {
            if !terms.iter().any(|known| known.matches(stem)) {
                terms.push(term(stem, false));
            }
        }
        terms.sort_unstable();
        terms
    }
}

/// Returns a term for the whole word if a token has only its start.
fn long_term(token: &Token<'_>, is_prefix: bool) -> Option<Term> {
    token.long_word().map(|text| Term { text, is_prefix })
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
