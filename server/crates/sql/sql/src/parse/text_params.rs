//! Substitutes parameters before parsing, in the statements that accept a parameter in place of a literal.

use kalam_link_core::statements::parameter_number;
use serde_json::Value as Json;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::Error;
use crate::params;

/// Replaces each parameter with a literal in statements about users, API keys, saved queries, connectors and messages.
pub(crate) fn bind_text_params(tokens: &mut [TokenWithSpan], params: &[Json]) -> Result<(), Error> {
    let is = |at: usize, expected: &str| matches!(tokens.get(at).map(|token| &token.token), Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(expected));
    let begins = |words: &str| words.split(' ').enumerate().all(|(at, word)| is(at, word));
    let forms = [
        "CREATE USER",
        "ALTER USER",
        "DROP USER",
        "GRANT IMPERSONATION",
        "REVOKE IMPERSONATION",
        "RESTORE USER",
        "EXPORT USER",
        "SHOW EXPORT",
        "SHOW EXPORTS",
        "CREATE API KEY",
        "DROP API KEY",
        "SAVE QUERY",
        "DROP SAVED QUERY",
        "CREATE SINK",
        "CREATE SOURCE",
        "ALTER SINK",
        "ALTER SOURCE",
        "CONSUME",
        "ACK",
        "NACK",
        "KEEP",
    ];
    if is(2, "TABLE") || !forms.into_iter().any(begins) {
        return Ok(());
    }
    // In a consumer's statements, only the name of the group and the error of a failed message are strings.
    let has_numbers = ["CONSUME", "ACK", "NACK", "KEEP"].into_iter().any(begins);
    let mut expects_string = false;
    for token in tokens {
        if let Token::Placeholder(name) = &token.token
            && let Some(index) = parameter_number(name)
        {
            let given = params::at(params, index - 1)?;
            let literal = if has_numbers && !expects_string {
                number(given)
            } else {
                string(given)
            };
            token.token = literal.map_err(|error| params::in_parameter(error, index - 1))?;
        }
        expects_string = matches!(&token.token, Token::Word(word)
            if ["GROUP", "FAILED"].iter().any(|keyword| word.value.eq_ignore_ascii_case(keyword)));
    }
    Ok(())
}

fn string(given: &Json) -> Result<Token, Error> {
    let text = given
        .as_str()
        .ok_or_else(|| Error::invalid("expected a string"))?;
    Ok(Token::SingleQuotedString(text.to_owned()))
}

/// Accepts a string too, because that is the wire format of BIGINT.
fn number(given: &Json) -> Result<Token, Error> {
    let number = given.as_u64().or_else(|| given.as_str()?.parse().ok());
    let number = number.ok_or_else(|| Error::invalid("expected a non-negative integer"))?;
    Ok(Token::Number(number.to_string(), false))
}
