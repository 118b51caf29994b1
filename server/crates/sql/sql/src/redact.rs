//! Removes the literals and comments from a statement, so that it can be logged.
//!
//! It uses the parser's own tokenizer, so both agree on where a string ends.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parser_dialect::KalamDialect;

/// Returns the first `tokens_max` tokens of a statement on one line, with `?` for each literal. A list of literals
/// becomes `?, …`. Returns `None` if the text cannot be tokenized.
///
/// A quoted name in the place of a value becomes `"?"`, because it may be a string in the wrong quotes.
#[must_use]
pub fn redact_literals(text: &str, tokens_max: usize) -> Option<String> {
    let tokens = KalamDialect::default().tokenize(text).ok()?;
    let (mut redacted, mut count, mut follows_space) = (String::new(), 0, false);
    let (mut tokens, mut is_value, mut is_in_list) = (tokens.into_iter().peekable(), false, false);
    while let Some(TokenWithSpan { token, .. }) = tokens.next() {
        if matches!(token, Token::Whitespace(_)) {
            follows_space = count > 0;
            continue;
        }
        if count == tokens_max {
            redacted.push_str(" …");
            break;
        }
        let space = if follows_space { " " } else { "" };
        let is_qualifier = tokens
            .peek()
            .is_some_and(|next| next.token == Token::Period);
        let is_quoted = matches!(&token, Token::Word(word) if word.quote_style.is_some());
        match unless_literal(&token) {
            Some(_) if is_value && is_quoted && !is_qualifier => redacted.extend([space, "\"?\""]),
            Some(shown) => redacted.extend([space, shown.as_str()]),
            None if redacted.ends_with("…,") => redacted.truncate(redacted.len() - 1),
            None if redacted.ends_with("?,") => redacted.push_str(" …"),
            None => redacted.extend([space, "?"]),
        }
        (count, follows_space) = (count + 1, false);
        is_value = match &token {
            Token::Word(word) => {
                use Keyword as K;
                match word.keyword {
                    K::VALUES | K::IN => is_in_list = true,
                    K::SELECT | K::ON | K::RETURNING | K::AS | K::AND | K::OR | K::BY => {
                        is_in_list = false
                    }
                    _ => {}
                }
                matches!(word.keyword, K::LIKE | K::ILIKE)
            }
            Token::LParen | Token::Comma => is_in_list,
            other => matches!(other, Token::Eq | Token::Neq | Token::StringConcat),
        };
    }
    Some(redacted)
}

/// Returns the text of a keyword, name, parameter or operator. Every other token counts as a literal.
fn unless_literal(token: &Token) -> Option<String> {
    let text = token.to_string();
    let is_shown = match token {
        Token::Word(word) => !matches!(word.keyword, Keyword::TRUE | Keyword::FALSE),
        Token::Placeholder(_) => true,
        _ => text
            .chars()
            .all(|c| c.is_ascii_punctuation() && !matches!(c, '\'' | '"' | '$')),
    };
    is_shown.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_and_comments_are_removed() {
        for (sql, expected) in [
            (
                "SELECT a->>'k', \"B\"\n FROM t -- note\n WHERE c = $1 /* x */ AND d>1.5e3",
                "SELECT a->>?, \"B\" FROM t WHERE c = $1 AND d>?",
            ),
            (
                "VALUES (E'a\\'b', X'ff', $$;$$, $t$x$t$, '', true)",
                "VALUES (?, …)",
            ),
            ("SELECT a -- note\rFROM t", "SELECT a FROM t"),
            (
                r#"INSERT INTO "t" ("a") VALUES ("x", "y") RETURNING "a", "b""#,
                r#"INSERT INTO "t" ("a") VALUES ("?", "?") RETURNING "a", "b""#,
            ),
            (
                r#"WHERE "a" = "x" OR b = "t"."c""#,
                r#"WHERE "a" = "?" OR b = "t"."c""#,
            ),
            ("SELECT 1, 2, 3, a, 4", "SELECT ?, …, a, ?"),
        ] {
            assert_eq!(redact_literals(sql, usize::MAX).unwrap(), expected);
        }
        assert_eq!(redact_literals("DROP USER bob", 2).unwrap(), "DROP USER …");
        assert_eq!(redact_literals("SELECT 'open", usize::MAX), None);
    }
}
