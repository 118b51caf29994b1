//! Tokenizes a statement and enforces complexity limits on its tokens.
//!
//! Input that would make the parser recurse or backtrack without bound is rejected here, before a deep tree exists.

mod conflict_target;
mod json_syntax;
mod routine_syntax;
pub(crate) mod standard_syntax;

use kalam_functions::PARAMETERS_MAX;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use crate::error::Error;
use crate::parser_dialect::{KalamDialect, null_test};

/// The maximum depth of an operand below chained operators, including parentheses and CASE. Long AND and OR chains are
/// exempt, because they become balanced trees.
pub const EXPRESSION_DEPTH_MAX: usize = 256;

/// The maximum number of UNION, EXCEPT and INTERSECT operators in a statement. Each adds a level to the tree.
pub const SET_OPERATIONS_MAX: usize = 256;

/// The limit on backtracking. `FROM ((SELECT` can start a subquery or a parenthesized join, and the parser tries both,
/// so each level multiplies the work. This bounds the product.
const ALTERNATIVES_MAX: u64 = 4_096;

/// The tokens of a statement, without whitespace and comments. All string syntaxes are normalized to one token type.
pub(crate) struct Tokens {
    pub list: Vec<TokenWithSpan>,
    /// The highest `$n`, or 0 if there are no parameters.
    pub parameters: usize,
}

impl Tokens {
    pub fn read(dialect: &KalamDialect, text: &str) -> Result<Self, Error> {
        let mut list = dialect.tokenize(text).map_err(|error| Error::Syntax {
            message: lower_first(error.message.trim_end_matches('.')),
            line: error.location.line,
            column: error.location.column,
        })?;
        list.dedup_by(join_vector_operator);
        list.dedup_by(json_syntax::join_operator);
        list.retain(|token| !matches!(token.token, Token::Whitespace(_)));
        json_syntax::mark_operators(&mut list);
        let mut parameters = 0;
        for token in &mut list {
            parameters = parameters.max(normalize(token)?);
        }
        routine_syntax::rewrite(&mut list);
        standard_syntax::rewrite(&mut list)?;
        conflict_target::rewrite(&mut list);
        dialect.set_has_insert_alias(standard_syntax::has_insert_alias(&list));
        check_complexity(&list)?;
        Ok(Self { list, parameters })
    }
}

/// Joins pgvector's `<->` and `<#>`, which the tokenizer splits after the `<`. Returns whether `next` became part of
/// `previous`.
fn join_vector_operator(next: &mut TokenWithSpan, previous: &mut TokenWithSpan) -> bool {
    let joins =
        previous.token == Token::Lt && matches!(next.token, Token::Arrow | Token::HashArrow);
    if joins {
        previous.token = Token::CustomBinaryOperator(format!("<{}", next.token));
        previous.span.end = next.span.end;
    }
    joins
}

/// Lower-cases the first letter, unless the text starts with an upper-case keyword.
pub(crate) fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    match chars.next() {
        Some(first) if !chars.as_str().starts_with(char::is_uppercase) => {
            first.to_lowercase().chain(chars).collect()
        }
        _ => text.to_owned(),
    }
}

/// Normalizes a string token and rejects ambiguous literals. Returns the number of a parameter, or 0 for other tokens.
fn normalize(token: &mut TokenWithSpan) -> Result<usize, Error> {
    match &mut token.token {
        Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => {
            token.token = Token::SingleQuotedString(std::mem::take(text))
        }
        Token::DollarQuotedString(text) => {
            token.token = Token::SingleQuotedString(std::mem::take(&mut text.value));
        }
        Token::HexStringLiteral(digits) => {
            // Both X'ff' and 0xff produce this token. The former is three characters longer than its digits.
            let width = token
                .span
                .end
                .column
                .saturating_sub(token.span.start.column);
            if width != digits.chars().count() as u64 + 3 {
                return Err(Error::unsupported_with_hint(
                    "a hexadecimal number",
                    "use X'…' for bytes and decimal digits for numbers",
                ));
            }
        }
        Token::SingleQuotedByteStringLiteral(_) | Token::DoubleQuotedByteStringLiteral(_) => {
            return Err(Error::unsupported_with_hint(
                "a bit string",
                "use X'…' for bytes; if `b` is a name, put a space after it",
            ));
        }
        // Such a name would not survive being formatted and parsed again.
        Token::Word(Word {
            value,
            quote_style: Some(_),
            ..
        }) if value.contains('"') => {
            return Err(Error::unsupported("a quotation mark inside a quoted name"));
        }
        Token::Placeholder(name) => {
            let number = name
                .strip_prefix('$')
                .and_then(|digits| digits.parse::<usize>().ok());
            return match number.filter(|number| (1..=PARAMETERS_MAX).contains(number)) {
                Some(number) => Ok(number),
                None => Err(Error::invalid_with_hint(
                    format!("invalid parameter `{name}`"),
                    "parameters are $1, $2, … $65535",
                )),
            };
        }
        _ => {}
    }
    Ok(0)
}

