//! Runs statements on a snapshot with the transaction's earlier writes on top, and folds the writes for the commit.
//!
//! Nothing is stored before the commit, which is one command (I3). Each write statement fills its
//! own write set, which is then applied to an overlay. Every later query reads through that overlay.

mod kept_view;
pub(crate) mod merged;
pub(crate) mod one_request;
mod read_committed;
pub(crate) mod replay;
pub(crate) mod schema_block;
pub(crate) mod schema_changes;

use std::time::Instant;

use kalam_engine::cluster::BoxFuture;
use kalam_engine::{Catalog, ConstraintChecks, Overlay, ReadView};
use kalam_link_core::{Role, SeqId};
use kalam_model::{OnDelete, Policy, TableWrite, WriteCommand};
use kalam_query::read;
use kalam_query::request::replay_list::Truncation;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::OldRows;
use kalam_query::write_set::{FoldedWrites, WriteBudget, WriteSet};
use kalam_query_runtime::error::transaction::TransactionError;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::{Error, OutputMemory};
use kalam_sql::parse::transaction::{
    AccessMode, IsolationLevel, SchemaControl, TransactionControl, TransactionModes,
};
use kalam_sql::statement::Statement;
use kalam_store::LastSeqs;
use kalam_store::read_log::LockKey;

use super::commit::{self, Attempt};
use super::dml::{self, PendingResult, Step};
use super::routines::{self, triggers};
use super::{all_users, ddl, schema_transaction};
use kept_view::KeptView;

/// The memory that a savepoint can pin in the overlay.
const SAVEPOINT_BYTES: usize = 8 << 10;

/// The memory that a mutation takes in addition to its row data.
const MUTATION_BYTES: usize = 128;

/// The state of an open transaction.
pub(crate) struct Transaction {
    isolation: IsolationLevel,
    access: AccessMode,
    checks: ConstraintChecks,
    /// The view of the next statement. READ COMMITTED keeps none before its first write or FOR UPDATE, and can then advance it.
    view: Option<KeptView>,
    /// The writes that have not been rolled back, in order.
    writes: Vec<StatementWrites>,
    savepoints: Vec<Savepoint>,
    /// The number of statements that have run.
    steps: usize,
    has_run_query: bool,
    pub truncations: Vec<Truncation>,
    /// Whether the client sees results between the statements.
    is_interactive: bool,
    /// Whether the transaction is one statement, whose result the client sees only if it commits.
    is_autocommit: bool,
    /// The reservation for the writes, while routines add to them.
    pub routine_memory: Option<OutputMemory>,
    /// The keys that the current statement inserts or reads FOR UPDATE. They are listed only if this is `Some`.
    pub lock_keys: Option<Vec<LockKey>>,
}

/// The result of one statement of a transaction.
pub(crate) enum StepResult {
    Finished(StatementResult),
    Pending(PendingResult),
}

/// The writes of one statement, as the overlay has applied them.
struct StatementWrites {
    /// The index of the statement in the transaction.
    step: usize,
    /// The provisional sequence number of the first mutation.
    first_seq: SeqId,
    writes: Vec<TableWrite>,
    checks: ConstraintChecks,
    /// The unique indexes that the statement's ON CONFLICT has checked.
    arbiters: Vec<String>,
    /// The size of the transaction's writes up to and including this statement.
    budget: WriteBudget,
    /// The number of mutations up to and including this statement.
    mutations: usize,
    /// The encoded size of the pending writes up to and including this statement. It is `None` until a statement needs it.
    encoded_bytes: Option<usize>,
}

impl StatementWrites {
    /// Applies the writes to the overlay of another view. Returns false if its rows or definitions reject them.
    fn apply_again(&self, view: &mut KeptView, checks: ConstraintChecks) -> Result<bool, Error> {
        let applied = view.overlay.apply(&view.catalog, &self.writes, checks)?;
        // Later writes refer to these rows by their provisional seqs.
        Ok(applied.is_ok_and(|outcome| outcome.first_seq == self.first_seq))
    }
}

