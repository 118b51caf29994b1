//! Matches queries with the `tsvector` values of analyzer version 2, which older rows and generated columns still have.
//!
//! That version ends a word at a combining mark, and keeps `orders.total_price` in one lexeme. A value does not record its
//! version, so the operands are adapted only where the older form of a word is present.

use kalam_search::AnalyzerVersion::{self, V2, V3};
use kalam_search::lexemes::{Configuration, Dictionary, POSITION_MAX};

use super::passage::{Charge, POSITION_COST, Passage};
use super::query::{Query, Term};
use super::vector::Vector;
use crate::error::Error;
use crate::library::text_search::ANALYSIS_COST;

/// Returns operands in which the older forms of the query's words match.
pub(super) fn adapt(
    mut vector: Vector,
    mut query: Query,
    spend: Charge<'_>,
) -> Result<(Vector, Query), Error> {
    let is_present = |prefix: &Term| vector.entries(prefix).next().is_some();
    if host_prefixes(&query).iter().any(is_present) {
        vector = split_hosts(&vector, spend)?;
    }
    split_words(&mut query, &Passage::whole(&vector, spend))?;
    Ok((vector, query))
}

/// Returns the start of the older lexemes for each term that may be a host name.
pub(super) fn host_prefixes(query: &Query) -> Vec<Term> {
    let is_host = |term: &&Term| {
        (term.lexeme.rsplit_once('.'))
            .is_some_and(|(_, end)| end.len() > 1 && end.bytes().all(|c| c.is_ascii_alphabetic()))
    };
    let prefix = |term: &Term| Term {
        lexeme: format!("{}_", term.lexeme),
        is_prefix: true,
        weights: 0,
    };
    (query.terms().into_iter().filter(is_host).map(prefix)).collect()
}

/// Returns the phrases that a word with combining marks has become with each dictionary.
pub(super) fn older_phrases(term: &Term) -> Vec<Query> {
    let has_mark = (term.lexeme).contains(|c: char| !c.is_ascii() && !c.is_alphabetic());
    let [simple, _] = configurations(V3);
    if !has_mark || !is_one_token(&simple.lexemes(&term.lexeme), &term.lexeme) {
        return Vec::new();
    }
    (configurations(V2).into_iter())
        .filter_map(|configuration| Query::of_term(configuration, term).ok())
        .collect()
}

/// Replaces each term that the document has only as an older phrase.
fn split_words(query: &mut Query, passage: &Passage<'_>) -> Result<(), Error> {
    match query {
        Query::Empty => {}
        Query::Not(operand) => split_words(operand, passage)?,
        Query::Binary(_, operands) => {
            for operand in operands.iter_mut() {
                split_words(operand, passage)?;
            }
        }
        Query::Term(term) => {
            if term.lexeme.is_ascii() || passage.vector.entries(term).next().is_some() {
                return Ok(());
            }
            for phrase in older_phrases(term) {
                if phrase.matches(passage)? {
                    *query = phrase;
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Adds the parts of each lexeme in which an underscore ends a host name, and moves the later words behind them.
fn split_hosts(vector: &Vector, spend: Charge<'_>) -> Result<Vector, Error> {
    let (mut split, mut shift) = (Vector::default(), 0);
    for ((position, weight), lexeme) in vector.in_order() {
        spend(POSITION_COST + lexeme.len())?;
        let start = POSITION_MAX.min(position + shift);
        split.add(lexeme.to_owned(), (start, weight));
        if !lexeme.contains('_') {
            continue;
        }
        spend(2 * lexeme.len() * ANALYSIS_COST)?;
        let [words, stems] = configurations(V3).map(|own| own.lexemes(lexeme));
        if is_one_token(&words, lexeme) {
            continue;
        }
        shift = POSITION_MAX.min(shift + words.last().map_or(0, |(_, number)| number - 1));
        for (part, number) in words.into_iter().chain(stems) {
            split.add(part, (POSITION_MAX.min(start + number - 1), weight));
        }
    }
    Ok(split)
}

/// Returns whether the lexemes of a text start with the whole text. The parts of a URL or a hyphenated word follow it.
fn is_one_token(lexemes: &[(String, u16)], text: &str) -> bool {
    lexemes.first().is_some_and(|(first, _)| first == text)
}

fn configurations(version: AnalyzerVersion) -> [Configuration; 2] {
    [Dictionary::Simple, Dictionary::English].map(|dictionary| Configuration {
        dictionary,
        version,
    })
}
