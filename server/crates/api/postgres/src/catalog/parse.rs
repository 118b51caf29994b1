//! Parses a query in PostgreSQL's dialect, with bounds on the parser's time and on the depth of the tree.

use std::any::TypeId;
use std::cell::Cell;

use kalam_model::object_name::IDENTIFIER_BYTES_MAX;
use sqlparser::ast::{Expr, Query};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};

use crate::catalog::{Result, check_limit, reject_if, syntax_error};

/// Enough for SQLAlchemy, which sends one parameter for each of up to 10,000 tables.
const SQL_BYTES_MAX: usize = 256 * 1024;
const NESTING_MAX: usize = 48;
const PARENTHESES_MAX: usize = 24;
/// Each operator can add a level to the tree, which is dropped recursively.
const OPERATORS_MAX: usize = 2_000;
const CHAIN_LINKS_MAX: usize = 256;
/// sqlparser backtracks, which can take time exponential in the nesting depth.
const RETRIES_MAX: usize = 64;

type Parsed<T> = std::result::Result<T, ParserError>;

pub(crate) fn query(sql: &str) -> Result<Box<Query>> {
    check_limit(sql.len(), SQL_BYTES_MAX, "bytes of SQL")?;
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, sql).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| syntax_error(error.to_string()))?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    tokens.pop_if(|token| token.token == Token::SemiColon);
    for token in &mut tokens {
        // PostgreSQL truncates long names too.
        if let Token::Word(word) = &mut token.token {
            word.value
                .truncate(word.value.floor_char_boundary(IDENTIFIER_BYTES_MAX));
        }
    }
    check_tokens(&tokens)?;
    let dialect = BoundedDialect::default();
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(NESTING_MAX)
        .with_tokens_with_locations(tokens);
    let query = parser
        .parse_query()
        .and_then(|query| parser.expect_token(&Token::EOF).map(|_| query));
    check_limit(dialect.operators.get(), OPERATORS_MAX, "operators")?;
    check_limit(dialect.retries.get(), RETRIES_MAX, "ambiguous constructs")?;
    if matches!(query, Err(ParserError::RecursionLimitExceeded)) {
        check_limit(usize::MAX, NESTING_MAX, "levels of nesting")?;
    }
    query.map_err(|error| syntax_error(error.to_string()))
}

/// Bounds the constructs for which sqlparser neither counts its recursion nor calls the dialect.
fn check_tokens(tokens: &[TokenWithSpan]) -> Result<()> {
    use Keyword::{ARRAY, EXCEPT, INTERSECT, INTERVAL, MINUS, PIVOT, SELECT, UNION, UNPIVOT, WITH};
    const INTERVALS_MAX: usize = 8;
    let (mut depth, mut links, mut intervals) = (0_usize, 0, 0);
    let (mut opened, mut alternatives, mut previous) = (0, 1, Keyword::NoKeyword);
    for TokenWithSpan { token, .. } in tokens {
        let keyword = match token {
            Token::Word(word) => word.keyword,
            _ => Keyword::NoKeyword,
        };
        match (token, keyword) {
            (Token::LParen, _) => depth += 1,
            (Token::RParen, _) => depth = depth.saturating_sub(1),
            (Token::Lt, _) => reject_if(previous == ARRAY, "ARRAY<…>")?,
            (Token::LBracket, _) | (_, UNION | EXCEPT | INTERSECT | MINUS | PIVOT | UNPIVOT) => {
                links += 1
            }
            (_, INTERVAL) => intervals += 1,
            // Each parenthesis of `FROM ((SELECT` can start a subquery or a join, and the parser tries both.
            (_, SELECT | WITH) => alternatives *= opened.max(1),
            _ => {}
        }
        opened = if *token == Token::LParen {
            opened + 1
        } else {
            0
        };
        previous = keyword;
        check_limit(depth, PARENTHESES_MAX, "nested parentheses")?;
        check_limit(alternatives, RETRIES_MAX, "ambiguous constructs")?;
    }
    check_limit(intervals, INTERVALS_MAX, "intervals")?;
    check_limit(links, CHAIN_LINKS_MAX, "set operations and brackets")
}

/// PostgreSQL's dialect, with the counters of a single parse.
#[derive(Debug, Default)]
struct BoundedDialect {
    /// The token index of the latest operand.
    position: Cell<usize>,
    retries: Cell<usize>,
    operators: Cell<usize>,
}

macro_rules! as_in_postgres {
    ($($method:ident($($name:ident: $type:ty),*) -> $result:ty;)+) => {
        $(fn $method(&self, $($name: $type),*) -> $result { PostgreSqlDialect {}.$method($($name),*) })+
    };
}

impl Dialect for BoundedDialect {
    as_in_postgres! {
        dialect() -> TypeId;
        is_identifier_start(character: char) -> bool;
        is_identifier_part(character: char) -> bool;
        get_next_precedence(parser: &Parser<'_>) -> Option<Parsed<u8>>;
        prec_value(precedence: Precedence) -> u8;
        supports_filter_during_aggregation() -> bool;
        supports_array_typedef_with_brackets() -> bool;
        supports_empty_projections() -> bool;
        supports_notnull_operator() -> bool;
        supports_bitwise_shift_operators() -> bool;
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Parsed<Expr>> {
        if self.position.replace(parser.index()) >= parser.index() {
            self.retries.update(|count| count + 1);
        }
        (self.retries.get() > RETRIES_MAX).then_some(Err(ParserError::RecursionLimitExceeded))
    }

    fn parse_infix(&self, _: &mut Parser<'_>, left: &Expr, _: u8) -> Option<Parsed<Expr>> {
        // An operator after a literal starts a chain, so the casts in a long list of parameters need not count.
        if !matches!(left, Expr::Value(_)) {
            self.operators.update(|count| count + 1);
        }
        (self.operators.get() > OPERATORS_MAX).then_some(Err(ParserError::RecursionLimitExceeded))
    }
}
