//! Parses PostgreSQL's tuning statements. They change nothing here, which a notice says.

use sqlparser::tokenizer::Token;

use super::option_list;
use crate::error::Error;
use crate::statement::Statement;
use crate::token_reader::TokenReader;

const NO_STATISTICS: &str = "the planner needs no statistics";
pub(super) const NO_TUNING: &str = "storage is tuned automatically";

pub(super) fn analyze(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    input.expect("ANALYZE")?;
    input.eat("VERBOSE");
    let tables = match input.is_at_end() {
        true => Vec::new(),
        false => input.comma_separated(|input| input.table("the name of a table"))?,
    };
    notify(input, "ANALYZE", NO_STATISTICS);
    Ok(Statement::NoEffect(tables))
}

/// Parses the action of an ALTER TABLE, if it has no effect. Otherwise returns false without consuming a token.
pub(super) fn table_action(input: &mut TokenReader<'_>) -> Result<bool, Error> {
    let (what, reason) = if input.eat("REPLICA IDENTITY") {
        if input.eat("USING INDEX") {
            input.name("the name of an index")?;
        } else if !(input.eat("DEFAULT") || input.eat("FULL") || input.eat("NOTHING")) {
            return Err(input.expected("DEFAULT, FULL, NOTHING or USING INDEX"));
        }
        ("REPLICA IDENTITY", "there is no logical replication")
    } else if input.parser.peek_nth_token_ref(1).token == Token::LParen
        && (input.is("SET") || input.is("RESET"))
    {
        option_list::storage_parameters(input)?;
        ("a storage parameter", NO_TUNING)
    } else {
        return Ok(false);
    };
    notify(input, what, reason);
    Ok(true)
}

pub(super) fn notify(input: &mut TokenReader<'_>, what: &str, reason: &str) {
    input
        .notices
        .push(format!("{what} has no effect: {reason}"));
}
