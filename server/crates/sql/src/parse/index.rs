//! Parses CREATE INDEX, DROP INDEX, SHOW INDEXES, and the forms of ALTER TABLE that manage a vector index.

use kalam_model::{Analyzer, IndexMethod};
use sqlparser::tokenizer::Token;

use super::option_list;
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
    /// Drops the vector index on a column.
    DropVector {
        table: TableRef,
        column: String,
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
    pub method: IndexMethod,
    pub table: TableRef,
    pub columns: Vec<IndexedName>,
    /// The columns after INCLUDE.
    pub included: Vec<String>,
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
        } else if is_alter_table(input) {
            alter_table(input)?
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
        return Err(Error::invalid_with_hint(
            "an index name cannot have a namespace: the index is created in its table's namespace",
            "use CREATE INDEX name ON namespace.table (column)",
        ));
    }
    input.expect("ON")?;
    let table = input.table("the name of a table")?;
    let mut method = method(input)?;
    let columns = input.parenthesized_list(column)?;
    let included = if input.eat("INCLUDE") {
        input.parenthesized_list(|input| input.name("the name of a column"))?
    } else {
        Vec::new()
    };
    if method.analyzer().is_some() && input.eat("WITH") {
        method = IndexMethod::FullText(option_list::index_language(input)?);
    }
    reject_clauses(
        input,
        &["WHERE", "NULLS NOT DISTINCT", "WITH", "TABLESPACE"],
    )?;
    Ok(CreateIndex {
        name,
        if_exists,
        is_unique,
        method,
        table,
        columns,
        included,
    })
}

fn method(input: &mut TokenReader<'_>) -> Result<IndexMethod, Error> {
    if !input.eat("USING") || input.eat("BTREE") {
        Ok(IndexMethod::BTree)
    } else if input.eat("FULLTEXT") {
        Ok(IndexMethod::FullText(Analyzer::default()))
    } else if input.eat("VECTOR") {
        Ok(IndexMethod::Vector)
    } else {
        Err(Error::unsupported_with_hint(
            "this index method",
            "use USING btree, USING fulltext (column) for text search, or USING vector (column) for embeddings",
        ))
    }
}

/// Returns whether `ALTER TABLE name {CREATE | DROP} [VECTOR] INDEX column` follows.
fn is_alter_table(input: &TokenReader<'_>) -> bool {
    if !input.is("ALTER TABLE") {
        return false;
    }
    let action = if input.parser.peek_nth_token_ref(3).token == Token::Period {
        5
    } else {
        3
    };
    let words = [0, 1, 2].map(|offset| input.word(action + offset));
    match words.each_ref().map(Option::as_deref) {
        [Some("CREATE"), ..] | [Some("DROP"), Some("VECTOR"), Some("INDEX")] => true,
        // A column can have the name `index`.
        [_, _, Some("CASCADE" | "RESTRICT")] => false,
        [Some("DROP"), Some("INDEX"), _] => matches!(
            input.parser.peek_nth_token_ref(action + 2).token,
            Token::Word(_)
        ),
        _ => false,
    }
}

fn alter_table(input: &mut TokenReader<'_>) -> Result<IndexStatement, Error> {
    input.expect("ALTER TABLE")?;
    let table = input.table("the name of a table")?;
    let is_drop = !input.eat("CREATE") && input.eat("DROP");
    input.eat("VECTOR");
    input.expect("INDEX")?;
    let column = input.name("the name of a column")?;
    if is_drop {
        return Ok(IndexStatement::DropVector { table, column });
    }
    // The index serves all three metrics.
    if input.eat("USING")
        && !["COSINE", "L2", "DOT"]
            .iter()
            .any(|metric| input.eat(metric))
    {
        return Err(input.expected("COSINE, L2 or DOT"));
    }
    Ok(IndexStatement::Create(CreateIndex {
        name: None,
        if_exists: IfExists::Fail,
        is_unique: false,
        method: IndexMethod::Vector,
        table,
        columns: vec![IndexedName {
            name: column,
            is_descending: false,
        }],
        included: Vec::new(),
    }))
}

fn column(input: &mut TokenReader<'_>) -> Result<IndexedName, Error> {
    if (0..2).any(|n| input.parser.peek_nth_token_ref(n).token == Token::LParen) {
        return Err(Error::unsupported_with_hint(
            "an expression index",
            "store the value in a column and index that column",
        ));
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
