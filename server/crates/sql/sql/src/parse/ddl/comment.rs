//! Parses COMMENT ON. A comment is part of the definition of its table or namespace, so the result is an ALTER statement.

use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::{policy, routine};
use crate::statement::IfExists;
use crate::statement::{AlterTable, Statement, TableRef};
use crate::token_reader::TokenReader;

/// The maximum size of a comment, which is stored with every version of its table.
const COMMENT_BYTES_MAX: usize = 2_048;

pub(crate) fn comment(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("COMMENT ON")?;
    if input.eat("SCHEMA") || input.eat("NAMESPACE") {
        return Ok(Statement::AlterNamespace {
            name: input.namespace("the name of a namespace")?,
            description: text(input)?,
        });
    }
    let (table, column) = if input.eat("TABLE") {
        (input.table("the name of a table")?, None)
    } else if input.eat("COLUMN") {
        let (table, column) = qualified_column(input)?;
        (table, Some(column))
    } else if let Some(object) = input.word(0) {
        return unstored(input, &object);
    } else {
        return Err(input.expected("TABLE, COLUMN or SCHEMA"));
    };
    let comment = text(input)?;
    let change = AlterTable::SetComment { column, comment };
    Ok(Statement::AlterTable {
        table,
        if_exists: IfExists::Fail,
        change,
    })
}

/// Parses a comment on an object whose definition has no place for one.
fn unstored(input: &mut TokenReader<'_>, object: &str) -> Result<Statement, Error> {
    input.parser.advance_token();
    match object {
        "VIEW" | "INDEX" | "SEQUENCE" | "TYPE" | "EXTENSION" => drop(input.table("a name")?),
        "FUNCTION" | "PROCEDURE" => drop(routine::signature(input)?),
        "CONSTRAINT" | "TRIGGER" | "POLICY" => {
            policy::name(input)?;
            input.expect("ON")?;
            input.table("the name of a table")?;
        }
        _ => {
            return Err(Error::unsupported_with_hint(
                format!("COMMENT ON {object}"),
                "use COMMENT ON TABLE, COLUMN or SCHEMA",
            ));
        }
    }
    text(input)?;
    input
        .notices
        .push(format!("COMMENT ON {object} is not stored"));
    Ok(Statement::NoEffect(Vec::new()))
}

/// Parses `[namespace.]table.column`.
pub(super) fn qualified_column(input: &mut TokenReader<'_>) -> Result<(TableRef, String), Error> {
    let table = if input.parser.peek_nth_token_ref(3).token == Token::Period {
        input.table("the name of a table")?
    } else {
        TableRef {
            namespace: None,
            name: input.name("the name of a table")?,
        }
    };
    if !input.eat_token(&Token::Period) {
        return Err(input.expected("`.` and the name of a column"));
    }
    Ok((table, input.name("the name of a column")?))
}

/// Parses `IS 'text'` or `IS NULL`. As in PostgreSQL, an empty string removes the comment too.
fn text(input: &mut TokenReader<'_>) -> Result<Option<String>, Error> {
    input.expect("IS")?;
    if input.eat("NULL") {
        return Ok(None);
    }
    let text = input.string("a comment")?;
    Error::check_count(text.len(), COMMENT_BYTES_MAX, "bytes in a comment")?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}
