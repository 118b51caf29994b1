//! Turns an INSERT, UPDATE or DELETE, or all statements of a transaction, into one conditional command (I10).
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

mod insert;
mod update_delete;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::{KeyGuard, Table};
use kalam_link_core::{SeqId, UserId, Value};
use kalam_model::{Applied, Rejection, Row, RowKey, Scope, Slot, Timestamp, WriteCommand, slot_of};
use kalam_sql::statement::{Statement, TableRef};
use kalam_sql::{Expr, RowValues};
use kalam_store::Slice;

use super::transaction;
use crate::context::read_view::Moment;
use crate::error::Error;
use crate::names::table_lookup;
use crate::output::arrow_conversion::coerce_computed;
use crate::output::result::Answer;
use crate::prepared::row_projection::{KnownSeq, Output};
use crate::prepared::single_table_plan::{self, Form, Plan, Source};
use crate::prepared::statement_cache::Prepared;
use crate::request::idempotency::{RequestKey, WriteAnswer};
use crate::request::statement_env::Call;
use crate::write_set::{Budget, Carried, Extent, Guard, Sealed, Ticket, Work};

/// The maximum number of attempts for a write whose rows change concurrently. The second attempt holds the locks, so it
/// succeeds unless the set of affected rows changes too.
const TRIES_MAX: u32 = 32;

/// The number of attempts without a pause. Later attempts wait, so that a schema change or another statement can
/// finish.
const HASTY_TRIES: u32 = 4;

const PAUSE: Duration = Duration::from_millis(2);

/// The time that a statement may spend finding its rows under locks before it releases them, which it does only once.
/// Other writers wait for these locks, and a statement that changes many rows holds all lock stripes.
const HELD_MAX: Duration = Duration::from_secs(1);

/// One statement of an atomic write, with its environment.
pub(crate) struct Step<'a> {
    pub call: Call<'a>,
    pub prepared: &'a Prepared,
    pub statement: &'a Statement,
}

/// The result of a step, before its rows have sequence numbers.
pub(crate) struct Draft {
    verb: &'static str,
    schema: Vec<kalam_link_core::Field>,
    pub row_count: u64,
    rows: Vec<u8>,
    holes: Vec<Ticket>,
    message: Option<String>,
}

/// The number of sequence number placeholders in the most recently appended row.
#[derive(Clone, Copy)]
pub(crate) struct Mark(usize);

impl Draft {
    pub fn new(verb: &'static str, returning: &Output) -> Self {
        Self {
            verb,
            schema: returning.fields.clone(),
            row_count: 0,
            rows: Vec::new(),
            holes: Vec::new(),
            message: None,
        }
    }

    /// Wraps the finished result of a step that only reads.
    pub fn of_answer(answer: Answer) -> Self {
        let rows = answer.rows.map_or_else(Vec::new, |rows| {
            let text = rows.get();
            text.as_bytes()[1..text.len() - 1].to_vec()
        });
        Self {
            verb: "",
            schema: answer.schema.to_vec(),
            row_count: answer.row_count,
            rows,
            holes: Vec::new(),
            message: answer.message,
        }
    }

    /// Encodes a row for RETURNING. Call it before adding the row to the write set, so that an error leaves nothing
    /// written.
    pub fn append(
        &mut self,
        returning: &Output,
        call: &Call<'_>,
        row: &Row,
        seq: Option<SeqId>,
    ) -> Result<Mark, Error> {
        if returning.is_empty() {
            return Ok(Mark(0));
        }
        if self.row_count == 0 {
            self.schema = returning.fields_for(row, &call.eval());
        }
        let seq = seq.map_or(KnownSeq::Later, KnownSeq::Known);
        let holes = returning.append(row, seq, &call.eval(), call, &mut self.rows)?;
        call.room.check(self.row_count + 1, self.rows.len())?;
        Ok(Mark(holes))
    }

