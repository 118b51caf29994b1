//! A transaction block that has become a schema transaction (I26).
//!
//! Its writes stay pending, as in any transaction, so that a deferred foreign key can be violated between them. They are folded
//! into one recorded command before each DDL statement, and at the commit.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::{ConstraintChecks, ReadView, SchemaSavepoint};
use kalam_model::{Action, RequestRecord, TableKind};
use kalam_query::prepared::statement_cache::StatementCache;
use kalam_query::request::replay_list::ReplayList;
use kalam_query::request::statement_env::{ExecutorState, StatementEnv};
use kalam_query::write_set::{FoldedWrites, WriteBudget};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::{AccessMode, SchemaControl, TransactionControl};
use kalam_sql::statement::{ResultColumns, Statement, StatementKind};
use kalam_sql::{PublicSchema, code_pieces};

use super::kept_view::KeptView;
use super::{StatementWrites, Transaction, replay};
use crate::statements::dml::Step;
use crate::statements::schema_transaction::{self, ExistingTables, PrivateExecutor, enter};
use crate::statements::{commit, dispatch, users};

/// The state of a schema transaction between its statements. Its methods take environments with the node's state.
pub(crate) struct SchemaBlock {
    private: PrivateExecutor,
    /// The modes, the names of the savepoints, and the writes since the last DDL statement.
    pending: Transaction,
    /// The writes that were folded while a savepoint existed. ROLLBACK TO makes those before the savepoint pending again.
    folded: Vec<StatementWrites>,
    /// The private engine, the length of `folded` and the timeout at each savepoint of `pending`.
    savepoints: Vec<(SchemaSavepoint, usize, Option<Duration>)>,
    is_migration: bool,
    /// The value of `SET statement_timeout`.
    timeout: Option<Duration>,
}

impl SchemaBlock {
    /// Waits for the schema lock, and runs the transaction's earlier statements again.
    pub async fn begin(
        env: &StatementEnv<'_>,
        earlier: &ReplayList,
        cache: &StatementCache,
    ) -> Result<Self, Error> {
        let (mut env, is_migration) = (env.clone(), earlier.modes.is_migration);
        if is_migration {
            users::require_admin(&env, "run a migration")?;
        } else if !env.caller.may(Action::CreateTable(TableKind::User)) {
            return Err(Error::permission_denied("change the schema"));
        }
        restart(&mut env, is_migration);
        let private = PrivateExecutor::begin(&env, ExistingTables::Rejected).await?;
        let start = private.transaction.savepoint();
        let pending = loop {
            let mut env = enter(&env, &private.state);
            // An earlier write cannot start again as a rewrite.
            env.routines.is_top_level = false;
            let replayed = Box::pin(replay::replay(&env, earlier, cache)).await;
            if !private.must_repeat(&start).await? {
                break replayed?;
            }
        };
        Ok(Self {
            private,
            folded: Vec::new(),
            savepoints: vec![(start, 0, None); pending.savepoint_count()],
            pending,
            is_migration,
            timeout: None,
        })
    }

    /// Returns the executor state that sees the transaction's definitions.
    pub const fn state(&self) -> &Arc<ExecutorState> {
        &self.private.state
    }

    pub const fn pending(&self) -> &Transaction {
        &self.pending
    }

    /// Returns the memory of the private engine's overlay and commands.
    pub fn recorded_memory_bytes(&self) -> usize {
        self.private.transaction.memory_bytes()
    }

    /// Runs a statement that has passed [`check_kind`].
    pub async fn run(
        &mut self,
        step: &Step<'_>,
        cache: &StatementCache,
    ) -> Result<StatementResult, Error> {
        // A rollback to a savepoint must not stop halfway.
        let is_control = matches!(step.statement, Statement::TransactionControl(_));
        let timeout = self.timeout.filter(|_| !is_control);
        let running = Box::pin(self.run_untimed(step, cache));
        let Some(timeout) = timeout else {
            return running.await;
        };
        let limit_ms = timeout.as_millis() as u64;
        let result = tokio::time::timeout(timeout, running).await;
        result.map_err(|_| Error::Timeout { limit_ms })?
    }

