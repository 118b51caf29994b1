//! Streaming commands: a subscription's changes, a full-screen live query, and a topic's messages.

mod changes;
mod full_screen;
mod topic_messages;

use kalam_link::core::quote;
use kalam_link::core::statements::{Piece, in_namespace, pieces};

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

/// Substitutes variables and applies the session's namespace.
fn qualified(sql: &str, shell: &Shell) -> Result<String, Error> {
    let sql = crate::script_parser::substitute(sql, &shell.variables)?;
    let Some(namespace) = &shell.namespace else {
        return Ok(sql);
    };
    Ok(in_namespace(&sql, &quote::if_needed(namespace)))
}

#[cfg(test)]
mod tests {
    use super::*;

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
