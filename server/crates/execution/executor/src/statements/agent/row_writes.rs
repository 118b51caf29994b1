//! Writes the rows of a [`Reversal`] with generated statements, and skips the rows that a constraint or a trigger rejects.
//!
//! The statements have the user's permissions. They do not cascade, and their transaction must defer its constraints.

use std::collections::BTreeMap;
use std::ops::Range;

use kalam_link_core::{BytesEncoding, ErrorCode, Value};
use kalam_model::{Row, TableDef};
use kalam_query::prepared::dml_plan::is_updatable;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_routines::fragment::parameter;
use kalam_sql::sql_text::{identifier, qualified};
use kalam_store::Lookup;

use super::reversal::{DecodedChange, Reversal, RowHistory};
use super::{constraint_conflicts, journal};
use crate::statements::transaction::Transaction;

/// The number of statements after which other tasks get the thread.
const WRITES_PER_YIELD: usize = 64;

/// The rejected rows by their index, each with the number of its changes that may still be reversed, and the reason.
type Rejections = BTreeMap<usize, (usize, String)>;

/// Writes the rows. A skipped row can make others conflict, such as its parent, so each rejection restarts the writes.
pub(super) async fn write(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    reversal: &mut Reversal,
) -> Result<(), Error> {
    let start = transaction.checkpoint();
    let mut writer = RowWriter {
        env,
        transaction,
        statements: BTreeMap::new(),
        writes: 0,
    };
    loop {
        let mut rejections = writer.replay(&reversal.rows).await?;
        if rejections.is_empty() {
            let after = writer.transaction.read_view(env);
            for (index, reason) in constraint_conflicts::find(env, &after, &reversal.rows).await? {
                let count = reversal.rows[index].earlier.len() - 1;
                rejections.insert(index, (count, reason.to_owned()));
            }
        }
        if rejections.is_empty() {
            return Ok(());
        }
        for (index, (count, reason)) in rejections {
            reversal.rows[index].skip_after(count, &reason);
        }
        writer.transaction.roll_back_to(start.clone());
    }
}

/// The state of the writes of one reversal.
struct RowWriter<'a, 'e> {
    env: &'a StatementEnv<'e>,
    transaction: &'a mut Transaction,
    /// The generated statements, by their text.
    statements: BTreeMap<String, Prepared>,
    writes: usize,
}

/// The difference that one or two generated statements make to a row.
#[derive(Clone, Copy)]
struct RowWrite<'a> {
    history: &'a RowHistory,
    /// The oldest of the changes that the write reverses.
    change: &'a DecodedChange,
    from: Option<&'a Row>,
    to: Option<&'a Row>,
    /// Whether protected columns are restored too.
    is_whole: bool,
}

