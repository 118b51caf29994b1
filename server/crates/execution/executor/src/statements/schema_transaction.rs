//! Runs statements on the private engine of a schema transaction, and locks the tables that they use (I26).
//!
//! A statement first locks the tables that it names. If it has used another table, for example through a subquery or a policy,
//! it is rolled back, locks that table too, and runs again. `transaction::schema_block` adds the state of a transaction block.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use kalam_engine::cluster::BoxFuture;
use kalam_engine::{Catalog, SchemaSavepoint, SchemaTransaction};
use kalam_model::{LockHolder, TableNumber};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::idempotency::RequestKey;
use kalam_query::request::row_locks::LockWait;
use kalam_query::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::cluster::node_ids::public_id;
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::constraint::ConstraintChange;
use kalam_sql::parse::enum_type::TypeStatement;
use kalam_sql::parse::index::IndexStatement;
use kalam_sql::parse::routine::RoutineStatement;
use kalam_sql::statement::{AlterTable, ColumnSource, Statement};

use super::dml::{self, Step};
use super::routines::Reach;
use super::{ddl, dispatch};

/// A schema transaction, with the executor state that sees its definitions and rows. Dropping it is the rollback.
pub(crate) struct PrivateExecutor {
    pub state: Arc<ExecutorState>,
    pub transaction: Arc<SchemaTransaction>,
    existing_tables: ExistingTables,
}

/// The treatment of the tables that a transaction has not created. Only administrators lock them, because one tenant's
/// service could otherwise block all others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingTables {
    Locked,
    /// They are read from one snapshot, which is enough for a service's single statement.
    Unlocked,
    Rejected,
}

impl PrivateExecutor {
    /// Waits for the schema lock. `for_service` applies unless the caller is an administrator.
    pub async fn begin(env: &StatementEnv<'_>, for_service: ExistingTables) -> Result<Self, Error> {
        let (engine, is_admin) = (&env.state.engine, env.caller.role.is_admin());
        let session = env.meta.presence.and_then(|own| own.session_id());
        let holder = LockHolder {
            user: (env.caller.actor.as_ref().unwrap_or(&env.caller.user)).clone(),
            session: session.map(|id| public_id(engine, &id)),
            is_preemptible: !is_admin,
        };
        let bytes_max = env.state.limits.command_bytes_max;
        let begun = engine.begin_schema_transaction(holder, bytes_max, lock_deadline(env));
        let transaction = Arc::new(begun.await?);
        Ok(Self {
            state: Arc::new(env.state.private(Arc::clone(&transaction))),
            transaction,
            existing_tables: if is_admin {
                ExistingTables::Locked
            } else {
                for_service
            },
        })
    }

    /// Runs DDL, or a write that no transaction can keep pending. The step has the private state, and a failure has no effect.
    pub async fn run(
        &self,
        step: &Step<'_>,
        key: Option<&RequestKey>,
    ) -> Result<StatementResult, Error> {
        let (env, statement) = (&step.env, step.statement);
        self.lock_tables_of(step).await?;
        let savepoint = self.transaction.savepoint();
        loop {
            let running: BoxFuture<'_, _> = if statement.as_write().is_some() {
                let env = env.clone();
                Box::pin(dml::run_exclusively(Step { env, ..*step }, key))
            } else {
                Box::pin(dispatch::run_command(env, step.prepared, statement, key))
            };
            let result = running.await;
            if !self.must_repeat(&savepoint).await? {
                if result.is_err() {
                    self.transaction.rollback_to(&savepoint).await?;
                }
                return result;
            }
        }
    }

    /// Locks the tables that a step names, or reaches through routines. Returns whether the snapshot has moved.
    pub async fn lock_tables_of(&self, step: &Step<'_>) -> Result<bool, Error> {
        if self.existing_tables != ExistingTables::Locked {
            return Ok(false);
        }
        let (catalog, mut tables) = (step.env.catalog(), named_tables(&step.env, step.statement));
        for access in Reach::of(&step.env, step.prepared).accesses() {
            tables.extend((access.tables()).filter_map(|id| Some(catalog.table(id)?.def.number)));
        }
        Ok(self.transaction.lock_tables(tables).await?)
    }

    /// Returns whether the work since `savepoint` has used a table without its lock, so that even its error may be wrong. The
    /// work is then rolled back, and the table is locked.
    pub async fn must_repeat(&self, savepoint: &SchemaSavepoint) -> Result<bool, Error> {
        let tables = self.transaction.take_unlocked_tables();
        if tables.is_empty() || self.existing_tables == ExistingTables::Unlocked {
            return Ok(false);
        }
        self.transaction.rollback_to(savepoint).await?;
        if self.existing_tables == ExistingTables::Rejected {
            // After a preemption, another session's new table can have the number of one of this transaction's.
            self.transaction.check_lock()?;
            return Err(TransactionError::ExistingTable.into());
        }
        self.transaction.lock_tables(tables).await?;
        Ok(true)
    }

    /// Commits the recorded commands. `env` has the node's state.
    pub async fn commit(&self, env: &StatementEnv<'_>) -> Result<(), Error> {
        let rewritten = ddl::rewrite::tables_to_flush(&self.state.engine, &env.state.engine)?;
        env.meta.mark_committing();
        self.transaction.commit().await?;
        ddl::rewrite::flush(env, &rewritten).await;
        Ok(())
    }
}