/// The state to which ROLLBACK TO returns.
struct Savepoint {
    name: String,
    checkpoint: Checkpoint,
    access: AccessMode,
}

/// The writes of a transaction at one point.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    /// The overlay, or `None` if no view was kept yet.
    overlay: Option<Overlay>,
    /// The length of `Transaction::writes`.
    writes: usize,
}

impl Transaction {
    /// Begins a transaction. Its snapshot is taken by its first query or write.
    pub fn new(modes: TransactionModes, checks: ConstraintChecks) -> Self {
        Self {
            isolation: modes.isolation.unwrap_or(IsolationLevel::RepeatableRead),
            access: modes.access.unwrap_or(AccessMode::ReadWrite),
            checks,
            view: None,
            writes: Vec::new(),
            savepoints: Vec::new(),
            steps: 0,
            has_run_query: false,
            truncations: Vec::new(),
            is_interactive: false,
            is_autocommit: false,
            routine_memory: None,
            lock_keys: None,
        }
    }

    /// Begins a transaction that spans requests.
    pub fn interactive(modes: TransactionModes) -> Self {
        Self {
            is_interactive: true,
            ..Self::new(modes, ConstraintChecks::AsDeclared)
        }
    }

    /// Begins a transaction for one statement that runs routines.
    pub fn autocommit() -> Self {
        Self {
            is_autocommit: true,
            ..Self::new(TransactionModes::default(), ConstraintChecks::AsDeclared)
        }
    }

    /// Begins a serializable transaction, and takes its snapshot.
    pub fn serializable(env: &StatementEnv<'_>, checks: ConstraintChecks) -> Self {
        let view = KeptView::now(&env.state.engine);
        view.validate_all_reads();
        Self {
            view: Some(view),
            isolation: IsolationLevel::Serializable,
            ..Self::new(TransactionModes::default(), checks)
        }
    }

    /// Makes a new transaction read a preview, if there is one, instead of taking a snapshot.
    pub fn on(mut self, preview: Option<ReadView>) -> Self {
        self.view = preview.map(|view| KeptView::new(view, Instant::now()));
        self
    }

    pub const fn is_autocommit(&self) -> bool {
        self.is_autocommit
    }

    /// Returns the catalog of the kept view, or `None` if the next statement takes a new snapshot.
    pub fn kept_catalog(&self) -> Option<&Catalog> {
        self.view.as_ref().map(|view| &*view.catalog)
    }

    pub fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns the writes so far, in order.
    pub fn writes(&self) -> impl Iterator<Item = &TableWrite> {
        self.writes.iter().flat_map(|statement| &statement.writes)
    }

    /// Returns the view that the next statement would read.
    pub fn read_view(&self, env: &StatementEnv<'_>) -> ReadView {
        (self.view.as_ref()).map_or_else(|| env.read_view(), KeptView::read_view)
    }

    pub fn has_savepoints(&self) -> bool {
        !self.savepoints.is_empty()
    }

    pub const fn savepoint_count(&self) -> usize {
        self.savepoints.len()
    }

    /// Returns whether the kept view may lack a commit at `time` that the isolation level would show.
    pub fn may_miss_commit(&self, time: Instant) -> bool {
        self.is_read_committed() && self.view.as_ref().is_some_and(|view| view.taken_at <= time)
    }

    /// Estimates the memory of the pending writes, the recorded reads and the savepoints.
    pub fn memory_bytes(&self) -> usize {
        let overlay = self
            .view
            .as_ref()
            .map_or(0, |view| view.overlay.memory_bytes());
        let writes = self.writes.last().map_or(0, |last| {
            last.budget.row_bytes() + last.mutations * MUTATION_BYTES
        });
        overlay + writes + self.savepoints.len() * SAVEPOINT_BYTES
    }