impl RowWriter<'_, '_> {
    /// Reverses the run's statements, newest first, so that triggers see the states that the run has passed through. Within a
    /// statement, a rejected row is tried again as long as other rows succeed, because a trigger may need its parent.
    async fn replay(&mut self, rows: &[RowHistory]) -> Result<Rejections, Error> {
        // Without triggers, nothing sees the intermediate versions of a row.
        let is_stepwise = rows.iter().any(|row| !row.table.def.triggers.is_empty());
        let mut steps = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            let changes = row.changes[..row.earlier.len()].iter();
            let changes = changes.take(if is_stepwise { usize::MAX } else { 1 });
            steps.extend(changes.map(|change| (change.index, change.statement, index)));
        }
        steps.sort_unstable();
        let (mut reversed, mut rejections) = (vec![0; rows.len()], Rejections::new());
        for statement in steps.chunk_by(|one, next| one.1 == next.1).rev() {
            let mut pending = Vec::from_iter(statement.iter().map(|step| step.2));
            pending.retain(|index| !rejections.contains_key(index));
            loop {
                let mut failed = Vec::new();
                for &index in &pending {
                    let (row, done) = (&rows[index], reversed[index]);
                    let end = if is_stepwise {
                        done + 1
                    } else {
                        row.earlier.len()
                    };
                    match self.try_reverse(row, done..end).await? {
                        None => reversed[index] = end,
                        Some(reason) => failed.push((index, (done, reason))),
                    }
                }
                if failed.len() == pending.len() {
                    rejections.extend(failed);
                    break;
                }
                pending = failed.into_iter().rev().map(|(index, _)| index).collect();
            }
        }
        Ok(rejections)
    }

    /// Reverses some changes of a row. If that is rejected, it writes nothing, and returns the reason.
    async fn try_reverse(
        &mut self,
        row: &RowHistory,
        changes: Range<usize>,
    ) -> Result<Option<String>, Error> {
        let checkpoint = self.transaction.checkpoint();
        let reason = match self.reverse(row, changes.clone()).await {
            Ok(true) => return Ok(None),
            Ok(false) => "is kept unchanged by a trigger".to_owned(),
            Err(Error::NullColumn { column, .. }) => {
                let remedy = match row.after(changes.start) {
                    None => "give the column a default and undo again, or insert",
                    Some(_) => "update",
                };
                format!(
                    "has no value for the NOT NULL column '{column}': {remedy} the row with the `old_values` of `agent.changes`"
                )
            }
            Err(error) if rejects_row(&error) => {
                let message = error.to_server_error().message;
                format!("is blocked by a constraint or trigger: {message}")
            }
            Err(error) => return Err(error),
        };
        self.transaction.roll_back_to(checkpoint);
        Ok(Some(reason))
    }

    /// Returns whether the write has had an effect, if it should have one.
    async fn reverse(&mut self, history: &RowHistory, span: Range<usize>) -> Result<bool, Error> {
        let (env, changes) = (self.env, &history.changes[span.clone()]);
        let is_exact = history.earlier[span.clone()].iter().all(|row| row.is_exact);
        let write = RowWrite {
            history,
            change: &history.changes[span.end - 1],
            from: history.after(span.start),
            to: history.after(span.end),
            is_whole: is_exact || changes.iter().any(DecodedChange::is_delete),
        };
        if history.table.def.triggers.is_empty() || write.to.is_none() {
            self.write_row(env, write).await?;
            return Ok(true);
        }
        let checkpoint = self.transaction.checkpoint();
        let ordinary = RowWrite {
            is_whole: false,
            ..write
        };
        let updated = self.write_row(env, ordinary).await?;
        if is_exact {
            // The triggers have accepted the row, but may have replaced its values.
            let completed = self.complete(write).await?;
            self.transaction.roll_back_to(checkpoint);
            // The history lacks the values that triggers have supplied for the reversal of a later change.
            let current = match completed {
                Some(_) => self.read(history).await?,
                None => None,
            };
            let write = RowWrite {
                from: write.from.map(|from| current.as_ref().unwrap_or(from)),
                to: completed.as_ref().or(write.to),
                ..write
            };
            let mut env = env.clone();
            env.routines.skips_triggers = true;
            self.write_row(&env, write).await?;
            return Ok(true);
        }
        let Some(from) = write.from.filter(|_| !updated.is_empty()) else {
            return Ok(true);
        };
        let written = self.read(history).await?;
        Ok(written.is_none_or(|written| {
            !(updated.iter()).all(|at| journal::is_same(&written.0[*at], &from.0[*at]))
        }))
    }

    /// Returns the row with the values that triggers have supplied for its new columns, and for an insert's empty NOT NULL columns.
    /// A migration's trigger can keep a new column equal to an old one. Returns `None` if the row has no such column.
    async fn complete(&mut self, write: RowWrite<'_>) -> Result<Option<Row>, Error> {
        let Some(to) = write.to else {
            return Ok(None);
        };
        let (columns, added) = (&write.history.table.def.columns, &write.change.shape.added);
        let mut missing = Vec::from_iter(0..columns.len());
        let lacks_value =
            |at: usize| write.from.is_none() && to.0[at].is_null() && !columns[at].nullable;
        missing.retain(|at| added.contains(at) || lacks_value(*at));
        if missing.is_empty() {
            return Ok(None);
        }
        Ok(self.read(write.history).await?.map(|written| {
            let mut row = to.clone();
            for at in missing {
                row.0[at] = written.0[at].clone();
            }
            row
        }))
    }

    /// Returns the row as the transaction has written it.
    async fn read(&mut self, history: &RowHistory) -> Result<Option<Row>, Error> {
        let env = self.env;
        let view = self.transaction.read_view(env);
        let mut rows = Lookup::new((env.permissions(&view).reader(&history.table, env.now)).await?);
        let written = env
            .read_with_deadline(rows.by_key(&history.key, &[]))
            .await?;
        Ok(written.map(|(_, row)| row))
    }

    /// Returns the positions of the columns that an UPDATE has set.
    async fn write_row(
        &mut self,
        env: &StatementEnv<'_>,
        write: RowWrite<'_>,
    ) -> Result<Vec<usize>, Error> {
        let (def, shape) = (&*write.history.table.def, &write.change.shape);
        let (name, key) = (qualified(&def.id), Vec::from_iter(def.key_indexes()));
        let filter = equalities(def, &key, 0, " AND ");
        let mut columns = Vec::from_iter(0..def.columns.len());
        columns.retain(|at| def.columns[*at].generation().is_none());
        if let Some((from, to)) = write.from.zip(write.to) {
            let mut changed = columns.clone();
            changed.retain(|at| !journal::is_same(&from.0[*at], &to.0[*at]));
            let count = changed.len();
            changed.retain(|at| {
                let column = &def.columns[*at];
                is_updatable(def, column) && env.caller.may_update(def, column.id)
            });
            // The user cannot update a protected column or an identity, but can replace its row. The commit folds that into an update.
            if changed.len() == count || !write.is_whole {
                if !changed.is_empty() {
                    let assignments = equalities(def, &changed, key.len(), ", ");
                    let sql = format!("UPDATE {name} SET {assignments} WHERE {filter}");
                    self.run(env, sql, to, &[&key[..], &changed].concat())
                        .await?;
                }
                return Ok(changed);
            }
        }
        if let Some(from) = write.from {
            let sql = format!("DELETE FROM {name} WHERE {filter}");
            self.run(env, sql, from, &key).await?;
        }
        if let Some(to) = write.to {
            // A column gets its default if it rejects NULL now, or if it was added later and its initial value does not apply.
            columns.retain(|at| {
                let is_backfilled = shape.added.contains(at) && shape.is_backfilled(*at);
                !to.0[*at].is_null() || (def.columns[*at].nullable && !is_backfilled)
            });
            self.run(env, insert(def, &columns), to, &columns).await?;
        }
        Ok(Vec::new())
    }

    /// Runs a statement whose parameters are the values of `row` at `positions`.
    async fn run(
        &mut self,
        env: &StatementEnv<'_>,
        sql: String,
        row: &Row,
        positions: &[usize],
    ) -> Result<(), Error> {
        self.writes += 1;
        if self.writes.is_multiple_of(WRITES_PER_YIELD) {
            env.check_time()?;
            tokio::task::yield_now().await;
        }
        let value = |at: &usize| parameter(Value::clone(&BytesEncoding::Base64.apply(&row.0[*at])));
        let params: Vec<_> = positions.iter().map(value).collect::<Result<_, _>>()?;
        if !self.statements.contains_key(&sql) {
            self.statements.insert(sql.clone(), Prepared::of(&sql)?);
        }
        let prepared = &self.statements[&sql];
        journal::write_exactly(env, self.transaction, prepared, &params, 1).await
    }
}

