//! Search queries, and their evaluation on one text.
//!
//! A query consists of *phrases*, and a single word is a phrase of one term. The terms of all phrases are numbered
//! consecutively, so that the shift-and algorithm finds all phrases in one pass and in constant memory.

mod parse;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::analyzer::{Analyzer, AnalyzerVersion, initial};
use crate::lexemes;
use crate::tokenizer::{Token, Tokens, WORD_BYTES_MAX};

/// A set of a query's terms, with one bit for each position.
pub type TermSet = u128;

const TERMS_MAX: usize = TermSet::BITS as usize;

/// The positions of a phrase's terms. Never empty.
type Phrase = Range<usize>;

/// The interpretation of a query's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryMode {
    /// The syntax of a search box, which requires all words by default.
    SearchBox,
    /// Prose of any length, of which any word matches.
    Natural,
}

/// A parsed search query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextQuery {
    analyzer: Analyzer,
    version: AnalyzerVersion,
    /// The alternatives at each position, in ascending order. No stored term matches two of them.
    terms: Vec<Vec<Term>>,
    /// A text must contain one phrase of each clause.
    clauses: Vec<Vec<Phrase>>,
    excluded: Vec<Phrase>,
    /// The first term of each phrase.
    starts: TermSet,
    /// The terms that need no index lookup, because they are the end of the preceding bigram.
    implied: TermSet,
    /// The whole word at each position whose terms have only its start.
    long_words: BTreeMap<usize, Term>,
}

/// A stem, or the beginning of a word or stem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    pub text: String,
    pub is_prefix: bool,
}

impl Term {
    fn matches(&self, stored: &str) -> bool {
        stored == self.text || (self.is_prefix && stored.starts_with(&self.text))
    }
}

impl TextQuery {
    #[must_use]
    pub const fn analyzer(&self) -> Analyzer {
        self.analyzer
    }

    /// Returns a query that requires one lexeme of each clause, or `None` if it would require nothing. Clauses that exceed the limit on
    /// terms are left out, so the query can only preselect texts.
    #[must_use]
    pub fn of_lexemes(analyzer: Analyzer, clauses: Vec<Vec<Term>>) -> Option<Self> {
        let mut query = Self {
            analyzer,
            ..Self::default()
        };
        for clause in clauses
            .into_iter()
            .take(TERMS_MAX)
            .filter(|clause| clause.len() <= TERMS_MAX)
        {
            let mut terms = Vec::from_iter(clause.into_iter().map(|term| Term {
                text: lexemes::to_term(term.text),
                ..term
            }));
            terms.sort_by(|a, b| a.text.cmp(&b.text).then(b.is_prefix.cmp(&a.is_prefix)));
            terms.dedup_by(|later, earlier| earlier.matches(&later.text));
            let phrase = query.terms.len()..query.terms.len() + 1;
            query.clauses.push(vec![phrase]);
            query.terms.push(terms);
        }
        (!query.terms.is_empty()).then_some(query)
    }

