//! Parses `ALTER … OWNER TO`, which `pg_dump` writes for every object.
//!
//! The object is not looked up, because `ALTER TABLE` can name a sequence that no column owns yet.

use sqlparser::tokenizer::Token;

use super::unknown_object;
use crate::error::Error;
use crate::parse::routine::signature;
use crate::token_reader::TokenReader;

/// Parses the rest of `ALTER` if it changes an owner. Otherwise returns false without consuming a token.
pub(crate) fn owner_change(input: &mut TokenReader<'_>) -> Result<bool, Error> {
    let after_name = if input.is("TABLE IF EXISTS") { 4 } else { 2 };
    let is_qualified = input.parser.peek_nth_token_ref(after_name).token == Token::Period;
    let action = input.word(after_name + 2 * usize::from(is_qualified));
    let is_owner = action.as_deref() == Some("OWNER") && !input.is("TABLE ONLY OWNER");
    match input.word(0).as_deref() {
        Some("TABLE" | "VIEW" | "SEQUENCE" | "TYPE" | "SCHEMA") if is_owner => {
            input.parser.advance_token();
            input.if_exists();
            input.table("a name")?;
        }
        Some("FUNCTION" | "PROCEDURE") => {
            let unsupported = unknown_object(input, "ALTER");
            input.parser.advance_token();
            if signature(input).is_err() || !input.is("OWNER") {
                return Err(unsupported);
            }
        }
        _ => return Ok(false),
    }
    input.expect("OWNER TO")?;
    input.user()?;
    let notice = "OWNER TO has no effect: every administrator has an owner's permissions";
    input.notices.push(notice.to_owned());
    Ok(true)
}
