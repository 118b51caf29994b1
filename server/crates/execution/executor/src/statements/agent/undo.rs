//! UNDO RUN: reverts an agent's changes in one serializable transaction, and names the rows that it cannot restore.

use std::collections::BTreeMap;

use kalam_engine::ConstraintChecks;
use kalam_link_core::{DataType, ErrorCode, Value};
use kalam_model::Caller;
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::agent::{AgentError, UndoConflict};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{RunId, UndoMode};

use super::dropped_values::DroppedValues;
use super::journal::{self, Change, Entry, Remainders};
use super::reversal::Reversal;
use super::row_writes;
use crate::statements::commit::{self, Attempt, CommitUnit};
use crate::statements::dml::{PendingResult, Step};
use crate::statements::transaction::Transaction;

/// The result of SKIP CONFLICTS and RESTART, which has one row for each change.
pub(crate) const COLUMNS: &[(&str, DataType)] = &[
    ("position", DataType::Int),
    ("table_name", DataType::Text),
    ("row_key", DataType::Json),
    ("status", DataType::Text),
    ("reason", DataType::Text),
];

/// The outcome of an open change.
struct Outcome {
    /// The current name of the change's table.
    table: String,
    /// Why the change stays in the journal. `None` if it is undone.
    reason: Option<String>,
}

/// The outcomes by the position of their changes.
type Outcomes = BTreeMap<i32, Outcome>;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
) -> Result<StatementResult, Error> {
    // With an actor, an undo could write the columns and tables that are reserved for services.
    let user = Caller::new(env.caller.user.clone(), env.caller.role);
    let mut env = StatementEnv {
        caller: &user,
        ..env.clone()
    };
    env.routines.is_undo = true;
    loop {
        let step = Step::new(env.clone(), prepared);
        let outcome = commit::run(&env, CommitUnit::Run(&step), None, None).await;
        let lacks_space = outcome.as_ref().is_err_and(|error| {
            matches!(
                error.code(),
                ErrorCode::QuotaExceeded | ErrorCode::StatementTooLarge
            )
        });
        if !lacks_space || env.routines.clears_journal_values {
            return (outcome?.pop()).ok_or(Error::internal("an undo returned no result"));
        }
        env.routines.clears_journal_values = true;
    }
}

pub(super) async fn evaluate(
    env: &StatementEnv<'_>,
    run: &RunId,
    mode: UndoMode,
) -> Result<Attempt, Error> {
    let run = match run {
        RunId::Literal(run) => run,
        RunId::Parameter(index) => (env.params.get(*index).and_then(|run| run.as_str()))
            .ok_or_else(|| kalam_sql::Error::invalid("the id of a run must be a string"))?,
    };
    let mut transaction = Transaction::serializable(env, ConstraintChecks::Deferred);
    let entries = journal::entries(env, &transaction, run).await?;
    if entries.is_empty() && mode != UndoMode::Restart {
        return Err(AgentError::UnknownRun(run.to_owned()).into());
    }
    let open = Vec::from_iter(entries.iter().filter(|entry| entry.is_open()));
    let changes = Vec::from_iter(open.iter().map(|entry| &entry.change));
    let view = transaction.read_view(env);
    let mut reversal = Reversal::of(env, &view, &changes).await?;
    if reversal.has_gone_rows() {
        let deletes = journal::deletes_of_other_runs(env, &transaction, run).await?;
        let deletes = Vec::from_iter(deletes.iter().map(|entry| &entry.change));
        reversal.skip_deleted(env, &view, &deletes);
    }
    reversal.skip_expired(env.now.unix_ms());
    row_writes::write(env, &mut transaction, &mut reversal).await?;
    let (outcomes, remainders) = outcomes(&open, &reversal, mode);
    let is_skipped =
        |entry: &Entry| (outcomes.get(&entry.position)).is_some_and(|own| own.reason.is_some());
    let count = outcomes.values().filter(|own| own.reason.is_none()).count();
    let mut result = match mode {
        UndoMode::Whole if count < open.len() => return Err(conflict_error(&open, &outcomes)),
        UndoMode::Whole => StatementResult {
            row_count: count as u64,
            ..env.message("")
        },
        UndoMode::SkipConflicts | UndoMode::Restart => {
            env.rows(COLUMNS, &result_rows(&entries, &outcomes, mode))
        }
    };
    result.message = Some(format!("Undid {count} change(s)"));
    match mode {
        UndoMode::Restart => {
            journal::restart(
                env,
                &mut transaction,
                run,
                &entries,
                is_skipped,
                &remainders,
            )
            .await?
        }
        _ => journal::mark(env, &mut transaction, run, &open, is_skipped, &remainders).await?,
    }
    transaction.into_attempt(env, vec![PendingResult::from_result(result)])
}