    /// Runs a statement that has passed [`check_kind`]. A failed statement writes nothing.
    pub async fn run(&mut self, mut step: Step<'_>) -> Result<StepResult, Error> {
        self.steps += 1;
        step.env.result_budget.check(0, 0)?;
        match step.statement {
            // Alembic and Django migrations lock a table before their first DDL statement. A read-only dump must not block writers.
            Statement::TransactionControl(TransactionControl::Schema(
                SchemaControl::LockTables(_),
            )) if step.env.caller.role.is_admin() && self.access != AccessMode::ReadOnly => {
                return Err(TransactionError::NeedsSchemaTransaction.into());
            }
            Statement::TransactionControl(control) => {
                let message = self.control(control)?;
                return Ok(StepResult::Finished(step.env.message(message)));
            }
            Statement::UseNamespace { name } => {
                let (_, result) = ddl::namespaces::switch(&step.env, name)?;
                return Ok(StepResult::Finished(result));
            }
            _ => {}
        }
        let is_write = step.statement.as_write().is_some();
        let is_locking = step.prepared.parsed.has_locking_clause;
        if self.access == AccessMode::ReadOnly && is_locking {
            return Err(TransactionError::ReadOnly.into());
        }
        all_users::own_rows::check_query(&step.env, step.prepared)?;
        self.has_run_query = true;
        // A call or an assertion reads as a query with FOR UPDATE does.
        let is_locking = is_locking
            || step.prepared.parsed.has_assertion
            || matches!(step.statement, Statement::Call(_));
        let keeps_view =
            self.view.is_some() || is_locking || self.isolation > IsolationLevel::ReadCommitted;
        let view = self.view.get_or_insert_with(|| {
            let view = KeptView::now(&step.env.state.engine);
            if self.is_interactive && self.isolation > IsolationLevel::ReadCommitted {
                view.pin_remote_rows(&step.env);
            }
            view
        });
        if is_locking || self.isolation == IsolationLevel::Serializable {
            view.validate_all_reads();
        }
        let locks_reads = step.prepared.parsed.has_for_update && self.lock_keys.is_some();
        if locks_reads {
            view.log.list_lock_keys();
        }
        self.pin_view(&mut step.env);
        let result = if is_write {
            self.write_atomically(&step).await.map(StepResult::Pending)
        } else {
            let read = read::run(&step.env, step.prepared, step.statement);
            read.await.map(StepResult::Finished)
        };
        if locks_reads && let (Some(keys), Some(view)) = (&mut self.lock_keys, &self.view) {
            keys.extend(view.log.take_lock_keys());
        }
        if !keeps_view && !self.has_writes() {
            self.view = None;
        }
        result
    }