/// Depth counters for one pair of brackets or one CASE. An element is a list item or a part of the CASE.
#[derive(Default)]
struct Level {
    is_case: bool,
    /// The number of operators since the last AND, OR or start of an element.
    operators: usize,
    /// The longest such chain in the current element.
    chain_max: usize,
    conjunctions: usize,
    /// The number of BETWEEN operators whose AND has not been seen yet.
    betweens: usize,
    /// The depth of the deepest nested bracket in the current element.
    child_max: usize,
    /// The depth of the deepest completed element.
    element_max: usize,
    /// The backtracking product outside this bracket. See [`ALTERNATIVES_MAX`].
    alternatives: u64,
}

impl Level {
    fn end_chain(&mut self) {
        self.chain_max = self.chain_max.max(self.operators);
        self.operators = 0;
    }

    fn end_element(&mut self) {
        self.end_chain();
        // A short AND or OR chain is left-deep, and a longer one is balanced.
        let conjunctions = self
            .conjunctions
            .min(crate::parser_dialect::LEFT_DEEP_MAX + 16);
        self.element_max = self
            .element_max
            .max(self.chain_max + conjunctions + self.child_max);
        *self = Self {
            is_case: self.is_case,
            element_max: self.element_max,
            alternatives: self.alternatives,
            ..Self::default()
        };
    }
}

/// A single pass over the tokens that estimates the depth of the tree and the amount of backtracking.
struct ComplexityCheck<'a> {
    tokens: &'a [TokenWithSpan],
    levels: Vec<Level>,
    set_operations: usize,
    array_types: usize,
    alternatives: u64,
}

fn check_complexity(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let levels = vec![Level::default()];
    let mut check = ComplexityCheck {
        tokens,
        levels,
        set_operations: 0,
        array_types: 0,
        alternatives: 1,
    };
    for index in 0..tokens.len() {
        check.visit(index)?;
    }
    while check.levels.len() > 1 {
        check.close()?;
    }
    let mut whole = check.levels.pop().unwrap_or_default();
    whole.end_element();
    check_depth(whole.element_max)?;
    Error::check_count(check.set_operations, SET_OPERATIONS_MAX, "set operations")
}

fn check_depth(depth: usize) -> Result<(), Error> {
    if depth > EXPRESSION_DEPTH_MAX {
        Err(Error::TooDeep {
            max: EXPRESSION_DEPTH_MAX,
        })
    } else {
        Ok(())
    }
}

