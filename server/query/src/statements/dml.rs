//! Turns an INSERT, UPDATE, DELETE or TRUNCATE, or all statements of a transaction, into one conditional command (I10).
//!
//! Each attempt has four steps:
//!
//! 1. Evaluate all statements into a [`WriteSet`].
//! 2. Lock the keys that the result depends on.
//! 3. Check that those rows still have the versions that were read.
//! 4. Propose the command to the engine.
//!
//! A concurrent change causes a retry, which keeps the locks. Writers of a frequently updated key therefore take turns,
//! and do not fail with a conflict.
//!
//! The locks belong to one node. In a cluster, a follower forwards a write that keeps losing to the leader, where all
//! contenders share one set of locks.

mod generated_query;
mod insert;
mod joined_returning;
mod serials;
mod target_query;
mod truncate;
mod update_delete;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::{KeyGuard, Table};
use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{ApplyResult, Rejection, Row, RowKey, Scope, Slot, Timestamp, WriteCommand};
use kalam_sql::statement::{Statement, TableRef, WriteLimit};
use kalam_sql::{Expr, RowValues};
use kalam_store::Slice;

use super::{forwarding, transaction};
use crate::context::read_view::ReadView;
use crate::error::Error;
use crate::names::table_lookup;
use crate::output::arrow_conversion::coerce_computed;
use crate::output::result::StatementResult;
use crate::prepared::dml_plan::{self, PlanKind, TablePlan, ValueSource};
use crate::prepared::row_projection::{RowProjection, RowSeq};
use crate::prepared::statement_cache::Prepared;
use crate::request::idempotency::{RequestKey, RequestSlots, WriteResult};
use crate::request::statement_env::StatementEnv;
use crate::write_set::{
    KeyDependency, OldRows, PendingRowId, SealedWrites, WriteBudget, WriteSet, WriteUnit,
};

/// The maximum number of attempts for a write whose rows change concurrently. The second attempt holds the locks, so it
/// succeeds unless the set of affected rows changes too.
const ATTEMPTS_MAX: u32 = 32;

/// The same limit in a cluster, where an attempt that holds the locks can still lose to a write from another node.
const CLUSTER_ATTEMPTS_MAX: u32 = 256;

/// The number of rejections after which a follower forwards a write to the leader.
const REJECTIONS_BEFORE_FORWARDING: u32 = 2;

/// The number of attempts without a pause. Later attempts wait, so that a schema change or another statement can
/// finish. A cluster member never pauses, because writes from other nodes would overtake it.
const IMMEDIATE_ATTEMPTS: u32 = 4;

const PAUSE: Duration = Duration::from_millis(2);

/// The time that a statement may spend finding its rows under locks before it releases them, which it does only once.
/// Other writers wait for these locks, and a statement that changes many rows locks its whole slice.
const LOCKED_TIME_MAX: Duration = Duration::from_secs(1);

/// One statement of an atomic write, with its environment.
pub(crate) struct Step<'a> {
    pub env: StatementEnv<'a>,
    pub prepared: &'a Prepared,
    pub statement: &'a Statement,
}

/// The result of a step, before its rows have sequence numbers.
pub(crate) struct PendingResult {
    verb: &'static str,
    schema: Vec<kalam_link_core::Field>,
    pub row_count: u64,
    rows: Vec<u8>,
    placeholders: Vec<PendingRowId>,
    message: Option<String>,
}

/// The number of sequence number placeholders in the most recently appended row.
#[derive(Clone, Copy)]
pub(crate) struct PlaceholderCount(usize);

impl PendingResult {
    pub fn new(verb: &'static str, returning: &RowProjection) -> Self {
        Self {
            verb,
            schema: returning.fields.clone(),
            row_count: 0,
            rows: Vec::new(),
            placeholders: Vec::new(),
            message: None,
        }
    }

    /// Wraps the finished result of a step that only reads.
    pub fn from_result(result: StatementResult) -> Self {
        let rows = result.rows.map_or_else(Vec::new, |rows| {
            let text = rows.get();
            text.as_bytes()[1..text.len() - 1].to_vec()
        });
        Self {
            verb: "",
            schema: result.schema.to_vec(),
            row_count: result.row_count,
            rows,
            placeholders: Vec::new(),
            message: result.message,
        }
    }

