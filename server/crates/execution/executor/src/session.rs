//! Keeps a transaction open between the requests of one client.
//!
//! The state lives in the memory of one node, and losing it is a rollback. A running statement takes the transaction
//! out of the session, so a cancelled statement drops the transaction, and the session is left with a failed one.

mod interactive;
mod open_transactions;

use std::sync::Arc;
use std::time::Instant;

use kalam_model::{Caller, Timestamp};
use kalam_query::prepared::statement_cache::{Prepared, StatementCache};
use kalam_query::request::statement_env::{ExecutorState, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::{IsolationLevel, TransactionControl, TransactionModes};
use kalam_sql::statement::{Statement, StatementKind};

use interactive::InteractiveTransaction;
pub(crate) use open_transactions::OpenTransactions;
use open_transactions::Slot;

/// The treatment of a statement outside BEGIN … COMMIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Autocommit {
    /// The statement commits on its own.
    On,
    /// The statement is rejected, so that the statements of a lost transaction never commit one by one.
    Off,
}

/// The state of a session between two requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    Idle,
    Open,
    /// The transaction accepts only ROLLBACK and ROLLBACK TO SAVEPOINT.
    Failed,
}

/// A client's sequence of requests, which can hold one open transaction. Dropping the session rolls it back.
pub struct Session {
    default_isolation: IsolationLevel,
    autocommit: Autocommit,
    current: Option<CurrentTransaction>,
}

/// The part of a transaction that lasts until the client ends it, even if the server has already rolled it back.
struct CurrentTransaction {
    /// Empty while a statement runs, and after the transaction was rolled back.
    slot: Arc<Slot>,
    caller: Caller,
    started_at: Timestamp,
    deadline: Instant,
    has_failed: bool,
}

impl Session {
    /// Creates a session. `default_isolation` applies to a BEGIN that names no level.
    #[must_use]
    pub const fn new(default_isolation: IsolationLevel, autocommit: Autocommit) -> Self {
        Self {
            default_isolation,
            autocommit,
            current: None,
        }
    }

    #[must_use]
    pub fn status(&self) -> TransactionStatus {
        match &self.current {
            None => TransactionStatus::Idle,
            Some(current) if current.has_failed || current.slot.lock().is_none() => {
                TransactionStatus::Failed
            }
            Some(_) => TransactionStatus::Open,
        }
    }

    /// Returns the executor state that sees the definitions of the open transaction, if that is a schema transaction.
    pub(crate) fn private_state(&self) -> Option<Arc<ExecutorState>> {
        let open = self.current.as_ref()?.slot.lock();
        open.as_ref()?.private_state().cloned()
    }

    /// Marks the open transaction as failed. Call it for a request of the transaction that is rejected without running.
    pub fn fail(&mut self) {
        if let Some(current) = &mut self.current {
            current.has_failed = true;
            // Without a savepoint the transaction cannot continue, so its snapshot is released now.
            let lost = current.slot.lock().take_if(|open| !open.has_savepoints());
            drop(lost);
        }
    }

    /// Opens a transaction, as BEGIN does.
    pub(crate) fn begin(
        &mut self,
        caller: &Caller,
        modes: TransactionModes,
        open_transactions: &Arc<OpenTransactions>,
    ) -> Result<(), TransactionError> {
        let slot = Arc::new(Slot::default());
        let registration = open_transactions.register(&caller.user, &slot)?;
        let deadline = registration.deadline;
        let open = InteractiveTransaction::new(self.modes(modes), registration);
        *slot.lock() = Some(Box::new(open));
        self.current = Some(CurrentTransaction {
            slot,
            caller: caller.clone(),
            started_at: Timestamp::now(),
            deadline,
            has_failed: false,
        });
        Ok(())
    }

    /// Completes the modes of a BEGIN with the session's defaults.
    pub(crate) fn modes(&self, mut modes: TransactionModes) -> TransactionModes {
        modes.isolation.get_or_insert(self.default_isolation);
        modes
    }

    /// Returns whether [`run`](Self::run) handles the first of the remaining statements of a request. The executor runs
    /// USE, autocommit statements, and a transaction that ends within the request.
    pub(crate) fn handles(&self, remaining: &[Prepared]) -> bool {
        let mut statements = remaining.iter().map(|one| &one.parsed.statement);
        match (statements.next(), &self.current) {
            (Some(Statement::UseNamespace { .. }), Some(current)) => current.has_failed,
            (_, Some(_)) | (Some(Statement::Rollback), None) => true,
            (Some(Statement::Begin(_)), None) => {
                !statements.any(|one| matches!(one.kind(), StatementKind::End))
            }
            (_, None) => self.autocommit == Autocommit::Off,
        }
    }

