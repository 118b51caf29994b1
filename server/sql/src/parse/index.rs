//! Parses CREATE INDEX, DROP INDEX and SHOW INDEXES.

use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

/// A statement that manages indexes.
#[derive(Clone, Debug, PartialEq)]
pub enum IndexStatement {
    Create(CreateIndex),
    Drop {
        index: TableRef,
        if_exists: IfExists,
    },
    Show {
        table: Option<TableRef>,
    },
}

/// A parsed CREATE INDEX statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateIndex {
    /// The index name. The server generates one if it is `None`.
    pub name: Option<String>,
    pub if_exists: IfExists,
    pub is_unique: bool,
    pub table: TableRef,
    pub columns: Vec<IndexedName>,
}

/// A column of an index, with its sort direction.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexedName {
    pub name: String,
    pub is_descending: bool,
}

/// Parses an index statement. Returns `None` for any other statement, without consuming a token.
///
/// CONCURRENTLY is accepted and ignored, because indexes are always built concurrently.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<IndexStatement>, Error> {
    Ok(Some(
        if input.is("CREATE INDEX") || input.is("CREATE UNIQUE") {
            IndexStatement::Create(create(input)?)
        } else if input.eat("DROP INDEX") {
            input.eat("CONCURRENTLY");
            IndexStatement::Drop {
                if_exists: input.if_exists(),
                index: input.table("the name of an index")?,
            }
        } else if input.eat("SHOW INDEXES") || input.eat("SHOW INDEX") {
            IndexStatement::Show {
                table: input.shown_table()?,
            }
        } else {
            return Ok(None);
        },
    ))
}

fn create(input: &mut TokenReader<'_>) -> Result<CreateIndex, Error> {
    input.expect("CREATE")?;
    let is_unique = input.eat("UNIQUE");
    input.expect("INDEX")?;
    input.eat("CONCURRENTLY");
    let if_exists = input.if_not_exists();
    let name = (!input.is("ON"))
        .then(|| input.name("the name of an index"))
        .transpose()?;
    if *input.token() == Token::Period {
        return Err(Error::Invalid {
            message: "an index name cannot have a namespace: the index is created in its table's namespace".to_owned(),
            hint: Some("use CREATE INDEX name ON namespace.table (column)"),
        });
    }
    input.expect("ON")?;
    let table = input.table("the name of a table")?;
    input.eat("USING BTREE");
    if input.is("USING") {
        return Err(Error::unsupported("an index method other than BTREE"));
    }
    input.expect_token(&Token::LParen)?;
    let columns = input.comma_separated(column)?;
    input.expect_token(&Token::RParen)?;
    reject_clauses(
        input,
        &[
            "WHERE",
            "INCLUDE",
            "NULLS NOT DISTINCT",
            "WITH",
            "TABLESPACE",
        ],
    )?;
    Ok(CreateIndex {
        name,
        if_exists,
        is_unique,
        table,
        columns,
    })
}

fn column(input: &mut TokenReader<'_>) -> Result<IndexedName, Error> {
    if (0..2).any(|n| input.parser.peek_nth_token_ref(n).token == Token::LParen) {
        return Err(Error::UnsupportedClause {
            clause: "an expression index".to_owned(),
            hint: Some("store the value in a column and index that column"),
        });
    }
    let name = input.name("the name of a column")?;
    let is_descending = !input.eat("ASC") && input.eat("DESC");
    input.eat(if is_descending {
        "NULLS FIRST"
    } else {
        "NULLS LAST"
    });
    reject_clauses(input, &["NULLS FIRST", "NULLS LAST", "COLLATE"])?;
    Ok(IndexedName {
        name,
        is_descending,
    })
}

fn reject_clauses(input: &TokenReader<'_>, clauses: &[&str]) -> Result<(), Error> {
    clauses
        .iter()
        .find(|words| input.is(words))
        .map_or(Ok(()), |words| {
            Err(Error::unsupported(format!("{words} in CREATE INDEX")))
        })
}
