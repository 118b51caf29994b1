//! Recognizes the statements that start and end a transaction, by their first words.

use kalam_link::core::statements::{Piece, pieces};

use super::{code_pieces, is_any_of};

/// The way in which the transaction that starts with a BEGIN is sent.
pub(super) enum Block {
    /// In one request, which needs no WebSocket and which the client can repeat on another node. `last` is the byte
    /// offset of its COMMIT or ROLLBACK.
    Whole { last: usize },
    /// Statement by statement, because the input does not close it, or because it has a meta-command or a savepoint.
    /// `scanned` is the byte offset at which that became clear.
    Interactive { scanned: usize },
}

/// A statement that closes a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionEnd {
    Commit,
    Rollback,
}

/// Scans the transaction whose BEGIN starts `text`.
pub(super) fn find_block(text: &str) -> Block {
    let (mut at, mut is_statement_start) = (0, false);
    for (piece, word) in pieces(text) {
        let is_first_word = is_statement_start && piece == Piece::Word;
        if is_first_word && transaction_end(&text[at..]).is_some() {
            return Block::Whole { last: at };
        }
        if (is_first_word && is_any_of(word, &["SAVEPOINT"]))
            || (piece == Piece::Symbol && word == "\\")
        {
            break;
        }
        if !matches!(piece, Piece::Space | Piece::Comment) {
            is_statement_start = piece == Piece::Semicolon;
        }
        at += word.len();
    }
    Block::Interactive { scanned: at }
}

/// Returns whether the first statement of `sql` starts a transaction.
#[must_use]
pub fn is_begin(sql: &str) -> bool {
    first_words(sql)
        .next()
        .is_some_and(|word| is_any_of(word, &["BEGIN", "START"]))
}

/// Returns how the first statement of `sql` closes a transaction, if it does.
#[must_use]
pub fn transaction_end(sql: &str) -> Option<TransactionEnd> {
    let mut words = first_words(sql);
    let first = words.next()?;
    if is_any_of(first, &["COMMIT", "END"]) {
        return Some(TransactionEnd::Commit);
    }
    let is_rollback =
        is_any_of(first, &["ROLLBACK", "ABORT"]) && !words.any(|word| is_any_of(word, &["TO"]));
    is_rollback.then_some(TransactionEnd::Rollback)
}

/// Returns the keywords and names with which `sql` starts.
fn first_words(sql: &str) -> impl Iterator<Item = &str> {
    code_pieces(sql).map_while(|(piece, word)| (piece == Piece::Word).then_some(word))
}
