//! Splits typed input or a script into steps: statements, whole transactions and meta-commands (`\commands`).
//!
//! This module only tokenizes and never parses SQL. It also substitutes `:name` variables outside strings, quoted
//! identifiers and comments.

pub mod do_block;
mod transactions;

use std::collections::BTreeMap;

use kalam_link::core::quote;
use kalam_link::core::statements::{Ending, Piece, pieces, split};

use crate::error::Error;
use transactions::{Block, find_block};
pub use transactions::{TransactionEnd, is_begin, transaction_end};

/// One unit of input to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// A statement, or a whole `BEGIN; …; COMMIT` block that can run as one request.
    Sql {
        text: &'a str,
        /// The byte offset of the statement in the input.
        start: usize,
    },
    /// A meta-command line, without its leading backslash.
    Command(&'a str),
    /// A statement followed by a meta-command on the same line, such as `SELECT 1 \g` or `SELECT 1 \watch 2`.
    SqlWithCommand {
        text: &'a str,
        start: usize,
        command: &'a str,
    },
}

/// Splits `text` into steps. An unterminated statement at the end is a step too, and the server reports what is
/// missing.
#[must_use]
pub fn steps(text: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    let mut at = 0;
    // No block starts before this offset. It keeps the time linear if the input has many BEGINs without a COMMIT.
    let mut blocks_from = 0;
    while at < text.len() {
        let rest = &text[at..];
        let blank = blank(rest);
        if blank > 0 {
            at += blank;
        } else if rest.starts_with(';') {
            at += 1;
        } else if let Some(command) = rest.strip_prefix('\\') {
            let end = command.find(['\n', '\r']).unwrap_or(command.len());
            steps.push(Step::Command(command[..end].trim_end()));
            at += 1 + end;
        } else {
            let mut last_statement = 0;
            if at >= blocks_from && is_begin(rest) {
                match find_block(rest) {
                    Block::Whole { last } => last_statement = last,
                    Block::Interactive { scanned } => blocks_from = at + scanned,
                }
            }
            let (step, length) = sql_step(rest, at, last_statement);
            steps.push(step);
            at += length;
        }
    }
    steps
}

/// Returns the length of the leading whitespace and comments, in bytes.
fn blank(text: &str) -> usize {
    pieces(text)
        .take_while(|(piece, _)| matches!(piece, Piece::Space | Piece::Comment))
        .map(|(_, text)| text.len())
        .sum()
}

/// Returns the first step of `rest` and its length. `at` is the byte offset of `rest` in the input, and the step ends
/// with the statement at the offset `last_statement` in `rest`.
fn sql_step(rest: &str, at: usize, last_statement: usize) -> (Step<'_>, usize) {
    let mut end = last_statement;
    for (piece, text) in pieces(&rest[last_statement..]) {
        if piece == Piece::Symbol && text == "\\" {
            let command = &rest[end + 1..];
            let length = command.find(['\n', '\r']).unwrap_or(command.len());
            let step = Step::SqlWithCommand {
                text: rest[..end].trim_end(),
                start: at,
                command: command[..length].trim_end(),
            };
            return (step, end + 1 + length);
        }
        if piece == Piece::Semicolon {
            let text = rest[..end].trim_end();
            return (Step::Sql { text, start: at }, end + 1);
        }
        end += text.len();
    }
    let text = rest.trim_end();
    (Step::Sql { text, start: at }, rest.len())
}

/// Returns whether the prompt can submit this input, or must wait for more lines.
#[must_use]
pub fn is_complete(text: &str) -> bool {
    match steps(text).last() {
        Some(Step::Sql { start, .. }) => {
            split(&text[*start..]).all(|statement| statement.ending == Ending::Semicolon)
        }
        Some(Step::Command(_) | Step::SqlWithCommand { .. }) | None => true,
    }
}

#[must_use]
pub fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Substitutes variables: `:name` with the raw value, `:'name'` with a string literal and `:"name"` with a quoted
/// identifier. If no variable is set, the text is left unchanged.
///
/// # Errors
///
/// [`Error::UnknownVariable`].
pub fn substitute(text: &str, variables: &BTreeMap<String, String>) -> Result<String, Error> {
    if variables.is_empty() {
        return Ok(text.to_owned());
    }
    let all: Vec<(Piece, &str)> = pieces(text).collect();
    let mut out = String::with_capacity(text.len());
    let mut index = 0;
    while let Some((_, piece)) = all.get(index) {
        if *piece == ":" && all.get(index + 1).is_some_and(|(_, next)| *next == ":") {
            out.push_str("::");
            index += 2;
        } else if *piece == ":"
            && let Some((kind, name)) = all.get(index + 1)
            && let Some(value) = value(*kind, name, variables)?
        {
            out.push_str(&value);
            index += 2;
        } else {
            out.push_str(piece);
            index += 1;
        }
    }
    Ok(out)
}