    async fn run_untimed(
        &mut self,
        step: &Step<'_>,
        cache: &StatementCache,
    ) -> Result<StatementResult, Error> {
        self.private.transaction.check_lock()?;
        let state = Arc::clone(&self.private.state);
        let mut env = enter(&step.env, &state);
        restart(&mut env, self.is_migration);
        // The statements of a request share its parameters.
        let used = step.prepared.parsed.parameters;
        env.params = env.params.get(..used).unwrap_or(env.params);
        // The request was parsed before the transaction created its routines and views.
        let (catalog, public) = (env.catalog(), PublicSchema::Literal);
        let script = cache.script(&env.namespace, public, &catalog, env.sql, env.params)?;
        let [prepared] = script.statements.as_slice() else {
            return Err(Error::internal("a step is not one statement"));
        };
        let step = Step::new(env, prepared);
        match (step.statement, step.statement.kind()) {
            (Statement::TransactionControl(TransactionControl::Schema(control)), _) => {
                let message = self.schema_control(&step.env, control).await?;
                return Ok(step.env.message(message));
            }
            (Statement::TransactionControl(control), _) => {
                return Ok(step.env.message(self.control(control).await?));
            }
            (listing, StatementKind::Utility) => {
                return dispatch::run_utility_boxed(&step.env, listing).await;
            }
            (_, StatementKind::Definition) => {}
            _ => match Box::pin(self.run_pending(&step)).await {
                Err(error) if schema_transaction::is_requested_by(&error) => {}
                result => return result,
            },
        }
        self.prepare_exclusive(&step.env).await?;
        Box::pin(self.private.run(&step, None)).await
    }

    /// Prepares for rows that the caller stages in the table of `step`, outside any statement.
    pub async fn prepare_staged_write(&mut self, step: &Step<'_>) -> Result<(), Error> {
        let state = Arc::clone(&self.private.state);
        let env = enter(&step.env, &state);
        self.prepare_exclusive(&env).await?;
        self.private.lock_tables_of(&Step { env, ..*step }).await?;
        Ok(())
    }

    /// Commits the transaction, together with the record of its request.
    pub async fn commit(
        mut self,
        env: &StatementEnv<'_>,
        request: Option<RequestRecord>,
    ) -> Result<(), Error> {
        let (state, mut env) = (Arc::clone(&self.private.state), env.clone());
        restart(&mut env, self.is_migration);
        self.fold(&enter(&env, &state), request).await?;
        self.private.commit(&env).await
    }

    /// Rolls back, and waits until the lock is released.
    pub async fn roll_back(self) {
        self.private.transaction.rollback().await;
    }

    /// Runs a query, or a write that stays pending.
    async fn run_pending(&mut self, step: &Step<'_>) -> Result<StatementResult, Error> {
        if self.private.lock_tables_of(step).await? {
            self.refresh_view()?;
        }
        loop {
            let savepoint = self.private.transaction.savepoint();
            let (checkpoint, env) = (self.pending.checkpoint(), step.env.clone());
            let result = replay::run_interactive(&mut self.pending, Step { env, ..*step }).await;
            if !self.private.must_repeat(&savepoint).await? {
                return result;
            }
            self.pending.roll_back_to(checkpoint);
            self.refresh_view()?;
        }
    }

    /// Prepares for work that uses the private engine directly.
    async fn prepare_exclusive(&mut self, env: &StatementEnv<'_>) -> Result<(), Error> {
        if self.pending.access == AccessMode::ReadOnly {
            return Err(TransactionError::ReadOnly.into());
        }
        self.fold(env, None).await
    }

