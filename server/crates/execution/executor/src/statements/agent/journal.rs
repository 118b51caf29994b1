//! Reads and writes `agent.changes`. It is an ordinary table, so these are ordinary statements with the user's permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::cell::{append_cell, append_text};
use kalam_link_core::{BytesEncoding, SeqId, Value};
use kalam_model::{AgentGrant, Caller, Namespace, Row, TableDef, TableId, TableKind};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::read::source_rows::SourceRows;
use kalam_query::request::input_rows::InputRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::agent::AgentError;
use kalam_sql::statement::Statement;
use serde_json::{Value as Json, json};

use super::table_version::{Provenance, REVERTED, SKIPPED};
use crate::statements::dml::Step;
use crate::statements::transaction::{StepResult, Transaction};

const COLUMNS: [&str; 8] = [
    "run",
    "position",
    "table_name",
    "table_version",
    "row_key",
    "old_values",
    "new_values",
    "status",
];

/// The change of one row. The key and the values are JSON objects, and an update has only the changed columns.
#[derive(Clone)]
pub(super) struct Change {
    pub table_name: String,
    pub table_version: String,
    pub row_key: String,
    /// `None` for an insert.
    pub old_values: Option<String>,
    /// `None` for a delete.
    pub new_values: Option<String>,
    /// The time at which the journal row was last written. It is used if the row has no [`Provenance`].
    pub time_ms: u64,
}

impl Change {
    pub fn provenance(&self) -> Option<Provenance> {
        Provenance::parse(&self.table_version)
    }

    /// Returns whether an undo has reversed all of the change that its table can still hold.
    pub fn is_reverted(&self) -> bool {
        self.table_version.split(' ').nth(1) == Some(REVERTED)
    }

    /// Returns a number that the changes of one statement share.
    pub fn statement(&self) -> i64 {
        (self.provenance()).map_or(self.time_ms.cast_signed(), |own| own.time)
    }
}

/// A row of the journal.
pub(super) struct Entry {
    pub position: i32,
    pub change: Change,
    status: String,
}

impl Entry {
    /// Returns whether an undo tries to reverse the change.
    pub fn is_open(&self) -> bool {
        self.status == "applied" || (self.status == "kept" && !self.is_kept_by_user())
    }

    pub fn is_kept_by_user(&self) -> bool {
        self.status == "kept" && !self.change.table_version.ends_with(SKIPPED)
    }
}

/// The changes that replace partly reversed ones, by their position.
pub(super) type Remainders = BTreeMap<i32, Change>;

/// The size of a run's journal.
#[derive(Default)]
pub(super) struct RunSize {
    pub last_position: usize,
    /// The changes that count towards the row budget. Kept changes do not, because they outlast a restart.
    pub rows: usize,
    pub undo_bytes: usize,
}

/// Fails unless the journal exists, and `user` can write it.
pub(super) fn check_table(catalog: &Catalog, user: &Caller) -> Result<(), Error> {
    let (namespace, name) = AgentGrant::JOURNAL;
    let table = catalog.table(&TableId::new(Namespace::new(namespace)?, name)?);
    let is_usable = table.is_some_and(|table| {
        let has_column = |name: &&str| table.def.column_index(name).is_some();
        table.def.kind == TableKind::User
            && user.may_write(&table.def).is_ok()
            && COLUMNS.iter().all(has_column)
    });
    is_usable.then_some(()).ok_or(AgentError::NoJournal.into())
}

pub(super) async fn size(
    env: &StatementEnv<'_>,
    transaction: &Transaction,
    run: &str,
) -> Result<RunSize, Error> {
    let sql = "SELECT position, table_version, status FROM agent.changes WHERE run = $1";
    let mut size = RunSize::default();
    for row in select(env, transaction, sql, run).await? {
        let [Value::Int(position), Value::Text(version), status] = &row[..] else {
            return Err(AgentError::NoJournal.into());
        };
        size.last_position = (size.last_position).max(usize::try_from(*position).unwrap_or(0));
        size.rows += usize::from(!matches!(status, Value::Text(status) if status == "kept"));
        let bytes = Provenance::parse(version).map_or(0, |own| own.undo_bytes);
        size.undo_bytes = size.undo_bytes.saturating_add(bytes);
    }
    Ok(size)
}

