//! Makes a user's rows equal to those in a backup, with a series of conditional write commands (I10).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::{Engine, IdGenerator, Job, ReadView};
use kalam_model::Row;
use kalam_model::topic::Author;
use kalam_model::{
    ApplyResult, Rejection, RowKey, Scope, SeqRange, TableWrite, Timestamp, WriteCommand,
};
use kalam_segment::block_on;
use kalam_sql::{EvalContext, ScanBudget};
use kalam_store::{Direction, Slice};
use tokio::runtime::Handle;

use super::plan_command::{COMMAND_BYTES, COMMAND_ROWS, CommandPlan, RowCounts, Wanted};
use super::related_rows;
use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// The maximum number of attempts for a command whose rows the user changes concurrently.
const ATTEMPTS_MAX: usize = 64;

/// How long a command waits for a schema transaction that has locked its table.
const LOCK_WAIT_MAX: Duration = Duration::from_mins(1);

/// The treatment of newer rows that still have children.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parents {
    Keep,
    Delete,
}

/// The writer of one restore. Its methods block, and need a runtime context.
pub(super) struct DifferenceWriter<'a> {
    engine: &'a Arc<Engine>,
    /// The tables, parents first.
    pairs: &'a [TablePair],
    job: &'a Job,
    /// Receives the changes so far, and the number of rows of the backup that were compared.
    report: &'a dyn Fn(&RowCounts, u64),
    ids: IdGenerator,
    queue: VecDeque<(RowKey, Wanted)>,
    queued_bytes: usize,
    counts: RowCounts,
    compared_rows: u64,
}

impl<'a> DifferenceWriter<'a> {
    pub fn new(
        engine: &'a Arc<Engine>,
        pairs: &'a [TablePair],
        job: &'a Job,
        report: &'a dyn Fn(&RowCounts, u64),
    ) -> Self {
        Self {
            engine,
            pairs,
            job,
            report,
            ids: IdGenerator::new(Arc::clone(engine)),
            queue: VecDeque::new(),
            queued_bytes: 0,
            counts: RowCounts::default(),
            compared_rows: 0,
        }
    }

    /// Deletes come first, because they free unique values and storage quota. Only a row that has children waits until
    /// those are restored.
    pub fn restore(mut self) -> Result<(), UserDataError> {
        let (pairs, mut with_parents) = (self.pairs, Vec::new());
        for pair in pairs.iter().rev() {
            if self.delete_newer_rows(pair, Parents::Keep)? {
                with_parents.push(pair);
            }
        }
        for pair in pairs {
            self.write_saved_rows(pair)?;
        }
        for pair in with_parents {
            self.delete_newer_rows(pair, Parents::Delete)?;
        }
        Ok(())
    }

    fn write_saved_rows(&mut self, pair: &TablePair) -> Result<(), UserDataError> {
        let mut saved = pair.backup.rows(pair.unexpired, Direction::Forward)?;
        while let Some((_, row)) = block_on(saved.next())? {
            let (key, row) = pair.convert(row)?;
            self.compared_rows += 1;
            self.queued_bytes += row.encoded_bytes();
            self.push(pair, key, Wanted::Saved(row))?;
        }
        self.drain(pair)
    }

    /// Deletes the rows that the backup does not have. Returns whether it kept any.
    fn delete_newer_rows(
        &mut self,
        pair: &TablePair,
        parents: Parents,
    ) -> Result<bool, UserDataError> {
        let view = self.read_view(pair)?;
        let mut key_columns = Vec::from_iter(pair.table.def.key_indexes());
        key_columns.sort_unstable();
        let reader = pair.current(&view.snapshot).of_columns(key_columns.into());
        let direction = match parents {
            Parents::Keep => Direction::Forward,
            // In a table that references itself, a child is usually newer than its parent.
            Parents::Delete => Direction::Reverse,
        };
        let (mut current, mut has_kept) = (reader.rows(SeqRange::ALL, direction)?, false);
        while let Some((_, row)) = block_on(current.next())? {
            self.check_running()?;
            let key = pair.key_of(&row)?;
            if pair.has_saved_row(&key)? {
                continue;
            }
            if parents == Parents::Keep && has_children(pair, &view, &row)? {
                has_kept = true;
            } else {
                self.push(pair, key, Wanted::Absent)?;
            }
        }
        self.drain(pair).map(|()| has_kept)
    }

    fn push(&mut self, pair: &TablePair, key: RowKey, wanted: Wanted) -> Result<(), UserDataError> {
        self.queue.push_back((key, wanted));
        if self.queue.len() >= COMMAND_ROWS || self.queued_bytes >= COMMAND_BYTES {
            self.drain(pair)?;
        }
        Ok(())
    }

    fn drain(&mut self, pair: &TablePair) -> Result<(), UserDataError> {
        while !self.queue.is_empty() {
            let plan = self.commit_next(pair)?;
            self.queue.drain(..plan.settled);
            for displaced in plan.displaced {
                self.queue.push_front(displaced);
            }
            self.counts.add(plan.counts);
            (self.report)(&self.counts, self.compared_rows);
        }
        self.queued_bytes = 0;
        Ok(())
    }

