//! The parser's entry points. Splits a request into statements and dispatches each one on its leading keywords.

pub mod all_users;
pub mod api_key;
pub mod assertions;
pub mod backup;
pub mod call;
pub mod cluster;
pub mod cold_tier;
pub mod connector;
pub mod constraint;
pub mod copy;
pub(crate) mod ddl;
pub(crate) mod dml;
pub mod enum_type;
pub mod extension;
pub mod index;
mod no_effect;
pub(crate) mod option_list;
pub mod policy;
pub mod routine;
pub mod saved_query;
pub mod session;
pub(crate) mod show_and_describe;
mod text_params;
pub mod topic;
pub mod transaction;
mod truncate;
mod unsupported;
mod user;
pub mod user_data;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use kalam_link_core::statements::{line_and_column, split};
use kalam_model::connector::Direction;
use kalam_model::routine::RoutineKind;
use kalam_model::{TableId, TableKind};
use serde_json::Value as Json;
use sqlparser::ast::{self, Expr, Query, UnaryOperator, Value, VisitorMut};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::expr::literal;
use crate::namespace_alias::PublicSchema;
use crate::parser_dialect::{KalamDialect, Precedence};
use crate::query_allowlist::check_query;
use crate::statement::{ImpersonatedUser, RunId, Statement, TableRef, UndoMode};
use crate::subscribe;
use crate::token_reader::TokenReader;
use crate::tokenize::Tokens;
use crate::walk;

/// The maximum number of statements in one request.
pub const STATEMENTS_MAX: usize = 1_000;

/// The maximum size of a statement, excluding strings, quoted names and comments.
///
/// A token takes about a hundred bytes during parsing, so this limit bounds memory use. Long strings are limited only
/// by the request size.
pub const CODE_BYTES_MAX: usize = 1 << 20;

/// A parsed statement of a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    pub statement: Statement,
    /// The statement's byte range in the request's SQL text.
    pub range: Range<usize>,
    /// The highest `$n` in the statement, or 0 if it has no parameters.
    pub parameters: usize,
    /// Whether the statement is a query with FOR UPDATE or FOR SHARE. Its syntax tree no longer has the clause.
    pub has_locking_clause: bool,
    pub has_for_update: bool,
    /// Whether the statement may call `assert_true`, whose reads the commit must validate.
    pub has_assertion: bool,
    /// The statement's text with the real name in place of the alias `public`, if it uses the alias.
    pub resolved_text: Option<Arc<str>>,
    /// The notices about the text of a DDL statement.
    pub notices: Vec<String>,
}

impl Parsed {
    /// Returns a text that [`parse`] turns into this statement on any node and at any time, given the request's SQL.
    #[must_use]
    pub fn text<'a>(&'a self, request: &'a str) -> &'a str {
        self.resolved_text
            .as_deref()
            .unwrap_or_else(|| &request[self.range.clone()])
    }
}

/// Parses all statements of a request. Fails if any of them is invalid.
pub fn parse(text: &str) -> Result<Vec<Parsed>, Error> {
    parse_with(text, &[], PublicSchema::Literal)
}

/// Like [`parse`], but substitutes `params` into statements about users, API keys, saved queries, connectors and messages,
/// which have no expressions. Those statements must not be cached. `public` is the meaning of that name in the first statement.
pub fn parse_with(text: &str, params: &[Json], public: PublicSchema) -> Result<Vec<Parsed>, Error> {
    parse_in_namespace(text, params, public, "", &[])
}

/// Like [`parse_with`], for a request that starts in `namespace`. The `overriding` routines take precedence over the built-in
/// functions with their names.
pub fn parse_in_namespace(
    text: &str,
    params: &[Json],
    mut public: PublicSchema,
    namespace: &str,
    overriding: &[TableId],
) -> Result<Vec<Parsed>, Error> {
    let mut names = call::names_in(namespace, overriding);
    let pieces: Vec<_> = split(text).take(STATEMENTS_MAX + 1).collect();
    if pieces.is_empty() {
        return Err(Error::Empty);
    }
    Error::check_count(pieces.len(), STATEMENTS_MAX, "statements in one request")?;
    let mut parsed = Vec::with_capacity(pieces.len());
    for (index, piece) in pieces.iter().enumerate() {
        let one = if piece.code_bytes > CODE_BYTES_MAX {
            Err(Error::TooLong {
                max: CODE_BYTES_MAX,
            })
        } else {
            parse_piece(piece.text, params, public, &names)
        };
        let mut one = one.map_err(|error| {
            let start = line_and_column(text, piece.start);
            in_batch(offset_position(error, start), index, pieces.len())
        })?;
        public = public.after(&one.statement);
        if let Statement::UseNamespace { name } = &one.statement {
            names = call::names_in(name, overriding);
        }
        one.range = piece.start..piece.start + piece.text.len();
        parsed.push(one);
    }
    Ok(parsed)
}

