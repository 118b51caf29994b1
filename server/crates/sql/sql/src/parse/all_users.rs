//! Parses the two ways in which an administrator reaches the rows of all users: the table function `all_users`, and
//! EXECUTE FOR ALL USERS.

use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, ObjectName, TableFactor, Value, ValueWithSpan,
};
use sqlparser::tokenizer::Token;

use super::call::CallForm;
use crate::error::Error;
use crate::parser_dialect::KalamDialect;
use crate::statement::{Statement, TableRef, Write};
use crate::token_reader::{TokenReader, fold};
use crate::tokenize::Tokens;

/// The name of the table function.
pub const ALL_USERS: &str = "all_users";

/// More than the length of any quoted and qualified table name.
const NAME_BYTES_MAX: usize = 256;

/// Returns the table that a call of `all_users` names, or `None` if `factor` is not such a call.
#[must_use]
pub fn called_table(factor: &TableFactor) -> Option<Result<TableRef, Error>> {
    let TableFactor::Table {
        name,
        args: Some(args),
        ..
    } = factor
    else {
        return None;
    };
    if !is_all_users(name) {
        return None;
    }
    let table = match args.args.as_slice() {
        [table] => name_argument(table),
        _ => None,
    };
    Some(table.ok_or_else(|| {
        Error::invalid_with_hint(
            "`all_users` takes one argument: the name of a table as a string constant",
            "write all_users('namespace.table')",
        )
    }))
}

/// Parses the argument of a table function that is a name in a string constant.
pub(crate) fn name_argument(argument: &FunctionArg) -> Option<TableRef> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }))) if text.len() <= NAME_BYTES_MAX => table_name(text).ok(),
        _ => None,
    }
}

pub(crate) fn is_all_users(name: &ObjectName) -> bool {
    matches!(name.0.as_slice(), [only] if only.as_ident().is_some_and(|name| fold(name) == ALL_USERS))
}

/// Parses the rest of `EXECUTE FOR`.
pub(super) fn execute_for(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("ALL USERS")?;
    input.expect_token(&Token::LParen)?;
    // The keyword is checked first, so that nesting cannot exhaust the stack.
    let inner = match input.word(0).as_deref() {
        Some("INSERT" | "UPDATE" | "DELETE" | "WITH") => super::statement(input)?,
        _ => return Err(not_a_write()),
    };
    match inner.as_write() {
        None | Some(Write::Ctes(_)) => return Err(not_a_write()),
        Some(Write::Call(call)) if call.form != CallForm::Write => return Err(not_a_write()),
        Some(_) => {}
    }
    if !inner.returning().is_empty() {
        return Err(returning_error());
    }
    input.expect_token(&Token::RParen)?;
    Ok(Statement::ExecuteForAllUsers(Box::new(inner)))
}

/// Returns the error for RETURNING, which the parser cannot see in a write that calls a stored function.
#[must_use]
pub fn returning_error() -> Error {
    Error::unsupported_with_hint(
        "RETURNING in EXECUTE FOR ALL USERS",
        "read the rows afterwards with SELECT … FROM all_users('namespace.table')",
    )
}

fn not_a_write() -> Error {
    Error::invalid_with_hint(
        "EXECUTE FOR ALL USERS takes a single INSERT, UPDATE or DELETE",
        "to read the rows of all users, use SELECT … FROM all_users('namespace.table')",
    )
}

fn table_name(text: &str) -> Result<TableRef, Error> {
    let dialect = KalamDialect::default();
    let mut input = TokenReader::new(&dialect, Tokens::read(&dialect, text)?.list);
    let table = input.table("the name of a table")?;
    input.expect_end()?;
    Ok(table)
}
