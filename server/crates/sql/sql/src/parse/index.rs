//! Parses CREATE INDEX, DROP INDEX, REINDEX, SHOW INDEXES, and the forms of ALTER TABLE that manage a vector index.

use kalam_model::{DeclaredIndex, DeclaredKey, IndexMethod};
use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use super::{canonical, check_round_trip, option_list};
use crate::error::Error;
use crate::statement::Statement;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::{TokenReader, fold};

/// PostgreSQL's and pgvector's index methods, with their settings.
const METHODS: [(&str, &[&str]); 8] = [
    ("BTREE", &["FILLFACTOR", "DEDUPLICATE_ITEMS"]),
    ("HASH", &["FILLFACTOR"]),
    ("GIN", &["FASTUPDATE", "GIN_PENDING_LIST_LIMIT"]),
    ("GIST", &["FILLFACTOR", "BUFFERING"]),
    ("SPGIST", &["FILLFACTOR"]),
    ("BRIN", &["PAGES_PER_RANGE", "AUTOSUMMARIZE"]),
    ("HNSW", &["M", "EF_CONSTRUCTION"]),
    ("IVFFLAT", &["LISTS"]),
];

/// The maximum size of an expression or a predicate, which is stored with its index.
const EXPRESSION_BYTES_MAX: usize = 8_192;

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
    Reindex {
        index: TableRef,
    },
    Rename {
        index: TableRef,
        if_exists: IfExists,
        to: String,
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
    /// The definition of an index with one of PostgreSQL's methods, from which [`map_index`](crate::map_index) derives
    /// `method` and `columns`.
    pub declared: Option<Box<DeclaredIndex>>,
}

/// A column of an index, with its sort direction.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexedName {
    pub name: String,
    pub is_descending: bool,
}

/// Parses an index statement. Returns `None` for any other statement, without consuming a token.
///
/// CONCURRENTLY is ignored, because an index is always built concurrently outside a transaction.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<IndexStatement>, Error> {
    Ok(Some(
        if input.is("CREATE INDEX") || input.is("CREATE UNIQUE") {
            IndexStatement::Create(create(input)?)
        } else if input.eat("DROP INDEX") {
            input.eat("CONCURRENTLY");
            IndexStatement::Drop {
                if_exists: input.if_exists(),
                index: input.qualified("the name of an index", TokenReader::truncated_name)?,
            }
        } else if input.eat("REINDEX INDEX") {
            input.eat("CONCURRENTLY");
            IndexStatement::Reindex {
                index: input.qualified("the name of an index", TokenReader::truncated_name)?,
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
        .then(|| input.truncated_name("the name of an index"))
        .transpose()?;
    if *input.token() == Token::Period {
        return Err(Error::invalid_with_hint(
            "an index name cannot have a namespace: the index is created in its table's namespace",
            "use CREATE INDEX name ON namespace.table (column)",
        ));
    }
    input.expect("ON")?;
    let mut index = CreateIndex {
        name,
        if_exists,
        is_unique,
        method: IndexMethod::BTree,
        table: input.table("the name of a table")?,
        columns: Vec::new(),
        included: Vec::new(),
        declared: None,
    };
    if input.eat("USING FULLTEXT") {
        search_columns(input, &mut index)?;
        let language = input.after("WITH", option_list::index_language)?;
        index.method = IndexMethod::FullText(language.unwrap_or_default());
    } else if input.eat("USING VECTOR") {
        search_columns(input, &mut index)?;
        index.method = IndexMethod::Vector;
    } else {
        declaration(input, &mut index)?;
    }
    reject_clauses(
        input,
        &["WHERE", "NULLS NOT DISTINCT", "WITH", "TABLESPACE"],
    )?;
    Ok(index)
}

fn search_columns(input: &mut TokenReader<'_>, index: &mut CreateIndex) -> Result<(), Error> {
    index.columns = input.parenthesized_list(|input| {
        let key = key(input)?;
        if !is_plain(&key) {
            return Err(Error::unsupported_with_hint(
                "an expression, an operator class or NULLS in a search index",
                "name only a column",
            ));
        }
        Ok(IndexedName {
            name: key.name,
            is_descending: key.is_descending,
        })
    })?;
    index.included = included(input)?;
    Ok(())
}

fn declaration(input: &mut TokenReader<'_>, index: &mut CreateIndex) -> Result<(), Error> {
    let is_default = !input.eat("USING");
    let Some((method, settings)) = METHODS
        .iter()
        .find(|(name, _)| is_default || input.eat(name))
    else {
        return Err(Error::unsupported_with_hint(
            "this index method",
            "use USING btree, USING fulltext (column) for text search, or USING vector (column) for embeddings",
        ));
    };
    let keys = input.parenthesized_list(key)?;
    index.included = included(input)?;
    input.eat("NULLS DISTINCT");
    let settings = input.after("WITH", |input| option_list::index_settings(input, settings))?;
    let predicate = input.after("WHERE", |input| {
        stored_sql(without_parentheses(input.expr()?))
    })?;
    if index.is_unique && predicate.is_some() {
        input.sql_version()?;
    }
    index.declared = Some(Box::new(DeclaredIndex {
        method: method.to_ascii_lowercase(),
        keys,
        settings: settings.unwrap_or_default(),
        predicate,
        ..DeclaredIndex::default()
    }));
    Ok(())
}

fn included(input: &mut TokenReader<'_>) -> Result<Vec<String>, Error> {
    let list = |input: &mut TokenReader<'_>| {
        input.parenthesized_list(|input| input.name("the name of a column"))
    };
    Ok(input.after("INCLUDE", list)?.unwrap_or_default())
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
        declared: None,
    }))
}

