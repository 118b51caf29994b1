//! Parses DROP TABLE and DROP VIEW.

use kalam_model::TableKind;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::{IfExists, Statement, TableRef};
use crate::token_reader::TokenReader;

/// Parses the rest of `DROP [USER | SHARED | STREAM] TABLE`.
pub(crate) fn drop_table(
    input: &mut TokenReader<'_>,
    kind: Option<TableKind>,
) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    let table = drop_target(input, "TABLE")?;
    Ok(Statement::DropTable {
        table,
        kind,
        if_exists,
    })
}

fn drop_target(input: &mut TokenReader<'_>, what: &str) -> Result<TableRef, Error> {
    let name = input.table("a name")?;
    if *input.token() == Token::Comma {
        return Err(Error::unsupported(format!(
            "more than one name in DROP {what}"
        )));
    }
    if let Some(word @ ("CASCADE" | "RESTRICT" | "PURGE")) = input.word(0).as_deref() {
        return Err(Error::unsupported(format!("{word} in DROP {what}")));
    }
    Ok(name)
}

/// Parses the rest of `DROP VIEW`.
pub(crate) fn drop_view(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists: IfExists = input.if_exists();
    let view = drop_target(input, "VIEW")?;
    Ok(Statement::DropView { view, if_exists })
}