    /// Encodes a row for RETURNING. Call it before adding the row to the write set, so that an error leaves nothing
    /// written.
    pub fn append(
        &mut self,
        returning: &RowProjection,
        env: &StatementEnv<'_>,
        row: &Row,
        seq: Option<SeqId>,
    ) -> Result<PlaceholderCount, Error> {
        if returning.is_empty() {
            return Ok(PlaceholderCount(0));
        }
        if self.row_count == 0 {
            self.schema = returning.fields_for(row, &env.eval());
        }
        let seq = seq.map_or(RowSeq::Pending, RowSeq::Known);
        let placeholders = returning.append(row, seq, &env.eval(), env, &mut self.rows)?;
        env.result_budget
            .check(self.row_count + 1, self.rows.len())?;
        Ok(PlaceholderCount(placeholders))
    }

    /// Counts the most recently appended row, and links its placeholders to the pending row.
    pub fn count(&mut self, count: PlaceholderCount, row_id: PendingRowId) {
        self.row_count += 1;
        self.placeholders
            .extend(std::iter::repeat_n(row_id, count.0));
    }

    fn into_write_result(
        self,
        as_user: &UserId,
        sealed: &SealedWrites,
    ) -> Result<WriteResult, Error> {
        let message = match (self.verb, self.message) {
            ("", message) => message,
            (verb, _) => Some(format!("{verb} {} row(s)", self.row_count)),
        };
        Ok(WriteResult {
            message,
            row_count: self.row_count,
            as_user: as_user.clone(),
            schema: self.schema,
            rows: String::from_utf8(self.rows).map_err(Error::library)?,
            holes: self
                .placeholders
                .into_iter()
                .map(|row_id| sealed.offset(row_id))
                .collect(),
        })
    }
}