impl ComplexityCheck<'_> {
    fn token(&self, index: usize) -> Option<&Token> {
        self.tokens.get(index).map(|token| &token.token)
    }

    /// Returns whether a period is `distance` tokens before `index`.
    fn has_period(&self, index: usize, distance: usize) -> bool {
        index >= distance && self.token(index - distance) == Some(&Token::Period)
    }

    fn top(&mut self) -> &mut Level {
        self.levels
            .last_mut()
            .expect("the outermost level is never closed")
    }

    fn visit(&mut self, index: usize) -> Result<(), Error> {
        match &self.tokens[index].token {
            Token::LParen => self.open_parenthesis(index)?,
            Token::LBracket | Token::LBrace => {
                self.top().operators += 1;
                self.open(false);
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                while self.top().is_case {
                    self.close()?;
                }
                if self.levels.len() > 1 {
                    self.close()?;
                }
            }
            Token::Comma => self.top().end_element(),
            // A name has at most three parts. Any further part selects a field, which is an operator.
            Token::Period if self.has_period(index, 2) && self.has_period(index, 4) => {
                self.top().operators += 1
            }
            Token::Period if index > 0 && self.token(index - 1) == Some(&Token::RParen) => {
                self.top().operators += 1
            }
            // A keyword after a period is a name, so `t.or` does not end a chain.
            Token::Word(_) if self.has_period(index, 1) => {}
            token if null_test(token).is_some() => self.top().operators += 1,
            Token::Word(word) => self.visit_word(index, word.keyword)?,
            token if is_operator(token) => self.top().operators += 1,
            _ => {}
        }
        Ok(())
    }

    fn visit_word(&mut self, index: usize, keyword: Keyword) -> Result<(), Error> {
        let after_operand = index == 0 || !self.token(index - 1).is_some_and(is_operator);
        match keyword {
            Keyword::AND if self.top().betweens > 0 => self.top().betweens -= 1,
            Keyword::AND | Keyword::OR => {
                self.top().end_chain();
                self.top().conjunctions += 1;
            }
            Keyword::BETWEEN => {
                self.top().operators += 1;
                self.top().betweens += 1;
            }
            // A column named `case` or `end` is next to an operator, which distinguishes it from the keyword.
            Keyword::CASE if !self.token(index + 1).is_none_or(is_operator) => self.open(true),
            Keyword::END if self.top().is_case && after_operand => self.close()?,
            Keyword::WHEN | Keyword::THEN | Keyword::ELSE
                if self.top().is_case && after_operand =>
            {
                self.top().end_element();
            }
            Keyword::SELECT if after_operand => self.top().end_element(),
            Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT | Keyword::MINUS => {
                self.set_operations += 1
            }
            Keyword::TABLE
                if self.levels.len() == 1
                    && index > 0
                    && standard_syntax::keyword(self.tokens, index - 1) == Keyword::RETURNS => {}
            Keyword::TABLE | Keyword::JSON_TABLE | Keyword::XMLTABLE | Keyword::OPENJSON
                if self.token(index + 1) == Some(&Token::LParen) =>
            {
                return Err(Error::unsupported(format!("{keyword:?} (…)")));
            }
            Keyword::ARRAY if self.token(index + 1) == Some(&Token::Lt) => {
                const ARRAY_TYPES_MAX: usize = 16;
                self.array_types += 1;
                Error::check_count(self.array_types, ARRAY_TYPES_MAX, "array types")?;
            }
            // A prefix NOT is covered by the nesting limit. An infix NOT is followed by an operator that is counted.
            Keyword::NOT => {}
            _ if is_operator_word(keyword) => self.top().operators += 1,
            _ => {}
        }
        Ok(())
    }

    fn open_parenthesis(&mut self, index: usize) -> Result<(), Error> {
        let begins_run = index == 0 || self.token(index - 1) != Some(&Token::LParen);
        self.open(false);
        if begins_run {
            let run = self.tokens[index..]
                .iter()
                .take_while(|token| token.token == Token::LParen)
                .count();
            let is_query = matches!(
                standard_syntax::keyword(self.tokens, index + run),
                Keyword::SELECT | Keyword::WITH | Keyword::VALUES | Keyword::TABLE | Keyword::FROM
            );
            if run > 1 && is_query {
                self.alternatives = self.alternatives.saturating_mul(run as u64);
                if self.alternatives > ALTERNATIVES_MAX {
                    return Err(Error::TooDeep {
                        max: EXPRESSION_DEPTH_MAX,
                    });
                }
            }
        }
        Ok(())
    }

    fn open(&mut self, is_case: bool) {
        self.levels.push(Level {
            is_case,
            alternatives: self.alternatives,
            ..Level::default()
        });
    }

    fn close(&mut self) -> Result<(), Error> {
        let Some(mut level) = self.levels.pop() else {
            return Ok(());
        };
        level.end_element();
        check_depth(level.element_max)?;
        self.alternatives = level.alternatives;
        let parent = self.top();
        parent.child_max = parent.child_max.max(level.element_max + 1);
        Ok(())
    }
}

fn is_operator(token: &Token) -> bool {
    match token {
        Token::Word(word) => {
            matches!(word.keyword, Keyword::AND | Keyword::OR | Keyword::BETWEEN)
                || is_operator_word(word.keyword)
        }
        Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::HexStringLiteral(_)
        | Token::NationalStringLiteral(_)
        | Token::Placeholder(_)
        | Token::LParen
        | Token::RParen
        | Token::LBracket
        | Token::RBracket
        | Token::LBrace
        | Token::RBrace
        | Token::Comma
        | Token::Period
        | Token::SemiColon
        | Token::EOF => false,
        _ => true,
    }
}

fn is_operator_word(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::XOR
            | Keyword::NOT
            | Keyword::IS
            | Keyword::IN
            | Keyword::LIKE
            | Keyword::ILIKE
            | Keyword::SIMILAR
            | Keyword::RLIKE
            | Keyword::REGEXP
            | Keyword::OVERLAPS
            | Keyword::OPERATOR
            | Keyword::DIV
            | Keyword::AT
            | Keyword::COLLATE
            | Keyword::MEMBER
            | Keyword::MATCH
    )
}