    /// Counts the most recently appended row, and links its placeholders to the pending row.
    pub fn count(&mut self, mark: Mark, ticket: Ticket) {
        self.row_count += 1;
        self.holes.extend(std::iter::repeat_n(ticket, mark.0));
    }

    fn into_answer(self, as_user: &UserId, sealed: &Sealed) -> Result<WriteAnswer, Error> {
        let message = match (self.verb, self.message) {
            ("", message) => message,
            (verb, _) => Some(format!("{verb} {} row(s)", self.row_count)),
        };
        Ok(WriteAnswer {
            message,
            row_count: self.row_count,
            as_user: as_user.clone(),
            schema: self.schema,
            rows: String::from_utf8(self.rows).map_err(Error::foreign)?,
            holes: self
                .holes
                .into_iter()
                .map(|ticket| sealed.offset(ticket))
                .collect(),
        })
    }
}

/// Runs a single write statement.
pub(crate) async fn run_one(
    call: &Call<'_>,
    prepared: &Prepared,
    statement: &Statement,
    key: Option<&RequestKey>,
) -> Result<Answer, Error> {
    let steps = [Step {
        call: call.clone(),
        prepared,
        statement,
    }];
    let mut answers = run(&steps, Extent::OneStatement, key).await?;
    answers
        .pop()
        .ok_or_else(|| Error::internal("a write returned no result"))
}

