//! A `tsvector`: the lexemes of a document, each with its positions.

use std::collections::BTreeMap;
use std::fmt;

use super::query::Term;
use crate::error::Error;
use kalam_search::lexemes::read_quoted;
use kalam_search::lexemes::{Configuration, POSITION_MAX};

/// The weights from the lowest, which is the default.
pub(super) const WEIGHTS: [char; 4] = ['D', 'C', 'B', 'A'];
/// PostgreSQL drops a lexeme's further positions.
const POSITIONS_MAX: usize = 255;

/// A position, and the index of its weight.
pub(super) type Occurrence = (u16, usize);

/// Each lexeme has at least one position, and its positions ascend.
#[derive(Default)]
pub(super) struct Vector(BTreeMap<String, Vec<Occurrence>>);

impl Vector {
    /// Adds the lexemes of a text that starts after `offset`. Returns whether it has any.
    pub fn add_text(&mut self, configuration: Configuration, text: &str, offset: u16) -> bool {
        let lexemes = configuration.lexemes(text);
        let has_lexemes = !lexemes.is_empty();
        for (lexeme, position) in lexemes {
            self.add(lexeme, (POSITION_MAX.min(position + offset), 0));
        }
        has_lexemes
    }

    /// Parses the output format.
    pub fn parse(mut text: &str) -> Option<Self> {
        let mut vector = Self::default();
        while !text.is_empty() {
            let (lexeme, rest) = read_quoted(text)?;
            let (positions, rest) = rest.split_once(' ').unwrap_or((rest, ""));
            let occurrence = |item: &str| {
                let weight = WEIGHTS.iter().position(|letter| item.ends_with(*letter));
                let position = item[..item.len() - usize::from(weight.is_some())]
                    .parse()
                    .ok();
                Some((
                    position.filter(|position| *position <= POSITION_MAX)?,
                    weight.unwrap_or(0),
                ))
            };
            let occurrences: Vec<Occurrence> = positions
                .strip_prefix(':')?
                .split(',')
                .map(occurrence)
                .collect::<Option<_>>()?;
            (occurrences.is_sorted() && occurrences.len() <= POSITIONS_MAX + 1).then_some(())?;
            vector.0.insert(lexeme, occurrences);
            text = rest;
        }
        Some(vector)
    }

    pub fn with_weight(mut self, letter: &str) -> Result<Self, Error> {
        let weight = WEIGHTS
            .iter()
            .position(|own| letter.eq_ignore_ascii_case(&own.to_string()));
        let weight = weight.ok_or_else(|| Error::argument("a weight must be A, B, C or D"))?;
        self.0
            .values_mut()
            .flatten()
            .for_each(|occurrence| occurrence.1 = weight);
        Ok(self)
    }

    pub fn followed_by(mut self, other: Self) -> Self {
        let offset = self
            .0
            .values()
            .flatten()
            .map(|(position, _)| *position)
            .max()
            .unwrap_or(0);
        for (lexeme, occurrences) in other.0 {
            for (position, weight) in occurrences {
                self.add(
                    lexeme.clone(),
                    (POSITION_MAX.min(position + offset), weight),
                );
            }
        }
        self
    }

    /// Returns the occurrences of each lexeme that a term matches, whatever their weights.
    pub fn entries<'a>(&'a self, term: &'a Term) -> impl Iterator<Item = &'a [Occurrence]> {
        let candidates = self.0.range(term.lexeme.clone()..);
        let matching = candidates.take_while(|(lexeme, _)| {
            **lexeme == term.lexeme || term.is_prefix && lexeme.starts_with(&term.lexeme)
        });
        matching.map(|(_, occurrences)| occurrences.as_slice())
    }

    pub fn lexeme_count(&self) -> usize {
        self.0.len()
    }

    pub fn length(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Returns all occurrences in the order of their positions.
    pub fn in_order(&self) -> Vec<(Occurrence, &str)> {
        let mut all = Vec::new();
        for (lexeme, occurrences) in &self.0 {
            all.extend(occurrences.iter().map(|own| (*own, lexeme.as_str())));
        }
        all.sort_unstable();
        all
    }

    pub fn add(&mut self, lexeme: String, occurrence: Occurrence) {
        let known = self.0.entry(lexeme).or_default();
        if known.len() < POSITIONS_MAX && known.last().is_none_or(|last| last.0 < occurrence.0) {
            known.push(occurrence);
        }
    }
}

impl fmt::Display for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (lexeme, occurrences)) in self.0.iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { " " }, quoted(lexeme))?;
            for (index, (position, weight)) in occurrences.iter().enumerate() {
                write!(f, "{}{position}", if index == 0 { ':' } else { ',' })?;
                if *weight > 0 {
                    write!(f, "{}", WEIGHTS[*weight])?;
                }
            }
        }
        Ok(())
    }
}

pub(super) fn quoted(lexeme: &str) -> String {
    format!("'{}'", lexeme.replace('\\', r"\\").replace('\'', "''"))
}
