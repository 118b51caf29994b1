//! Splits a migration file into steps. A step is one statement or one `BEGIN … COMMIT` block, and is recorded as a unit.

use kalam_link::core::statements::{Ending, Open, Statement, split};
use sha2::{Digest as _, Sha256};

use super::MigrateError;
use crate::script_parser::{
    TransactionEnd, chosen_namespace, code_pieces, is_begin, starts_with, transaction_end,
};
use crate::sql_file::unversioned_dump;

/// The first words of the statements that can run in a transaction, apart from USE.
const TRANSACTIONAL: [&str; 9] = [
    "SELECT", "VALUES", "WITH", "EXPLAIN", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "CALL",
];

/// One statement or transaction of a migration.
#[derive(Debug)]
pub struct Step {
    /// The SQL without the last semicolon.
    pub sql: String,
    pub line: u64,
    pub checksum: String,
    /// The namespace that the last USE before this step selected.
    pub namespace: Option<String>,
    pub kind: StepKind,
}

/// The type of a step, which determines whether it can commit together with its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// A statement that can run in a transaction.
    Transactional,
    /// A transaction, whose COMMIT starts at this byte offset of the step.
    Committed { commit_at: usize },
    /// A transaction that ends with ROLLBACK.
    RolledBack,
    /// DDL, or another statement that cannot run in a transaction.
    Standalone,
}

/// Splits the text of the file at `path`.
pub fn split_file(text: &str, path: &str) -> Result<Vec<Step>, MigrateError> {
    let mut steps = Vec::new();
    let (mut namespace, mut line, mut counted) = (None::<String>, 1_u64, 0);
    let is_old_dump = unversioned_dump::is_dump(text);
    let mut statements = split(text);
    while let Some(first) = statements.next() {
        line += text[counted..first.start].matches('\n').count() as u64;
        counted = first.start;
        let unclosed = |what| MigrateError::Unclosed {
            place: format!("{path}:{line}"),
            what,
        };
        let (last, kind) = step_end(first, &mut statements).map_err(unclosed)?;
        let sql = &text[first.start..last.start + last.text.len()];
        steps.push(Step {
            sql: if is_old_dump {
                unversioned_dump::with_policy_version(sql)
            } else {
                sql.to_owned()
            },
            line,
            checksum: checksum(sql),
            namespace: namespace.clone(),
            kind,
        });
        namespace = chosen_namespace(sql).or(namespace);
    }
    Ok(steps)
}

/// Returns the SHA-256 hash of the tokens of `sql`, so that whitespace and comments can change.
fn checksum(sql: &str) -> String {
    let mut hash = Sha256::new();
    for token in tokens(sql) {
        hash.update((token.len() as u64).to_be_bytes());
        hash.update(token.as_bytes());
    }
    hex::encode(hash.finalize())
}

/// Returns the last statement and the type of the step that starts with `first`, or else the construct that is not
/// closed.
fn step_end<'a>(
    first: Statement<'a>,
    rest: &mut impl Iterator<Item = Statement<'a>>,
) -> Result<(Statement<'a>, StepKind), &'static str> {
    check_closed(first)?;
    if !is_begin(first.text) {
        return Ok((first, statement_kind(first.text)));
    }
    for statement in rest {
        check_closed(statement)?;
        let commit_at = statement.start - first.start;
        match transaction_end(statement.text) {
            Some(TransactionEnd::Commit) => {
                return Ok((statement, StepKind::Committed { commit_at }));
            }
            Some(TransactionEnd::Rollback) => return Ok((statement, StepKind::RolledBack)),
            None => {}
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

fn statement_kind(sql: &str) -> StepKind {
    let verb = match starts_with(sql, &["EXECUTE"]) {
        // EXECUTE FOR ALL USERS commits for each user, so it cannot be part of a transaction.
        true if starts_with(tokens(sql).nth(1).unwrap_or_default(), &["FOR"]) => {
            return StepKind::Standalone;
        }
        true => tokens(sql).skip_while(|token| *token != "(").nth(1),
        false => tokens(sql).next(),
    };
    if starts_with(verb.unwrap_or_default(), &TRANSACTIONAL) || chosen_namespace(sql).is_some() {
        StepKind::Transactional
    } else {
        StepKind::Standalone
    }
}

/// Returns the text of the pieces of `sql` other than whitespace and comments.
pub fn tokens(sql: &str) -> impl Iterator<Item = &str> {
    code_pieces(sql).map(|(_, text)| text)
}
