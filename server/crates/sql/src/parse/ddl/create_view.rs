//! Parses CREATE VIEW.

use std::collections::BTreeSet;

use kalam_model::object_name::check_new_identifier;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::check_query_round_trip;
use crate::query_allowlist::{check_query, check_stored};
use crate::statement::{CreateView, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `CREATE [OR REPLACE] VIEW`.
pub(crate) fn create_view(input: &mut TokenReader<'_>, replace: bool) -> Result<Statement, Error> {
    if input.is("IF NOT EXISTS") {
        return Err(Error::UnsupportedClause {
            clause: "CREATE VIEW IF NOT EXISTS".to_owned(),
            hint: Some("use CREATE OR REPLACE VIEW"),
        });
    }
    let view = input.new_table("the name of a view")?;
    let mut columns = Vec::new();
    if input.eat_token(&Token::LParen) {
        columns = input.comma_separated(|input| input.new_name("the name of a column"))?;
        input.expect_token(&Token::RParen)?;
    }
    let mut seen = BTreeSet::new();
    if let Some(column) = columns.iter().find(|column| !seen.insert(*column)) {
        return Err(Error::invalid(format!(
            "column '{column}' is specified more than once"
        )));
    }
    columns
        .iter()
        .try_for_each(|column| check_new_identifier(column))?;
    input.expect("AS")?;
    let mut query = input.query()?;
    check_query(&mut query)?;
    check_stored(&query)?;
    check_query_round_trip(&query)?;
    Ok(Statement::CreateView(Box::new(CreateView {
        view,
        replace,
        columns,
        query,
    })))
}
