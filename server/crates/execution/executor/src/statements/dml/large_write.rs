//! Runs a write that exceeds one command as a rewrite of its table.
//!
//! The statement is evaluated on one snapshot, for one user or one range of `_seq` at a time, and the mutations of each part
//! are applied while its rows are copied. The memory therefore does not depend on the number of rows.

use std::sync::Arc;

use kalam_engine::{ReadView, RowChunk, Table};
use kalam_model::topic::Operation;
use kalam_model::{Caller, Mutation, Scope, SeqRange};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_query_runtime::names::table_lookup;
use kalam_sql::functions::VOLATILE_FUNCTIONS;
use kalam_sql::statement::{Cell, Statement};
use kalam_sql::{ast, fold, walk};
use kalam_store::{ReadLog, ReadTracking};

use super::Step;
use super::exclusive::{Totals, is_too_large, part_of};
use super::insert::{QueryCursor, part_bytes};
use super::staged_rows::StagedRows;
use super::write_part::WritePart;
use crate::statements::all_users::owners::Owners;
use crate::statements::ddl::rewrite;
use crate::statements::routines;

/// The number of chunks that one query evaluates. Each query repeats the statement's joins and subqueries.
const PART_CHUNKS: usize = 8;

const IN_BATCHES: &str = "write fewer rows per statement, in separate transactions: repeat DELETE … LIMIT or UPDATE … LIMIT";

/// A running rewrite, with the snapshot on which its statement is evaluated.
pub(crate) struct LargeWrite {
    staged: StagedRows,
    table: Arc<Table>,
    view: ReadView,
    totals: Totals,
}

impl LargeWrite {
    /// Starts the rewrite for `write`, which has no calls of stored functions. The engine must be private.
    pub async fn begin(
        env: &StatementEnv<'_>,
        write: &Statement,
        table: &Arc<Table>,
    ) -> Result<Self, Error> {
        check(env, write, table)?;
        let staged = StagedRows::begin(env, table).await?;
        Ok(Self {
            staged,
            table: Arc::clone(table),
            view: ReadView::now(&env.state.engine),
            totals: Totals::default(),
        })
    }

    pub(super) async fn run(
        step: &Step<'_>,
        write: &Statement,
        table: &Arc<Table>,
        owners: Owners,
    ) -> Result<Totals, Error> {
        let first = part_of(step, step.env.caller);
        let mut large = Self::begin(&first.env, write, table).await?;
        if let Statement::Insert(_) = write {
            let mut after = None;
            while let Some(callers) = owners.next_page(&step.env, &mut after)? {
                for caller in callers {
                    large.insert(step, &caller).await?;
                }
            }
        } else {
            large.change_rows(step, owners).await?;
        }
        let totals = std::mem::take(&mut large.totals);
        large.finish(step).await?;
        Ok(totals)
    }

    /// Stages the rows that an INSERT adds for one caller, and returns their number. Its parts share one timeout, because a
    /// query can have any number of rows.
    pub async fn insert(&mut self, step: &Step<'_>, caller: &Caller) -> Result<u64, Error> {
        let scope = table_lookup::write_scope(&self.view.catalog, caller, &self.table)?;
        let (mut cursor, mut taken, earlier) = (None, 0, self.totals.rows);
        let (input, deadline) = (step.env.meta.input_rows, part_of(step, caller).env.deadline);
        loop {
            let rows = input.map(|all| Arc::new(all.part(taken, part_bytes(&step.env))));
            taken += rows.as_ref().map_or(0, |rows| rows.row_count());
            let mut part = self.part(step, caller);
            (part.env.deadline, part.env.meta.input_rows) = (deadline, rows.as_ref());
            part.env.check_time()?;
            let evaluated = self.evaluate(&part, None, &mut cursor).await;
            let mutations = evaluated.map_err(|error| after_rows(error, self.totals.rows))?;
            self.staged
                .write(&part.env, &scope, Vec::new(), mutations)
                .await?;
            if cursor.is_none() && input.is_none_or(|all| taken == all.row_count()) {
                return Ok(self.totals.rows - earlier);
            }
        }
    }

    /// Copies the remaining rows, and replaces the table. Neither has a timeout, because both grow with the table.
    pub async fn finish(self, step: &Step<'_>) -> Result<(), Error> {
        let mut env = step.env.clone();
        env.meta.settings.is_untimed = true;
        env.restart();
        self.staged.finish(&env).await
    }

    /// Runs an UPDATE, DELETE or TRUNCATE on all rows, part by part.
    async fn change_rows(&mut self, step: &Step<'_>, owners: Owners) -> Result<(), Error> {
        let (mut next, mut previous) = (self.staged.next_chunk().await?, None::<Scope>);
        while let Some(mut chunk) = next.take() {
            for count in 1..=PART_CHUNKS {
                next = self.staged.next_chunk().await?;
                match next.take_if(|more| more.scope == chunk.scope && count < PART_CHUNKS) {
                    Some(mut more) => chunk.rows.append(&mut more.rows),
                    None => break,
                }
            }
            // A statement without a range reuses its compiled query for every user.
            let is_whole_slice = previous.as_ref() != Some(&chunk.scope)
                && next.as_ref().is_none_or(|more| more.scope != chunk.scope);
            previous = Some(chunk.scope.clone());
            if let Some(caller) = owners.caller_of(&step.env, &chunk.scope)? {
                let seqs = (!is_whole_slice).then(|| seqs_of(&chunk));
                self.change_chunk(step, &caller, chunk, seqs).await?;
            } else {
                self.staged
                    .write(&step.env, &chunk.scope, chunk.rows, Vec::new())
                    .await?;
            }
        }
        Ok(())
    }

