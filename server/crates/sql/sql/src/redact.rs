//! Removes the literals and comments from a statement, so that it can be logged.
//!
//! It uses the parser's own tokenizer, so both agree on where a string ends.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::parser_dialect::KalamDialect;

/// Whether redacted SQL has the quoted names that could be strings in the wrong quotes, as in `lower("secret")`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum QuotedNames {
    /// For a statement that has succeeded.
    Shown,
    /// A quoted name becomes `"?"`, unless it is qualified, a qualifier, a table, or in the column list of an INSERT.
    Hidden,
    /// Every quoted name becomes `"?"`. For a statement that names a missing table.
    AllHidden,
}

/// Returns the first `tokens_max` tokens of a statement on one line, with `?` for each literal. A list of literals
/// becomes `?, …`. Returns `None` if the text cannot be tokenized.
#[must_use]
pub fn redact_literals(text: &str, tokens_max: usize, quoted: QuotedNames) -> Option<String> {
    use Keyword as K;
    let tokens = KalamDialect::default().tokenize(text).ok()?;
    let (mut redacted, mut count, mut follows_space) = (String::new(), 0, false);
    let (mut tokens, mut previous) = (tokens.into_iter().peekable(), K::NoKeyword);
    let (mut expects_name, mut is_in_insert_target) = (false, false);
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
        let is_name = quoted != QuotedNames::AllHidden
            && (expects_name || is_in_insert_target || is_qualifier);
        let is_hidden = quoted != QuotedNames::Shown
            && matches!(&token, Token::Word(word) if word.quote_style.is_some());
        match unless_literal(&token) {
            Some(_) if is_hidden && !is_name => redacted.extend([space, "\"?\""]),
            Some(shown) => redacted.extend([space, shown.as_str()]),
            None if redacted.ends_with("…,") => redacted.truncate(redacted.len() - 1),
            None if redacted.ends_with("?,") => redacted.push_str(" …"),
            None => redacted.extend([space, "?"]),
        }
        (count, follows_space) = (count + 1, false);
        let keyword = match &token {
            Token::Word(word) => word.keyword,
            _ => K::NoKeyword,
        };
        expects_name = token == Token::Period
            || matches!(keyword, K::JOIN | K::UPDATE | K::TABLE)
            || (keyword == K::FROM && previous != K::DISTINCT);
        is_in_insert_target = (previous, keyword) == (K::INSERT, K::INTO)
            || (is_in_insert_target
                && token != Token::RParen
                && !matches!(keyword, K::VALUES | K::VALUE | K::SELECT | K::SET));
        previous = keyword;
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
        let redact = |sql: &str, max| redact_literals(sql, max, QuotedNames::Shown);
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
            ("SELECT 1, 2, 3, a, 4", "SELECT ?, …, a, ?"),
        ] {
            assert_eq!(redact(sql, usize::MAX).unwrap(), expected);
        }
        assert_eq!(redact("DROP USER bob", 2).unwrap(), "DROP USER …");
        assert_eq!(redact("SELECT 'open", usize::MAX), None);
    }

    #[test]
    fn quoted_names_that_could_be_strings_are_hidden() {
        for expected in [
            r#"INSERT INTO "t" ("a", "b") VALUES ("?", f("?"))"#,
            r#"INSERT INTO t SELECT "?", CASE WHEN a > "?" THEN "?" END"#,
            r#"SELECT "t"."a" FROM "t" WHERE a IS DISTINCT FROM "?""#,
            r#"UPDATE "t" SET a = "?" WHERE b BETWEEN "?" AND "?""#,
        ] {
            let sql = expected.replace('?', "secret");
            let redacted = redact_literals(&sql, usize::MAX, QuotedNames::Hidden);
            assert_eq!(redacted.unwrap(), expected);
        }
    }
}
