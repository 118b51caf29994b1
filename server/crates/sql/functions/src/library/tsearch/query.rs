//! A `tsquery`: its tree, its output format, and its test of a document.

mod parse;

use std::collections::BTreeSet;
use std::fmt;

use super::older_lexemes::older_phrases;
use super::passage::{POSITION_COST, Passage};
use super::vector::{Occurrence, WEIGHTS, quoted};
use crate::error::Error;

/// A lexeme in a query.
#[derive(Clone, Default)]
pub(super) struct Term {
    pub lexeme: String,
    pub is_prefix: bool,
    /// One bit for each allowed weight, or 0 for all.
    pub weights: u8,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    /// The right operand follows at this distance.
    Phrase(i32),
}

#[derive(Default)]
pub(super) enum Query {
    /// A query without lexemes, which matches nothing. While a query is parsed, this also stands for a stop word.
    #[default]
    Empty,
    Term(Term),
    Not(Box<Self>),
    Binary(Operator, Box<[Self; 2]>),
}

/// The positions at which a part of a phrase ends.
struct Ends {
    positions: BTreeSet<i32>,
    /// Whether the part ends at all other positions instead.
    is_negated: bool,
    width: i32,
}

impl Term {
    pub fn in_index(&self) -> kalam_search::Term {
        kalam_search::Term {
            text: self.lexeme.clone(),
            is_prefix: self.is_prefix,
        }
    }
}

impl Operator {
    const fn precedence(self) -> u8 {
        match self {
            Self::Or => 1,
            Self::And => 2,
            Self::Phrase(_) => 3,
        }
    }
}

impl Query {
    pub fn and(self, other: Self) -> Self {
        self.join(Operator::And, other)
    }

    pub fn or(self, other: Self) -> Self {
        self.join(Operator::Or, other)
    }

    fn join(self, operator: Operator, other: Self) -> Self {
        match (self, other) {
            (Self::Empty, only) | (only, Self::Empty) => only,
            (left, right) => Self::Binary(operator, Box::new([left, right])),
        }
    }

    pub fn terms(&self) -> Vec<&Term> {
        let (mut terms, mut pending) = (Vec::new(), vec![self]);
        while let Some(query) = pending.pop() {
            match query {
                Self::Empty => {}
                Self::Term(term) => terms.push(term),
                Self::Not(operand) => pending.push(operand),
                Self::Binary(_, operands) => pending.extend(operands.iter()),
            }
        }
        terms
    }

    /// Returns lists of terms such that a matching document has a term of each list.
    pub fn required_terms(&self) -> Vec<Vec<kalam_search::Term>> {
        match self {
            Self::Empty | Self::Not(_) => Vec::new(),
            Self::Term(term) => {
                let mut forms = vec![term.in_index()];
                for phrase in older_phrases(term) {
                    forms.extend(phrase.terms().pop().map(Term::in_index));
                }
                vec![forms]
            }
            Self::Binary(operator, operands) => {
                let [mut left, mut right] = operands.each_ref().map(Self::required_terms);
                match operator {
                    Operator::Or => {
                        Vec::from_iter(left.pop().zip(right.pop()).map(|(mut left, right)| {
                            left.extend(right);
                            left
                        }))
                    }
                    Operator::And | Operator::Phrase(_) => left.into_iter().chain(right).collect(),
                }
            }
        }
    }

    pub fn matches(&self, passage: &Passage<'_>) -> Result<bool, Error> {
        (passage.spend)(POSITION_COST)?;
        Ok(match self {
            Self::Term(term) => !passage.occurrences(term, 1)?.is_empty(),
            Self::Not(operand) => !operand.matches(passage)?,
            Self::Binary(Operator::And, operands) => {
                operands[0].matches(passage)? && operands[1].matches(passage)?
            }
            Self::Binary(Operator::Or, operands) => {
                operands[0].matches(passage)? || operands[1].matches(passage)?
            }
            _ => self.ends(passage)?.is_some(),
        })
    }

