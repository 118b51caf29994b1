//! Parses `ALTER … OWNER TO`, which `pg_dump` writes for every object.
//!
//! The object is not looked up, because `ALTER TABLE` can name a sequence that no column owns yet.

use sqlparser::tokenizer::Token;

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
        Some("FUNCTION" | "PROCEDURE") if has_owner_clause(input) => {
            input.parser.advance_token();
            signature(input)?;
        }
        _ => return Ok(false),
    }
    input.expect("OWNER TO")?;
    input.user()?;
    let notice = "OWNER TO has no effect: every administrator has an owner's permissions";
    input.notices.push(notice.to_owned());
    Ok(true)
}

fn has_owner_clause(input: &TokenReader<'_>) -> bool {
    /// More than the tokens of any signature. Looking ahead takes time in proportion to the distance.
    const TOKENS_MAX: usize = 1_000;
    let mut statement = (0..TOKENS_MAX).take_while(|at| {
        !matches!(
            input.parser.peek_nth_token_ref(*at).token,
            Token::EOF | Token::SemiColon
        )
    });
    statement.any(|at| {
        input.word(at).as_deref() == Some("OWNER") && input.word(at + 1).as_deref() == Some("TO")
    })
}