fn value(
    kind: Piece,
    name: &str,
    variables: &BTreeMap<String, String>,
) -> Result<Option<String>, Error> {
    let find = |name: &str| {
        variables.get(name).ok_or_else(|| Error::UnknownVariable {
            name: name.to_owned(),
        })
    };
    let inner = || name.get(1..name.len() - 1).unwrap_or_default();
    Ok(match kind {
        Piece::Word => Some(find(name)?.clone()),
        Piece::String if is_variable_name(inner()) => Some(quote::literal(find(inner())?)),
        Piece::QuotedName if is_variable_name(inner()) => Some(quote::identifier(find(inner())?)),
        _ => None,
    })
}

/// A kind of destructive statement that needs confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destructive {
    WholeTable,
    Drop,
}

/// A keyword or unquoted name, in upper case.
struct Word {
    text: String,
    /// The number of parentheses around the word.
    depth: usize,
    follows_parenthesis: bool,
}

/// Detects a DROP, a TRUNCATE, or an UPDATE or DELETE with neither WHERE nor LIMIT.
#[must_use]
pub fn detect_destructive(sql: &str) -> Option<Destructive> {
    split(sql).find_map(|statement| {
        let mut words = words_of(statement.text);
        let mut first = words.next()?;
        if first.text == "EXECUTE" {
            // The statement of EXECUTE AS USER or EXECUTE FOR ALL USERS is in parentheses.
            first = words.find(|word| word.depth > 0)?;
        }
        let changes_all = match first.text.as_str() {
            "DROP" => return Some(Destructive::Drop),
            "TRUNCATE" => true,
            "UPDATE" | "DELETE" => !is_restricted(first.depth, &mut words),
            "WITH" => has_unrestricted_write(words),
            _ => false,
        };
        changes_all.then_some(Destructive::WholeTable)
    })
}

fn words_of(sql: &str) -> impl Iterator<Item = Word> {
    let (mut depth, mut is_parenthesis) = (0_usize, false);
    code_pieces(sql).filter_map(move |(piece, text)| {
        let follows_parenthesis = is_parenthesis;
        is_parenthesis = matches!(text, "(" | ")");
        match text {
            "(" => depth += 1,
            ")" => depth = depth.saturating_sub(1),
            _ => {}
        }
        (piece == Piece::Word).then(|| Word {
            text: text.to_ascii_uppercase(),
            depth,
            follows_parenthesis,
        })
    })
}

/// Returns whether the rest of a write at `depth` has a WHERE or LIMIT. A deeper clause belongs to a subquery.
fn is_restricted(depth: usize, rest: impl Iterator<Item = Word>) -> bool {
    rest.take_while(|word| word.depth >= depth)
        .any(|word| word.depth == depth && matches!(word.text.as_str(), "WHERE" | "LIMIT"))
}

/// Checks the words after WITH for an unrestricted UPDATE or DELETE, in a named query or as the main statement.
fn has_unrestricted_write(mut words: impl Iterator<Item = Word>) -> bool {
    let is_write =
        |word: &Word| word.follows_parenthesis && matches!(word.text.as_str(), "UPDATE" | "DELETE");
    while let Some(write) = words.find(is_write) {
        if !is_restricted(write.depth, &mut words) {
            return true;
        }
    }
    false
}

/// Returns the namespace that the last `USE ns`, `USE NAMESPACE ns` or `SET NAMESPACE ns` in `sql` selects.
#[must_use]
pub fn chosen_namespace(sql: &str) -> Option<String> {
    split(sql)
        .filter_map(|statement| used_namespace(statement.text))
        .last()
}

fn used_namespace(sql: &str) -> Option<String> {
    let mut words = code_pieces(sql);
    let first = words.next()?.1.to_ascii_uppercase();
    let mut name = words.next()?;
    let is_keyword = name.1.eq_ignore_ascii_case("NAMESPACE");
    match first.as_str() {
        "USE" if !is_keyword => {}
        "USE" | "SET" if is_keyword => {
            name = words.find(|(piece, text)| !(*piece == Piece::Symbol && *text == "="))?;
        }
        _ => return None,
    }
    match name {
        (Piece::Word, text) => Some(text.to_lowercase()),
        (Piece::QuotedName, text) => Some(text[1..text.len() - 1].replace("\"\"", "\"")),
        _ => None,
    }
}

/// Returns the pieces of `sql` other than whitespace and comments.
pub fn code_pieces(sql: &str) -> impl Iterator<Item = (Piece, &str)> {
    pieces(sql).filter(|(piece, _)| !matches!(piece, Piece::Space | Piece::Comment))
}

/// Returns whether `word` is one of `words`, ignoring case.
pub fn is_any_of(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// Returns whether the first word of `sql` is one of `words`, ignoring case.
pub fn starts_with(sql: &str, words: &[&str]) -> bool {
    code_pieces(sql)
        .next()
        .is_some_and(|(_, first)| is_any_of(first, words))
}

/// Returns whether `sql` has a SELECT, which can call a writing function only with a request id.
pub fn needs_request_id(sql: &str) -> bool {
    split(sql).any(|statement| starts_with(statement.text, &["SELECT"]))
}

/// Returns `namespace.table`, with quotes where they are needed.
pub fn qualified_name(namespace: &str, table: &str) -> String {
    [quote::if_needed(namespace), quote::if_needed(table)].join(".")
}

#[cfg(test)]
mod tests;
