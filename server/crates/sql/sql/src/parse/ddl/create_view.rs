//! Parses CREATE VIEW.

use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::dml::check_distinct;
use crate::parse::{assertions, call, check_query_round_trip, session};
use crate::query_allowlist::{check_query, check_stored};
use crate::statement::{CreateView, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `CREATE [OR REPLACE] VIEW`.
pub(crate) fn create_view(input: &mut TokenReader<'_>, replace: bool) -> Result<Statement, Error> {
    if input.is("IF NOT EXISTS") {
        return Err(Error::unsupported_with_hint(
            "CREATE VIEW IF NOT EXISTS",
            "use CREATE OR REPLACE VIEW",
        ));
    }
    let view = input.new_object("the name of a view")?;
    let mut columns = Vec::new();
    if input.eat_token(&Token::LParen) {
        columns = input.comma_separated(|input| input.new_name("the name of a column"))?;
        input.expect_token(&Token::RParen)?;
    }
    check_distinct(&columns)?;
    input.after("WITH", security_invoker)?;
    input.expect("AS")?;
    let mut query = input.query()?;
    check_stored(&query)?;
    // The executor checks a query with calls after it has replaced them.
    if call::of_query(&query, &input.overriding).is_none() {
        assertions::check_source(&query)?;
        check_query(&mut query)?;
        check_query_round_trip(&query)?;
    }
    Ok(Statement::CreateView(Box::new(CreateView {
        view,
        replace,
        columns,
        query,
    })))
}

/// Parses `(security_invoker = true)`, which describes every view.
fn security_invoker(input: &mut TokenReader<'_>) -> Result<(), Error> {
    input.expect_token(&Token::LParen)?;
    if !input.eat("security_invoker")
        || (input.eat_token(&Token::Eq) && !matches!(&*session::value(input)?, "true" | "on"))
    {
        return Err(Error::unsupported_with_hint(
            "this option of a view",
            "remove it: a view always runs with the caller's permissions",
        ));
    }
    input.expect_token(&Token::RParen)
}
