//! The transaction of a connection, as PostgreSQL clients see it.
//!
//! Without BEGIN, the statements up to a Sync, or those of one simple query, form an implicit transaction. The executor's
//! transaction is opened only when a statement needs it.

use std::borrow::Cow;

use kalam_executor::{Executor, Session};
use kalam_model::Timestamp;
use kalam_sql::parse::transaction::{
    AccessMode, SchemaControl, TransactionControl, TransactionModes,
};

use super::Connection;
use super::call_executor::Unit;
use crate::listener::{Context, query_error};
use crate::protocol::command::Command;
use crate::protocol::error::sqlstate;
use crate::protocol::messages::response::TransactionStatus;
use crate::protocol::settings::{Scope, Settings};
use crate::protocol::{Error, Severity};

/// The state of an implicit transaction or of a transaction block.
#[derive(Default)]
pub(super) struct Transaction {
    pub is_explicit: bool,
    /// Whether the query of a COPY TO, or of the arguments of `setval`, is starting.
    pub is_exporting: bool,
    pub has_failed: bool,
    pub has_run_query: bool,
    pub session: Option<Session>,
    /// The value of `NOW()`, which the statements before the executor's transaction need too.
    pub started_at: Option<Timestamp>,
    /// The number of savepoints that have been created, including released ones.
    pub savepoints_created: u64,
    savepoints: Vec<Savepoint>,
}

/// The state to which ROLLBACK TO returns, apart from the executor's.
struct Savepoint {
    name: String,
    settings: Settings,
    /// The value of `savepoints_created` before this savepoint.
    number: u64,
}

impl Transaction {
    /// Fixes the value of `NOW()`, unless an earlier statement has.
    pub fn start(&mut self) {
        self.started_at.get_or_insert_with(Timestamp::now);
    }

    /// Returns the executor that sees the transaction's own definitions.
    #[inline]
    pub fn executor<'c>(&self, context: &'c Context) -> Cow<'c, Executor> {
        context.runner.executor.seen_by(self.session.as_ref())
    }

    pub const fn status(&self) -> TransactionStatus {
        match (self.is_explicit, self.has_failed) {
            (false, _) => TransactionStatus::Idle,
            (true, false) => TransactionStatus::Transaction,
            (true, true) => TransactionStatus::Error,
        }
    }

    pub fn check_usable(&self, command: &Command) -> Result<(), Error> {
        if self.has_failed && !command.ends_failure() {
            return Err(Error::new(
                sqlstate::IN_FAILED_SQL_TRANSACTION,
                "current transaction is aborted, commands ignored until end of transaction block",
            ));
        }
        Ok(())
    }

    fn find_savepoint(&self, name: &str) -> Result<usize, Error> {
        let found = self
            .savepoints
            .iter()
            .rposition(|savepoint| savepoint.name == name);
        found.ok_or_else(|| {
            Error::new(
                sqlstate::INVALID_SAVEPOINT_SPECIFICATION,
                format!("savepoint \"{name}\" does not exist"),
            )
        })
    }
}

impl Connection {
    pub(super) fn begin(&mut self, modes: TransactionModes) -> Result<(), Error> {
        self.transaction.start();
        if std::mem::replace(&mut self.transaction.is_explicit, true) {
            self.notify(
                Severity::Warning,
                sqlstate::ACTIVE_SQL_TRANSACTION,
                "there is already a transaction in progress",
            );
        }
        self.set_modes(modes)?;
        if modes.is_migration {
            if self.transaction.session.is_some() {
                return Err(Error::new(
                    sqlstate::ACTIVE_SQL_TRANSACTION,
                    "BEGIN MIGRATION must be the first statement of its transaction",
                ));
            }
            self.open_session_with(modes)?;
        }
        Ok(())
    }

    /// Opens the executor's transaction, unless it is open.
    pub(super) fn open_session(&mut self) -> Result<(), Error> {
        if self.transaction.session.is_some() {
            return Ok(());
        }
        self.open_session_with(TransactionModes::default())
    }

    fn open_session_with(&mut self, mut modes: TransactionModes) -> Result<(), Error> {
        modes.isolation = Some(self.settings.isolation());
        let begun = self.context.runner.executor.begin(&self.caller, modes);
        self.transaction.session = Some(begun.map_err(query_error)?);
        Ok(())
    }

