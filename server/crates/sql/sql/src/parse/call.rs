//! Recognizes the statements that run routines: CALL, DO, and a query or a write that calls a stored function.
//! `kalam-routines` compiles their text, because that needs the catalog.

use std::fmt::Display;
use std::ops::ControlFlow;

use kalam_model::{RoutineDef, TableId};
use sqlparser::ast::{self, Expr, ObjectName, Query, TableFactor, Visitor};

use super::{RoundTripFixer, canonical, canonical_query};
use crate::error::Error;
use crate::parser_dialect::KalamDialect;
use crate::query_allowlist::folded_parts;
use crate::query_allowlist::rewrite::normalize_subscripts;
use crate::statement::{Statement, TableRef};
use crate::token_reader::TokenReader;
use crate::tokenize::Tokens;
use crate::{PublicSchema, code_pieces, functions, walk};

/// A statement that runs routines atomically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub form: CallForm,
    /// The body of DO, or else the whole statement.
    pub text: String,
}

impl Call {
    #[must_use]
    pub fn select(query: &Query) -> Self {
        Self {
            form: CallForm::Select,
            text: canonical_query(query),
        }
    }
}

/// The keyword of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallForm {
    Call,
    Select,
    Do,
    /// INSERT, UPDATE or DELETE, also inside WITH.
    Write,
}

/// Parses a query or a write without the allow-list, so that its variables and calls can be found. The tree must not be executed.
pub fn parse_unchecked(text: &str) -> Result<ast::Statement, Error> {
    let dialect = KalamDialect::default();
    let mut input = TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let keyword = input.parser.peek_token();
    let parsed = if input.eat("INSERT") {
        input.parser.parse_insert(keyword)
    } else if input.eat("UPDATE") {
        input.parser.parse_update(keyword)
    } else if input.eat("DELETE") {
        input.parser.parse_delete(keyword)
    } else {
        input.parser.parse_query().map(ast::Statement::Query)
    };
    let mut statement = input.map_parser_error(parsed)?;
    let _ = walk::expressions_mut(&mut statement, |expr| {
        normalize_subscripts(expr);
        ControlFlow::<()>::Continue(())
    });
    super::dml::read_returning_after_limit(&mut input, &mut statement)?;
    input.expect_end()?;
    Ok(statement)
}

/// Like [`parse_unchecked`], for a query.
pub fn parse_unchecked_query(text: &str) -> Result<Box<Query>, Error> {
    match parse_unchecked(text)? {
        ast::Statement::Query(query) => Ok(query),
        _ => Err(Error::invalid("expected a query")),
    }
}

/// Returns the text of a statement from [`parse_unchecked`], which parses to the same tree.
#[must_use]
pub fn canonical_statement(mut statement: ast::Statement) -> String {
    let _ = walk::visit_mut(&mut statement, &mut RoundTripFixer);
    statement.to_string()
}

/// Parses the type of a variable.
pub fn parse_type(text: &str, public: PublicSchema) -> Result<ast::DataType, Error> {
    let dialect = KalamDialect::default();
    let mut input = TokenReader::resolving(&dialect, Tokens::read(&dialect, text)?.list, public);
    let data_type = input.data_type()?;
    input.expect_end().map(|()| data_type)
}

/// Returns the routine that a function name denotes, or `None` for a built-in function.
#[must_use]
pub fn routine_name(name: &ObjectName) -> Option<TableRef> {
    function_name(name).filter(|own| !functions::is_built_in(&own.name))
}

/// Like [`routine_name`], but also returns an [unreserved](functions::is_unreserved) name, for which only the catalog decides.
#[must_use]
pub fn possible_routine_name(name: &ObjectName) -> Option<TableRef> {
    function_name(name)
        .filter(|own| !functions::is_built_in(&own.name) || functions::is_unreserved(&own.name))
}

/// Like [`routine_name`], for a stored default or policy. It names each routine with its namespace, and no built-in function.
pub(crate) fn stored_routine_name(name: &ObjectName) -> Option<TableRef> {
    possible_routine_name(name)
        .filter(|own| own.namespace.is_some() || !functions::is_built_in(&own.name))
}

fn function_name(name: &ObjectName) -> Option<TableRef> {
    let mut parts = folded_parts(name).ok()?;
    let (name, namespace) = (parts.pop()?, parts.pop());
    parts.is_empty().then_some(TableRef { namespace, name })
}

fn is_routine(name: &ObjectName, overriding: &[TableRef]) -> bool {
    function_name(name)
        .is_some_and(|own| !functions::is_built_in(&own.name) || overriding.contains(&own))
}

