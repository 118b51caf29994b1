//! A cursor over the tokens of one statement, with helpers for keywords, names and strings. Errors never include the
//! contents of a string, because it could be a password.

use kalam_link_core::UserId;
use kalam_link_core::quote;
use kalam_model::object_name::{IDENTIFIER_BYTES_MAX, check_name, check_new_identifier};
use kalam_model::{NameError, Namespace, SqlVersion, check_identifier};
use sqlparser::ast::{DataType, Expr, Ident, Query};
use sqlparser::keywords::{ALL_KEYWORDS, Keyword};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::Error;
use crate::namespace_alias::{AliasResolver, PUBLIC_SCHEMA, PublicSchema};
use crate::parser_dialect::{KalamDialect, NESTING_MAX};
use crate::statement::{IfExists, TableRef};
use crate::tokenize::lower_first;

pub(crate) const ASSERT_TRUE: &str = "assert_true";

/// A cursor over the tokens of one statement. It wraps sqlparser's parser for the hand-written parts of the grammar.
pub(crate) struct TokenReader<'a> {
    pub parser: Parser<'a>,
    dialect: &'a KalamDialect,
    /// The line and column after the last token.
    end: (u64, u64),
    shown: Quotable,
    /// The FOR UPDATE or FOR SHARE that was removed from the statement.
    pub locking_clause: Option<sqlparser::ast::LockType>,
    pub alias: AliasResolver,
    /// The names of built-in functions that denote a routine in this statement.
    pub overriding: Vec<TableRef>,
    /// The notices for the result of the statement.
    pub notices: Vec<String>,
    pub summary: TokenSummary,
}

/// A summary of a statement's tokens, which lets the parser skip searches of the syntax tree that cannot succeed.
#[derive(Clone, Copy, Default)]
pub(crate) struct TokenSummary {
    pub has_parenthesis: bool,
    pub has_for: bool,
    /// Whether there is the word [`ASSERT_TRUE`].
    pub has_assertion: bool,
    /// Whether there is the word `public`, or a string argument, which can name a table.
    may_name_public: bool,
}

impl TokenSummary {
    fn of(tokens: &[TokenWithSpan]) -> Self {
        let mut found = Self::default();
        for token in tokens {
            match &token.token {
                Token::LParen => found.has_parenthesis = true,
                Token::SingleQuotedString(_) => found.may_name_public |= found.has_parenthesis,
                Token::Word(word) => {
                    found.has_for |= word.keyword == Keyword::FOR;
                    found.has_assertion |= word.value.eq_ignore_ascii_case(ASSERT_TRUE);
                    found.may_name_public |= word.value.eq_ignore_ascii_case(PUBLIC_SCHEMA);
                }
                _ => {}
            }
        }
        found
    }
}

/// The parts of a statement that an error message may quote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quotable {
    /// Everything but strings.
    Words,
    /// Nothing, because a password could be anywhere, even unquoted.
    Nothing,
}

/// Quotes an identifier if it would otherwise not parse back as `name` in an expression.
pub(crate) fn quoted(name: &str) -> String {
    quote::if_needed_or(name, |word| {
        ALL_KEYWORDS.contains(&word.to_ascii_uppercase().as_str())
    })
}

/// Returns the name that an identifier denotes. Unquoted identifiers are folded to lower case.
#[must_use]
pub fn fold(ident: &Ident) -> String {
    match ident.quote_style {
        Some(_) => ident.value.clone(),
        None => ident.value.to_ascii_lowercase(),
    }
}

impl<'a> TokenReader<'a> {
    pub fn new(dialect: &'a KalamDialect, tokens: Vec<TokenWithSpan>) -> Self {
        let (count, summary) = (tokens.len(), TokenSummary::of(&tokens));
        let end = tokens
            .last()
            .map_or((1, 1), |token| (token.span.end.line, token.span.end.column));
        let parser = Parser::new(dialect)
            .with_recursion_limit(NESTING_MAX)
            .with_tokens_with_locations(tokens);
        dialect.reset_budget(count);
        Self {
            parser,
            dialect,
            end,
            shown: Quotable::Words,
            locking_clause: None,
            alias: AliasResolver::new(PublicSchema::Literal),
            notices: Vec::new(),
            overriding: Vec::new(),
            summary,
        }
    }

