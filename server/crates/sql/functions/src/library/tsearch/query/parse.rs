//! Builds a `tsquery` from each of PostgreSQL's input syntaxes.

use super::{Operator, Query, Term};
use crate::error::Error;
use crate::library::tsearch::vector::WEIGHTS;
use kalam_search::lexemes::read_quoted;
use kalam_search::lexemes::{Configuration, POSITION_MAX};

/// The limits bound the depth of the tree.
const TERMS_MAX: usize = 1_000;
const NESTING_MAX: usize = 64;
const OPERATOR_CHARS: [char; 6] = ['!', '&', '|', '(', ')', '<'];

struct Parser<'a> {
    rest: &'a str,
    /// `None` if the operands are lexemes already.
    configuration: Option<Configuration>,
    terms: usize,
}

impl Query {
    /// Parses the output format.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Parser::new(None, text).whole()
    }

    pub fn with_operators(configuration: Configuration, text: &str) -> Result<Self, Error> {
        Parser::new(Some(configuration), text).whole()
    }

    pub fn all_words(configuration: Configuration, text: &str) -> Result<Self, Error> {
        Parser::new(Some(configuration), "").words(text, &Term::default(), |_| Operator::And)
    }

    pub fn phrase(configuration: Configuration, text: &str) -> Result<Self, Error> {
        Parser::new(Some(configuration), "").words(text, &Term::default(), Operator::Phrase)
    }

    /// Returns the phrase of the words in a term, each with the term's flags.
    pub fn of_term(configuration: Configuration, term: &Term) -> Result<Self, Error> {
        Parser::new(Some(configuration), "").words(&term.lexeme, term, Operator::Phrase)
    }

    /// Parses words, quoted phrases, `or` and `-`. No input is a syntax error.
    pub fn web_search(configuration: Configuration, text: &str) -> Result<Self, Error> {
        let mut parser = Parser::new(Some(configuration), text);
        let (mut any, mut all, mut negations, mut has_operand) =
            (Self::Empty, Self::Empty, 0, false);
        let is_blank = |c: char| c.is_whitespace() || OPERATOR_CHARS.contains(&c);
        loop {
            let rest = parser.rest.trim_start_matches(is_blank);
            let after_or = rest
                .split_at_checked(2)
                .filter(|(word, _)| word.eq_ignore_ascii_case("or"))
                .map(|(_, after)| after);
            let after_or = after_or.filter(|after| {
                !after.starts_with(|c: char| c.is_alphanumeric() || c == '-' || c == '_')
                    && !after.trim().is_empty()
            });
            let operand;
            (operand, parser.rest) = match rest.chars().next() {
                None => return Ok(any.or(all)),
                Some('-') => {
                    (negations, has_operand, parser.rest) =
                        (check_nesting(negations + 1)?, false, &rest[1..]);
                    continue;
                }
                Some(_) if has_operand && let Some(after) = after_or => {
                    (any, all, has_operand, parser.rest) = (any.or(all), Self::Empty, false, after);
                    continue;
                }
                Some('"') => rest[1..].split_once('"').unwrap_or((&rest[1..], "")),
                Some(':') => ("", &rest[1..]),
                Some(_) => rest.split_at(
                    rest.find(|c| is_blank(c) || c == '"' || c == ':')
                        .unwrap_or(rest.len()),
                ),
            };
            let words = parser.words(operand, &Term::default(), Operator::Phrase)?;
            (all, negations, has_operand) = (
                all.and((0..negations).fold(words, |query, _| query.negated())),
                0,
                true,
            );
        }
    }

    fn negated(self) -> Self {
        match self {
            Self::Empty => self,
            other => Self::Not(Box::new(other)),
        }
    }

    /// Removes the stop words. Also returns the distances that they add to an enclosing phrase, on the left and on the right.
    fn without_stop_words(self) -> (Self, [i32; 2]) {
        let (operator, operands) = match self {
            Self::Binary(operator, operands) => (operator, operands),
            Self::Not(operand) => {
                let (operand, gaps) = operand.without_stop_words();
                return (operand.negated(), gaps);
            }
            other => return (other, [0, 0]),
        };
        let [(left, outer_left), (right, outer_right)] = (*operands).map(Self::without_stop_words);
        let is_empty = [&left, &right].map(|operand| matches!(operand, Self::Empty));
        let (operator, gaps) = match (operator, is_empty) {
            (Operator::Phrase(distance), _) => {
                let whole = i32::from(POSITION_MAX).min(outer_left[1] + distance + outer_right[0]);
                (
                    Operator::Phrase(whole),
                    [
                        if is_empty[0] { whole } else { outer_left[0] },
                        if is_empty[1] { whole } else { outer_right[1] },
                    ],
                )
            }
            (_, [true, true]) if outer_left != outer_right => (operator, [0, 0]),
            (_, [true, _]) => (operator, outer_right),
            (_, [false, true]) => (operator, outer_left),
            (_, [false, false]) => (operator, [0, 0]),
        };
        (left.join(operator, right), gaps)
    }
}