/// Returns the names by which a statement in `namespace` can call the routines.
pub(super) fn names_in(namespace: &str, routines: &[TableId]) -> Vec<TableRef> {
    let mut names = Vec::new();
    for id in routines {
        let named = |namespace| TableRef {
            namespace,
            name: id.name.to_string(),
        };
        names.push(named(Some(id.namespace.as_str().to_owned())));
        if id.namespace.as_str() == namespace {
            names.push(named(None));
        }
    }
    names
}

/// Returns whether the statement that begins with these [pieces](code_pieces) is DDL.
#[must_use]
pub fn is_definition(code: &[&str]) -> bool {
    let [first, second, ..] = code else {
        return false;
    };
    match first.to_ascii_uppercase().as_str() {
        "CREATE" | "ALTER" | "DROP" | "GRANT" | "REVOKE" => second.starts_with(char::is_alphabetic),
        "COMMENT" => second.eq_ignore_ascii_case("ON"),
        _ => false,
    }
}

pub(super) fn call(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("CALL")?;
    let error = input.expected("a stored function or procedure, with its arguments in parentheses");
    match &input.expr()? {
        call @ Expr::Function(function)
            if possible_routine_name(&function.name).is_some()
                || is_routine(&function.name, &input.overriding) =>
        {
            Ok(Statement::Call(Call {
                form: CallForm::Call,
                text: format!("CALL {}", canonical(call)),
            }))
        }
        _ => Err(error),
    }
}

pub(super) fn do_block(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("DO")?;
    input.after("LANGUAGE", language)?;
    let text = input.string("the body")?;
    input.after("LANGUAGE", language)?;
    Error::check_count(text.len(), RoutineDef::BODY_BYTES_MAX, "bytes in a body")?;
    let starts_statement = |before: &str| {
        [";", "BEGIN", "THEN", "ELSE", "LOOP"]
            .iter()
            .any(|word| before.eq_ignore_ascii_case(word))
    };
    let is_ddl = |code: &[&str]| {
        starts_statement(code[0])
            && (is_definition(&code[1..])
                || code[1].eq_ignore_ascii_case("EXECUTE") && !code[2].eq_ignore_ascii_case("AS"))
    };
    if code_pieces(&text).1.windows(3).any(is_ddl) {
        return Ok(Statement::DoWithDdl { body: text });
    }
    let form = CallForm::Do;
    Ok(Statement::Call(Call { form, text }))
}

fn language(input: &mut TokenReader<'_>) -> Result<(), Error> {
    match input
        .string("a language")
        .or_else(|_| input.name("a language"))?
    {
        name if name.eq_ignore_ascii_case("plpgsql") => Ok(()),
        _ => Err(Error::unsupported("DO in a language other than plpgsql")),
    }
}

/// Returns the query as a [`Call`] if it calls a routine.
pub(super) fn of_query(query: &Query, overriding: &[TableRef]) -> Option<Statement> {
    walk::visit(query, &mut CallFinder { overriding })
        .is_break()
        .then(|| Statement::Call(Call::select(query)))
}

/// Returns a write as a [`Call`] if it calls a routine. A built-in function with a reserved name takes precedence.
pub(super) fn of_write<T: ast::Visit + ast::VisitMut + Display>(
    write: &mut T,
    overriding: &[TableRef],
) -> Option<Statement> {
    let mut overriding = overriding.to_vec();
    overriding.retain(|own| functions::is_unreserved(&own.name));
    walk::visit(
        &*write,
        &mut CallFinder {
            overriding: &overriding,
        },
    )
    .break_value()?;
    let _ = walk::visit_mut(write, &mut RoundTripFixer);
    Some(Statement::Call(Call {
        form: CallForm::Write,
        text: write.to_string(),
    }))
}

/// A visitor that stops at the first call of a routine.
struct CallFinder<'a> {
    overriding: &'a [TableRef],
}

impl Visitor for CallFinder<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        match expr {
            Expr::Function(call) if is_plain(call) && is_routine(&call.name, self.overriding) => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        match factor {
            TableFactor::Table {
                name,
                args: Some(_),
                ..
            }
            | TableFactor::Function { name, .. }
                if is_routine(name, self.overriding) =>
            {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}

/// Returns whether a call has an argument list, and none of the clauses of an aggregate or a window function.
#[must_use]
pub fn is_plain(call: &ast::Function) -> bool {
    matches!(&call.args, ast::FunctionArguments::List(list) if list.clauses.is_empty() && list.duplicate_treatment.is_none())
        && call.parameters == ast::FunctionArguments::None
        && !call.uses_odbc_syntax
        && call.filter.is_none()
        && call.over.is_none()
        && call.within_group.is_empty()
}
