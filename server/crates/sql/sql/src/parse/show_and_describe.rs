//! Parses SHOW NAMESPACES, SHOW TABLES, SHOW STATS, SHOW CREATE and DESCRIBE.

use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::{ShowCreate, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `SHOW`.
pub(crate) fn show(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if input.eat("NAMESPACES") {
        Ok(Statement::ShowNamespaces)
    } else if input.eat("TABLES") {
        let namespace = input.after("IN", namespace_name)?;
        Ok(Statement::ShowTables { namespace })
    } else if input.eat("STATS") {
        input.expect("FOR TABLE")?;
        Ok(Statement::ShowStats {
            table: input.table("the name of a table")?,
        })
    } else if input.eat("CREATE") {
        show_create(input).map(Statement::ShowCreate)
    } else {
        Err(input
            .expected("NAMESPACES, TABLES, CREATE, INDEXES, STORAGES, MANIFEST or STATS FOR TABLE"))
    }
}

/// Parses the rest of `SHOW CREATE`.
fn show_create(input: &mut TokenReader<'_>) -> Result<ShowCreate, Error> {
    if input.eat("TABLE") || input.eat("VIEW") {
        let name = input.table("the name of a table or view")?;
        Ok(ShowCreate::Relation(name))
    } else if input.eat("NAMESPACE") || input.eat("SCHEMA") {
        let names = input.comma_separated(|input| input.namespace("the name of a namespace"))?;
        Ok(ShowCreate::Namespaces(names))
    } else if input.eat("FUNCTION") || input.eat("PROCEDURE") {
        input
            .table("the name of a routine")
            .map(ShowCreate::Routine)
    } else if input.eat("TYPE") {
        input.table("the name of a type").map(ShowCreate::Type)
    } else if input.eat("SCHEDULE") {
        input
            .table("the name of a schedule")
            .map(ShowCreate::Schedule)
    } else {
        Err(input.expected("TABLE, VIEW, FUNCTION, PROCEDURE, SCHEDULE or NAMESPACE"))
    }
}

/// Parses `[NAMESPACE] ns`.
pub(crate) fn namespace_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    if matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
        input.eat("NAMESPACE");
    }
    input.namespace("the name of a namespace")
}

/// Parses the rest of `DESCRIBE` or `DESC`.
pub(crate) fn describe(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_))
        && !input.is("TABLE HISTORY")
    {
        input.eat("TABLE");
    }
    let table = input.table("the name of a table")?;
    Ok(Statement::Describe {
        table,
        history: input.eat("HISTORY"),
    })
}