    /// Runs the statement on the rows of a chunk, which it halves until their new versions fit.
    async fn change_chunk(
        &mut self,
        step: &Step<'_>,
        caller: &Caller,
        chunk: RowChunk,
        seqs: Option<SeqRange>,
    ) -> Result<(), Error> {
        let mut pending = vec![(chunk, seqs)];
        while let Some((mut chunk, seqs)) = pending.pop() {
            let step = self.part(step, caller);
            let evaluated = self.evaluate(&step, seqs, &mut None).await;
            match evaluated {
                Ok(mutations) => {
                    self.staged
                        .write(&step.env, &chunk.scope, chunk.rows, mutations)
                        .await?
                }
                Err(error) if is_too_large(&error) && chunk.rows.len() > 1 => {
                    let later = RowChunk {
                        scope: chunk.scope.clone(),
                        rows: chunk.rows.split_off(chunk.rows.len() / 2),
                    };
                    for half in [later, chunk] {
                        let seqs = Some(seqs_of(&half));
                        pending.push((half, seqs));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the step for the next part. A trigger may read tables only on a snapshot that has a read log.
    fn part<'a>(&self, step: &Step<'a>, caller: &'a Caller) -> Step<'a> {
        let log = ReadLog::new(ReadTracking::Memberships);
        let mut part = part_of(step, caller);
        part.env.read_view = Some(ReadView {
            snapshot: self.view.snapshot.with_read_log(&log),
            catalog: Arc::clone(&self.view.catalog),
        });
        part
    }

    /// Returns the mutations of one part. An INSERT … SELECT leaves its remaining rows in `cursor`.
    async fn evaluate(
        &mut self,
        step: &Step<'_>,
        seqs: Option<SeqRange>,
        cursor: &mut Option<QueryCursor>,
    ) -> Result<Vec<Mutation>, Error> {
        tokio::task::yield_now().await;
        let mut part = WritePart {
            seqs,
            mutations: Vec::new(),
        };
        let result = match step.statement {
            Statement::Call(call) => {
                Box::pin(routines::evaluate_part(step, call, &mut part)).await?
            }
            _ => part.evaluate(step, Some(cursor)).await?,
        };
        self.totals.add(result.row_count, result.notices);
        Ok(part.mutations)
    }
}

/// Fails if a rewrite cannot do all that `write` would do. [`WritePart`] finds the obstacles that depend on the rows.
pub(super) fn check(env: &StatementEnv<'_>, write: &Statement, table: &Table) -> Result<(), Error> {
    let operation = match write {
        Statement::Insert(_) => Operation::Insert,
        Statement::Update(_) => Operation::Update,
        _ => Operation::Delete,
    };
    let catalog = env.catalog();
    let mut sources = catalog.topics().sources_of(table.def.number, operation);
    let (obstacle, hint) = if !write.returning().is_empty() {
        ("return rows", "remove RETURNING")
    } else if write.write_limit().is_some() {
        ("apply a LIMIT", IN_BATCHES)
    } else if matches!(write, Statement::Insert(insert) if insert.conflict.is_some()) {
        (
            "apply ON CONFLICT",
            "skip the existing rows with WHERE NOT EXISTS, or insert fewer rows per transaction",
        )
    } else if has_random_source(write) {
        (
            "choose its rows at random",
            "store the result of the subquery in a table first",
        )
    } else if rewrite::obstacle(table).is_some() {
        ("copy a STREAM table or an unfinished index", IN_BATCHES)
    } else if sources.next().is_some() {
        (
            "publish its rows to a topic",
            "in one transaction, drop the topic's source, write, and add the source again; or write fewer rows per transaction",
        )
    } else {
        return Ok(());
    };
    Err(Error::NotRewritable { obstacle, hint })
}

/// Converts the row number in the error of a part to the number within the whole INSERT.
fn after_rows(mut error: Error, earlier: u64) -> Error {
    match &mut error {
        Error::NullColumn { row: Some(row), .. }
        | Error::Constraint(
            ConstraintError::Check { row: Some(row), .. }
            | ConstraintError::MissingParent { row, .. },
        ) => *row += earlier,
        Error::InvalidValue { row, .. } => *row += earlier as usize,
        Error::Routine { error, .. } => {
            error.fields.row = error.fields.row.map(|row| row + earlier)
        }
        _ => {}
    }
    error
}

fn seqs_of(chunk: &RowChunk) -> SeqRange {
    SeqRange::new(chunk.rows[0].0, chunk.rows[chunk.rows.len() - 1].0)
}

/// Returns whether a subquery or a joined table of an UPDATE or DELETE could have other rows in each part.
fn has_random_source(write: &Statement) -> bool {
    use ast::Expr::{Exists, Function, InSubquery, Subquery};
    let (sources, filter, assignments) = match write {
        Statement::Update(update) => (&update.sources, &update.filter, &update.assignments[..]),
        Statement::Delete(delete) => (&delete.sources, &delete.filter, &[][..]),
        _ => return false,
    };
    let is_random = |expr: &ast::Expr| {
        let Function(call) = expr else { return false };
        let name = call.name.0.last().and_then(|part| part.as_ident());
        name.is_some_and(|name| VOLATILE_FUNCTIONS.contains(&fold(name).as_str()))
    };
    let is_random_query = |expr: &ast::Expr| match expr {
        Subquery(subquery) | InSubquery { subquery, .. } | Exists { subquery, .. } => {
            walk::any_expression(subquery, is_random)
        }
        _ => false,
    };
    walk::any_expression(&sources.with, is_random)
        || walk::any_expression(&sources.from, is_random)
        || walk::any_expression(filter, is_random_query)
        || assignments.iter().any(
            |one| matches!(&one.value, Cell::Expr(value) if walk::any_expression(value, is_random_query)),
        )
}