/// Returns whether a constraint or a trigger has rejected the row's values, so that a retry would fail too.
fn rejects_row(error: &Error) -> bool {
    use ErrorCode::{
        ConstraintViolation, InvalidParameter, PermissionDenied, SqlExecutionError, Unsupported,
    };
    !matches!(error, Error::Killed)
        && matches!(
            error.code(),
            ConstraintViolation
                | InvalidParameter
                | PermissionDenied
                | SqlExecutionError
                | Unsupported
        )
}

/// Returns `column = $n` for each position. The first parameter follows the `earlier` ones.
fn equalities(def: &TableDef, positions: &[usize], earlier: usize, separator: &str) -> String {
    let equality = |(at, number): (&usize, usize)| {
        format!("{} = ${number}", identifier(&def.columns[*at].name))
    };
    Vec::from_iter(positions.iter().zip(earlier + 1..).map(equality)).join(separator)
}

fn insert(def: &TableDef, positions: &[usize]) -> String {
    let names = Vec::from_iter(
        positions
            .iter()
            .map(|at| identifier(&def.columns[*at].name)),
    );
    let values = Vec::from_iter((1..=names.len()).map(|number| format!("${number}")));
    let (table, names, values) = (qualified(&def.id), names.join(", "), values.join(", "));
    format!("INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE VALUES ({values})")
}