/// Runs a single write statement.
pub(crate) async fn run_one(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<StatementResult, Error> {
    let steps = [Step {
        env: env.clone(),
        prepared,
        statement,
    }];
    let mut results = run(&steps, WriteUnit::OneStatement, key).await?;
    results
        .pop()
        .ok_or_else(|| Error::internal("a write returned no result"))
}

/// Runs the steps atomically.
pub(crate) async fn run(
    steps: &[Step<'_>],
    unit: WriteUnit,
    key: Option<&RequestKey>,
) -> Result<Vec<StatementResult>, Error> {
    let Some(first) = steps.first() else {
        return Ok(Vec::new());
    };
    let (env, engine) = (&first.env, &first.env.state.engine);
    let socket_key = key_for_socket(steps, key);
    let key = socket_key.as_ref().or(key);
    let request = match key {
        Some(key) => Some((key, request_slots(env, steps, unit)?)),
        None => None,
    };
    let stored = || {
        request.map_or(Ok(None), |(key, slots)| {
            key.stored(&engine.snapshot(), slots)
        })
    };
    if let Some((first_seq, results)) = stored()? {
        return Ok(finish(results, first_seq));
    }
    let (mut locks, mut old_rows) = (Locks::default(), OldRows::Cold);
    let (attempts_max, immediate_attempts) = match engine.cluster() {
        Some(_) => (CLUSTER_ATTEMPTS_MAX, CLUSTER_ATTEMPTS_MAX),
        None => (ATTEMPTS_MAX, IMMEDIATE_ATTEMPTS),
    };
    let turn = wait_for_turn(env, steps).await?;
    let mut rejections = 0;
    for attempt in 0..attempts_max {
        if rejections >= REJECTIONS_BEFORE_FORWARDING && can_forward(env, steps) {
            drop((locks, turn));
            return Box::pin(forwarding::write(env, steps, unit, key)).await;
        }
        if attempt >= immediate_attempts {
            env.with_deadline(tokio::time::sleep(PAUSE)).await?;
        }
        let (mut write_set, evaluated) = evaluate_with_locks(&mut locks, steps, unit).await;
        let pending_results = match evaluated {
            Ok(pending_results) => pending_results,
            // An earlier attempt of the same request may have committed in the meantime.
            Err(error) => match stored() {
                Ok(Some((first_seq, results))) => return Ok(finish(results, first_seq)),
                _ => return Err(error),
            },
        };
        env.read_with_deadline(write_set.fetch_old_rows(old_rows))
            .await?;
        env.check_time()?;
        let dependencies = write_set.key_dependencies();
        if !dependencies.is_empty() && !locks.cover(&dependencies) {
            locks.extend(env, &dependencies).await?;
            if !write_set.is_still_live(&engine.snapshot())? {
                continue;
            }
        }
        let conditional = !dependencies.is_empty();
        let arbiters = std::mem::take(&mut write_set.arbiters);
        let sealed = write_set.seal();
        let results = write_results(pending_results, steps, &sealed)?;
        if sealed.writes.is_empty() && key.is_none() {
            return Ok(finish(results, SeqId::ZERO));
        }
        let record = request.map(|(key, slots)| (key, slots.current));
        match propose(env, sealed, &results, record).await? {
            ApplyResult::Written(outcome) => return Ok(finish(results, outcome.first_seq)),
            ApplyResult::Replayed {
                outcome,
                answer: result,
            } => {
                return Ok(finish(WriteResult::decode_all(&result)?, outcome.first_seq));
            }
            ApplyResult::Rejected(Rejection::Stale) => old_rows = OldRows::All,
            // A concurrent write inserted the conflicting row first. The next attempt finds it, and ON CONFLICT handles
            // it.
            ApplyResult::Rejected(Rejection::DuplicateValues { index, .. })
                if arbiters.contains(&index) && attempt + 1 < attempts_max => {}
            ApplyResult::Rejected(rejection) => check_retryable(rejection, env, key, conditional)?,
            _ => {
                return Err(Error::internal(
                    "a write returned the result of a DDL command",
                ));
            }
        }
        rejections += 1;
    }
    Err(Error::Conflict)
}

/// Makes one user's writes with a LIMIT on the same slice run one at a time. The workers of a job queue would otherwise
/// all choose the first row, and all but one would retry, only to choose the same row again.
async fn wait_for_turn(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
) -> Result<Option<KeyGuard>, Error> {
    let mut turns = Vec::new();
    for step in steps {
        // Evaluating the step reports a missing table.
        if limit_of(step.statement).is_some()
            && let Some(reference) = table_of(step.statement)
            && let Ok((table, scope)) = target(step, reference)
        {
            let user = RowKey(step.env.caller.user.as_str().as_bytes().to_vec());
            turns.push((Slice::new(table.def.number, &scope), user));
        }
    }
    if turns.is_empty() {
        return Ok(None);
    }
    let turns = Vec::from_iter(turns.iter().map(|(slice, user)| (slice, user)));
    let waiting = env.with_deadline(env.state.engine.lock_turns(turns));
    Box::pin(waiting).await.map(Some)
}

/// Returns whether this node is a follower that may forward the steps. A socket's writes of presence rows stay here,
/// because their deletion must follow them in this node's queue of commands.
fn can_forward(env: &StatementEnv<'_>, steps: &[Step<'_>]) -> bool {
    let is_follower = env.state.engine.cluster().is_some_and(|cluster| {
        cluster.leader().map(|leader| leader.member) != Some(cluster.member())
    });
    let writes_presence = |step: &Step<'_>| {
        table_of(step.statement)
            .and_then(|reference| target(step, reference).ok())
            .is_some_and(|(table, _)| table.def.options.deletes_on_disconnect)
    };
    is_follower
        && !env.is_forwarded
        && (env.meta.presence.is_none() || !steps.iter().any(writes_presence))
}