    /// Creates a reader for a client's statement, in which `public` can be an alias.
    pub fn resolving(
        dialect: &'a KalamDialect,
        tokens: Vec<TokenWithSpan>,
        public: PublicSchema,
    ) -> Self {
        Self {
            alias: AliasResolver::new(public),
            ..Self::new(dialect, tokens)
        }
    }

    pub fn token(&self) -> &Token {
        &self.parser.peek_token_ref().token
    }

    pub fn is_at_end(&self) -> bool {
        *self.token() == Token::EOF
    }

    /// Returns the token `n` positions ahead in upper case, if it is an unquoted word.
    pub fn word(&self, n: usize) -> Option<String> {
        match &self.parser.peek_nth_token_ref(n).token {
            Token::Word(word) if word.quote_style.is_none() => {
                Some(word.value.to_ascii_uppercase())
            }
            _ => None,
        }
    }

    /// Returns whether the next tokens are the space-separated keywords in `words`.
    pub fn is(&self, words: &str) -> bool {
        words.split(' ').enumerate().all(|(n, expected)| {
            matches!(
                &self.parser.peek_nth_token_ref(n).token,
                Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected)
            )
        })
    }

    /// Consumes the keywords in `words` if they all come next.
    pub fn eat(&mut self, words: &str) -> bool {
        let found = self.is(words);
        if found {
            for _ in words.split(' ') {
                self.parser.advance_token();
            }
        }
        found
    }

    pub fn expect(&mut self, words: &str) -> Result<(), Error> {
        for word in words.split(' ') {
            if !self.eat(word) {
                return Err(self.expected(word));
            }
        }
        Ok(())
    }

    /// Stops later errors from quoting any part of the statement.
    pub fn redact_errors(&mut self) {
        self.shown = Quotable::Nothing;
    }

    pub fn eat_token(&mut self, token: &Token) -> bool {
        self.parser.consume_token(token)
    }

    pub fn expect_token(&mut self, token: &Token) -> Result<(), Error> {
        if self.eat_token(token) {
            Ok(())
        } else {
            Err(self.expected(&format!("`{token}`")))
        }
    }

    /// Returns a syntax error at the next token.
    pub fn expected(&self, what: &str) -> Error {
        let token = self.parser.peek_token_ref();
        let found = match &token.token {
            Token::EOF => "end of statement".to_owned(),
            Token::SingleQuotedString(_)
            | Token::NationalStringLiteral(_)
            | Token::HexStringLiteral(_) => "a string".to_owned(),
            other if other.to_string().starts_with('\u{feff}') => {
                "a byte order mark (U+FEFF)".to_owned()
            }
            other => format!("`{}`", shorten(&other.to_string())),
        };
        let start = token.span.start;
        let (line, column) = if start.line == 0 {
            self.end
        } else {
            (start.line, start.column)
        };
        let message = match self.shown {
            Quotable::Words => format!("expected {what}, found {found}"),
            Quotable::Nothing => format!("expected {what}"),
        };
        Error::Syntax {
            message,
            line,
            column,
        }
    }

    /// Rejects any remaining token, so that an unknown clause is never ignored.
    pub fn expect_end(&self) -> Result<(), Error> {
        if self.is_at_end() {
            Ok(())
        } else {
            Err(self.expected("end of statement"))
        }
    }

    /// Converts a sqlparser error to this crate's error type.
    pub fn map_parser_error<T>(&self, result: Result<T, ParserError>) -> Result<T, Error> {
        result.map_err(|error| match error {
            ParserError::RecursionLimitExceeded => Error::TooDeep { max: NESTING_MAX },
            ParserError::ParserError(text) | ParserError::TokenizerError(text) => {
                self.syntax(&text)
            }
        })
    }

    fn syntax(&self, text: &str) -> Error {
        let (text, (line, column)) = split_location(text).unwrap_or((text, self.end));
        let message = match text.split_once(", found: ") {
            Some(("Expected: )", found)) if found.eq_ignore_ascii_case("exclude") => {
                return Error::unsupported_with_hint(
                    "EXCLUDE in a window frame",
                    "end the frame at 1 PRECEDING, or subtract the current row's value from the result",
                );
            }
            Some((expected, found)) => {
                let expected = match expected.strip_prefix("Expected: ").unwrap_or(expected) {
                    sign @ ("(" | ")" | "]" | "," | "=") => format!("`{sign}`"),
                    other => lower_first(other),
                };
                let found = match found {
                    "EOF" => "end of statement".to_owned(),
                    // sqlparser would quote the string's contents.
                    literal if literal.contains('\'') => "a string".to_owned(),
                    other => format!("`{}`", shorten(other)),
                };
                format!("expected {expected}, found {found}")
            }
            // The rest of this message is a token's Rust name.
            None if text.starts_with("No infix parser") => "unexpected operator".to_owned(),
            None if text.contains('\'') => "malformed statement".to_owned(),
            None => lower_first(&shorten(text)),
        };
        Error::Syntax {
            message,
            line,
            column,
        }
    }

    pub fn expr(&mut self) -> Result<Expr, Error> {
        let result = self.parser.parse_expr();
        let mut expr = self.map_parser_error(result)?;
        self.alias.tree(&mut expr);
        Ok(expr)
    }

    pub fn query(&mut self) -> Result<Box<Query>, Error> {
        let result = self.parser.parse_query();
        let mut query = self.map_parser_error(result)?;
        if self.summary.may_name_public {
            self.alias.tree(&mut query);
        }
        Ok(query)
    }

    pub fn data_type(&mut self) -> Result<DataType, Error> {
        let result = self.parser.parse_data_type();
        let mut written = self.map_parser_error(result)?;
        self.alias.data_type(&mut written);
        Ok(written)
    }

    /// Allows the next query to be followed by an OPTIONS clause.
    pub fn options_follow(&self) {
        self.dialect.options_follow();
    }

    pub fn comma_separated<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![read(self)?];
        while self.eat_token(&Token::Comma) {
            items.push(read(self)?);
        }
        Ok(items)
    }

    /// Parses `(item, …)`.
    pub fn parenthesized_list<T>(
        &mut self,
        read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        self.expect_token(&Token::LParen)?;
        let items = self.comma_separated(read)?;
        self.expect_token(&Token::RParen)?;
        Ok(items)
    }

    pub fn column_list(&mut self) -> Result<Vec<String>, Error> {
        self.parenthesized_list(|input| input.name("the name of a column"))
    }

    pub fn optional_column_list(&mut self) -> Result<Vec<String>, Error> {
        match self.token() {
            Token::LParen => self.column_list(),
            _ => Ok(Vec::new()),
        }
    }

    /// Parses an optional clause that starts with the keywords in `words`.
    pub fn after<T>(
        &mut self,
        words: &str,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.eat(words).then(|| read(self)).transpose()
    }

    pub fn string(&mut self, what: &str) -> Result<String, Error> {
        match self.token() {
            Token::SingleQuotedString(text) => {
                let text = text.clone();
                self.parser.advance_token();
                Ok(text)
            }
            _ => Err(self.expected(&format!("{what} in single quotes"))),
        }
    }

    /// Parses a user name: a string, or an identifier with the usual case folding.
    pub fn user(&mut self) -> Result<String, Error> {
        let name = match self.token() {
            Token::Word(word) => {
                let name = fold(&word.to_ident(sqlparser::tokenizer::Span::empty()));
                self.parser.advance_token();
                name
            }
            Token::SingleQuotedString(_) => self.string("a user name")?,
            _ => return Err(self.expected("a user name")),
        };
        match UserId::new(&name) {
            Some(_) => Ok(name),
            None => Err(Error::invalid_with_hint(
                "invalid user name",
                "use 1 to 128 bytes without control characters, slashes, or leading or trailing whitespace",
            )),
        }
    }

    /// Parses, case-folds and validates an identifier.
    pub fn name(&mut self, what: &str) -> Result<String, Error> {
        match self.token() {
            Token::Word(word) => {
                let name = fold(&word.to_ident(sqlparser::tokenizer::Span::empty()));
                check_name(&name)?;
                self.parser.advance_token();
                Ok(name)
            }
            _ => Err(self.expected(what)),
        }
    }

    /// Works like [`name`](Self::name), but truncates a long name as PostgreSQL does. Names in queries are not truncated,
    /// so this suits only the objects that no query refers to.
    pub fn truncated_name(&mut self, what: &str) -> Result<String, Error> {
        let long = match self.name(what) {
            Err(Error::Name(NameError::TooLong(long))) => long,
            other => return other,
        };
        self.parser.advance_token();
        let name = &long[..long.floor_char_boundary(IDENTIFIER_BYTES_MAX)];
        self.notices.push(format!(
            "identifier \"{long}\" will be truncated to \"{name}\""
        ));
        Ok(name.to_owned())
    }

    /// Parses the name of a new column, which must not be reserved.
    pub fn new_name(&mut self, what: &str) -> Result<String, Error> {
        let name = self.name(what)?;
        check_new_identifier(&name)?;
        Ok(name)
    }

    /// Parses the name of an existing namespace, and resolves its alias.
    pub fn namespace(&mut self, what: &str) -> Result<String, Error> {
        let span = self.parser.peek_token_ref().span;
        let name = self.name(what)?;
        check_identifier(&name)?;
        Ok(self.alias.namespace(name, span))
    }

    /// Parses `[namespace.]name`.
    pub fn table(&mut self, what: &str) -> Result<TableRef, Error> {
        self.qualified(what, Self::name)
    }

    /// Parses an optional namespace, and then calls `name`.
    pub fn qualified(
        &mut self,
        what: &str,
        name: fn(&mut Self, &str) -> Result<String, Error>,
    ) -> Result<TableRef, Error> {
        let mut namespace = None;
        if self.parser.peek_nth_token_ref(1).token == Token::Period {
            namespace = Some(self.namespace(what)?);
            self.parser.advance_token();
        }
        let name = name(self, what)?;
        Ok(TableRef { namespace, name })
    }

    /// Parses the optional table of a SHOW statement.
    pub fn shown_table(&mut self) -> Result<Option<TableRef>, Error> {
        let names_table = ["FOR TABLE", "FOR", "FROM", "ON"]
            .into_iter()
            .any(|words| self.eat(words));
        names_table
            .then(|| self.table("the name of a table"))
            .transpose()
    }

    /// Parses the name of a new view, topic, connector or routine, which must be a plain word.
    pub fn new_object(&mut self, what: &str) -> Result<TableRef, Error> {
        let object = self.new_table(what)?;
        check_identifier(&object.name)?;
        Ok(object)
    }

    /// Parses the name of a new table, whose namespace must not be reserved.
    pub fn new_table(&mut self, what: &str) -> Result<TableRef, Error> {
        let table = self.table(what)?;
        if let Some(namespace) = &table.namespace {
            Namespace::new_for_user(namespace)?;
        }
        Ok(table)
    }

    /// Parses the clause `EDITION n` of an old dump, and returns the version that the expression before it was written for.
    pub fn sql_version(&mut self) -> Result<SqlVersion, Error> {
        use SqlVersion::{V1, V2, V3, V4, V5};
        if !self.eat("EDITION") {
            return Ok(SqlVersion::CURRENT);
        }
        let is_next =
            |own: &SqlVersion| *self.token() == Token::Number((*own as u8).to_string(), false);
        let Some(version) = [V1, V2, V3, V4, V5].into_iter().find(is_next) else {
            return Err(self.expected("a number from 1 to 5"));
        };
        self.parser.advance_token();
        Ok(version)
    }

    pub fn if_exists(&mut self) -> IfExists {
        if self.eat("IF EXISTS") {
            IfExists::Ignore
        } else {
            IfExists::Fail
        }
    }

    pub fn if_not_exists(&mut self) -> IfExists {
        if self.eat("IF NOT EXISTS") {
            IfExists::Ignore
        } else {
            IfExists::Fail
        }
    }
}

/// Truncates a long string for an error message.
pub fn shorten(text: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 80;
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    }
}

/// Splits a suffix such as ` at Line: 1, Column: 8` off a sqlparser message.
fn split_location(text: &str) -> Option<(&str, (u64, u64))> {
    let (message, location) = text.rsplit_once(" at Line: ")?;
    let (line, column) = location.split_once(", Column: ")?;
    Some((message, (line.parse().ok()?, column.parse().ok()?)))
}