    /// Runs one statement. `env.meta.freshness` must describe the node before this statement.
    pub(crate) async fn run(
        &mut self,
        env: &StatementEnv<'_>,
        prepared: &Prepared,
        cache: &StatementCache,
        open_transactions: &Arc<OpenTransactions>,
    ) -> Result<StatementResult, Error> {
        match (&prepared.parsed.statement, self.current.as_mut()) {
            (Statement::Rollback, _) => {
                let open = self.current.take().and_then(|own| own.slot.lock().take());
                if let Some(open) = open {
                    Box::pin(open.roll_back()).await;
                }
                Ok(env.message("Transaction rolled back"))
            }
            (Statement::Begin(modes), None) => {
                self.begin(env.caller, *modes, open_transactions)?;
                Ok(env.message("Transaction started"))
            }
            (_, None) => Err(TransactionError::NotOpen.into()),
            (Statement::Commit, Some(current)) => {
                let open = current.take(env, open_transactions);
                let has_failed = current.has_failed;
                self.current = None;
                match open {
                    Ok(open) if !has_failed => Box::pin(open.commit(env, cache)).await?,
                    Ok(_) | Err(TransactionError::Aborted) => {
                        return Err(TransactionError::CommitAborted.into());
                    }
                    Err(error) => return Err(error.into()),
                }
                Ok(env.message("Transaction committed"))
            }
            (_, Some(current)) => current.run(env, prepared, cache, open_transactions).await,
        }
    }

    /// Makes the open transaction a schema transaction in which the caller can stage rows for the table of an INSERT. Each call
    /// restarts the transaction's timeout.
    pub(crate) async fn prepare_staged_write(
        &mut self,
        env: &StatementEnv<'_>,
        insert: &Prepared,
        cache: &StatementCache,
        open_transactions: &OpenTransactions,
    ) -> Result<Arc<ExecutorState>, Error> {
        let current = self.current.as_mut().ok_or(TransactionError::NotOpen)?;
        let mut open = current.take(env, open_transactions)?;
        let state = Box::pin(open.prepare_staged_write(env, insert, cache)).await;
        current.put_back(open)?;
        state
    }
}

impl CurrentTransaction {
    async fn run(
        &mut self,
        env: &StatementEnv<'_>,
        prepared: &Prepared,
        cache: &StatementCache,
        open_transactions: &OpenTransactions,
    ) -> Result<StatementResult, Error> {
        let recovers = matches!(
            prepared.parsed.statement,
            Statement::TransactionControl(TransactionControl::RollbackTo(_))
        );
        let mut open = self.take(env, open_transactions)?;
        let result = if self.has_failed && !recovers {
            Err(TransactionError::Aborted.into())
        } else {
            let mut started;
            // The PostgreSQL listener's transaction can start before this one.
            let env = if env.meta.settings.transaction_start.is_some() {
                env
            } else {
                started = env.clone();
                started.meta.settings.transaction_start = Some(self.started_at);
                &started
            };
            open.run(env, prepared, cache).await
        };
        self.has_failed = result.is_err();
        self.put_back(open)?;
        result
    }

    /// Lets the transaction wait for its next statement. An error leaves the transaction rolled back.
    fn put_back(&mut self, mut open: Box<InteractiveTransaction>) -> Result<(), TransactionError> {
        self.deadline = open.update_registration()?;
        *self.slot.lock() = Some(open);
        Ok(())
    }

    /// Takes the transaction out of its slot. An error leaves the transaction rolled back.
    fn take(
        &self,
        env: &StatementEnv<'_>,
        open_transactions: &OpenTransactions,
    ) -> Result<Box<InteractiveTransaction>, TransactionError> {
        let open = self.slot.lock().take();
        if Instant::now() >= self.deadline {
            open_transactions.count_timeouts(open.iter().len());
            let limit_ms = env.state.limits.transaction_timeout_ms;
            return Err(TransactionError::Timeout { limit_ms });
        }
        // The settings of a connection can change at any time, and the replay list records them for each statement.
        let (now, first) = (env.caller, &self.caller);
        if (&now.user, now.role, &now.actor) != (&first.user, first.role, &first.actor) {
            let user = self.caller.user.to_string();
            return Err(TransactionError::AccountChanged { user });
        }
        open.ok_or(TransactionError::Aborted)
    }
}
