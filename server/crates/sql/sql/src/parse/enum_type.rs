//! Parses CREATE TYPE, ALTER TYPE and DROP TYPE.

use kalam_model::EnumType;
use kalam_model::object_name::IDENTIFIER_BYTES_MAX;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::{IfExists, Statement, TableRef};
use crate::token_reader::TokenReader;

const NAME: &str = "the name of a type";

/// A statement about enum types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypeStatement {
    Create {
        name: TableRef,
        labels: Vec<String>,
    },
    AddValue {
        name: TableRef,
        label: String,
        place: LabelPlace,
        if_exists: IfExists,
    },
    Rename {
        name: TableRef,
        to: String,
    },
    RenameValue {
        name: TableRef,
        from: String,
        to: String,
    },
    Drop {
        names: Vec<TableRef>,
        if_exists: IfExists,
    },
}

/// The position of a new label in the sort order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelPlace {
    Before(String),
    After(String),
    Last,
}

pub(super) fn create(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let name = input.new_table(NAME)?;
    if !input.eat("AS ENUM") {
        return Err(Error::unsupported_with_hint(
            "CREATE TYPE without AS ENUM",
            "use JSON, or several columns",
        ));
    }
    check_not_built_in(&name.name)?;
    input.expect_token(&Token::LParen)?;
    let labels = match input.token() {
        Token::RParen => Vec::new(),
        _ => input.comma_separated(label)?,
    };
    input.expect_token(&Token::RParen)?;
    Ok(Statement::Type(
        TypeStatement::Create { name, labels }.into(),
    ))
}

pub(super) fn alter(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let name = input.table(NAME)?;
    if input.eat("RENAME TO") {
        let to = input.name(NAME)?;
        check_not_built_in(&to)?;
        return Ok(Statement::Type(TypeStatement::Rename { name, to }.into()));
    }
    if input.eat("RENAME VALUE") {
        let from = label(input)?;
        input.expect("TO")?;
        let to = label(input)?;
        return Ok(Statement::Type(
            TypeStatement::RenameValue { name, from, to }.into(),
        ));
    }
    if !input.eat("ADD VALUE") {
        return Err(Error::unsupported_with_hint(
            "ALTER TYPE without ADD VALUE, RENAME VALUE or RENAME TO",
            "create a new type, and convert each column with ALTER COLUMN … TYPE … USING",
        ));
    }
    let (if_exists, new) = (input.if_not_exists(), label(input)?);
    let place = match input.after("BEFORE", label)? {
        Some(next) => LabelPlace::Before(next),
        None => input
            .after("AFTER", label)?
            .map_or(LabelPlace::Last, LabelPlace::After),
    };
    Ok(Statement::Type(Box::new(TypeStatement::AddValue {
        name,
        label: new,
        place,
        if_exists,
    })))
}

pub(super) fn drop(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    let names = input.comma_separated(|input| input.table(NAME))?;
    // The two differ only for a type that is in use, which is never dropped.
    let _ = input.eat("CASCADE") || input.eat("RESTRICT");
    Ok(Statement::Type(
        TypeStatement::Drop { names, if_exists }.into(),
    ))
}

fn check_not_built_in(name: &str) -> Result<(), Error> {
    match &*name.to_ascii_lowercase() {
        "vector" | "embedding" => Err(Error::invalid(format!("`{name}` is a built-in type"))),
        _ => Ok(()),
    }
}

fn label(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let label = input.string("a label")?;
    Error::check_count(label.len(), IDENTIFIER_BYTES_MAX, "bytes in a label")?;
    if label.contains(EnumType::SEPARATOR) {
        return Err(Error::invalid(
            "a label cannot contain the character U+001F",
        ));
    }
    Ok(label)
}
