//! Streaming commands: a subscription's changes, a full-screen live query, and a topic's messages.

mod changes;
mod full_screen;
mod topic_messages;

use kalam_link::core::statements::{Piece, pieces};

use crate::error::Error;
use crate::shell::Shell;

pub use changes::follow;
pub use full_screen::{leave_screen, screen};
pub use topic_messages::consume;

/// Returns whether a statement is a SUBSCRIBE.
#[must_use]
pub fn is_subscription(sql: &str) -> bool {
    let mut words = words(sql);
    words
        .next()
        .is_some_and(|word| word.eq_ignore_ascii_case("SUBSCRIBE"))
}

/// Converts the argument of `\subscribe` to a SUBSCRIBE statement.
#[must_use]
pub fn subscription_of(sql: &str) -> String {
    let sql = sql.trim().trim_end_matches(';');
    if is_subscription(sql) {
        return sql.to_owned();
    }
    format!("SUBSCRIBE TO {sql}")
}

fn words(sql: &str) -> impl Iterator<Item = &str> {
    pieces(sql)
        .filter(|(piece, _)| *piece == Piece::Word)
        .map(|(_, word)| word)
}

/// Substitutes variables and qualifies the table name with the session's namespace, because live queries carry no
/// default namespace.
fn qualified(sql: &str, shell: &Shell) -> Result<String, Error> {
    let sql = crate::script_parser::substitute(sql, &shell.variables)?;
    let Some(namespace) = &shell.namespace else {
        return Ok(sql);
    };
    let namespace = crate::shell::quoted(namespace);
    Ok(qualify(&sql, &namespace).unwrap_or(sql))
}

/// Prefixes the table name with `namespace`. Returns `None` if the name is already qualified or is not found.
fn qualify(sql: &str, namespace: &str) -> Option<String> {
    let selects = words(sql).any(|word| word.eq_ignore_ascii_case("SELECT"));
    let before = if selects { "FROM" } else { "TO" };
    let mut at = 0;
    let mut found = None;
    let mut next = Next::Keyword;
    for (piece, text) in pieces(sql) {
        let begin = at;
        at += text.len();
        next = match (next, piece) {
            (next, Piece::Space | Piece::Comment) => next,
            (Next::Keyword, Piece::Word) if text.eq_ignore_ascii_case(before) => Next::Name,
            (Next::Name, Piece::Word | Piece::QuotedName) => {
                found = Some(begin);
                Next::Dot
            }
            (Next::Dot, Piece::Symbol) if text == "." => return None,
            (Next::Dot, _) => break,
            (Next::Name, _) => return None,
            (Next::Keyword, _) => Next::Keyword,
        };
    }
    let found = found?;
    Some(format!("{}{namespace}.{}", &sql[..found], &sql[found..]))
}

/// The token that the search for the table name expects next.
#[derive(Clone, Copy)]
enum Next {
    Keyword,
    Name,
    Dot,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unqualified_table_gets_the_namespace() {
        let check = |sql: &str, expected: Option<&str>| {
            assert_eq!(qualify(sql, "chat").as_deref(), expected);
        };
        check(
            "SELECT * FROM messages WHERE a = 1",
            Some("SELECT * FROM chat.messages WHERE a = 1"),
        );
        check(
            "SELECT * FROM /* x */ \"M\"",
            Some("SELECT * FROM /* x */ chat.\"M\""),
        );
        check("SELECT * FROM other.messages", None);
        check(
            "SUBSCRIBE TO messages OPTIONS (last_rows=1)",
            Some("SUBSCRIBE TO chat.messages OPTIONS (last_rows=1)"),
        );
        check(
            "SUBSCRIBE TO SELECT a FROM t",
            Some("SUBSCRIBE TO SELECT a FROM chat.t"),
        );
        check("SELECT 1", None);
    }

    #[test]
    fn subscribe_to_is_prepended_when_missing() {
        assert_eq!(subscription_of("SELECT 1;"), "SUBSCRIBE TO SELECT 1");
        assert_eq!(subscription_of("subscribe to t"), "subscribe to t");
        assert_eq!(
            subscription_of("chat.t WHERE a"),
            "SUBSCRIBE TO chat.t WHERE a"
        );
    }
}