/// Adds changes after the first `length` ones.
pub(super) async fn append(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    (run, length): (&str, usize),
    changes: Vec<Change>,
    status: &str,
) -> Result<(), Error> {
    let (mut rows, count) = (
        InputRows::new(COLUMNS.map(str::to_owned).into()),
        changes.len(),
    );
    for (position, change) in (length as i64 + 1..).zip(changes) {
        rows.push_text(run);
        rows.push(Value::BigInt(position));
        rows.push(Value::Text(change.table_name));
        rows.push(Value::Text(change.table_version));
        for object in [Some(change.row_key), change.old_values, change.new_values] {
            rows.push(object.map_or(Value::Null, Value::Json));
        }
        rows.push_text(status);
    }
    let (request, rows) = (rows.insert_into("agent.changes"), Arc::new(rows));
    let mut env = env.clone();
    env.meta.input_rows = Some(&rows);
    env.routines.is_journal_write = true;
    let params = request.params.unwrap_or_default();
    write_exactly(
        &env,
        transaction,
        &Prepared::of(&request.sql)?,
        &params,
        count,
    )
    .await
}

/// Returns the journal rows of a run, oldest first. Fails if one is missing.
pub(super) async fn entries(
    env: &StatementEnv<'_>,
    transaction: &Transaction,
    run: &str,
) -> Result<Vec<Entry>, Error> {
    let columns = COLUMNS[1..].join(", ");
    let sql = format!("SELECT _seq, {columns} FROM agent.changes WHERE run = $1");
    let mut entries = select_entries(env, transaction, &sql, run).await?;
    entries.sort_by_key(|entry| entry.position);
    if (1..).zip(&entries).any(|(at, entry)| entry.position != at) {
        return Err(AgentError::IncompleteJournal.into());
    }
    Ok(entries)
}

/// Returns the deletions that the undo of another run can still reverse, without their values.
pub(super) async fn deletes_of_other_runs(
    env: &StatementEnv<'_>,
    transaction: &Transaction,
    run: &str,
) -> Result<Vec<Entry>, Error> {
    let sql = "SELECT _seq, position, table_name, table_version, row_key FROM agent.changes \
        WHERE run <> $1 AND status <> 'undone' AND new_values IS NULL";
    select_entries(env, transaction, sql, run).await
}

/// Marks each open change as kept or undone. An undone change loses its provenance, so that it cannot be replayed with it.
pub(super) async fn mark(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    run: &str,
    open: &[&Entry],
    is_skipped: impl Fn(&Entry) -> bool,
    remainders: &Remainders,
) -> Result<(), Error> {
    keep_remainders(env, transaction, run, remainders).await?;
    let (mut kept, mut retried, mut undone) = (Vec::new(), String::new(), 0);
    for entry in open {
        if remainders.contains_key(&entry.position) {
            continue;
        }
        match (is_skipped(entry), entry.status == "applied") {
            (true, true) => kept.push(entry.position.to_string()),
            (false, false) => retried += &format!(", {}", entry.position),
            _ => {}
        }
        undone += usize::from(!is_skipped(entry));
    }
    let sql = format!(
        "UPDATE agent.changes SET status = 'kept', table_version = replace(table_version, '{SKIPPED}', '') || '{SKIPPED}' \
        WHERE run = $1 AND position IN ({})",
        kept.join(", ")
    );
    write_run(env, transaction, &sql, run, kept.len()).await?;
    let values = match env.routines.clears_journal_values {
        true => ", old_values = NULL, new_values = NULL",
        false => "",
    };
    let sql = format!(
        "UPDATE agent.changes SET status = 'undone', table_version = split_part(table_version, ' ', 1){values} \
        WHERE run = $1 AND (status = 'applied' OR position IN (0{retried}))"
    );
    write_run(env, transaction, &sql, run, undone).await
}

/// Deletes the undone changes of a run, and renumbers the kept ones.
pub(super) async fn restart(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    run: &str,
    entries: &[Entry],
    is_skipped: impl Fn(&Entry) -> bool,
    remainders: &Remainders,
) -> Result<(), Error> {
    let mut kept = Vec::new();
    for entry in entries {
        if is_skipped(entry) || entry.is_kept_by_user() {
            let remainder = remainders.get(&entry.position);
            let mut change = remainder.unwrap_or(&entry.change).clone();
            if is_skipped(entry) && !change.table_version.ends_with(SKIPPED) {
                change.table_version += SKIPPED;
            }
            kept.push(change);
        }
    }
    let sql = "DELETE FROM agent.changes WHERE run = $1";
    write_run(env, transaction, sql, run, entries.len()).await?;
    if kept.is_empty() {
        return Ok(());
    }
    append(env, transaction, (run, 0), kept, "kept").await
}