    /// Makes a statement read the kept view, with the writes so far.
    pub fn pin_view(&self, env: &mut StatementEnv<'_>) {
        env.read_view = self.view.as_ref().map(KeptView::read_view);
        env.has_pending_writes = self.has_writes();
    }

    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            overlay: self.view.as_ref().map(|view| view.overlay.clone()),
            writes: self.writes.len(),
        }
    }

    pub fn roll_back_to(&mut self, checkpoint: Checkpoint) {
        self.writes.truncate(checkpoint.writes);
        if let Some(view) = &mut self.view {
            view.roll_back_to(checkpoint.overlay);
        }
    }

    /// Starts writes that [`end_rehearsal`](Self::end_rehearsal) discards. They defer their constraints, and have their own size limit.
    pub fn begin_rehearsal(&mut self, env: &StatementEnv<'_>) -> (Checkpoint, ConstraintChecks) {
        let checkpoint = self.checkpoint();
        self.writes.push(StatementWrites {
            step: self.steps,
            first_seq: SeqId::ZERO,
            writes: Vec::new(),
            checks: ConstraintChecks::Deferred,
            arbiters: Vec::new(),
            budget: WriteBudget::new(env.state.limits.command_bytes_max),
            mutations: 0,
            encoded_bytes: Some(0),
        });
        let checks = std::mem::replace(&mut self.checks, ConstraintChecks::Deferred);
        (checkpoint, checks)
    }

    pub fn end_rehearsal(&mut self, (checkpoint, checks): (Checkpoint, ConstraintChecks)) {
        self.roll_back_to(checkpoint);
        self.checks = checks;
    }

    /// Runs a write of a routine's body. It can fire triggers, whose bodies call this function again.
    pub fn write_nested<'a>(
        &'a mut self,
        step: &'a Step<'_>,
    ) -> BoxFuture<'a, Result<PendingResult, Error>> {
        Box::pin(self.write(step))
    }

    /// Folds the writes into one write set, and links the placeholders in the results of the steps to it.
    pub fn into_attempt(
        self,
        env: &StatementEnv<'_>,
        mut results: Vec<PendingResult>,
    ) -> Result<Attempt, Error> {
        let budget = WriteBudget::new(env.state.limits.command_bytes_max);
        let Some(view) = self.view.filter(|_| !self.writes.is_empty()) else {
            return Ok(Attempt {
                write_set: WriteSet::new(None, budget),
                results,
                reads: Vec::new(),
                as_of: LastSeqs::default(),
                has_run_routines: self.is_autocommit,
            });
        };
        let committed = match self.checks {
            ConstraintChecks::Immediate | ConstraintChecks::AsDeclared if !self.is_autocommit => {
                view.newest_committed(&env.state.engine)
            }
            _ => view.committed(),
        };
        let mut folded = FoldedWrites::new(committed, budget);
        for statement in self.writes {
            folded.add(statement.first_seq, statement.writes, statement.arbiters)?;
            if let Some(result) = results.get_mut(statement.step) {
                result.link_to_folded(&folded);
            }
        }
        let (as_of, reads) = env.state.engine.reads_to_validate(&view.overlay)?;
        Ok(Attempt {
            write_set: folded.into_write_set(),
            results,
            reads,
            as_of,
            has_run_routines: self.is_autocommit,
        })
    }

    /// Runs a call or a write, and undoes the statements of its routines if it fails.
    async fn write_atomically(&mut self, step: &Step<'_>) -> Result<PendingResult, Error> {
        dml::check_widened(step)?;
        let checkpoint = self.checkpoint();
        let result = match step.statement {
            Statement::Call(call) => Box::pin(routines::evaluate(step, call, self)).await,
            _ => self.write(step).await,
        };
        self.routine_memory = None;
        let result = result.and_then(|result| {
            // A change to one row is no reason to lock a table, unless the transaction has locked it already.
            let rows_min = if step.env.state.engine.is_private() {
                1
            } else {
                2
            };
            if result.row_count >= rows_min && !self.is_autocommit {
                dml::check_room(step, || self.encoded_bytes())?;
            }
            Ok(result)
        });
        result.map_err(|error| {
            self.roll_back_to(checkpoint);
            dml::request_staging(step, error)
        })
    }

    async fn write(&mut self, step: &Step<'_>) -> Result<PendingResult, Error> {
        if self.access == AccessMode::ReadOnly {
            return Err(TransactionError::ReadOnly.into());
        }
        let env = &step.env;
        let mut write_set = WriteSet::new(env.read_view.clone(), self.budget(env));
        let mut result = dml::evaluate_step(step, &mut write_set).await?;
        if write_set.has_unique_references() {
            Box::pin(write_set.fetch_old_rows(OldRows::Cold)).await?;
        }
        let fired = write_set.triggers.take();
        self.apply(env, write_set, &mut result)?;
        if let Some(fired) = fired {
            result.notices = Box::pin(triggers::run_queued(env, self, *fired)).await?;
        }
        Ok(result)
    }

    /// Returns the size of the writes so far. The recorded writes of a schema transaction are part of the same command.
    fn budget(&self, env: &StatementEnv<'_>) -> WriteBudget {
        if let Some(last) = self.writes.last() {
            return last.budget;
        }
        let schema_transaction = env.state.schema_transaction.as_ref();
        let recorded = schema_transaction.map_or(0, |own| own.recorded_bytes());
        WriteBudget::new(env.state.limits.command_bytes_max).after(recorded)
    }

    /// Returns the encoded size of the pending writes. Each statement is measured at most once.
    fn encoded_bytes(&mut self) -> usize {
        let measured = (self.writes.iter()).rposition(|one| one.encoded_bytes.is_some());
        let mut total = 0;
        for one in &mut self.writes[measured.unwrap_or(0)..] {
            total = (one.encoded_bytes).unwrap_or_else(|| total + command_bytes(&one.writes));
            one.encoded_bytes = Some(total);
        }
        total
    }

    /// Adds the write set of a statement to the overlay.
    fn apply(
        &mut self,
        env: &StatementEnv<'_>,
        mut write_set: WriteSet,
        result: &mut PendingResult,
    ) -> Result<(), Error> {
        let earlier = self.budget(env);
        let view = self
            .view
            .as_mut()
            .ok_or(Error::internal("a write has no view"))?;
        if let Some(keys) = &mut self.lock_keys {
            write_set.list_inserted_keys(keys);
        }
        let mut budget = write_set.budget();
        let arbiters = Vec::from_iter(std::mem::take(&mut write_set.arbiters));
        let sealed = write_set.seal_for_overlay();
        if sealed.writes.is_empty() {
            return Ok(());
        }
        // A private engine limits the encoded size. Only now can the statement still start again as a rewrite.
        if env.state.engine.is_private() {
            budget = earlier;
            budget.add(command_bytes(&sealed.writes))?;
        }
        // The overlay checks keys without a reader that would report these tables to a schema transaction.
        let snapshot = view.overlay.snapshot();
        if snapshot.is_private() {
            for write in &sealed.writes {
                for table in schema_transaction::with_linked_tables(&view.catalog, write.table) {
                    snapshot.note_use_of(table);
                }
            }
        }
        view.record_truncations(&sealed.writes, &mut self.truncations)?;
        let checks = match self.checks {
            ConstraintChecks::Deferred | ConstraintChecks::AsDeclared
                if env.caller.role == Role::User
                    && (writes_memberships(&view.catalog, &sealed.writes)
                        || may_reveal_by_cascade(&view.catalog, &sealed.writes)) =>
            {
                ConstraintChecks::Immediate
            }
            checks => checks,
        };
        let outcome = match view.overlay.apply(&view.catalog, &sealed.writes, checks)? {
            Ok(outcome) => outcome,
            Err(rejection) => {
                commit::check_retryable(rejection, env, None)?;
                return Err(Error::Conflict);
            }
        };
        result.link_to_overlay(&sealed, outcome.first_seq);
        let mutations = sealed.writes.iter().map(|write| write.mutations.len());
        let mutations =
            self.writes.last().map_or(0, |last| last.mutations) + mutations.sum::<usize>();
        self.writes.push(StatementWrites {
            step: self.steps - 1,
            first_seq: outcome.first_seq,
            writes: sealed.writes,
            checks,
            arbiters,
            budget,
            mutations,
            encoded_bytes: None,
        });
        Ok(())
    }

    /// Runs SET TRANSACTION or a savepoint statement, and returns its message.
    fn control(&mut self, control: &TransactionControl) -> Result<String, TransactionError> {
        match control {
            TransactionControl::SetModes(modes) => {
                self.set_modes(*modes)?;
                Ok("Transaction modes set".to_owned())
            }
            TransactionControl::Savepoint(name) => {
                self.savepoints.push(Savepoint {
                    name: name.clone(),
                    checkpoint: self.checkpoint(),
                    access: self.access,
                });
                Ok(format!("Savepoint '{name}' created"))
            }
            TransactionControl::Release(name) => {
                let index = self.find_savepoint(name)?;
                self.savepoints.truncate(index);
                Ok(format!("Savepoint '{name}' released"))
            }
            TransactionControl::RollbackTo(name) => {
                let index = self.find_savepoint(name)?;
                self.savepoints.truncate(index + 1);
                let savepoint = &self.savepoints[index];
                self.access = savepoint.access;
                self.roll_back_to(savepoint.checkpoint.clone());
                Ok(format!("Rolled back to savepoint '{name}'"))
            }
            TransactionControl::Schema(_) => Err(TransactionError::NoSchemaTransaction {
                statement: control.keywords(),
            }),
        }
    }

    /// Changes the modes. As in PostgreSQL, only READ ONLY can be chosen after a query or a savepoint.
    fn set_modes(&mut self, modes: TransactionModes) -> Result<(), TransactionError> {
        let isolation = modes.isolation.unwrap_or(self.isolation);
        let access = modes.access.unwrap_or(self.access);
        let allows_writes = access != self.access && access == AccessMode::ReadWrite;
        if (self.has_run_query || self.has_savepoints())
            && (isolation != self.isolation || allows_writes)
        {
            return Err(TransactionError::ModesAreFixed);
        }
        (self.isolation, self.access) = (isolation, access);
        Ok(())
    }

    /// Returns the position of the newest savepoint with this name.
    fn find_savepoint(&self, name: &str) -> Result<usize, TransactionError> {
        let found = self.savepoints.iter().rposition(|one| one.name == name);
        found.ok_or_else(|| TransactionError::NoSavepoint {
            name: name.to_owned(),
        })
    }
}

