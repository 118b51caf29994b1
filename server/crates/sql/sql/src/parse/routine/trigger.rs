//! Parses CREATE TRIGGER.

use std::collections::BTreeSet;

use kalam_model::{TriggerEvent, TriggerTiming};
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::ddl::once;
use crate::parse::{canonical, check_round_trip};
use crate::statement::TableRef;
use crate::token_reader::TokenReader;

/// The maximum size of WHEN, which is stored with every version of its table.
const CONDITION_BYTES_MAX: usize = 8 << 10;

/// A parsed CREATE TRIGGER statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateTrigger {
    pub name: String,
    pub replaces: bool,
    pub timing: TriggerTiming,
    pub events: BTreeSet<TriggerEvent>,
    /// The columns of `UPDATE OF`.
    pub columns: Vec<String>,
    pub table: TableRef,
    /// The SQL text of WHEN.
    pub condition: Option<String>,
    pub function: TableRef,
}

pub(super) fn create(input: &mut TokenReader<'_>, replaces: bool) -> Result<CreateTrigger, Error> {
    let name = input.name("the name of a trigger")?;
    reject(
        input,
        "INSTEAD OF",
        "views are read-only: write through a function",
    )?;
    let timing = keyword(input, "BEFORE or AFTER")?;
    let (mut events, mut columns) = (BTreeSet::new(), Vec::new());
    while events.is_empty() || input.eat("OR") {
        reject(
            input,
            "TRUNCATE",
            "a table with a DELETE trigger rejects TRUNCATE",
        )?;
        let event: TriggerEvent = keyword(input, "INSERT, UPDATE or DELETE")?;
        once(events.insert(event), event.as_str())?;
        if event == TriggerEvent::Update && input.eat("OF") {
            columns = input.comma_separated(|input| input.name("the name of a column"))?;
        }
    }
    input.expect("ON")?;
    let table = input.table("the name of a table")?;
    reject(
        input,
        "REFERENCING",
        "read NEW and OLD in a trigger FOR EACH ROW",
    )?;
    if !input.eat("FOR EACH ROW") && !input.eat("FOR ROW") {
        return Err(Error::unsupported_with_hint(
            "a statement trigger",
            "use FOR EACH ROW",
        ));
    }
    let condition = input.after("WHEN", condition)?;
    if !input.eat("EXECUTE PROCEDURE") {
        input.expect("EXECUTE FUNCTION")?;
    }
    let function = input.table("the name of a function")?;
    input.expect_token(&Token::LParen)?;
    if !input.eat_token(&Token::RParen) {
        return Err(Error::unsupported_with_hint(
            "an argument of a trigger",
            "test TG_TABLE_NAME in the function, or create one function for each case",
        ));
    }
    Ok(CreateTrigger {
        name,
        replaces,
        timing,
        events,
        columns,
        table,
        condition,
        function,
    })
}

fn reject(input: &TokenReader<'_>, words: &str, hint: &'static str) -> Result<(), Error> {
    if input.is(words) {
        return Err(Error::unsupported_with_hint(
            format!("{words} in a trigger"),
            hint,
        ));
    }
    Ok(())
}

fn keyword<T: std::str::FromStr>(input: &mut TokenReader<'_>, expected: &str) -> Result<T, Error> {
    let value = input.word(0).and_then(|word| word.parse().ok());
    let value = value.ok_or_else(|| input.expected(expected))?;
    input.parser.advance_token();
    Ok(value)
}

fn condition(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.expect_token(&Token::LParen)?;
    let condition = input.expr()?;
    input.expect_token(&Token::RParen)?;
    check_round_trip(&condition)?;
    let sql = canonical(&condition);
    Error::check_count(sql.len(), CONDITION_BYTES_MAX, "bytes in a condition")?;
    Ok(sql)
}