async fn keep_remainders(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    run: &str,
    remainders: &Remainders,
) -> Result<(), Error> {
    let prepared = Prepared::of(
        "UPDATE agent.changes SET status = 'kept', table_version = $3, old_values = $4, new_values = $5 \
        WHERE run = $1 AND position = $2",
    )?;
    let mut env = env.clone();
    env.routines.is_journal_write = true;
    for (position, change) in remainders {
        let params = [
            json!(run),
            json!(position),
            json!(change.table_version),
            json!(change.old_values),
            json!(change.new_values),
        ];
        write_exactly(&env, transaction, &prepared, &params, 1).await?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Changes `count` journal rows of a run.
async fn write_run(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    sql: &str,
    run: &str,
    count: usize,
) -> Result<(), Error> {
    if count == 0 {
        return Ok(());
    }
    let mut env = env.clone();
    env.routines.is_journal_write = true;
    write_exactly(&env, transaction, &Prepared::of(sql)?, &[json!(run)], count).await
}

/// Runs a generated write, and fails unless it changes `count` rows.
pub(super) async fn write_exactly(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    prepared: &Prepared,
    params: &[Json],
    count: usize,
) -> Result<(), Error> {
    let step = Step::new(with_params(env, params), prepared);
    match transaction.run(step).await? {
        StepResult::Pending(result) if result.row_count == count as u64 => Ok(()),
        _ => Err(Error::unsupported(
            "a trigger that skips a row of the journal or of an undo",
        )),
    }
}

/// Runs a query that selects `_seq`, and then any number of the [`COLUMNS`] after `run`.
async fn select_entries(
    env: &StatementEnv<'_>,
    transaction: &Transaction,
    sql: &str,
    run: &str,
) -> Result<Vec<Entry>, Error> {
    let entry_of = |row: Vec<Value>| {
        let [Value::BigInt(seq), Value::Int(position), ..] = row[..] else {
            return Err(AgentError::NoJournal.into());
        };
        let mut values = row.into_iter().skip(2);
        let mut next = || match values.next() {
            Some(Value::Text(text) | Value::Json(text)) => Some(text),
            _ => None,
        };
        Ok(Entry {
            position,
            change: Change {
                table_name: next().unwrap_or_default(),
                table_version: next().unwrap_or_default(),
                row_key: next().unwrap_or_default(),
                old_values: next(),
                new_values: next(),
                time_ms: SeqId(seq.cast_unsigned()).unix_ms(),
            },
            status: next().unwrap_or_default(),
        })
    };
    let rows = select(env, transaction, sql, run).await?;
    rows.into_iter().map(entry_of).collect()
}

async fn select(
    env: &StatementEnv<'_>,
    transaction: &Transaction,
    sql: &str,
    run: &str,
) -> Result<Vec<Vec<Value>>, Error> {
    check_table(&transaction.read_view(env).catalog, env.caller)?;
    let (prepared, params) = (Prepared::of(sql)?, [json!(run)]);
    let Statement::Select(query) = &prepared.parsed.statement else {
        return Err(Error::internal("expected a query"));
    };
    let (mut env, mut rows) = (with_params(env, &params), Vec::new());
    transaction.pin_view(&mut env);
    let mut source = SourceRows::open_prepared(&env, &prepared, query).await?;
    while let Some(mut batch) = source.next_batch(&env).await? {
        rows.append(&mut batch);
    }
    Ok(rows)
}

fn with_params<'a>(env: &StatementEnv<'a>, params: &'a [Json]) -> StatementEnv<'a> {
    let mut env = env.clone();
    (env.params, env.meta.rounded) = (params, None);
    env
}

/// Encodes the columns at `positions` as a JSON object, with the values in the protocol's encoding.
pub(super) fn encode(
    table: &TableDef,
    row: &Row,
    positions: impl Iterator<Item = usize>,
) -> String {
    let mut out = vec![b'{'];
    for position in positions {
        if out.len() > 1 {
            out.push(b',');
        }
        append_text(&table.columns[position].name, &mut out);
        out.push(b':');
        append_cell(&BytesEncoding::Base64.apply(&row.0[position]), &mut out);
    }
    out.push(b'}');
    String::from_utf8(out).expect("JSON is UTF-8")
}

/// Returns whether two values of a column are the same. Unlike `==`, this holds for two NaNs.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    let cell = |value| {
        let mut cell = Vec::new();
        append_cell(value, &mut cell);
        cell
    };
    match one {
        Value::Float(_) | Value::Double(_) | Value::Embedding(_) => cell(one) == cell(other),
        _ => one == other,
    }
}