/// Runs the steps atomically.
pub(crate) async fn run(
    steps: &[Step<'_>],
    extent: Extent,
    key: Option<&RequestKey>,
) -> Result<Vec<Answer>, Error> {
    let Some(first) = steps.first() else {
        return Ok(Vec::new());
    };
    let (call, engine) = (&first.call, &first.call.inner.engine);
    let socket_key = key_for_socket(steps, key);
    let key = socket_key.as_ref().or(key);
    let slot = match key {
        Some(key) => {
            let slot = first_slot(steps, extent)?;
            if let Some((first_seq, answers)) = key.stored(&engine.snapshot(), slot)? {
                return Ok(finish(answers, first_seq));
            }
            slot
        }
        None => Slot(0),
    };
    let (mut locks, mut carried) = (Locks::default(), Carried::Cold);
    for attempt in 0..TRIES_MAX {
        if attempt >= HASTY_TRIES {
            call.within(tokio::time::sleep(PAUSE)).await?;
        }
        let (mut work, evaluated) = evaluate_under(&mut locks, steps, extent).await;
        let drafts = match evaluated {
            Ok(drafts) => drafts,
            // An earlier attempt of the same request may have committed in the meantime.
            Err(error) => match key.map(|key| key.stored(&engine.snapshot(), slot)) {
                Some(Ok(Some((first_seq, answers)))) => return Ok(finish(answers, first_seq)),
                _ => return Err(error),
            },
        };
        call.reading(work.fetch_old_rows(carried)).await?;
        call.check_time()?;
        let guards = work.guards();
        if !guards.is_empty() && !locks.cover(&guards) {
            locks.extend(call, &guards).await?;
            if !work.is_still_live(&engine.snapshot())? {
                continue;
            }
        }
        let conditional = !guards.is_empty();
        let arbiters = std::mem::take(&mut work.arbiters);
        let sealed = work.seal();
        let answers = answers_of(drafts, steps, &sealed)?;
        if sealed.writes.is_empty() && key.is_none() {
            return Ok(finish(answers, SeqId::ZERO));
        }
        match propose(call, sealed, &answers, key.map(|key| (key, slot))).await? {
            Applied::Written(outcome) => return Ok(finish(answers, outcome.first_seq)),
            Applied::Replayed { outcome, answer } => {
                return Ok(finish(WriteAnswer::decode_all(&answer)?, outcome.first_seq));
            }
            Applied::Rejected(Rejection::Stale) => carried = Carried::All,
            // A concurrent write inserted the conflicting row first. The next attempt finds it, and ON CONFLICT handles
            // it.
            Applied::Rejected(Rejection::DuplicateValues { index, .. })
                if arbiters.contains(&index) && attempt + 1 < TRIES_MAX => {}
            Applied::Rejected(rejection) => again(rejection, call, key, conditional)?,
            _ => {
                return Err(Error::internal(
                    "a write returned the result of a DDL command",
                ));
            }
        }
    }
    Err(Error::Conflict)
}

/// Runs the steps and discards their writes, for a transaction that ends with ROLLBACK.
pub(crate) async fn rehearse(steps: &[Step<'_>]) -> Result<Vec<Answer>, Error> {
    let Some(first) = steps.first() else {
        return Ok(Vec::new());
    };
    let mut work = begin(&first.call, steps, Extent::Transaction);
    let drafts = evaluate(steps, &mut work).await?;
    let sealed = work.seal().discarded();
    let answers = answers_of(drafts, steps, &sealed)?;
    Ok(finish(answers, SeqId::ZERO))
}

fn answers_of(
    drafts: Vec<Draft>,
    steps: &[Step<'_>],
    sealed: &Sealed,
) -> Result<Vec<WriteAnswer>, Error> {
    drafts
        .into_iter()
        .zip(steps)
        .map(|(draft, step)| draft.into_answer(&step.call.caller.user, sealed))
        .collect()
}

fn finish(answers: Vec<WriteAnswer>, first_seq: SeqId) -> Vec<Answer> {
    answers
        .into_iter()
        .map(|answer| answer.finish(first_seq))
        .collect()
}

/// Proposes the writes to the engine. It holds each table's gate, so that ALTER TABLE cannot check the existing rows
/// while these writes are in flight.
async fn propose(
    call: &Call<'_>,
    sealed: Sealed,
    answers: &[WriteAnswer],
    key: Option<(&RequestKey, Slot)>,
) -> Result<Applied, Error> {
    let engine = &call.inner.engine;
    let mut tables: BTreeMap<_, &Arc<Table>> = BTreeMap::new();
    for table in sealed.tables() {
        tables.insert(table.def.number, table);
    }
    let mut gates = Vec::with_capacity(tables.len());
    for table in tables.values() {
        gates.push(call.within(engine.table_gate_read(table)).await?);
    }
    let presence = call.meta.presence.filter(|_| {
        tables
            .values()
            .any(|table| table.def.options.deletes_on_disconnect)
    });
    let request = key.map(|(key, slot)| key.record(slot, answers));
    let command = WriteCommand {
        // Use the current time, because the statement may have waited or read for longer than a STREAM table's TTL.
        time: Timestamp::now(),
        writes: sealed.writes,
        request,
    };
    // No deadline applies here. Once the engine has accepted a write, the client must receive its real outcome.
    let write = async {
        Ok::<_, Error>(match presence {
            Some(presence) => Arc::clone(presence).write(command).await?,
            None => engine.write(command).await?,
        })
    };
    let applied = match call.due_audit {
        Some(due_audit) => Box::pin(due_audit.before(engine, write)).await?,
        None => write.await?,
    };
    drop(gates);
    Ok(applied)
}

/// Returns `Ok` if a retry may succeed after this rejection, and the client's error otherwise.
fn again(
    rejection: Rejection,
    call: &Call<'_>,
    key: Option<&RequestKey>,
    conditional: bool,
) -> Result<(), Error> {
    match rejection {
        Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. } => Ok(()),
        // A concurrent plain INSERT added the key first. The next attempt finds its row, and ON CONFLICT handles it.
        Rejection::DuplicateKey { .. } if conditional => Ok(()),
        Rejection::DuplicateKey { table, mutation } => {
            let catalog = call.inner.engine.catalog();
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
        other => {
            Err(kalam_engine::Error::UnexpectedAnswer(Box::new(Applied::Rejected(other))).into())
        }
    }
}

/// Creates the write set and pins its read view. A plain INSERT outside a transaction needs no view, because `apply`
/// checks for duplicate keys.
fn begin(call: &Call<'_>, steps: &[Step<'_>], extent: Extent) -> Work {
    let is_plain = |step: &Step<'_>| match step.statement {
        Statement::Insert(insert) => insert.conflict.is_none(),
        _ => false,
    };
    let reads = extent == Extent::Transaction || !steps.iter().all(is_plain);
    let moment = reads.then(|| Moment::now(&call.inner.engine));
    Work::new(extent, moment, call.inner.limits.command_bytes_max)
}

/// Evaluates all steps. If that takes too long while locks are held, releases the locks and starts again. This happens
/// only once, because a slow statement on a frequently updated row can only succeed under the locks.
async fn evaluate_under(
    locks: &mut Locks,
    steps: &[Step<'_>],
    extent: Extent,
) -> (Work, Result<Vec<Draft>, Error>) {
    let call = &steps[0].call;
    let mut work = begin(call, steps, extent);
    if locks.held.is_some() && !locks.were_let_go {
        let held = Box::pin(tokio::time::timeout(HELD_MAX, evaluate(steps, &mut work)));
        if let Ok(drafts) = held.await {
            return (work, drafts);
        }
        locks.held = None;
        locks.were_let_go = true;
        work = begin(call, steps, extent);
    }
    let drafts = evaluate(steps, &mut work).await;
    (work, drafts)
}

/// Evaluates all steps into the write set.
async fn evaluate(steps: &[Step<'_>], work: &mut Work) -> Result<Vec<Draft>, Error> {
    let mut drafts = Vec::with_capacity(steps.len());
    let Some(mut room) = steps.first().map(|step| step.call.room) else {
        return Ok(drafts);
    };
    for (index, step) in steps.iter().enumerate() {
        let call = Call {
            room,
            moment: work.moment().cloned(),
            ..step.call.clone()
        };
        let step = Step { call, ..*step };
        let draft = evaluate_step(&step, work).await;
        let draft = draft.map_err(|error| transaction::of_step(error, work.extent(), index))?;
        room.take(&draft.schema, draft.rows.len());
        drafts.push(draft);
    }
    Ok(drafts)
}

async fn evaluate_step(step: &Step<'_>, work: &mut Work) -> Result<Draft, Error> {
    let call = &step.call;
    call.room.check(0, 0)?;
    let Some(reference) = table_of(step.statement) else {
        return Box::pin(transaction::read(step, work)).await;
    };
    let (table, scope) = target(step, reference)?;
    transaction::require_unwritten_sources(step, work)?;
    let plan = step
        .prepared
        .plan(&table, || compile(step.statement, &table))?;
    let id = work.slice(&table, &scope);
    work.authors(id).begin(call, &table);
    match (&plan.form, step.statement) {
        (Form::Insert(plan), Statement::Insert(statement)) => {
            insert::evaluate(call, statement, &table, plan, work, id).await
        }
        (Form::Update(plan), Statement::Update(statement)) => {
            update_delete::update(call, statement, &table, plan, work, id).await
        }
        (Form::Delete(plan), Statement::Delete(statement)) => {
            update_delete::delete(call, statement, &table, plan, work, id).await
        }
        _ => Err(Error::internal("the plan does not match its statement")),
    }
}

fn compile(statement: &Statement, table: &Arc<Table>) -> Result<Plan, Error> {
    match statement {
        Statement::Insert(insert) => single_table_plan::insert(insert, table),
        Statement::Update(update) => single_table_plan::update(update, table),
        Statement::Delete(delete) => single_table_plan::delete(delete, table),
        _ => Err(Error::internal("expected a write statement")),
    }
}

/// Returns the table that a statement writes, or `None` if it is not a write.
pub(crate) fn table_of(statement: &Statement) -> Option<&TableRef> {
    match statement {
        Statement::Insert(insert) => Some(&insert.table),
        Statement::Update(update) => Some(&update.table),
        Statement::Delete(delete) => Some(&delete.table),
        _ => None,
    }
}

/// Returns the table that a step writes, and the caller's scope in it.
fn target(step: &Step<'_>, reference: &TableRef) -> Result<(Arc<Table>, Scope), Error> {
    let call = &step.call;
    let catalog = call.catalog();
    let id = step.prepared.table_id(&call.namespace, reference);
    let Some(table) = id.and_then(|id| catalog.table(id)) else {
        return Err(table_lookup::no_table_to_write(
            &catalog,
            call.caller,
            &call.namespace,
            reference,
        ));
    };
    let scope = table_lookup::write_scope(&catalog, call.caller, table)?;
    Ok((Arc::clone(table), scope))
}

/// Returns the slot of the first write, which is where the response to an idempotent request is stored.
fn first_slot(steps: &[Step<'_>], extent: Extent) -> Result<Slot, Error> {
    for (index, step) in steps.iter().enumerate() {
        if let Some(reference) = table_of(step.statement) {
            let (table, scope) = target(step, reference)
                .map_err(|error| transaction::of_step(error, extent, index))?;
            return Ok(slot_of(table.def.number, &scope));
        }
    }
    Ok(Slot(0))
}

/// Presence rows are deleted with their socket, so a retry on another socket has to insert them again. Returns the key
/// for that, unless the steps also write other tables, which must not be written twice.
fn key_for_socket(steps: &[Step<'_>], key: Option<&RequestKey>) -> Option<RequestKey> {
    let (key, presence) = (key?, steps.first()?.call.meta.presence?);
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
    were_let_go: bool,
}

impl Locks {
    fn cover(&self, guards: &[Guard]) -> bool {
        self.held.is_some()
            && guards.iter().all(|guard| {
                self.keys
                    .get(&guard.slice)
                    .is_some_and(|keys| keys.binary_search(&guard.key).is_ok())
            })
    }

    /// Locks these keys in addition to those already held. It releases all locks first, because locking more keys while
    /// holding some can deadlock.
    async fn extend(&mut self, call: &Call<'_>, guards: &[Guard]) -> Result<(), Error> {
        self.held = None;
        for guard in guards {
            self.keys
                .entry(guard.slice.clone())
                .or_default()
                .push(guard.key.clone());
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
        self.held = Some(call.within(call.inner.engine.lock_keys(all)).await?);
        Ok(())
    }
}

/// The SET values that a scan computed, in the order of the assignments.
#[derive(Clone, Copy)]
pub(crate) enum Planned<'a> {
    None,
    /// Values for the assignments that need the planner.
    Marked(&'a [Value]),
    /// Values for all assignments except those of DEFAULT.
    All(&'a [Value]),
}

/// Applies a SET list and returns the new row.
pub(crate) fn assigned(
    call: &Call<'_>,
    table: &Table,
    assignments: &[(usize, Source)],
    defaults: &[Option<Expr>],
    values: &RowValues<'_>,
    planned: Planned<'_>,
    budget: &mut Budget,
) -> Result<Row, Error> {
    let context = call.eval();
    let (mut computed, all) = match planned {
        Planned::None => ([].iter(), false),
        Planned::Marked(values) => (values.iter(), false),
        Planned::All(values) => (values.iter(), true),
    };
    let mut row = values.current.to_vec();
    let mut new_bytes = 0;
    for (index, source) in assignments {
        let column = &table.def.columns[*index];
        let value = match source {
            Source::Default => match &defaults[*index] {
                Some(default) => default.assign(&RowValues::NONE, &context, column)?,
                None => Value::Null,
            },
            Source::Expr(expr) if !all => expr.assign(values, &context, column)?,
            Source::Expr(_) | Source::Planned => match computed.next() {
                Some(value) => coerce_computed(value.clone(), column)?,
                None => return Err(Error::internal("a scan returned too few values")),
            },
        };
        if value.is_null() && !column.nullable {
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