fn in_batch(error: Error, index: usize, statements: usize) -> Error {
    if statements == 1 {
        error
    } else {
        Error::Batch {
            index: index + 1,
            source: Box::new(error),
        }
    }
}

/// Makes the position of a syntax error relative to the start of the request instead of the statement.
pub(crate) fn offset_position(mut error: Error, (start_line, start_column): (u64, u64)) -> Error {
    if let Error::Syntax { line, column, .. } = &mut error {
        if *line == 1 {
            *column += start_column - 1;
        }
        *line += start_line - 1;
    }
    error
}

fn parse_piece(
    text: &str,
    params: &[Json],
    public: PublicSchema,
    overriding: &[TableRef],
) -> Result<Parsed, Error> {
    let dialect = KalamDialect::default();
    let mut tokens = Tokens::read(&dialect, text)?;
    text_params::bind_text_params(&mut tokens.list, params)?;
    let mut input = TokenReader::resolving(&dialect, tokens.list, public);
    input.overriding = overriding.to_vec();
    let statement = statement(&mut input)?;
    input.expect_end()?;
    // In a definition, `$1` is an argument of the routine, or a tick of the schedule.
    let is_definition = matches!(statement.without_execute_as(), Statement::Routine(_))
        || matches!(&statement, Statement::Connector(inner) if inner.direction == Direction::Schedule);
    Ok(Parsed {
        statement,
        range: 0..text.len(),
        parameters: if is_definition { 0 } else { tokens.parameters },
        has_locking_clause: input.locking_clause.is_some(),
        has_for_update: input.locking_clause == Some(sqlparser::ast::LockType::Update),
        has_assertion: input.summary.has_assertion,
        resolved_text: input.alias.resolved_text(text).map(Arc::from),
        notices: input.notices,
    })
}

/// Parses an expression, such as a stored default.
pub fn parse_expr(text: &str) -> Result<Expr, Error> {
    parse_expr_with(text, Precedence::Current)
}

/// Like [`parse_expr`], with a choice of operator precedence.
pub(crate) fn parse_expr_with(text: &str, precedence: Precedence) -> Result<Expr, Error> {
    let dialect = KalamDialect::new(precedence);
    let mut input = TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let mut expr = input.expr()?;
    input.expect_end()?;
    crate::query_allowlist::check_expr_with_routines(&mut expr)?;
    Ok(expr)
}

/// Parses a query, such as a stored view.
pub fn parse_query(text: &str) -> Result<Box<Query>, Error> {
    let dialect = KalamDialect::default();
    let mut input = TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let query = checked_query(&mut input)?;
    input.expect_end()?;
    Ok(query)
}

/// Parses the name of a table.
pub fn parse_table(text: &str, public: PublicSchema) -> Result<TableRef, Error> {
    let dialect = KalamDialect::default();
    let mut input = TokenReader::resolving(&dialect, Tokens::read(&dialect, text)?.list, public);
    let table = input.table("the name of a table")?;
    input.expect_end().map(|()| table)
}

/// Formats an expression as text that [`parse_expr`] parses back to the same expression.
#[must_use]
pub fn canonical(expr: &Expr) -> String {
    let mut expr = expr.clone();
    let _ = walk::visit_mut(&mut expr, &mut RoundTripFixer);
    expr.to_string()
}

/// Formats a query as text that [`parse_query`] parses back to the same query.
#[must_use]
pub fn canonical_query(query: &Query) -> String {
    let mut query = query.clone();
    let _ = walk::visit_mut(&mut query, &mut RoundTripFixer);
    query.to_string()
}

/// Checks that an expression can be stored as text. Formatting adds parentheses, which may exceed the nesting limit.
pub fn check_round_trip(expr: &Expr) -> Result<(), Error> {
    parse_expr(&canonical(expr)).map(|_| ())
}

