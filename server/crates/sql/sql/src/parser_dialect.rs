//! KalamDB's sqlparser dialect. It is close to PostgreSQL's, with fewer reserved words.

mod between_symmetric;
mod precedence;

pub(crate) use precedence::Precedence;

use std::any::TypeId;
use std::cell::Cell;

use sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, Ident, ObjectName, UnaryOperator,
};
use sqlparser::dialect::{Dialect, PostgreSqlDialect};
use sqlparser::keywords::{Keyword, RESERVED_FOR_IDENTIFIER};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, TokenizerError};

/// The maximum nesting depth of parentheses, subqueries, function calls and prefix operators.
pub const NESTING_MAX: usize = 96;

/// The longest AND or OR chain that stays a left-deep tree. Longer chains become equivalent balanced trees, because
/// even dropping a tree of 10,000 levels would overflow a small stack.
pub(crate) const LEFT_DEEP_MAX: usize = 8;

/// The dialect, with the state of a single parse.
///
/// sqlparser backtracks, which on malformed input can take time exponential in the nesting depth. A step budget bounds
/// that time.
#[derive(Debug)]
pub(crate) struct KalamDialect {
    precedence: Precedence,
    steps_left: Cell<usize>,
    /// Whether `OPTIONS (` after a table name starts a clause instead of being a table alias.
    options_follow: Cell<bool>,
    /// Whether the statement has `INSERT INTO t AS`. Otherwise sqlparser must not take the word after `t` for an alias.
    has_insert_alias: Cell<bool>,
    /// Whether the latest operand is the value after ESCAPE, which no operator may extend.
    is_after_escape: Cell<bool>,
    is_tokenizing: Cell<bool>,
}

impl Default for KalamDialect {
    fn default() -> Self {
        Self::new(Precedence::Current)
    }
}

impl KalamDialect {
    pub fn new(precedence: Precedence) -> Self {
        Self {
            precedence,
            steps_left: Cell::default(),
            options_follow: Cell::default(),
            has_insert_alias: Cell::default(),
            is_after_escape: Cell::default(),
            is_tokenizing: Cell::default(),
        }
    }

    /// Splits `text` into tokens, including whitespace and comments.
    pub fn tokenize(&self, text: &str) -> Result<Vec<TokenWithSpan>, TokenizerError> {
        self.is_tokenizing.set(true);
        let tokens = Tokenizer::new(self, text).tokenize_with_location();
        self.is_tokenizing.set(false);
        tokens
    }

    /// Resets the step budget for a statement of `tokens` tokens. A normal statement visits each token once or twice.
    pub fn reset_budget(&self, tokens: usize) {
        self.steps_left.set(20_000 + 4 * tokens);
    }

    /// Allows the next query to be followed by an OPTIONS clause.
    pub fn options_follow(&self) {
        self.options_follow.set(true);
    }

    pub fn set_has_insert_alias(&self, has_alias: bool) {
        self.has_insert_alias.set(has_alias);
    }

    fn step(&self) -> Result<(), ParserError> {
        match self.steps_left.get().checked_sub(1) {
            Some(left) => {
                self.steps_left.set(left);
                Ok(())
            }
            // This is the only error after which sqlparser does not backtrack.
            None => Err(ParserError::RecursionLimitExceeded),
        }
    }
}

impl Dialect for KalamDialect {
    // sqlparser ends a `--` comment at a carriage return only for its own PostgreSQL dialect.
    fn dialect(&self) -> TypeId {
        if self.is_tokenizing.get() {
            TypeId::of::<PostgreSqlDialect>()
        } else {
            TypeId::of::<Self>()
        }
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        ch == '"'
    }

    // Non-ASCII letters are accepted here so that the later error can quote the whole identifier.
    fn is_identifier_start(&self, ch: char) -> bool {
        ch.is_alphabetic() || ch == '_'
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        ch.is_alphabetic() || ch == '_' || ch.is_ascii_digit()
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }

    fn supports_insert_table_alias(&self) -> bool {
        self.has_insert_alias.get()
    }