/// Returns the encoded size of a command with these writes.
fn command_bytes(writes: &[TableWrite]) -> usize {
    WriteCommand::FRAME_BYTES + writes.iter().map(TableWrite::encoded_bytes).sum::<usize>()
}

/// Returns whether a statement writes a membership table that has a unique index or a foreign key. These constraints
/// cannot wait for the commit: an invalid membership would let the next statement read hidden rows (I16).
fn writes_memberships(catalog: &Catalog, writes: &[TableWrite]) -> bool {
    writes.iter().any(|write| {
        let is_constrained = catalog.table_by_number(write.table).is_some_and(|table| {
            table.def.has_one_scope()
                && (table.indexes.iter().any(|index| index.is_unique)
                    || table.def.foreign_keys().next().is_some())
        });
        let is_referenced = !catalog.foreign_keys().referencing(write.table).is_empty();
        let policies = catalog.tables().flat_map(|table| table.def.each_policy());
        let mut queries = policies.flat_map(Policy::member_queries);
        // Below a NOT, deleting a row grants access, and a foreign key of another table may forbid that.
        (is_constrained || is_referenced)
            && queries
                .any(|query| query.table == write.table && (is_constrained || query.is_negated))
    })
}

/// Returns whether ON DELETE SET NULL or ON UPDATE may have changed a column that a policy for reading checks. Another foreign key
/// may forbid the delete, and the next statement must then not read the rows that the cascade has revealed (I16).
fn may_reveal_by_cascade(catalog: &Catalog, writes: &[TableWrite]) -> bool {
    let mut tables = writes
        .iter()
        .filter_map(|write| catalog.table_by_number(write.table));
    tables.any(|table| {
        let mut keys = table.def.foreign_keys();
        keys.any(|(_, key)| {
            matches!(key.on_delete, OnDelete::SetNull(_)) || !key.unique_columns.is_empty()
        }) && !table.def.has_key_only_policies()
    })
}

/// Rejects a statement that cannot be part of an ordinary transaction, because its effects cannot be rolled back or replayed.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn check_kind(statement: &Statement) -> Result<(), Error> {
    use kalam_sql::statement::StatementKind as K;
    match statement.kind() {
        K::Query(_) | K::Write(_) | K::Control | K::Use => Ok(()),
        K::Begin => Err(Error::NestedTransaction),
        K::End | K::Definition | K::Utility => Err(TransactionError::NotTransactional.into()),
    }
}