    /// Commits the changes for the first keys of the queue. Each retry takes fewer keys, which shortens the time in
    /// which the user can change one of them.
    fn commit_next(&self, pair: &TablePair) -> Result<CommandPlan, UserDataError> {
        let (mut keys_max, mut failure) = (COMMAND_ROWS, UserDataError::Conflict);
        for _ in 0..ATTEMPTS_MAX {
            let view = self.read_view(pair)?;
            let Some(mut plan) = self.plan(pair, &view, keys_max)? else {
                if keys_max == 1 {
                    return Err(pair.too_many_related_rows());
                }
                keys_max = keys_max.min(self.queue.len()).div_ceil(2);
                continue;
            };
            if plan.writes.is_empty() {
                return Ok(plan);
            }
            let command = command(pair, &view, &mut plan);
            let rejection = match Handle::current().block_on(self.engine.write(command))? {
                ApplyResult::Written(_) => return Ok(plan),
                ApplyResult::Rejected(rejection) => rejection,
                other => return Err(unexpected(other)),
            };
            failure = match rejection {
                Rejection::Stale
                | Rejection::DuplicateKey { .. }
                | Rejection::UnusableUpload { .. } => UserDataError::Conflict,
                Rejection::Locked { table: Some(table) } => {
                    let deadline = Instant::now() + LOCK_WAIT_MAX;
                    Handle::current().block_on(self.engine.wait_for_table(table, deadline))?;
                    UserDataError::Conflict
                }
                Rejection::DuplicateValues { index, .. } => pair.duplicate_values(&index),
                Rejection::ForeignKey { constraint, .. } => pair.broken_reference(&constraint),
                Rejection::TooManyPostings => UserDataError::TooManyPostings,
                Rejection::ValuesTooLong { index, .. } => return Err(pair.values_too_long(&index)),
                Rejection::SchemaChanged { .. } | Rejection::NoSuchTable { .. } => {
                    return Err(pair.table_changed());
                }
                Rejection::Topic(topic) => return Err(kalam_engine::Error::from(topic).into()),
                other => return Err(unexpected(ApplyResult::Rejected(other))),
            };
            keys_max = keys_max.div_ceil(2);
        }
        Err(failure)
    }

    fn plan(
        &self,
        pair: &TablePair,
        view: &ReadView,
        keys_max: usize,
    ) -> Result<Option<CommandPlan>, UserDataError> {
        let context = eval_context(pair, &self.ids);
        let wanted = Vec::from_iter(self.queue.iter().take(keys_max));
        related_rows::plan(self.pairs, pair, view, &context, &wanted)
    }

    /// Returns the current state, after checking that the restore may continue.
    fn read_view(&self, pair: &TablePair) -> Result<ReadView, UserDataError> {
        self.check_running()?;
        // The rows of a dropped user may be purged at any time, and must not come back afterwards.
        if self.engine.users().active(&pair.user)?.is_none() {
            let user = pair.user.clone();
            return Err(UserDataError::UserDropped { user });
        }
        let (view, def) = (ReadView::now(self.engine), &pair.table.def);
        let table = view.catalog.table_by_number(def.number);
        if table.is_none_or(|table| table.def.schema_version != def.schema_version) {
            return Err(pair.table_changed());
        }
        Ok(view)
    }

    fn check_running(&self) -> Result<(), UserDataError> {
        if self.job.is_finished() {
            return Err(UserDataError::Cancelled);
        }
        Ok(())
    }
}

/// Returns the context in which the defaults and generated columns of restored rows are evaluated.
pub(super) fn eval_context<'a>(pair: &'a TablePair, ids: &'a IdGenerator) -> EvalContext<'a> {
    EvalContext {
        routine_results: None,
        now: Timestamp::now(),
        user: &pair.user,
        params: &[],
        rounded: None,
        ids,
        budget: ScanBudget::new(ScanBudget::LARGE),
    }
}

/// Moves the mutations of a plan into a command. Topics attribute them to the user who owns the rows.
fn command(pair: &TablePair, view: &ReadView, plan: &mut CommandPlan) -> WriteCommand {
    let mut writes = Vec::new();
    for (def, mutations) in std::mem::take(&mut plan.writes) {
        let is_source = view.catalog.topics().has_source(def.number);
        let authors = is_source.then(|| Author::only(Some(pair.user.clone())));
        writes.push(TableWrite {
            table: def.number,
            schema_version: def.schema_version,
            scope: Scope::User(pair.user.clone()),
            omits_old_rows: false,
            mutations,
            authors: authors.unwrap_or_default(),
        });
    }
    WriteCommand {
        time: Timestamp::now(),
        writes,
        ..WriteCommand::default()
    }
}

fn has_children(pair: &TablePair, view: &ReadView, row: &Row) -> Result<bool, UserDataError> {
    for link in view.catalog.foreign_keys().referencing(pair.number()) {
        let slice = Slice::new(link.child_number(), &Scope::User(pair.user.clone()));
        if let Some(key) = link.to_parent.key_of_parent(row)
            && !link
                .to_children
                .scan(&slice, &key)?
                .next_page(&view.snapshot, 1)?
                .is_empty()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn unexpected(result: ApplyResult) -> UserDataError {
    kalam_engine::Error::UnexpectedResult(Box::new(result)).into()
}
