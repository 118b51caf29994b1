//! Parses the statements that control a transaction, and the locking clause of SELECT.

use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sqlparser::ast::{LockClause, LockType, ObjectName, Query, TableFactor, Visitor, VisitorMut};
use sqlparser::tokenizer::Token;

use super::session;
use crate::error::Error;
use crate::query_allowlist::{finish, flow};
use crate::statement::{Statement, TableRef};
use crate::token_reader::{TokenReader, fold};
use crate::walk;

/// The isolation level of a transaction. READ UNCOMMITTED is the same as READ COMMITTED, as in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IsolationLevel {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// The access mode of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessMode {
    ReadWrite,
    ReadOnly,
}

/// The modes that BEGIN or SET TRANSACTION names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionModes {
    pub isolation: Option<IsolationLevel>,
    pub access: Option<AccessMode>,
    /// Whether the statement is BEGIN MIGRATION, which starts a schema transaction without a statement timeout.
    pub is_migration: bool,
}

/// A statement that changes the state of an open transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionControl {
    SetModes(TransactionModes),
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    Schema(SchemaControl),
}

/// A statement with which a hand-written migration starts. Only a schema transaction can run it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaControl {
    LockTables(Vec<TableRef>),
    /// The transaction already has the only lock that it can wait for, so the value does not matter.
    SetLockTimeout,
    /// `None` turns the timeout off.
    SetStatementTimeout(Option<Duration>),
}

impl TransactionControl {
    /// Returns the keywords that name the statement in a message.
    #[must_use]
    pub const fn keywords(&self) -> &'static str {
        match self {
            Self::SetModes(_) => "SET TRANSACTION",
            Self::Savepoint(_) => "SAVEPOINT",
            Self::Release(_) => "RELEASE SAVEPOINT",
            Self::RollbackTo(_) => "ROLLBACK TO SAVEPOINT",
            Self::Schema(SchemaControl::LockTables(_)) => "LOCK TABLE",
            Self::Schema(SchemaControl::SetLockTimeout) => "SET lock_timeout",
            Self::Schema(SchemaControl::SetStatementTimeout(_)) => "SET statement_timeout",
        }
    }
}

/// Parses a transaction statement. Returns `None` if another statement comes next.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<Statement>, Error> {
    const TWO_PHASE: [&str; 3] = [
        "PREPARE TRANSACTION",
        "COMMIT PREPARED",
        "ROLLBACK PREPARED",
    ];
    if let Some(words) = TWO_PHASE.into_iter().find(|words| input.is(words)) {
        let hint = "there is no two-phase commit: end the transaction with COMMIT or ROLLBACK";
        return Err(Error::unsupported_with_hint(words, hint));
    }
    let control = Statement::TransactionControl;
    Ok(Some(if input.eat("BEGIN MIGRATION") {
        Statement::Begin(TransactionModes {
            is_migration: true,
            ..TransactionModes::default()
        })
    } else if input.eat("START TRANSACTION") || eat_verb(input, "BEGIN") {
        Statement::Begin(modes(input)?)
    } else if eat_verb(input, "COMMIT") || eat_verb(input, "END") {
        reject_chain(input)?;
        Statement::Commit
    } else if eat_verb(input, "ROLLBACK") || eat_verb(input, "ABORT") {
        if input.eat("TO") {
            control(TransactionControl::RollbackTo(savepoint(input)?))
        } else {
            reject_chain(input)?;
            Statement::Rollback
        }
    } else if input.eat("SAVEPOINT") {
        control(TransactionControl::Savepoint(savepoint_name(input)?))
    } else if input.eat("RELEASE") {
        control(TransactionControl::Release(savepoint(input)?))
    } else if input.eat("SET TRANSACTION") {
        let modes = modes(input)?;
        if modes == TransactionModes::default() {
            return Err(input.expected("ISOLATION LEVEL, READ ONLY or READ WRITE"));
        }
        control(TransactionControl::SetModes(modes))
    } else if input.eat("LOCK") {
        control(TransactionControl::Schema(lock_tables(input)?))
    } else if eat_set(input, "lock_timeout") {
        timeout(input)?;
        control(TransactionControl::Schema(SchemaControl::SetLockTimeout))
    } else if eat_set(input, "statement_timeout") {
        let set = SchemaControl::SetStatementTimeout(timeout(input)?);
        control(TransactionControl::Schema(set))
    } else {
        return Ok(None);
    }))
}

/// Removes FOR UPDATE and FOR SHARE from a query and its subqueries, and returns the strongest clause. The
/// clauses affect the transaction, not the rows of the query.
pub(crate) fn take_locking_clauses(query: &mut Query) -> Result<Option<LockType>, Error> {
    let mut remover = LockingClauseRemover { strongest: None };
    finish(walk::visit_mut(query, &mut remover))?;
    Ok(remover.strongest)
}

/// Consumes `verb [TRANSACTION | WORK]`.
fn eat_verb(input: &mut TokenReader<'_>, verb: &str) -> bool {
    let is_found = input.eat(verb);
    if is_found && !input.eat("TRANSACTION") {
        input.eat("WORK");
    }
    is_found
}