/// Like [`check_round_trip`], for a query.
pub(crate) fn check_query_round_trip(query: &Query) -> Result<(), Error> {
    parse_query(&canonical_query(query)).map(|_| ())
}

/// A visitor that rewrites the nodes that sqlparser would print as text with a different meaning.
struct RoundTripFixer;

impl VisitorMut for RoundTripFixer {
    type Break = std::convert::Infallible;

    /// sqlparser prints `''` and `\'` in a string unchanged, because it assumes that they are already escaped. In an
    /// `E'…'` string it escapes everything.
    fn pre_visit_value(&mut self, value: &mut ast::ValueWithSpan) -> ControlFlow<Self::Break> {
        if let Value::SingleQuotedString(text) = &mut value.value
            && (text.contains("''") || text.contains("\\'"))
        {
            value.value = Value::EscapedStringLiteral(std::mem::take(text));
        }
        ControlFlow::Continue(())
    }

    /// Parenthesizes nested signs, because `--` would start a comment.
    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        if let Expr::UnaryOp { op, expr: inner } = expr
            && *op != UnaryOperator::Not
            && matches!(**inner, Expr::UnaryOp { .. })
        {
            let operand = std::mem::replace(&mut **inner, Expr::Tuple(Vec::new()));
            **inner = Expr::Nested(Box::new(operand));
        }
        ControlFlow::Continue(())
    }
}

pub(crate) fn checked_query(input: &mut TokenReader<'_>) -> Result<Box<Query>, Error> {
    let mut query = input.query()?;
    check_query(&mut query)?;
    Ok(query)
}

fn select(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let mut query = input.query()?;
    if input.summary.has_parenthesis
        && let Some(call) = call::of_query(&query, &input.overriding)
    {
        return Ok(call);
    }
    assertions::check_statement(input, &*query)?;
    if input.summary.has_for {
        input.locking_clause = transaction::take_locking_clauses(&mut query)?;
    }
    check_query(&mut query)?;
    Ok(Statement::Select(query))
}

fn statement(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if *input.token() == Token::LParen {
        return select(input);
    }
    let first = input.word(0).unwrap_or_default();
    match first.as_str() {
        "SELECT" | "VALUES" => select(input),
        "WITH" => dml::with(input),
        "INSERT" => dml::write(input, Parser::parse_insert),
        "UPDATE" => dml::write(input, Parser::parse_update),
        "DELETE" => dml::write(input, Parser::parse_delete),
        other => other_statement(input, other),
    }
}

/// Parses a statement that is neither a query nor a write. `first` is its first keyword.
fn other_statement(input: &mut TokenReader<'_>, first: &str) -> Result<Statement, Error> {
    if let Some(statement) = statement_by_subject(input)? {
        return Ok(statement);
    }
    match first {
        "TRUNCATE" => truncate::statement(input),
        "CALL" => call::call(input),
        "UNDO" => undo_run(input),
        "DO" => call::do_block(input),
        "EXPLAIN" => explain(input),
        "ANALYZE" => no_effect::analyze(input),
        "CREATE" => create(input),
        "ALTER" => alter(input),
        "DROP" => drop(input),
        "COMMENT" => ddl::comment(input),
        "SHOW" => {
            input.expect("SHOW")?;
            show_and_describe::show(input)
        }
        "SUBSCRIBE" => {
            let subscription = subscribe::subscribe(input)?;
            Ok(Statement::Subscribe(Box::new(subscription)))
        }
        "KILL" if input.eat("KILL LIVE QUERY") => Ok(Statement::KillLiveQuery {
            id: input.string("the id of a live query")?,
        }),
        "KILL" if input.eat("KILL QUERY") => Ok(Statement::KillQuery {
            id: input.string("the id of a query")?,
        }),
        "KILL" if input.eat("KILL SESSION") => Ok(Statement::KillSession {
            id: input.string("the id of a session")?,
        }),
        "CHECK" if input.eat("CHECK DATABASE") => Ok(Statement::CheckDatabase { table: None }),
        "CHECK" if input.eat("CHECK TABLE") => Ok(Statement::CheckDatabase {
            table: Some(input.table("the name of a table")?),
        }),
        "DESCRIBE" | "DESC" => {
            input.parser.advance_token();
            show_and_describe::describe(input)
        }
        "USE" => {
            input.expect("USE")?;
            Ok(Statement::UseNamespace {
                name: show_and_describe::namespace_name(input)?,
            })
        }
        "RESTORE" => {
            input.expect("RESTORE USER")?;
            Ok(Statement::RestoreUser {
                user: input.user()?,
            })
        }
        "SET" if input.eat("SET NAMESPACE") => Ok(Statement::UseNamespace {
            name: input.namespace("the name of a namespace")?,
        }),
        "GRANT" | "REVOKE" if input.word(1).as_deref() == Some("IMPERSONATION") => {
            user::impersonation_grant(input)
        }
        "EXECUTE" if input.eat("EXECUTE AS") => execute_as(input),
        "EXECUTE" if input.eat("EXECUTE FOR") => all_users::execute_for(input),
        "REPLACE" => Err(Error::unsupported_with_hint(
            "REPLACE",
            "use INSERT … ON CONFLICT (key) DO UPDATE SET …",
        )),
        keyword if unsupported::UNSUPPORTED_KEYWORDS.contains(&keyword) => {
            Err(unsupported::unsupported_statement(keyword))
        }
        _ => Err(input.expected("a statement")),
    }
}

