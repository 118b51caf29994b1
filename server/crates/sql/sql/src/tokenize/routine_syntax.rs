//! Rewrites the tokens of forms that PostgreSQL and Supabase use around routines.
//!
//! - `auth.uid()` becomes `CURRENT_USER()`.
//! - In a signature, type names lose the quotes that a dump gives them.
//! - In a trigger's WHEN, `OLD.*` becomes `OLD`.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::standard_syntax::{REMOVED, keyword};

const QUOTED_TYPES: [&str; 8] = [
    "trigger", "void", "text", "uuid", "json", "jsonb", "date", "bytea",
];

/// Rewrites a list of tokens that has no whitespace.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    let object = match (keyword(tokens, 0), keyword(tokens, 1)) {
        (Keyword::CREATE, Keyword::OR) | (Keyword::GRANT | Keyword::REVOKE, _) => {
            keyword(tokens, 3)
        }
        (Keyword::CREATE | Keyword::DROP, object) => object,
        _ => Keyword::NoKeyword,
    };
    let is = |token: &TokenWithSpan, name| matches!(&token.token, Token::Word(word) if word.value.eq_ignore_ascii_case(name));
    for start in 0..tokens.len() {
        match (object, &mut tokens[start..]) {
            (_, [auth, period, uid, open, close, ..])
                if is(auth, "auth")
                    && is(uid, "uid")
                    && [&period.token, &open.token, &close.token]
                        == [&Token::Period, &Token::LParen, &Token::RParen] =>
            {
                (auth.token, period.token, uid.token) =
                    (Token::make_keyword("CURRENT_USER"), REMOVED, REMOVED);
            }
            (Keyword::TRIGGER, [period, star, ..])
                if period.token == Token::Period && star.token == Token::Mul =>
            {
                (period.token, star.token) = (REMOVED, REMOVED);
            }
            (Keyword::FUNCTION | Keyword::PROCEDURE, [name, ..]) => {
                if let Token::Word(word) = &name.token
                    && QUOTED_TYPES.contains(&word.value.as_str())
                {
                    name.token = Token::make_keyword(&word.value);
                }
            }
            _ => {}
        }
    }
    tokens.retain(|token| token.token != REMOVED);
}