    fn ends(&self, passage: &Passage<'_>) -> Result<Ends, Error> {
        (passage.spend)(POSITION_COST)?;
        match self {
            Self::Empty => Ok(Ends::of(Vec::new())),
            Self::Term(term) => passage.occurrences(term, usize::MAX).map(Ends::of),
            Self::Not(operand) => operand.ends(passage).map(Ends::negated),
            Self::Binary(operator, operands) => {
                let (left, right) = (operands[0].ends(passage)?, operands[1].ends(passage)?);
                (passage.spend)((left.positions.len() + right.positions.len()) * POSITION_COST)?;
                Ok(Self::combine(*operator, left, right))
            }
        }
    }

    fn combine(operator: Operator, left: Ends, right: Ends) -> Ends {
        let widest = left.width.max(right.width);
        let ends = match operator {
            Operator::Phrase(distance) => {
                let width = left.width + distance + right.width;
                left.widened(width).intersect(Ends { width, ..right })
            }
            Operator::And => left.widened(widest).intersect(right.widened(widest)),
            Operator::Or => left
                .widened(widest)
                .negated()
                .intersect(right.widened(widest).negated())
                .negated(),
        };
        if ends.is_some() {
            ends
        } else {
            Ends::of(Vec::new())
        }
    }

    /// Writes the query in parentheses if its operator binds less tightly than `precedence`.
    fn write(&self, f: &mut fmt::Formatter<'_>, precedence: u8) -> fmt::Result {
        match self {
            Self::Empty => Ok(()),
            Self::Term(term) => {
                let weights = (0..WEIGHTS.len())
                    .rev()
                    .filter(|weight| term.weights & 1 << weight != 0)
                    .map(|weight| WEIGHTS[weight]);
                let flags =
                    String::from_iter(term.is_prefix.then_some('*').into_iter().chain(weights));
                write!(
                    f,
                    "{}{}{flags}",
                    quoted(&term.lexeme),
                    if flags.is_empty() { "" } else { ":" }
                )
            }
            Self::Not(operand) => f.write_str("!").and_then(|()| operand.write(f, u8::MAX)),
            Self::Binary(operator, _) if operator.precedence() < precedence => {
                write!(f, "( {self} )")
            }
            Self::Binary(operator, operands) => {
                operands[0].write(f, operator.precedence())?;
                match operator {
                    Operator::Or => f.write_str(" | "),
                    Operator::And => f.write_str(" & "),
                    Operator::Phrase(1) => f.write_str(" <-> "),
                    Operator::Phrase(distance) => write!(f, " <{distance}> "),
                }?;
                operands[1].write(
                    f,
                    operator.precedence() + u8::from(matches!(operator, Operator::Phrase(_))),
                )
            }
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, 0)
    }
}

impl Ends {
    fn of(found: Vec<Occurrence>) -> Self {
        Self {
            positions: found.into_iter().map(|own| i32::from(own.0)).collect(),
            is_negated: false,
            width: 0,
        }
    }

    fn is_some(&self) -> bool {
        self.is_negated || !self.positions.is_empty()
    }

    fn negated(self) -> Self {
        Self {
            is_negated: !self.is_negated,
            ..self
        }
    }

    /// Moves the ends, so that the part keeps its start.
    fn widened(self, width: i32) -> Self {
        Self {
            positions: self
                .positions
                .iter()
                .map(|end| end + width - self.width)
                .collect(),
            width,
            ..self
        }
    }

    fn intersect(self, other: Self) -> Self {
        let positions = match (self.is_negated, other.is_negated) {
            (false, false) => &self.positions & &other.positions,
            (false, true) => &self.positions - &other.positions,
            (true, false) => &other.positions - &self.positions,
            (true, true) => &self.positions | &other.positions,
        };
        Self {
            positions,
            is_negated: self.is_negated && other.is_negated,
            width: self.width,
        }
    }
}