/// Tries the modules that recognize their own statements.
fn statement_by_subject(input: &mut TokenReader<'_>) -> Result<Option<Statement>, Error> {
    Ok(if let Some(statement) = cold_tier::statement(input)? {
        Some(Statement::Storage(Box::new(statement)))
    } else if let Some(statement) = api_key::statement(input)? {
        Some(Statement::ApiKey(statement))
    } else if let Some(statement) = backup::statement(input)? {
        Some(Statement::Backup(statement))
    } else if let Some(statement) = cluster::statement(input)? {
        Some(Statement::Cluster(statement))
    } else if let Some(statement) = connector::statement(input)? {
        Some(Statement::Connector(Box::new(statement)))
    } else if let Some(statement) = index::statement(input)? {
        Some(Statement::Index(statement))
    } else if let Some(statement) = routine::statement(input)? {
        Some(Statement::Routine(Box::new(statement)))
    } else if let Some(statement) = policy::statement(input)? {
        Some(Statement::Policy(statement))
    } else if let Some(statement) = user_data::statement(input)? {
        Some(Statement::UserData(statement))
    } else if let Some(statement) = transaction::statement(input)? {
        Some(statement)
    } else if let Some(statement) = topic::statement(input)? {
        Some(Statement::Topic(Box::new(statement)))
    } else {
        saved_query::statement(input)?.map(Statement::SavedQuery)
    })
}

fn explain(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("EXPLAIN")?;
    if *input.token() == Token::LParen
        && !matches!(input.word(1).as_deref(), Some("SELECT" | "WITH" | "VALUES"))
        && input.parser.peek_nth_token_ref(1).token != Token::LParen
    {
        return Err(Error::unsupported("EXPLAIN (options)"));
    }
    let analyze = input.eat("ANALYZE");
    let verbose = input.eat("VERBOSE");
    if *input.token() != Token::LParen {
        match input.word(0).as_deref() {
            Some("SELECT" | "WITH" | "VALUES") => {}
            Some(word @ ("INSERT" | "UPDATE" | "DELETE" | "TRUNCATE" | "FORMAT")) => {
                return Err(Error::unsupported(format!("EXPLAIN {word}")));
            }
            _ => return Err(input.expected("SELECT")),
        }
    }
    Ok(Statement::Explain {
        analyze,
        verbose,
        query: checked_query(input)?,
    })
}

/// Parses `[USER | SHARED | STREAM] TABLE`. The inner option is the table type.
fn table_kind(input: &mut TokenReader<'_>) -> Option<Option<TableKind>> {
    let kinds = [
        ("TABLE", None),
        ("USER TABLE", Some(TableKind::User)),
        ("SHARED TABLE", Some(TableKind::Shared)),
        ("STREAM TABLE", Some(TableKind::Stream)),
    ];
    kinds
        .into_iter()
        .find(|(words, _)| input.eat(words))
        .map(|(_, kind)| kind)
}