/// Returns whether an undo would reverse the changes that the transaction's statement has just made. It writes nothing.
pub(super) async fn rehearse(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    changes: &[Change],
) -> Result<bool, Error> {
    let mut env = env.clone();
    env.routines.is_undo = true;
    let (view, changes) = (transaction.read_view(&env), Vec::from_iter(changes));
    let mut reversal = Reversal::of(&env, &view, &changes).await?;
    let rehearsal = transaction.begin_rehearsal(&env);
    let written = row_writes::write(&env, transaction, &mut reversal).await;
    transaction.end_rehearsal(rehearsal);
    written.map(|()| reversal.conflicts().is_empty())
}

/// Returns the outcome of each open change, and the remainders of those that this undo reverses in part.
fn outcomes(open: &[&Entry], reversal: &Reversal, mode: UndoMode) -> (Outcomes, Remainders) {
    let (conflicts, mut dropped) = (reversal.conflicts(), DroppedValues::default());
    let (mut outcomes, mut remainders) = (Outcomes::new(), Remainders::new());
    for (index, entry) in open.iter().enumerate() {
        let (change, shape) = (&entry.change, reversal.shapes[index].as_deref());
        let remainder = shape.and_then(|shape| dropped.remainder(shape, change));
        let mut reason = conflicts.get(&index).map(|reason| (*reason).to_owned());
        if let Some(remainder) = remainder.filter(|_| reason.is_none()) {
            let verb = match mode {
                UndoMode::Whole if !change.is_reverted() => "can be restored only",
                _ => "was restored",
            };
            reason = Some(format!("{verb} without {}", remainder.describe()));
            if !change.is_reverted() {
                remainders.insert(entry.position, remainder.change);
            }
        }
        let table = match shape {
            Some(shape) => shape.table.def.id.to_string(),
            None => change.table_name.clone(),
        };
        outcomes.insert(entry.position, Outcome { table, reason });
    }
    (outcomes, remainders)
}

/// Returns the rows of [`COLUMNS`]. A position is the one that the change has after the statement.
fn result_rows(entries: &[Entry], outcomes: &Outcomes, mode: UndoMode) -> Vec<Vec<Value>> {
    let (mut rows, mut remaining) = (Vec::new(), 0);
    for entry in entries {
        let outcome = outcomes.get(&entry.position);
        let reason = outcome.and_then(|own| own.reason.as_deref());
        remaining += i32::from(reason.is_some() || entry.is_kept_by_user());
        if let Some(outcome) = outcome {
            rows.push(vec![
                match (mode, reason) {
                    (UndoMode::Restart, None) => Value::Null,
                    (UndoMode::Restart, Some(_)) => Value::Int(remaining),
                    _ => Value::Int(entry.position),
                },
                Value::Text(outcome.table.clone()),
                Value::Json(entry.change.row_key.clone()),
                Value::Text(reason.map_or("undone", |_| "kept").to_owned()),
                reason.map_or(Value::Null, |reason| Value::Text(reason.to_owned())),
            ]);
        }
    }
    rows
}

fn conflict_error(open: &[&Entry], outcomes: &Outcomes) -> Error {
    let mut rows = BTreeMap::new();
    for Entry {
        position, change, ..
    } in open.iter().copied()
    {
        if let Some(Outcome {
            table,
            reason: Some(reason),
        }) = outcomes.get(position)
        {
            let row = rows.entry((table, &change.row_key));
            let conflict = row.or_insert_with(|| UndoConflict {
                table: table.clone(),
                key: change.row_key.clone(),
                reason: reason.clone(),
                positions: Vec::new(),
            });
            conflict.positions.push(*position);
        }
    }
    let mut conflicts = Vec::from_iter(rows.into_values());
    conflicts.sort_by_key(|conflict| conflict.positions[0]);
    AgentError::Conflicts(conflicts).into()
}