/// Runs an autocommit statement as a schema transaction.
pub(crate) fn run_alone<'a>(
    env: &'a StatementEnv<'_>,
    prepared: &'a Prepared,
    key: Option<&'a RequestKey>,
) -> BoxFuture<'a, Result<StatementResult, Error>> {
    Box::pin(async move {
        if let Some(pending_audit) = env.pending_audit {
            pending_audit.write(env.state).await?;
        }
        let private = PrivateExecutor::begin(env, ExistingTables::Unlocked).await?;
        let step = Step::new(enter(env, &private.state), prepared);
        let result = private.run(&step, key).await;
        if result.is_ok() {
            private.commit(env).await?;
        } else {
            private.transaction.rollback().await;
        }
        result
    })
}

/// Returns the environment of a statement in the schema transaction that has this state.
pub(crate) fn enter<'a>(env: &StatementEnv<'a>, state: &'a ExecutorState) -> StatementEnv<'a> {
    StatementEnv {
        state,
        ids: &state.ids,
        read_view: None,
        pending_audit: None,
        meta: RequestMeta {
            // A socket writes its presence rows through the node's engine.
            presence: None,
            data_rows: None,
            lock_wait: LockWait::Never,
            is_committing: None,
            ..env.meta
        },
        ..env.clone()
    }
}

/// Returns whether DDL is a schema transaction even outside a block. The others are one command, or work online.
pub(crate) fn is_needed_alone(statement: &Statement) -> bool {
    match statement {
        Statement::AlterTable { change, .. } => !matches!(
            change,
            AlterTable::Constraint(ConstraintChange::Validate { .. })
        ),
        Statement::Type(statement) => !matches!(**statement, TypeStatement::Create { .. }),
        Statement::Routine(statement) => matches!(**statement, RoutineStatement::Drop { .. }),
        Statement::CreateTableFrom(_)
        | Statement::DropTable { .. }
        | Statement::DropView(_)
        | Statement::Index(IndexStatement::Drop { .. })
        | Statement::DropNamespace { .. }
        | Statement::DoWithDdl { .. } => true,
        _ => false,
    }
}

/// Returns whether a statement has stopped, without any effect, to run again in a schema transaction.
pub(crate) fn is_requested_by(error: &Error) -> bool {
    match error {
        Error::Statement { source, .. } => is_requested_by(source),
        _ => matches!(
            error,
            Error::Transaction(TransactionError::NeedsSchemaTransaction)
        ),
    }
}

/// Returns the end of a wait for a schema transaction.
pub(crate) fn lock_deadline(env: &StatementEnv<'_>) -> Instant {
    let timeout = match env.meta.lock_wait {
        LockWait::Timeout(timeout) => Instant::now().checked_add(timeout),
        LockWait::Never | LockWait::Bounded => None,
    };
    timeout.map_or(env.deadline, |timeout| timeout.min(env.deadline))
}

/// Returns the tables that a statement changes with their parents and children, and the tables of its query.
pub(crate) fn named_tables(env: &StatementEnv<'_>, statement: &Statement) -> BTreeSet<TableNumber> {
    let (changed, query) = match statement {
        Statement::Select(query) => (Vec::new(), Some(&**query)),
        Statement::CreateTableFrom(create) => match &create.source {
            ColumnSource::Query { query, .. } => (Vec::new(), Some(&**query)),
            ColumnSource::Like { .. } => (Vec::new(), None),
        },
        Statement::AlterTable { table, .. } => (vec![table], None),
        Statement::Index(IndexStatement::Create(index)) => (vec![&index.table], None),
        Statement::DropTable { tables, .. } => (Vec::from_iter(&tables.names), None),
        Statement::ExecuteForAllUsers(write) => (Vec::from_iter(write.written_table()), None),
        other => (Vec::from_iter(other.written_table()), None),
    };
    let (catalog, mut tables) = (env.catalog(), BTreeSet::new());
    for name in changed {
        let id = table_lookup::table_id(&env.namespace, name);
        if let Some(table) = id.and_then(|id| catalog.table(&id)) {
            tables.extend(with_linked_tables(&catalog, table.def.number));
        }
    }
    // A lost group's rows cannot be locked. DDL then fails only if it turns out to read them.
    let may_read_no_rows = matches!(
        statement,
        Statement::AlterTable { .. } | Statement::DropTable { .. }
    );
    if may_read_no_rows && !env.state.engine.lost_groups().is_empty() {
        tables.retain(|number| {
            (catalog.table_by_number(*number)).is_some_and(|table| table.def.has_one_scope())
        });
    }
    let read = query.and_then(|query| visibility::sources(&catalog, query, &env.namespace));
    let read = read.iter().flatten().filter_map(|id| catalog.table(id));
    tables.extend(read.map(|table| table.def.number));
    tables
}

/// Returns a table with its parents and children, which the checks of its foreign keys read.
pub(crate) fn with_linked_tables(catalog: &Catalog, table: TableNumber) -> Vec<TableNumber> {
    let (keys, mut tables) = (catalog.foreign_keys(), vec![table]);
    tables.extend(keys.of(table).iter().map(|link| link.parent_number()));
    tables.extend((keys.referencing(table).iter()).map(|link| link.child_number()));
    tables
}