/// Runs the steps and discards their writes, for a transaction that ends with ROLLBACK.
pub(crate) async fn dry_run(steps: &[Step<'_>]) -> Result<Vec<StatementResult>, Error> {
    let Some(first) = steps.first() else {
        return Ok(Vec::new());
    };
    let mut write_set = begin(&first.env, steps, WriteUnit::Transaction);
    let pending_results = evaluate(steps, &mut write_set).await?;
    let sealed = write_set.seal().discarded();
    let results = write_results(pending_results, steps, &sealed)?;
    Ok(finish(results, SeqId::ZERO))
}

fn write_results(
    pending_results: Vec<PendingResult>,
    steps: &[Step<'_>],
    sealed: &SealedWrites,
) -> Result<Vec<WriteResult>, Error> {
    pending_results
        .into_iter()
        .zip(steps)
        .map(|(pending, step)| pending.into_write_result(&step.env.caller.user, sealed))
        .collect()
}

fn finish(results: Vec<WriteResult>, first_seq: SeqId) -> Vec<StatementResult> {
    results
        .into_iter()
        .map(|result| result.finish(first_seq))
        .collect()
}

/// Proposes the writes to the engine.
async fn propose(
    env: &StatementEnv<'_>,
    sealed: SealedWrites,
    results: &[WriteResult],
    key: Option<(&RequestKey, Slot)>,
) -> Result<ApplyResult, Error> {
    let engine = &env.state.engine;
    let presence = env.meta.presence.filter(|_| {
        sealed
            .tables()
            .iter()
            .any(|table| table.def.options.deletes_on_disconnect)
    });
    let request = key.map(|(key, slot)| key.record(slot, results));
    let command = WriteCommand {
        // Use the current time, because the statement may have waited or read for longer than a STREAM table's TTL.
        time: Timestamp::now(),
        writes: sealed.writes,
        request,
        ..WriteCommand::default()
    };
    // No deadline applies here. Once the engine has accepted a write, the client must receive its real outcome.
    let write = async {
        Ok::<_, Error>(match presence {
            Some(presence) => Arc::clone(presence).write(command).await?,
            None => engine.write(command).await?,
        })
    };
    match env.pending_audit {
        Some(pending_audit) => Box::pin(pending_audit.before(engine, write)).await,
        None => write.await,
    }
}

/// Returns `Ok` if a retry may succeed after this rejection, and the client's error otherwise.
fn check_retryable(
    rejection: Rejection,
    env: &StatementEnv<'_>,
    key: Option<&RequestKey>,
    conditional: bool,
) -> Result<(), Error> {
    match rejection {
        Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. } => Ok(()),
        // A concurrent plain INSERT added the key first. The next attempt finds its row, and ON CONFLICT handles it.
        Rejection::DuplicateKey { .. } if conditional => Ok(()),
        Rejection::DuplicateKey { table, mutation } => {
            let catalog = env.state.engine.catalog();
            let name = catalog
                .table_by_number(table)
                .map_or_else(String::new, |table| table.def.id.to_string());
            Err(Error::PrimaryKey {
                table: name,
                row: Some(mutation + 1),
            })
        }
        Rejection::KeyTooLong { mutation, .. } => Err(Error::KeyTooLong { row: mutation + 1 }),
        Rejection::DuplicateValues { index, mutation } => Err(Error::Unique {
            index,
            row: mutation + 1,
        }),
        Rejection::ValuesTooLong { index, mutation } => Err(Error::IndexedTooLong {
            index,
            row: mutation + 1,
        }),
        Rejection::Topic(rejection) => Err(kalam_engine::Error::from(rejection).into()),
        Rejection::RequestMismatch => Err(key.map_or(Error::Conflict, RequestKey::reused)),
        other => Err(
            kalam_engine::Error::UnexpectedResult(Box::new(ApplyResult::Rejected(other))).into(),
        ),
    }
}

/// Creates the write set and pins its read view. A plain INSERT outside a transaction needs no view, because the engine
/// checks for duplicate keys when it applies the command.
fn begin(env: &StatementEnv<'_>, steps: &[Step<'_>], unit: WriteUnit) -> WriteSet {
    let is_plain = |step: &Step<'_>| match step.statement {
        Statement::Insert(insert) => insert.conflict.is_none(),
        _ => false,
    };
    let reads = unit == WriteUnit::Transaction || !steps.iter().all(is_plain);
    let read_view = reads.then(|| ReadView::now(&env.state.engine));
    WriteSet::new(unit, read_view, env.state.limits.command_bytes_max)
}