    /// Runs COMMIT, which ends the transaction even if it fails.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        if self.transaction.has_failed {
            self.roll_back().await;
            return Ok(());
        }
        self.warn_outside_block();
        self.transaction.is_explicit = false;
        self.commit_implicit().await
    }

    /// Commits the transaction unless it is a transaction block.
    #[inline]
    pub(super) async fn commit_implicit(&mut self) -> Result<(), Error> {
        if !self.transaction.is_explicit {
            if self.transaction.session.is_some() {
                // Boxed, so that the future of a Sync stays small.
                Box::pin(self.commit_writes()).await?;
            }
            self.settings.commit();
            self.end_transaction().await;
        }
        Ok(())
    }

    pub(super) async fn roll_back(&mut self) {
        self.warn_outside_block();
        self.transaction.is_explicit = false;
        self.fail_transaction().await;
    }

    /// Handles an error: a transaction block waits for its rollback, and an implicit transaction is rolled back.
    pub(super) async fn fail_transaction(&mut self) {
        if self.transaction.is_explicit {
            self.transaction.has_failed = true;
            self.transaction.session.iter_mut().for_each(Session::fail);
            return;
        }
        self.settings.roll_back();
        self.end_transaction().await;
    }

    /// Runs SET TRANSACTION or a savepoint statement.
    pub(super) async fn control(
        &mut self,
        control: &TransactionControl,
        sql: &str,
    ) -> Result<(), Error> {
        let request = Self::control_request(sql);
        match control {
            TransactionControl::SetModes(modes) => {
                self.warn_outside_block();
                self.set_modes(*modes)?;
            }
            _ if !self.transaction.is_explicit => {
                return Err(Error::new(
                    sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                    format!(
                        "{} can only be used in transaction blocks",
                        control.keywords()
                    ),
                ));
            }
            // The executor's transaction does not know the connection's access mode.
            TransactionControl::Schema(SchemaControl::LockTables(_))
                if self.settings.is_read_only() =>
            {
                return Err(Error::unsupported("LOCK TABLE in a read-only transaction")
                    .with_hint("use REPEATABLE READ for a consistent snapshot"));
            }
            TransactionControl::Schema(schema_control) => {
                // The executor sees only the authenticated account, because EXECUTE AS cannot enclose LOCK TABLE.
                if matches!(schema_control, SchemaControl::LockTables(_))
                    && self.role().is_some()
                    && !self.effective_caller(&[]).await?.role.is_admin()
                {
                    let message = "permission denied: LOCK TABLE needs the role dba";
                    return Err(Error::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
                        .with_hint("lock the table before SET ROLE"));
                }
                // The names in LOCK TABLE depend on `search_path`.
                let request = self.request(sql.to_owned(), Vec::new());
                self.call(&request, Unit::Transaction).await?;
            }
            TransactionControl::Savepoint(name) => {
                self.call(&request, Unit::Transaction).await?;
                self.transaction.savepoints.push(Savepoint {
                    name: name.clone(),
                    settings: self.settings.clone(),
                    number: self.transaction.savepoints_created,
                });
                self.transaction.savepoints_created += 1;
            }
            TransactionControl::Release(name) => {
                let index = self.transaction.find_savepoint(name)?;
                self.call(&request, Unit::Transaction).await?;
                self.transaction.savepoints.truncate(index);
            }
            TransactionControl::RollbackTo(name) => {
                let index = self.transaction.find_savepoint(name)?;
                self.restart_timeout();
                self.call(&request, Unit::Transaction).await?;
                self.transaction.savepoints.truncate(index + 1);
                let savepoint = &self.transaction.savepoints[index];
                self.settings = savepoint.settings.clone();
                self.portals
                    .retain(|portal| portal.savepoints_before <= savepoint.number);
                self.transaction.has_failed = false;
            }
        }
        Ok(())
    }

    pub(super) fn warn_outside_block(&mut self) {
        if !self.transaction.is_explicit {
            self.notify(
                Severity::Warning,
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            );
        }
    }

    fn set_modes(&mut self, modes: TransactionModes) -> Result<(), Error> {
        let changes_level = modes
            .isolation
            .is_some_and(|level| level != self.settings.isolation());
        let allows_writes =
            modes.access == Some(AccessMode::ReadWrite) && self.settings.is_read_only();
        if (changes_level || allows_writes)
            && (self.transaction.has_run_query || self.transaction.session.is_some())
        {
            return Err(Error::new(
                sqlstate::ACTIVE_SQL_TRANSACTION,
                "the isolation level and READ WRITE must be set before the first query and savepoint",
            ));
        }
        self.settings.set_modes(modes);
        Ok(())
    }

    async fn commit_writes(&mut self) -> Result<(), Error> {
        let request = Self::control_request("COMMIT");
        self.confirm_access(&request.sql).await?;
        self.call(&request, Unit::Transaction).await.map(drop)
    }

    #[inline]
    async fn end_transaction(&mut self) {
        self.transaction = Transaction::default();
        self.portals.clear();
        if let Some(locks) = &self.locks {
            Box::pin(locks.release(|_, scope| scope == Scope::Transaction)).await;
        }
    }
}