    /// Returns whether the text matches. A query that requires no word matches nothing.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        if self.analyzer.is_lexemes() {
            let stored = self.analyzer.analyze(text, self.version).frequencies;
            return self.terms.iter().all(|terms| {
                terms
                    .iter()
                    .any(|term| stored.keys().any(|own| term.matches(own)))
            });
        }
        let found = self
            .scan(text)
            .fold(0, |found, (reached, _)| found | reached);
        let occurs = |phrase: &Phrase| contains(found, phrase.end - 1);
        self.satisfies_clauses(occurs) && !self.excluded.iter().any(occurs)
    }

    /// Returns whether the text has any of the query's terms.
    #[must_use]
    pub fn has_term_in(&self, text: &str) -> bool {
        Tokens::new(text, self.version).any(|token| self.terms_matching(&token) != 0)
    }

    /// Returns the disjoint ranges of code points at which the query's words and phrases occur, in ascending order.
    #[must_use]
    pub fn highlights(&self, text: &str) -> Vec<Range<usize>> {
        let (mut ranges, mut recent_starts) = (Vec::<Range<usize>>::new(), [0; TERMS_MAX]);
        for (token, (reached, span)) in self.scan(text).enumerate() {
            recent_starts[token % TERMS_MAX] = span.start;
            let phrases = self.clauses.iter().flatten();
            let ending = phrases.filter(|phrase| contains(reached, phrase.end - 1));
            if let Some(length) = ending.map(Phrase::len).max() {
                let mut start = recent_starts[(token + 1 - length) % TERMS_MAX];
                while let Some(touching) = ranges.pop_if(|last| last.end >= start) {
                    start = start.min(touching.start);
                }
                ranges.push(start..span.end);
            }
        }
        ranges
    }

    /// Returns lists of terms such that a matching text has at least one term of each list.
    #[must_use]
    pub fn required_terms(&self) -> Vec<Vec<&Term>> {
        let terms = |phrase| self.indexed(phrase).map(|position| &self.terms[position]);
        // Long words tend to be rare.
        let longest = |phrase| terms(phrase).max_by_key(|terms| terms[0].text.len());
        let mut lists = Vec::from_iter(self.clauses.is_empty().then(Vec::new));
        for clause in &self.clauses {
            match clause.as_slice() {
                [phrase] => lists.extend(terms(phrase).map(Vec::from_iter)),
                phrases => lists.push(phrases.iter().filter_map(longest).flatten().collect()),
            }
        }
        lists
    }

    /// Returns the distinct words that contribute to a score, each with its alternative terms and its positions.
    #[must_use]
    pub fn scored_terms(&self) -> Vec<(&[Term], TermSet)> {
        let mut scored: Vec<(&[Term], TermSet)> = Vec::new();
        for position in self
            .clauses
            .iter()
            .flatten()
            .flat_map(|phrase| self.indexed(phrase))
        {
            let term = self.terms[position].as_slice();
            match scored.iter_mut().find(|(known, _)| *known == term) {
                Some((_, positions)) => *positions |= 1 << position,
                None => scored.push((term, 1 << position)),
            }
        }
        scored
    }

    /// Returns whether a text that has exactly these of the [scored terms](Self::scored_terms) can match.
    #[must_use]
    pub fn may_match(&self, present: TermSet) -> bool {
        self.satisfies_clauses(|phrase| {
            self.indexed(phrase)
                .all(|position| contains(present, position))
        })
    }

    /// Returns whether a text that [may match](Self::may_match) must still be checked.
    #[must_use]
    pub fn needs_recheck(&self) -> bool {
        // An index has the stem of a long word's start, which can be shorter than that start.
        let is_long = |term: &Term| term.text.len() >= WORD_BYTES_MAX / 2;
        !self.excluded.is_empty()
            || self.clauses.iter().flatten().any(|phrase| phrase.len() > 1)
            || (!self.analyzer.is_lexemes() && self.terms.iter().flatten().any(is_long))
    }

    fn satisfies_clauses(&self, occurs: impl Fn(&Phrase) -> bool) -> bool {
        !self.clauses.is_empty() && self.clauses.iter().all(|clause| clause.iter().any(&occurs))
    }

    fn indexed(&self, phrase: &Phrase) -> impl Iterator<Item = usize> {
        phrase
            .clone()
            .filter(|position| !contains(self.implied, *position))
    }

    /// Returns, for each token, the terms up to which a phrase has matched, and the token's span.
    fn scan(&self, text: &str) -> impl Iterator<Item = (TermSet, Range<usize>)> {
        let mut reached = 0;
        Tokens::new(text, self.version).map(move |token| {
            reached = (reached << 1 | self.starts) & self.words_matching(&token);
            (reached, token.span)
        })
    }

    fn terms_matching(&self, token: &Token<'_>) -> TermSet {
        let word = &*token.text;
        let stems = LazyCell::new(|| self.analyzer.stems(word, token.original, self.version));
        let matches = |term: &Term| {
            initial(&term.text) == initial(word)
                && ((term.is_prefix && term.matches(word))
                    || stems.iter().flatten().any(|stem| term.matches(stem)))
        };
        let mut found = 0;
        for (position, terms) in self.terms.iter().enumerate() {
            if terms.iter().any(matches) {
                found |= 1 << position;
            }
        }
        found
    }

    /// Like [`terms_matching`](Self::terms_matching), but compares all of a long word, of which an index has only the start.
    fn words_matching(&self, token: &Token<'_>) -> TermSet {
        let mut found = self.terms_matching(token);
        if found == 0 {
            return 0;
        }
        let long_word = token.long_word();
        for (position, terms) in self.terms.iter().enumerate() {
            let is_match = match (self.long_words.get(&position), long_word.as_deref()) {
                (None, None) => true,
                (Some(_), None) => false,
                (Some(wanted), Some(whole)) => wanted.matches(whole),
                (None, Some(whole)) => terms.iter().any(|term| term.matches(whole)),
            };
            if !is_match {
                found &= !(1 << position);
            }
        }
        found
    }
}

const fn contains(terms: TermSet, position: usize) -> bool {
    terms >> position & 1 == 1
}

#[cfg(test)]
mod tests;