/// Evaluates all steps. If that takes too long while locks are held, releases the locks and starts again. This happens
/// only once, because a slow statement on a frequently updated row can only succeed under the locks.
async fn evaluate_with_locks(
    locks: &mut Locks,
    steps: &[Step<'_>],
    unit: WriteUnit,
) -> (WriteSet, Result<Vec<PendingResult>, Error>) {
    let env = &steps[0].env;
    let mut write_set = begin(env, steps, unit);
    if locks.held.is_some() && !locks.were_released {
        let held = Box::pin(tokio::time::timeout(
            LOCKED_TIME_MAX,
            evaluate(steps, &mut write_set),
        ));
        if let Ok(pending_results) = held.await {
            return (write_set, pending_results);
        }
        locks.held = None;
        locks.were_released = true;
        write_set = begin(env, steps, unit);
    }
    let pending_results = evaluate(steps, &mut write_set).await;
    (write_set, pending_results)
}

/// Evaluates all steps into the write set.
async fn evaluate(
    steps: &[Step<'_>],
    write_set: &mut WriteSet,
) -> Result<Vec<PendingResult>, Error> {
    let mut pending_results = Vec::with_capacity(steps.len());
    let Some(mut result_budget) = steps.first().map(|step| step.env.result_budget) else {
        return Ok(pending_results);
    };
    for (index, step) in steps.iter().enumerate() {
        let env = StatementEnv {
            result_budget,
            read_view: write_set.read_view().cloned(),
            ..step.env.clone()
        };
        let step = Step { env, ..*step };
        let pending = evaluate_step(&step, write_set).await;
        let pending = pending
            .map_err(|error| transaction::with_step_number(error, write_set.unit(), index))?;
        result_budget.charge(&pending.schema, pending.rows.len());
        pending_results.push(pending);
    }
    Ok(pending_results)
}

async fn evaluate_step(step: &Step<'_>, write_set: &mut WriteSet) -> Result<PendingResult, Error> {
    let env = &step.env;
    env.result_budget.check(0, 0)?;
    let Some(reference) = table_of(step.statement) else {
        return Box::pin(transaction::read(step, write_set)).await;
    };
    let (table, scope) = target(step, reference)?;
    transaction::require_unwritten_sources(step, write_set)?;
    let id = write_set.slice(&table, &scope);
    write_set.authors(id).begin(env, &table);
    if let Statement::Truncate { .. } = step.statement {
        return truncate::evaluate(env, &table, write_set, id);
    }
    let plan = step
        .prepared
        .plan(&table, || compile(step.statement, &table))?;
    match (&plan.kind, step.statement) {
        (PlanKind::Insert(plan), Statement::Insert(statement)) => {
            insert::evaluate(env, statement, &table, plan, write_set, id).await
        }
        (PlanKind::Update(plan), Statement::Update(statement)) => {
            update_delete::update(env, statement, &table, plan, write_set, id).await
        }
        (PlanKind::Delete(plan), Statement::Delete(statement)) => {
            update_delete::delete(env, statement, &table, plan, write_set, id).await
        }
        _ => Err(Error::internal("the plan does not match its statement")),
    }
}

fn compile(statement: &Statement, table: &Arc<Table>) -> Result<TablePlan, Error> {
    match statement {
        Statement::Insert(insert) => dml_plan::insert(insert, table),
        Statement::Update(update) => dml_plan::update(update, table),
        Statement::Delete(delete) => dml_plan::delete(delete, table),
        _ => Err(Error::internal("expected a write statement")),
    }
}

/// Returns the table that a statement writes, or `None` if it is not a write.
pub(crate) fn table_of(statement: &Statement) -> Option<&TableRef> {
    match statement {
        Statement::Insert(insert) => Some(&insert.table),
        Statement::Update(update) => Some(&update.table),
        Statement::Delete(delete) => Some(&delete.table),
        Statement::Truncate { table } => Some(table),
        _ => None,
    }
}

/// Returns the LIMIT of an UPDATE or DELETE, if it has one.
pub(crate) fn limit_of(statement: &Statement) -> Option<&WriteLimit> {
    match statement {
        Statement::Update(update) => update.limit.as_ref(),
        Statement::Delete(delete) => delete.limit.as_ref(),
        _ => None,
    }
}

/// Returns the table that a step writes, and the caller's scope in it.
fn target(step: &Step<'_>, reference: &TableRef) -> Result<(Arc<Table>, Scope), Error> {
    let env = &step.env;
    let catalog = env.catalog();
    let id = step.prepared.table_id(&env.namespace, reference);
    let Some(table) = id.and_then(|id| catalog.table(id)) else {
        return Err(table_lookup::no_table_to_write(
            &catalog,
            env.caller,
            &env.namespace,
            reference,
        ));
    };
    let scope = table_lookup::write_scope(&catalog, env.caller, table)?;
    Ok((Arc::clone(table), scope))
}

/// Returns the slots for the response to an idempotent request, which depend on the first write.
fn request_slots(
    env: &StatementEnv<'_>,
    steps: &[Step<'_>],
    unit: WriteUnit,
) -> Result<RequestSlots, Error> {
    let engine = &env.state.engine;
    for (index, step) in steps.iter().enumerate() {
        if let Some(reference) = table_of(step.statement) {
            let (table, scope) = target(step, reference)
                .map_err(|error| transaction::with_step_number(error, unit, index))?;
            return Ok(RequestSlots::new(engine, Some((table.def.number, &scope))));
        }
    }
    Ok(RequestSlots::new(engine, None))
}

/// Returns an idempotency key that is valid only on the request's socket, if the steps insert presence rows and write
/// nothing else.
///
/// Presence rows are deleted when their socket closes, so a retry on another socket has to insert them again. Writes to
/// other tables must not be repeated, so they keep the ordinary key.
fn key_for_socket(steps: &[Step<'_>], key: Option<&RequestKey>) -> Option<RequestKey> {
    let (key, presence) = (key?, steps.first()?.env.meta.presence?);
    let is_presence = |step, reference| {
        target(step, reference).is_ok_and(|(table, _)| table.def.options.deletes_on_disconnect)
    };
    let inserts = steps
        .iter()
        .any(|step| matches!(step.statement, Statement::Insert(_)));
    let writes_only_presence = || {
        steps
            .iter()
            .all(|step| table_of(step.statement).is_none_or(|table| is_presence(step, table)))
    };
    (inserts && writes_only_presence()).then(|| key.for_socket(presence.id()))
}

/// The key locks that a statement or transaction holds.
#[derive(Default)]
struct Locks {
    held: Option<KeyGuard>,
    keys: BTreeMap<Slice, Vec<RowKey>>,
    /// Whether the locks were already released once because an attempt took too long.
    were_released: bool,
}

impl Locks {
    fn cover(&self, dependencies: &[KeyDependency]) -> bool {
        self.held.is_some()
            && dependencies.iter().all(|dependency| {
                self.keys
                    .get(&dependency.slice)
                    .is_some_and(|keys| keys.binary_search(&dependency.key).is_ok())
            })
    }

    /// Locks these keys in addition to those already held. It releases all locks first, because locking more keys while
    /// holding some can deadlock.
    async fn extend(
        &mut self,
        env: &StatementEnv<'_>,
        dependencies: &[KeyDependency],
    ) -> Result<(), Error> {
        self.held = None;
        for dependency in dependencies {
            self.keys
                .entry(dependency.slice.clone())
                .or_default()
                .push(dependency.key.clone());
        }
        for keys in self.keys.values_mut() {
            keys.sort_unstable();
            keys.dedup();
        }
        // Build a list, because a chain of closures would prevent the statement's future from being `Send`.
        let mut all = Vec::new();
        for (slice, keys) in &self.keys {
            for key in keys {
                all.push((slice, key));
            }
        }
        self.held = Some(env.with_deadline(env.state.engine.lock_keys(all)).await?);
        Ok(())
    }
}

/// The SET values that a scan computed, in the order of the assignments.
#[derive(Clone, Copy)]
pub(crate) enum ComputedValues<'a> {
    None,
    /// Values for the assignments that need the planner.
    PlannedOnly(&'a [Value]),
    /// Values for all assignments except those of DEFAULT.
    All(&'a [Value]),
}

/// Applies a SET list and returns the new row.
pub(crate) fn apply_assignments(
    env: &StatementEnv<'_>,
    table: &Table,
    assignments: &[(usize, ValueSource)],
    defaults: &[Option<Expr>],
    values: &RowValues<'_>,
    planned: ComputedValues<'_>,
    budget: &mut WriteBudget,
) -> Result<Row, Error> {
    let context = env.eval();
    let (mut computed, all) = match planned {
        ComputedValues::None => ([].iter(), false),
        ComputedValues::PlannedOnly(values) => (values.iter(), false),
        ComputedValues::All(values) => (values.iter(), true),
    };
    let mut row = values.current.to_vec();
    let mut new_bytes = 0;
    for (index, source) in assignments {
        let column = &table.def.columns[*index];
        let value = match source {
            ValueSource::Default => match &defaults[*index] {
                Some(default) => default.assign(&RowValues::NONE, &context, column)?,
                None if column.is_serial() => return Err(serials::default_in_update(column)),
                None => Value::Null,
            },
            ValueSource::Expr(expr) if !all => expr.write(values, &context, column)?,
            ValueSource::Expr(_) | ValueSource::Planned => match computed.next() {
                Some(value) => coerce_computed(value.clone(), column)?,
                None => return Err(Error::internal("a scan returned too few values")),
            },
        };
        // Generated upserts assign every column, including those of the key.
        if table.def.is_key(column.id) && value != row[*index] {
            return Err(Error::KeyColumn {
                column: column.name.clone(),
            });
        }
        if value.is_null() && !table.def.accepts_null(column) {
            return Err(Error::NullColumn {
                column: column.name.clone(),
            });
        }
        new_bytes += value.heap_bytes();
        budget.check(new_bytes)?;
        row[*index] = value;
    }
    let row = Row(row);
    budget.add(row.encoded_bytes())?;
    Ok(row)
}