fn create(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("CREATE")?;
    if let Some(kind) = table_kind(input) {
        return ddl::create_table(input, kind);
    }
    if input.eat("NAMESPACE") || input.eat("SCHEMA") {
        ddl::create_namespace(input)
    } else if input.eat("EXTENSION") {
        extension::create(input).map(Statement::Extension)
    } else if input.eat("USER") {
        user::create_user(input)
    } else if input.eat("TYPE") {
        enum_type::create(input)
    } else if input.eat("VIEW") {
        ddl::create_view(input, false)
    } else if input.eat("SEQUENCE") {
        ddl::create_sequence(input)
    } else if input.eat("OR REPLACE VIEW") {
        ddl::create_view(input, true)
    } else {
        Err(ddl::unknown_object(input, "CREATE"))
    }
}

fn alter(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("ALTER")?;
    if ddl::owner_change(input)? {
        Ok(Statement::NoEffect(Vec::new()))
    } else if input.eat("SEQUENCE") {
        ddl::alter_sequence(input)
    } else if input.eat("TABLE") {
        ddl::alter_table(input)
    } else if input.eat("NAMESPACE") || input.eat("SCHEMA") {
        ddl::alter_namespace(input)
    } else if input.eat("USER") {
        user::alter_user(input)
    } else if input.eat("INDEX") {
        index::alter(input)
    } else if input.eat("FUNCTION") {
        routine::alter(input, RoutineKind::Function)
            .map(|alter| Statement::Routine(Box::new(alter)))
    } else if input.eat("PROCEDURE") {
        routine::alter(input, RoutineKind::Procedure)
            .map(|alter| Statement::Routine(Box::new(alter)))
    } else if input.eat("TYPE") {
        enum_type::alter(input)
    } else {
        Err(ddl::unknown_object(input, "ALTER"))
    }
}

fn drop(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("DROP")?;
    if let Some(kind) = table_kind(input) {
        return ddl::drop_table(input, kind);
    }
    if input.eat("NAMESPACE") || input.eat("SCHEMA") {
        ddl::drop_namespace(input)
    } else if input.eat("EXTENSION") {
        extension::drop(input).map(Statement::Extension)
    } else if input.eat("USER") {
        user::drop_user(input)
    } else if input.eat("TYPE") {
        enum_type::drop(input)
    } else if input.eat("VIEW") {
        ddl::drop_view(input)
    } else {
        Err(ddl::unknown_object(input, "DROP"))
    }
}

/// Parses the rest of `EXECUTE AS`.
fn execute_as(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let is_role = !input.eat("USER") && input.eat("ROLE");
    let user = match parameter(input)? {
        Some(index) if is_role => ImpersonatedUser::RoleParameter(index),
        Some(index) => ImpersonatedUser::Parameter(index),
        None if is_role => ImpersonatedUser::RoleName(input.user()?),
        None => ImpersonatedUser::Name(input.user()?),
    };
    input.expect_token(&Token::LParen)?;
    // Check for nesting before parsing, because an unimplemented inner statement consumes all remaining tokens.
    if input.is("EXECUTE AS") {
        return Err(Error::invalid(
            "EXECUTE AS USER cannot contain another EXECUTE AS USER",
        ));
    }
    let inner = statement(input)?;
    if !inner.properties().allows_execute_as {
        return Err(Error::invalid(
            "EXECUTE AS USER cannot contain this statement",
        ));
    }
    input.expect_token(&Token::RParen)?;
    Ok(Statement::ExecuteAs {
        user,
        statement: Box::new(inner),
    })
}

fn undo_run(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("UNDO RUN")?;
    let run = match parameter(input)? {
        Some(index) => RunId::Parameter(index),
        None => RunId::Literal(input.string("the id of a run")?),
    };
    let mode = if input.eat("SKIP CONFLICTS") {
        UndoMode::SkipConflicts
    } else if input.eat("RESTART") {
        UndoMode::Restart
    } else {
        UndoMode::Whole
    };
    Ok(Statement::UndoRun(run, mode))
}

/// Reads a parameter if one follows, and returns its 0-based index.
fn parameter(input: &mut TokenReader<'_>) -> Result<Option<usize>, Error> {
    let Token::Placeholder(name) = input.token() else {
        return Ok(None);
    };
    let index = literal::placeholder(name)?;
    input.parser.advance_token();
    Ok(Some(index))
}