    fn supports_comma_separated_trim(&self) -> bool {
        true
    }

    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn supports_array_typedef_with_brackets(&self) -> bool {
        true
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_window_function_null_treatment_arg(&self) -> bool {
        true
    }

    fn supports_window_clause_named_window_reference(&self) -> bool {
        true
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_order_by_all(&self) -> bool {
        true
    }

    fn supports_left_associative_joins_without_parens(&self) -> bool {
        true
    }

    fn supports_select_wildcard_exclude(&self) -> bool {
        true
    }

    fn supports_select_wildcard_replace(&self) -> bool {
        true
    }

    fn supports_bitwise_shift_operators(&self) -> bool {
        true
    }

    fn allow_extract_custom(&self) -> bool {
        true
    }

    fn allow_extract_single_quotes(&self) -> bool {
        true
    }

    // Otherwise the unit in `'3'::INTERVAL DAY` would be a column alias.
    fn supports_interval_options(&self) -> bool {
        true
    }

    // Parsed only so that the error can name the clause.
    fn supports_update_order_by(&self) -> bool {
        true
    }

    fn is_table_factor_alias(&self, explicit: bool, kw: &Keyword, parser: &mut Parser<'_>) -> bool {
        let is_clause = self.options_follow.get()
            && *kw == Keyword::OPTIONS
            && parser.peek_token_ref().token == Token::LParen;
        explicit || (!is_clause && self.is_table_alias(kw, parser))
    }

    // Otherwise the `ON` in `INSERT … SELECT 1 ON CONFLICT` would be an alias.
    fn is_select_item_alias(&self, explicit: bool, kw: &Keyword, parser: &mut Parser<'_>) -> bool {
        let is_clause =
            *kw == Keyword::ON && is_keyword(&parser.peek_token_ref().token, Keyword::CONFLICT);
        explicit || (!is_clause && self.is_column_alias(kw, parser))
    }

    /// Stops sqlparser from retrying these keywords as function names after their own syntax failed to parse.
    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        RESERVED_FOR_IDENTIFIER.contains(&keyword)
            || matches!(
                keyword,
                Keyword::NOT | Keyword::CASE | Keyword::CAST | Keyword::TRY_CAST | Keyword::EXTRACT
            )
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        let next = &parser.peek_nth_token_ref(0).token;
        // GLOB is an operator only in SQLite, so it can be an alias.
        if self.is_after_escape.take() || is_keyword(next, Keyword::GLOB) {
            return Some(Ok(self.prec_unknown()));
        }
        if let Some(own) = precedence::of_operator(next, self.precedence) {
            return Some(Ok(own));
        }
        // `x NOT NULL` is not an operator: after a DEFAULT expression, it starts the next column clause.
        let is_not_null = is_keyword(next, Keyword::NOT)
            && is_keyword(&parser.peek_nth_token_ref(1).token, Keyword::NULL);
        is_not_null.then(|| Ok(self.prec_unknown()))
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        if let Err(error) = self.step() {
            return Some(Err(error));
        }
        // ESCAPE takes a single value. In the stored text `a LIKE b ESCAPE '!' IN (c)`, IN applies to the result of LIKE.
        if is_keyword(&parser.get_current_token().token, Keyword::ESCAPE) {
            let value = parser.parse_value();
            self.is_after_escape.set(value.is_ok());
            return Some(value.map(Expr::Value));
        }
        if let Some(own) = precedence::of_prefix(&parser.peek_token_ref().token, self.precedence) {
            let op = match parser.next_token().token {
                Token::Minus => UnaryOperator::Minus,
                _ => UnaryOperator::BitwiseNot,
            };
            let operand = parser.parse_subexpr(own);
            return Some(operand.map(|operand| Expr::UnaryOp {
                op,
                expr: Box::new(operand),
            }));
        }
        if let Some(root) = parse_root(parser, precedence::of_root(self.precedence)) {
            return Some(root);
        }
        // sqlparser first tries to read each operand as a type, and formats an error when that fails.
        let word = match &parser.peek_token_ref().token {
            Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => {
                return Some(parser.parse_value().map(Expr::Value));
            }
            Token::Word(word) => word,
            _ => return None,
        };
        let next = &parser.peek_nth_token_ref(1).token;
        match word.keyword {
            Keyword::NoKeyword if is_column(parser) => {
                Some(parser.parse_identifier().map(Expr::Identifier))
            }
            // CURRENT_USER may be called without parentheses.
            Keyword::CURRENT_USER if !matches!(next, Token::LParen | Token::Period) => Some(
                parser
                    .parse_identifier()
                    .map(|name| Expr::Function(call(name.into(), Vec::new()))),
            ),
            // INTERVAL is a column name unless a literal follows.
            Keyword::INTERVAL
                if !matches!(next, Token::SingleQuotedString(_) | Token::Number(..)) =>
            {
                Some(parser.parse_identifier().map(Expr::Identifier))
            }
            _ => None,
        }
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        if let Err(error) = self.step() {
            return Some(Err(error));
        }
        if let Some(distinct) = parse_is_distinct(parser, left, precedence) {
            return Some(distinct);
        }
        if let Some(between) = between_symmetric::parse(parser, left) {
            return Some(between);
        }
        if let Some(test) = null_test(&parser.peek_token_ref().token) {
            parser.advance_token();
            return Some(Ok(test(Box::new(left.clone()))));
        }
        let (keyword, operator) = match &parser.peek_token_ref().token {
            Token::Word(word) if word.keyword == Keyword::AND => {
                (Keyword::AND, BinaryOperator::And)
            }
            Token::Word(word) if word.keyword == Keyword::OR => (Keyword::OR, BinaryOperator::Or),

            Token::Sharp => {
                return Some(parse_operator(
                    parser,
                    left,
                    BinaryOperator::PGBitwiseXor,
                    precedence,
                ));
            }
            Token::Overlap => {
                return Some(parse_operator(
                    parser,
                    left,
                    BinaryOperator::PGOverlap,
                    precedence,
                ));
            }
            Token::CaretAt => {
                parser.advance_token();
                let starts_with =
                    |prefix| call(Ident::new("starts_with").into(), vec![left.clone(), prefix]);
                return Some(
                    parser
                        .parse_subexpr(precedence)
                        .map(starts_with)
                        .map(Expr::Function),
                );
            }
            _ => return parse_json_key(parser, left),
        };
        if chain_length(left, &operator) < LEFT_DEEP_MAX {
            return None;
        }
        let mut terms = chain_terms(left.clone(), &operator);
        while parser.parse_keyword(keyword) {
            match parser.parse_subexpr(precedence) {
                Ok(term) => terms.push(term),
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok(balanced(terms, &operator)))
    }
}

/// Returns whether the next word, which is no keyword, begins the name of a column and not that of a function or a type.
fn is_column(parser: &Parser<'_>) -> bool {
    let token = |offset| &parser.peek_nth_token_ref(offset).token;
    !matches!(
        token(if *token(1) == Token::Period { 3 } else { 1 }),
        Token::LParen
            | Token::LBracket
            | Token::Period
            | Token::SingleQuotedString(_)
            | Token::HexStringLiteral(_)
    )
}

/// Parses `IS [NOT] DISTINCT FROM` with the precedence of `IS`. sqlparser would include a following AND in the right
/// operand.
fn parse_is_distinct(
    parser: &mut Parser<'_>,
    left: &Expr,
    precedence: u8,
) -> Option<Result<Expr, ParserError>> {
    let same = if parser.parse_keywords(&[Keyword::IS, Keyword::DISTINCT, Keyword::FROM]) {
        false
    } else if parser.parse_keywords(&[Keyword::IS, Keyword::NOT, Keyword::DISTINCT, Keyword::FROM])
    {
        true
    } else {
        return None;
    };
    let (left, right) = (Box::new(left.clone()), parser.parse_subexpr(precedence));
    Some(right.map(|right| {
        let right = Box::new(right);
        if same {
            Expr::IsNotDistinctFrom(left, right)
        } else {
            Expr::IsDistinctFrom(left, right)
        }
    }))
}

/// Parses an operator that sqlparser supports only in its own PostgreSQL dialect.
fn parse_operator(
    parser: &mut Parser<'_>,
    left: &Expr,
    op: BinaryOperator,
    precedence: u8,
) -> Result<Expr, ParserError> {
    parser.advance_token();
    Ok(Expr::BinaryOp {
        left: Box::new(left.clone()),
        op,
        right: Box::new(parser.parse_subexpr(precedence)?),
    })
}

/// Parses the prefix operators `|/`, `||/` and `@` into calls of `sqrt`, `cbrt` and `abs`.
fn parse_root(parser: &mut Parser<'_>, precedence: u8) -> Option<Result<Expr, ParserError>> {
    let name = match parser.peek_token_ref().token {
        Token::PGSquareRoot => "sqrt",
        Token::PGCubeRoot => "cbrt",
        // `@name` is a parameter in other databases, and gets an error that says so.
        Token::AtSign
            if parser.peek_token_ref().span.end != parser.peek_nth_token_ref(1).span.start =>
        {
            "abs"
        }
        _ => return None,
    };
    parser.advance_token();
    let operand = parser.parse_subexpr(precedence);
    Some(operand.map(|operand| Expr::Function(call(Ident::new(name).into(), vec![operand]))))
}

/// Returns the constructor of the test, if the token is the postfix operator ISNULL or NOTNULL.
pub(crate) fn null_test(token: &Token) -> Option<fn(Box<Expr>) -> Expr> {
    match token {
        Token::Word(word) if word.keyword == Keyword::NOTNULL => Some(Expr::IsNotNull),
        Token::Word(word)
            if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("ISNULL") =>
        {
            Some(Expr::IsNull)
        }
        _ => None,
    }
}

/// Parses a JSON operator whose key is a single token, whatever the precedence of the next operator. `json -> 'a' - 'b'`
/// would otherwise subtract strings, and the original precedence would concatenate the key in `json - 'a' || more`.
fn parse_json_key(parser: &mut Parser<'_>, left: &Expr) -> Option<Result<Expr, ParserError>> {
    use Token::{Number, Placeholder, SingleQuotedString as Text};
    let op = match [0, 1, 2, 3].map(|position| &parser.peek_nth_token_ref(position).token) {
        [
            Token::Minus,
            Text(_) | Placeholder(_),
            Token::StringConcat,
            _,
        ] => BinaryOperator::Minus,
        [operator, Text(_), Token::Minus, _]
        | [
            operator,
            Number(..) | Placeholder(_),
            Token::Minus,
            Text(_) | Placeholder(_),
        ] => match operator {
            Token::Arrow => BinaryOperator::Arrow,
            Token::HashArrow => BinaryOperator::HashArrow,
            Token::HashMinus => BinaryOperator::HashMinus,
            _ => return None,
        },
        _ => return None,
    };
    parser.advance_token();
    Some(parser.parse_value().map(|key| Expr::BinaryOp {
        left: Box::new(left.clone()),
        op,
        right: Box::new(Expr::Value(key)),
    }))
}

fn is_keyword(token: &Token, keyword: Keyword) -> bool {
    matches!(token, Token::Word(word) if word.keyword == keyword)
}

/// Counts the operators in the chain at the root of `expr`, up to [`LEFT_DEEP_MAX`].
fn chain_length(mut expr: &Expr, operator: &BinaryOperator) -> usize {
    let mut length = 0;
    while let Expr::BinaryOp { left, op, .. } = expr
        && op == operator
        && length < LEFT_DEEP_MAX
    {
        length += 1;
        expr = left;
    }
    length
}

fn chain_terms(mut expr: Expr, operator: &BinaryOperator) -> Vec<Expr> {
    let mut terms = Vec::new();
    loop {
        match expr {
            Expr::BinaryOp { left, op, right } if op == *operator => {
                terms.push(*right);
                expr = *left;
            }
            last => {
                terms.push(last);
                terms.reverse();
                return terms;
            }
        }
    }
}

/// Joins `terms` with `operator` into a balanced tree, preserving their order.
#[must_use]
pub fn balanced(mut terms: Vec<Expr>, operator: &BinaryOperator) -> Expr {
    while terms.len() > 1 {
        let mut pairs = Vec::with_capacity(terms.len().div_ceil(2));
        let mut rest = terms.into_iter();
        while let Some(left) = rest.next() {
            pairs.push(match rest.next() {
                Some(right) => Expr::BinaryOp {
                    left: Box::new(left),
                    op: operator.clone(),
                    right: Box::new(right),
                },
                None => left,
            });
        }
        terms = pairs;
    }
    terms.pop().expect("a chain has at least one term")
}

/// Builds the AST of a function call without any modifiers.
#[must_use]
pub fn call(name: ObjectName, args: Vec<Expr>) -> Function {
    let args = args.into_iter().map(FunctionArgExpr::Expr);
    Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args: args.map(FunctionArg::Unnamed).collect(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    }
}