impl<'a> Parser<'a> {
    const fn new(configuration: Option<Configuration>, rest: &'a str) -> Self {
        Self {
            rest,
            configuration,
            terms: 0,
        }
    }

    fn whole(mut self) -> Result<Query, Error> {
        let query = if self.rest.trim().is_empty() {
            Query::Empty
        } else {
            self.expression(0, 0)?
        };
        self.rest
            .trim()
            .is_empty()
            .then(|| query.without_stop_words().0)
            .ok_or_else(syntax_error)
    }

    /// Parses the operands that operators above `precedence` join.
    fn expression(&mut self, precedence: u8, depth: usize) -> Result<Query, Error> {
        let mut left = self.operand(check_nesting(depth)?)?;
        while let Some((operator, rest)) =
            next_operator(self.rest).filter(|(operator, _)| operator.precedence() > precedence)
        {
            self.rest = rest;
            left = Query::Binary(
                operator,
                Box::new([left, self.expression(operator.precedence(), depth)?]),
            );
        }
        Ok(left)
    }

    fn operand(&mut self, depth: usize) -> Result<Query, Error> {
        if self.eat('!') {
            return Ok(Query::Not(Box::new(
                self.operand(check_nesting(depth + 1)?)?,
            )));
        }
        if self.eat('(') {
            let inner = self.expression(0, depth + 1)?;
            return self.eat(')').then_some(inner).ok_or_else(syntax_error);
        }
        let end = self
            .rest
            .find(|c: char| c.is_whitespace() || c == ':' || OPERATOR_CHARS.contains(&c))
            .unwrap_or(self.rest.len());
        let read = if self.rest.starts_with('\'') {
            read_quoted(self.rest)
        } else {
            Some((self.rest[..end].to_owned(), &self.rest[end..]))
        };
        let (text, mut rest) = read
            .filter(|(text, _)| !text.is_empty())
            .ok_or_else(syntax_error)?;
        let mut flags = Term::default();
        if let Some(after) = rest.strip_prefix(':') {
            rest = after.trim_start_matches(|c: char| {
                c == '*' || WEIGHTS.contains(&c.to_ascii_uppercase())
            });
            let written = after[..after.len() - rest.len()].to_ascii_uppercase();
            flags.is_prefix = written.contains('*');
            flags.weights = WEIGHTS.iter().rev().fold(0, |bits, letter| {
                bits << 1 | u8::from(written.contains(*letter))
            });
        }
        self.rest = rest;
        self.words(&text, &flags, Operator::Phrase)
    }

    /// Joins the lexemes of a text. `operator` gets the distance between two of them.
    fn words(
        &mut self,
        text: &str,
        flags: &Term,
        operator: fn(i32) -> Operator,
    ) -> Result<Query, Error> {
        let lexemes = self.configuration.map_or_else(
            || vec![(text.to_owned(), 1)],
            |configuration| configuration.lexemes(text),
        );
        self.terms += lexemes.len().max(1);
        if self.terms > TERMS_MAX {
            return Err(Error::argument(format!(
                "a tsquery has at most {TERMS_MAX} words"
            )));
        }
        let (mut query, mut previous) = (Query::Empty, 0);
        for (lexeme, position) in lexemes {
            query = query.join(
                operator(i32::from(position - previous)),
                Query::Term(Term {
                    lexeme,
                    ..flags.clone()
                }),
            );
            previous = position;
        }
        Ok(query)
    }

    fn eat(&mut self, symbol: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest
            .strip_prefix(symbol)
            .map(|rest| self.rest = rest)
            .is_some()
    }
}

fn next_operator(text: &str) -> Option<(Operator, &str)> {
    Some(match text.trim_start().split_at_checked(1)? {
        ("|", rest) => (Operator::Or, rest),
        ("&", rest) => (Operator::And, rest),
        ("<", rest) => match rest.split_once('>')? {
            ("-", rest) => (Operator::Phrase(1), rest),
            (digits, rest) => (
                Operator::Phrase(
                    digits
                        .parse::<u16>()
                        .ok()
                        .filter(|distance| *distance <= POSITION_MAX + 1)?
                        .into(),
                ),
                rest,
            ),
        },
        _ => return None,
    })
}

fn check_nesting(depth: usize) -> Result<usize, Error> {
    (depth <= NESTING_MAX).then_some(depth).ok_or_else(|| {
        Error::argument(format!(
            "a tsquery has at most {NESTING_MAX} levels of nesting"
        ))
    })
}

fn syntax_error() -> Error {
    Error::argument(
        "syntax error in tsquery: join words with &, | or <->, or use websearch_to_tsquery()",
    )
}
