//! Integration tests for the parser: every statement form, every rejection, and hostile input.

mod fuzz;
mod limits;
mod rejections;
mod statements;
mod subscriptions;
mod table_ddl;

use kalam_sql::Error;
use kalam_sql::statement::Statement;

fn parse_one(text: &str) -> Result<Statement, Error> {
    kalam_sql::parse(text).map(|mut parsed| {
        assert_eq!(parsed.len(), 1, "{text}");
        parsed.remove(0).statement
    })
}

#[track_caller]
fn parsed(text: &str) -> Statement {
    parse_one(text).unwrap_or_else(|error| panic!("{text}\n{error}"))
}

#[track_caller]
fn rejected(text: &str) -> Error {
    match parse_one(text) {
        Ok(statement) => panic!("{text}\nwas parsed as {statement:?}"),
        Err(error) => error,
    }
}

/// Returns the code, message and hint of the error that `text` causes.
#[track_caller]
fn error_text(text: &str) -> String {
    let error = rejected(text);
    match error.hint() {
        Some(hint) => format!("{} {error} ({hint})", error.code()),
        None => format!("{} {error}", error.code()),
    }
}
