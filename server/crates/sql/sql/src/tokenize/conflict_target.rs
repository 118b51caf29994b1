//! Carries a conflict target with expressions or a predicate through sqlparser, which accepts only a list of columns.
//!
//! `ON CONFLICT (lower(e)) WHERE p` becomes `ON CONFLICT ON CONSTRAINT '(lower(e)) WHERE p'`. A real constraint name is never
//! a string, so the conversion of INSERT recognizes the target and parses it.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::standard_syntax::{REMOVED, keyword, remove};

/// Rewrites a list of tokens that has no whitespace.
pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    let (mut start, mut is_changed) = (None, false);
    for at in 1..tokens.len() {
        match (keyword(tokens, at - 1), keyword(tokens, at)) {
            (Keyword::ON, Keyword::CONFLICT) => start = Some(at + 1),
            (Keyword::DO, Keyword::NOTHING | Keyword::UPDATE) => {
                if let Some(target) = start.take().and_then(|start| tokens.get_mut(start..at - 1)) {
                    is_changed |= quote(target);
                }
            }
            _ => {}
        }
    }
    if is_changed {
        tokens.retain(|token| token.token != REMOVED);
    }
}

/// Replaces a target that is more than a list of columns, and returns whether it is.
fn quote(target: &mut [TokenWithSpan]) -> bool {
    let [open, inside @ .., _] = &*target else {
        return false;
    };
    let is_nested = |inner: &TokenWithSpan| matches!(inner.token, Token::LParen | Token::RParen);
    if open.token != Token::LParen || !inside.iter().any(is_nested) {
        return false;
    }
    let words = Vec::from_iter(target.iter().map(|word| match &word.token {
        Token::SingleQuotedString(text) => format!("'{}'", text.replace('\'', "''")),
        other => other.to_string(),
    }));
    remove(target);
    target[0].token = Token::make_keyword("ON");
    target[1].token = Token::make_keyword("CONSTRAINT");
    target[2].token = Token::SingleQuotedString(words.join(" "));
    true
}