    /// Records the pending writes as one command, which checks their deferred foreign keys.
    async fn fold(
        &mut self,
        env: &StatementEnv<'_>,
        request: Option<RequestRecord>,
    ) -> Result<(), Error> {
        self.pending.view = None;
        if !self.pending.has_writes() && request.is_none() {
            return Ok(());
        }
        let savepoint = self.private.transaction.savepoint();
        loop {
            let budget = WriteBudget::new(env.state.limits.command_bytes_max);
            let mut folded = FoldedWrites::new(ReadView::now(&env.state.engine), budget);
            for one in &self.pending.writes {
                folded.add(one.first_seq, one.writes.clone(), one.arbiters.clone())?;
            }
            let recording = commit::record(env, folded.into_write_set(), request.clone());
            let result = Box::pin(recording).await;
            if !self.private.must_repeat(&savepoint).await? {
                break result?;
            }
        }
        let writes = std::mem::take(&mut self.pending.writes);
        if self.pending.has_savepoints() {
            self.folded.extend(writes);
        }
        Ok(())
    }

    async fn schema_control(
        &mut self,
        env: &StatementEnv<'_>,
        control: &SchemaControl,
    ) -> Result<&'static str, Error> {
        let names = match control {
            SchemaControl::LockTables(names) => names,
            SchemaControl::SetLockTimeout => return Ok("Lock timeout set"),
            SchemaControl::SetStatementTimeout(timeout) => {
                self.timeout = *timeout;
                return Ok("Statement timeout set");
            }
        };
        for name in names {
            let table =
                table_lookup::visible_table(&env.catalog(), env.caller, &env.namespace, name)?;
            env.state.engine.snapshot().note_use_of(table.def.number);
        }
        let savepoint = self.private.transaction.savepoint();
        if self.private.must_repeat(&savepoint).await? {
            self.refresh_view()?;
        }
        Ok("Tables locked")
    }

    async fn control(&mut self, control: &TransactionControl) -> Result<String, Error> {
        if let TransactionControl::RollbackTo(name) = control {
            let (savepoint, folded, timeout) =
                &self.savepoints[self.pending.find_savepoint(name)?];
            self.private.transaction.rollback_to(savepoint).await?;
            self.timeout = *timeout;
            if *folded < self.folded.len() {
                self.pending.writes = self.folded.split_off(*folded);
            }
        }
        let message = self.pending.control(control)?;
        let current = (
            self.private.transaction.savepoint(),
            self.folded.len(),
            self.timeout,
        );
        (self.savepoints).resize(self.pending.savepoint_count(), current);
        if let TransactionControl::RollbackTo(_) = control {
            self.refresh_view()?;
        }
        Ok(message)
    }

    /// Applies the pending writes to the private engine's current snapshot.
    fn refresh_view(&mut self) -> Result<(), Error> {
        self.pending.view = None;
        if !self.pending.has_writes() {
            return Ok(());
        }
        let mut view = KeptView::now(&self.private.state.engine);
        for one in &self.pending.writes {
            if !one.apply_again(&mut view, ConstraintChecks::Deferred)? {
                return Err(Error::Conflict);
            }
        }
        self.pending.view = Some(view);
        Ok(())
    }
}

/// Works like [`super::check_kind`] for a schema transaction, which can also change and list definitions.
pub(crate) fn check_kind(statement: &Statement, sql: &str) -> Result<(), Error> {
    let properties = statement.properties();
    let is_concurrent = |pair: &[&str]| {
        pair[0].eq_ignore_ascii_case("INDEX") && pair[1].eq_ignore_ascii_case("CONCURRENTLY")
    };
    match (statement.without_execute_as(), properties.kind) {
        (Statement::Index(_), _) if code_pieces(sql).1.windows(2).any(is_concurrent) => {
            Err(TransactionError::NotTransactional.into())
        }
        (_, StatementKind::Definition) => Ok(()),
        _ if properties.columns == ResultColumns::Listing => Ok(()),
        _ => super::check_kind(statement),
    }
}

/// Gives the next statement its own timeout, and the settings of a migration.
fn restart(env: &mut StatementEnv<'_>, is_migration: bool) {
    env.meta.settings.transaction_start.get_or_insert(env.now);
    if is_migration {
        env.meta.settings = env.meta.settings.for_migration();
    }
    env.restart();
}