/// Parses the rest of LOCK. Every mode takes the same lock, which never waits.
fn lock_tables(input: &mut TokenReader<'_>) -> Result<SchemaControl, Error> {
    const MODES: [&str; 8] = [
        "IN ACCESS SHARE MODE",
        "IN ROW SHARE MODE",
        "IN ROW EXCLUSIVE MODE",
        "IN SHARE UPDATE EXCLUSIVE MODE",
        "IN SHARE MODE",
        "IN SHARE ROW EXCLUSIVE MODE",
        "IN EXCLUSIVE MODE",
        "IN ACCESS EXCLUSIVE MODE",
    ];
    input.eat("TABLE");
    input.eat("ONLY");
    let tables = input.comma_separated(|input| input.table("the name of a table"))?;
    if input.is("IN") && !MODES.into_iter().any(|words| input.eat(words)) {
        return Err(input.expected("a lock mode"));
    }
    input.eat("NOWAIT");
    Ok(SchemaControl::LockTables(tables))
}

/// Consumes `SET [LOCAL | SESSION] name`.
fn eat_set(input: &mut TokenReader<'_>, name: &str) -> bool {
    input.is("SET")
        && ["SET", "SET LOCAL", "SET SESSION"]
            .into_iter()
            .any(|set| input.eat(&format!("{set} {name}")))
}

/// Parses `{TO | =} {duration | DEFAULT}`. Returns `None` for no timeout.
fn timeout(input: &mut TokenReader<'_>) -> Result<Option<Duration>, Error> {
    if !input.eat("TO") {
        input.expect_token(&Token::Eq)?;
    }
    if input.eat("DEFAULT") {
        return Ok(None);
    }
    let duration = session::parse_duration(&session::value(input)?)
        .ok_or_else(|| Error::invalid("a timeout must be a duration, such as '5s'"))?;
    Ok((!duration.is_zero()).then_some(duration))
}

/// Parses a list of modes, in which commas are optional.
pub(super) fn modes(input: &mut TokenReader<'_>) -> Result<TransactionModes, Error> {
    let (mut modes, mut follows_comma) = (TransactionModes::default(), false);
    loop {
        if input.eat("ISOLATION LEVEL") {
            modes.isolation = Some(isolation_level(input)?);
        } else if input.eat("READ ONLY") {
            modes.access = Some(AccessMode::ReadOnly);
        } else if input.eat("READ WRITE") {
            modes.access = Some(AccessMode::ReadWrite);
        } else if !input.eat("DEFERRABLE") && !input.eat("NOT DEFERRABLE") {
            // DEFERRABLE asks that a read-only transaction never conflict, which holds for every such transaction.
            return match follows_comma {
                true => Err(input.expected("a transaction mode")),
                false => Ok(modes),
            };
        }
        follows_comma = input.eat_token(&Token::Comma);
    }
}

fn isolation_level(input: &mut TokenReader<'_>) -> Result<IsolationLevel, Error> {
    if input.eat("READ COMMITTED") || input.eat("READ UNCOMMITTED") {
        Ok(IsolationLevel::ReadCommitted)
    } else if input.eat("REPEATABLE READ") {
        Ok(IsolationLevel::RepeatableRead)
    } else if input.eat("SERIALIZABLE") {
        Ok(IsolationLevel::Serializable)
    } else {
        Err(input.expected("READ COMMITTED, REPEATABLE READ or SERIALIZABLE"))
    }
}

fn reject_chain(input: &mut TokenReader<'_>) -> Result<(), Error> {
    if input.is("AND CHAIN") {
        return Err(Error::unsupported_with_hint(
            "AND CHAIN",
            "send BEGIN as the next statement",
        ));
    }
    input.eat("AND NO CHAIN");
    Ok(())
}

/// Parses `[SAVEPOINT] name`.
fn savepoint(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.eat("SAVEPOINT");
    savepoint_name(input)
}

fn savepoint_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.name("the name of a savepoint")
}

/// A visitor that checks and removes locking clauses.
struct LockingClauseRemover {
    strongest: Option<LockType>,
}

impl VisitorMut for LockingClauseRemover {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        for clause in std::mem::take(&mut query.locks) {
            self.strongest = self.strongest.max(Some(clause.lock_type));
            flow(check_locking_clause(&clause, query))?;
        }
        ControlFlow::Continue(())
    }
}

fn check_locking_clause(clause: &LockClause, query: &Query) -> Result<(), Error> {
    if clause.nonblock.is_some() {
        let hint = "to claim jobs from a queue, use UPDATE … ORDER BY … LIMIT n RETURNING …";
        return Err(Error::unsupported_with_hint(clause.to_string(), hint));
    }
    match &clause.of {
        Some(name) if walk::visit(query, &mut RelationSearch(name)).is_continue() => Err(
            Error::invalid(format!("`{name}` in {clause} is not in the FROM clause")),
        ),
        _ => Ok(()),
    }
}

/// A visitor that stops at a FROM item with the given name or alias.
struct RelationSearch<'a>(&'a ObjectName);

impl Visitor for RelationSearch<'_> {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        let last = |name: &ObjectName| name.0.last().and_then(|part| part.as_ident()).map(fold);
        let name = match factor {
            TableFactor::Table {
                alias: Some(alias), ..
            }
            | TableFactor::Derived {
                alias: Some(alias), ..
            } => Some(fold(&alias.name)),
            TableFactor::Table { name, .. } => last(name),
            _ => None,
        };
        if name.is_some() && name == last(self.0) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}
