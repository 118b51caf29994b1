//! Splits a migration file into steps. A step is one statement or one `BEGIN … COMMIT` block, and is recorded as a unit.

use kalam_link::core::statements::{Ending, Open, Statement, pieces, split};
use sha2::{Digest as _, Sha256};

use super::MigrateError;
use crate::script_parser::{chosen_namespace, code_pieces, is_any_of, is_begin, transaction_end};
use crate::sql_file::unversioned_dump;

/// The comment line that takes the next step out of its file's transaction.
pub const NO_TRANSACTION: &str = "-- kalam:no-transaction";

/// One statement or transaction of a migration.
#[derive(Debug)]
pub struct Step {
    /// The SQL without the last semicolon.
    pub sql: String,
    pub line: u64,
    pub checksum: String,
    /// The namespace that the last USE before this step selected.
    pub namespace: Option<String>,
    /// Whether [`NO_TRANSACTION`] precedes the step.
    pub runs_alone: bool,
}

impl Step {
    /// Returns the form without CONCURRENTLY, which can run in a transaction, if this is a statement on an index.
    pub fn as_blocking_index(&self) -> Option<Self> {
        let mut first_words = tokens(&self.sql).take(3);
        let is_index = first_words.any(|word| is_any_of(word, &["index"]));
        let words = pieces(&self.sql).map(|(_, text)| text);
        is_index.then(|| Self {
            sql: words
                .filter(|word| !is_any_of(word, &["concurrently"]))
                .collect(),
            line: self.line,
            checksum: self.checksum.clone(),
            namespace: self.namespace.clone(),
            runs_alone: false,
        })
    }
}

/// Splits the text of the file at `path`.
pub fn split_file(text: &str, path: &str) -> Result<Vec<Step>, MigrateError> {
    let mut steps = Vec::new();
    let (mut namespace, mut line, mut counted) = (None::<String>, 1_u64, 0);
    let is_old_dump = unversioned_dump::is_dump(text);
    let (mut statements, mut end) = (split(text), 0);
    while let Some(first) = statements.next() {
        line += text[counted..first.start].matches('\n').count() as u64;
        counted = first.start;
        let unclosed = |what| MigrateError::Unclosed {
            place: format!("{path}:{line}"),
            what,
        };
        let last = last_statement(first, &mut statements).map_err(unclosed)?;
        let runs_alone = text[end..first.start]
            .lines()
            .any(|line| line.trim() == NO_TRANSACTION);
        end = last.start + last.text.len();
        let sql = &text[first.start..end];
        steps.push(Step {
            sql: if is_old_dump {
                unversioned_dump::with_policy_version(sql)
            } else {
                sql.to_owned()
            },
            line,
            checksum: checksum(sql),
            namespace: namespace.clone(),
            runs_alone,
        });
        namespace = chosen_namespace(sql).or(namespace);
    }
    Ok(steps)
}

/// Returns the SHA-256 hash of the tokens of `sql`, so that whitespace and comments can change.
pub fn checksum(sql: &str) -> String {
    let mut hash = Sha256::new();
    for token in tokens(sql) {
        hash.update((token.len() as u64).to_be_bytes());
        hash.update(token.as_bytes());
    }
    hex::encode(hash.finalize())
}

/// Returns the last statement of the step that starts with `first`, or else the construct that is not closed.
fn last_statement<'a>(
    first: Statement<'a>,
    rest: &mut impl Iterator<Item = Statement<'a>>,
) -> Result<Statement<'a>, &'static str> {
    check_closed(first)?;
    if !is_begin(first.text) {
        return Ok(first);
    }
    for statement in rest {
        check_closed(statement)?;
        if transaction_end(statement.text).is_some() {
            return Ok(statement);
        }
    }
    Err("the transaction")
}

fn check_closed(statement: Statement<'_>) -> Result<(), &'static str> {
    match statement.ending {
        Ending::Semicolon | Ending::EndOfText => Ok(()),
        Ending::Inside(Open::String | Open::DollarString) => Err("a string"),
        Ending::Inside(Open::QuotedName) => Err("a quoted name"),
        Ending::Inside(Open::Comment) => Err("a comment"),
    }
}

/// Returns the text of the pieces of `sql` other than whitespace and comments.
pub fn tokens(sql: &str) -> impl Iterator<Item = &str> {
    code_pieces(sql).map(|(_, text)| text)
}