fn key(input: &mut TokenReader<'_>) -> Result<DeclaredKey, Error> {
    let starts_expression = |n| {
        matches!(
            input.parser.peek_nth_token_ref(n).token,
            Token::LParen | Token::Period
        )
    };
    let (name, expression) = if (0..2).any(starts_expression) {
        match without_parentheses(input.expr()?) {
            Expr::Identifier(column) => (fold(&column), None),
            Expr::Function(call) => {
                let name = call
                    .name
                    .0
                    .last()
                    .and_then(|part| part.as_ident())
                    .map(fold);
                (
                    name.unwrap_or_default(),
                    Some(stored_sql(Expr::Function(call))?),
                )
            }
            other => ("expr".to_owned(), Some(format!("({})", stored_sql(other)?))),
        }
    } else {
        (input.name("the name of a column")?, None)
    };
    reject_clauses(input, &["COLLATE"])?;
    let operator_class = operator_class(input)?;
    let is_descending = !input.eat("ASC") && input.eat("DESC");
    let nulls_first = input.eat("NULLS FIRST") || (!input.eat("NULLS LAST") && is_descending);
    Ok(DeclaredKey {
        name,
        expression,
        operator_class,
        is_descending,
        nulls_first,
    })
}

/// Parses an optional operator class, and omits its schema.
fn operator_class(input: &mut TokenReader<'_>) -> Result<Option<String>, Error> {
    let is_qualified = input.parser.peek_nth_token_ref(1).token == Token::Period;
    let name = &input
        .parser
        .peek_nth_token_ref(if is_qualified { 2 } else { 0 })
        .token;
    if !matches!(name, Token::Word(word) if word.value.to_ascii_lowercase().ends_with("_ops")) {
        return Ok(None);
    }
    Ok(Some(input.table("an operator class")?.name))
}

/// Returns whether a key is only a column with its direction.
pub(crate) fn is_plain(key: &DeclaredKey) -> bool {
    key.expression.is_none() && key.operator_class.is_none() && key.nulls_first == key.is_descending
}

fn without_parentheses(mut expr: Expr) -> Expr {
    while let Expr::Nested(inner) = expr {
        expr = *inner;
    }
    expr
}

/// Formats an expression as PostgreSQL shows it in an index: in parentheses, unless it is a column or a call.
fn stored_sql(expr: Expr) -> Result<String, Error> {
    let expr = match expr {
        Expr::Identifier(_) | Expr::Function(_) => expr,
        other => Expr::Nested(Box::new(other)),
    };
    check_round_trip(&expr)?;
    let sql = canonical(&expr);
    Error::check_count(
        sql.len(),
        EXPRESSION_BYTES_MAX,
        "bytes in an index expression",
    )?;
    Ok(sql)
}

fn reject_clauses(input: &TokenReader<'_>, clauses: &[&str]) -> Result<(), Error> {
    clauses
        .iter()
        .find(|words| input.is(words))
        .map_or(Ok(()), |words| {
            Err(Error::unsupported(format!("{words} in CREATE INDEX")))
        })
}

/// Parses the rest of `ALTER INDEX`.
pub(crate) fn alter(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let (if_exists, index) = (input.if_exists(), input.table("the name of an index")?);
    input.expect("RENAME TO")?;
    let to = input.truncated_name("the new name of the index")?;
    Ok(Statement::Index(IndexStatement::Rename {
        index,
        if_exists,
        to,
    }))
}
