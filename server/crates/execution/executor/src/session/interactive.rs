//! A transaction that spans requests: it records its statements, so that it can be replayed after a conflict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kalam_engine::DrawnIds;
use kalam_link_core::{ErrorCode, Role, UserId};
use kalam_model::Caller;
use kalam_query::prepared::statement_cache::{Prepared, StatementCache};
use kalam_query::request::replay_list::{ReplayList, StatementOutcome};
use kalam_query::request::row_locks::{LockWait, RowLocks};
use kalam_query::request::statement_env::{ExecutorState, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::{TransactionControl, TransactionModes};
use kalam_sql::statement::{Statement, StatementKind};

use super::open_transactions::Registration;
use crate::statements::commit::{self, CommitUnit};
use crate::statements::dml::Step;
use crate::statements::transaction::schema_block::{self, SchemaBlock};
use crate::statements::transaction::{Transaction, check_kind, replay, schema_changes};
use crate::statements::{read_barrier, schema_transaction, users};

/// The number of times that a statement runs again after taking locks. Each run can find other keys.
const RERUNS_MAX: usize = 32;

/// The snapshot, writes and replay list of a session's transaction. Dropping it is the rollback.
pub(super) struct InteractiveTransaction {
    transaction: Transaction,
    replay_list: ReplayList,
    /// The users that statements have impersonated, each with the role that the account had first.
    impersonated: BTreeMap<UserId, Role>,
    registration: Registration,
    locks: Option<RowLocks>,
    /// The number of locks at each savepoint.
    savepoint_locks: Vec<usize>,
    /// The schema transaction that has taken over the writes and the savepoints.
    schema_block: Option<Box<SchemaBlock>>,
}

impl InteractiveTransaction {
    pub fn new(modes: TransactionModes, registration: Registration) -> Self {
        Self {
            transaction: Transaction::interactive(modes),
            replay_list: ReplayList::new(modes),
            impersonated: BTreeMap::new(),
            registration,
            locks: None,
            savepoint_locks: Vec::new(),
            schema_block: None,
        }
    }

    pub fn has_savepoints(&self) -> bool {
        self.pending().has_savepoints()
    }

    pub fn private_state(&self) -> Option<&Arc<ExecutorState>> {
        self.schema_block.as_deref().map(SchemaBlock::state)
    }

    /// Counts the transaction's current size towards the memory limits, and returns its deadline. A schema transaction can take
    /// any time while it is not idle.
    pub fn update_registration(&mut self) -> Result<Instant, TransactionError> {
        let bytes = self.pending().memory_bytes() + self.replay_list.memory_bytes();
        let locks = self.locks.as_ref().map_or(0, RowLocks::memory_bytes);
        let mut schema_bytes = 0;
        if let Some(block) = &self.schema_block {
            schema_bytes = block.recorded_memory_bytes();
            self.registration.restart_timeout();
        }
        self.registration.resize(bytes + locks, schema_bytes)?;
        Ok(self.registration.deadline)
    }

    /// Runs a statement other than COMMIT and ROLLBACK.
    pub async fn run(
        &mut self,
        env: &StatementEnv<'_>,
        prepared: &Prepared,
        cache: &StatementCache,
    ) -> Result<StatementResult, Error> {
        let statement = &prepared.parsed.statement;
        let changes_schema = self.schema_block.is_some()
            || self.replay_list.modes.is_migration
            || matches!(statement.kind(), StatementKind::Definition);
        if changes_schema {
            schema_block::check_kind(statement, env.sql)?;
        } else {
            check_kind(statement)?;
        }
        let impersonated = match statement {
            Statement::ExecuteAs { .. } => {
                Box::pin(users::unwrap_execute_as(env, statement)).await?.0
            }
            _ => None,
        };
        if let Some(caller) = &impersonated {
            let user = caller.user.clone();
            self.impersonated.entry(user).or_insert(caller.role);
        }
        let caller = impersonated.as_ref().unwrap_or(env.caller);
        if !changes_schema {
            match self.run_replayable(env, caller, prepared, cache).await {
                Err(error) if schema_transaction::is_requested_by(&error) => {}
                result => return result,
            }
        }
        let block = Box::pin(self.schema_block(env, cache)).await?;
        let env = StatementEnv {
            caller,
            ..env.clone()
        };
        Box::pin(block.run(&Step::new(env, prepared), cache)).await
    }

    fn pending(&self) -> &Transaction {
        (self.schema_block.as_deref()).map_or(&self.transaction, SchemaBlock::pending)
    }

    /// Runs a statement of an ordinary transaction, and adds it to the replay list.
    #[inline]
    async fn run_replayable(
        &mut self,
        env: &StatementEnv<'_>,
        caller: &Caller,
        prepared: &Prepared,
        cache: &StatementCache,
    ) -> Result<StatementResult, Error> {
        let statement = &prepared.parsed.statement;
        let is_control = matches!(statement, Statement::TransactionControl(_));
        let ids = env.state.ids.recording(DrawnIds::default());
        let env = StatementEnv {
            caller,
            ids: &ids,
            ..env.clone()
        };
        if !is_control {
            self.refresh_view(&env, cache).await?;
        }
        let step = Step::new(env.clone(), prepared);
        // A query plan contains timings, and nothing depends on it.
        let is_explain = matches!(step.statement, Statement::Explain { .. });
        let result = self.run_with_locks(&env, step, cache).await;
        if let (Statement::TransactionControl(control), Ok(_)) = (statement, &result) {
            self.follow_savepoints(control);
        }
        let is_recorded = if is_control {
            result.is_ok()
        } else {
            self.transaction.kept_catalog().is_some() && !is_explain
        };
        if is_recorded && let Some(outcome) = StatementOutcome::of(&result) {
            let parameters = prepared.parsed.parameters;
            self.replay_list.record(&env, parameters, outcome);
            (self.replay_list.truncations).clone_from(&self.transaction.truncations);
        }
        result
    }

    /// Commits the writes. A transaction without writes proposes nothing, and therefore never conflicts.
    pub async fn commit(
        mut self,
        env: &StatementEnv<'_>,
        cache: &StatementCache,
    ) -> Result<(), Error> {
        let mut committed = Ok(());
        if let Some(block) = self.schema_block.take() {
            self.check_accounts(env)?;
            committed = Box::pin(block.commit(env, None)).await;
        } else if self.transaction.has_writes() {
            self.check_accounts(env)?;
            let first = Box::new(self.transaction.into_attempt(env, Vec::new())?);
            if let Some(locks) = &mut self.locks {
                let keys = first.write_set.keys_for_commit(env);
                locks
                    .acquire(keys, env.meta.lock_wait, env.deadline)
                    .await?;
            }
            let replay_list = &self.replay_list;
            let unit = CommitUnit::Session { replay_list, cache };
            committed = commit::run(env, unit, None, Some(first)).await.map(drop);
        }
        env.state.transactions.count_commit(committed)
    }

    /// Rolls back, and waits until a schema transaction has released its lock.
    pub async fn roll_back(self) {
        if let Some(block) = self.schema_block {
            block.roll_back().await;
        }
    }

    /// See [`Session::prepare_staged_write`](super::Session::prepare_staged_write).
    pub async fn prepare_staged_write(
        &mut self,
        env: &StatementEnv<'_>,
        insert: &Prepared,
        cache: &StatementCache,
    ) -> Result<Arc<ExecutorState>, Error> {
        let block = self.schema_block(env, cache).await?;
        (block.prepare_staged_write(&Step::new(env.clone(), insert))).await?;
        Ok(Arc::clone(block.state()))
    }

    /// Makes the transaction a schema transaction, unless it already is one.
    async fn schema_block(
        &mut self,
        env: &StatementEnv<'_>,
        cache: &StatementCache,
    ) -> Result<&mut SchemaBlock, Error> {
        let block = match self.schema_block.take() {
            Some(block) => block,
            None => {
                let block = Box::pin(SchemaBlock::begin(env, &self.replay_list, cache)).await?;
                let modes = self.replay_list.modes;
                self.transaction = Transaction::interactive(modes);
                self.replay_list = ReplayList::new(modes);
                self.locks = None;
                Box::new(block)
            }
        };
        Ok(&mut **self.schema_block.insert(block))
    }

    /// Runs a statement, and then locks the keys that it has found. READ COMMITTED runs the statement again on a new snapshot if
    /// the previous owner of a lock may have committed after the old snapshot, or if a commit has changed what the statement read.
    #[inline]
    async fn run_with_locks<'a>(
        &mut self,
        env: &StatementEnv<'a>,
        mut step: Step<'a>,
        cache: &StatementCache,
    ) -> Result<StatementResult, Error> {
        let (prepared, wait, mut reruns) = (step.prepared, env.meta.lock_wait, 0);
        let engine = &env.state.engine;
        loop {
            self.transaction.lock_keys = (wait != LockWait::Never).then(Vec::new);
            let start = self.transaction.begin_statement(engine, reruns > 0);
            let result = replay::run_interactive(&mut self.transaction, step).await;
            let (reads, mut is_stale) = (self.transaction.end_statement(), false);
            if let (Some(keys), true) = (self.transaction.lock_keys.take(), result.is_ok()) {
                let new_locks = || RowLocks::new(&env.state.row_locks);
                let locks = self.locks.get_or_insert_with(new_locks);
                let released_at = locks.acquire(keys, wait, env.deadline).await?;
                is_stale = released_at.is_some_and(|time| self.transaction.may_miss_commit(time));
            }
            if is_stale {
                Box::pin(read_barrier::catch_up_now(env)).await?;
            } else if let Some(start) = &start
                && (result.is_ok() || StatementOutcome::of(&result).is_some())
            {
                is_stale = start.has_missed_commit(engine, reads.as_ref())?;
            }
            if !is_stale || reruns == RERUNS_MAX {
                return result;
            }
            if !self.transaction.advance(engine, start.as_ref())? {
                let is_serializable = self.transaction.validates_all_reads();
                self.transaction =
                    match Box::pin(replay::replay(env, &self.replay_list, cache)).await {
                        // The client has seen results of the old snapshot, so the transaction keeps it, and COMMIT decides.
                        Err(error) if is_serializable && error.code() == ErrorCode::Conflict => {
                            return result;
                        }
                        replayed => replayed?,
                    };
            }
            env.ids.rewind();
            (step, reruns) = (Step::new(env.clone(), prepared), reruns + 1);
        }
    }

    /// Notes the locks of a new savepoint. ROLLBACK TO releases the later ones.
    fn follow_savepoints(&mut self, control: &TransactionControl) {
        let Some(locks) = &mut self.locks else { return };
        let counts = &mut self.savepoint_locks;
        counts.resize(self.transaction.savepoint_count(), locks.count());
        if let (TransactionControl::RollbackTo(_), Some(count)) = (control, counts.last()) {
            locks.truncate(*count);
        }
    }

    /// Makes sure that the next statement reads a view that it may use. A new snapshot, and the one with which READ COMMITTED
    /// compares its reads, must include every acknowledged write (I19).
    /// A kept snapshot is replaced, through a replay, if DDL has changed a table of the statement.
    async fn refresh_view(
        &mut self,
        env: &StatementEnv<'_>,
        cache: &StatementCache,
    ) -> Result<(), Error> {
        if self.transaction.kept_catalog().is_none() || self.transaction.is_read_committed() {
            read_barrier::before_snapshot(env).await?;
        }
        if let Some(kept) = self.transaction.kept_catalog()
            && schema_changes::affect(kept, &env.state.engine.catalog(), env)
        {
            env.state.transactions.count_replay();
            self.transaction = Box::pin(replay::replay(env, &self.replay_list, cache)).await?;
        }
        Ok(())
    }

    /// Fails if an account has been dropped or changed since a statement ran as that user. `apply` knows no accounts,
    /// so a late commit could otherwise store rows for a user whose data has been erased.
    fn check_accounts(&self, env: &StatementEnv<'_>) -> Result<(), Error> {
        let (users, caller) = (env.state.engine.users(), env.caller);
        let changed = |user: &UserId| TransactionError::AccountChanged {
            user: user.to_string(),
        };
        if users.active(&caller.user)?.is_none() && users.get(&caller.user)?.is_some() {
            return Err(changed(&caller.user).into());
        }
        for (user, role) in &self.impersonated {
            let account = users.active(user)?.filter(|one| one.role == *role);
            if !account.map_or(Ok(false), |one| users.may_impersonate(caller, &one))? {
                return Err(changed(user).into());
            }
        }
        Ok(())
    }
}
