//! Reverses the changes of each row in memory, and decides whether a later write conflicts with that. `row_writes` stores the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_engine::{ReadView, Table};
use kalam_link_core::Value;
use kalam_model::{Caller, Row, RowKey, TableNumber};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_store::Lookup;

use super::journal::{self, Change};
use super::table_version::{Provenance, Shape};

const CHANGED: &str = "was changed later";
const DELETED: &str = "was deleted later";
const REINSERTED: &str = "was inserted again";
const INVALID: &str = "has an invalid journal row";
const SCHEMA_CHANGED: &str = "belongs to an earlier definition of its table";

type Values = Vec<(usize, Value)>;

/// The shape of each change by its index, unless its table was dropped or rewritten.
type Shapes = Vec<Option<Arc<Shape>>>;

/// A journal row in terms of its table's current columns.
pub(super) struct DecodedChange {
    /// The position among the changes of the undo.
    pub index: usize,
    /// The same number for all changes of one statement.
    pub statement: i64,
    pub shape: Arc<Shape>,
    /// The latest time at which the replaced row can have been written.
    written_ms: u64,
    provenance: Option<Provenance>,
    old: Option<Values>,
    new: Option<Values>,
}

/// A row as it was before one of its changes.
pub(super) struct EarlierRow {
    pub row: Option<Row>,
    /// Whether the row has provably had these values, so that triggers must not replace them.
    pub is_exact: bool,
}

/// The changes of one row, and the part of them that can be reversed.
pub(super) struct RowHistory {
    pub table: Arc<Table>,
    pub key: RowKey,
    pub current: Option<Row>,
    /// Newest first.
    pub changes: Vec<DecodedChange>,
    /// The row before each of the first changes. The other changes are skipped.
    pub earlier: Vec<EarlierRow>,
    /// Set if, and only if, a change is skipped.
    pub conflict: Option<String>,
    /// The number of reversed changes after which the row, which the run has inserted, turns out to be deleted already.
    gone_after: Option<usize>,
}

/// The outcome of reversing changes in memory.
pub(super) struct Reversal {
    pub rows: Vec<RowHistory>,
    /// The changes that belong to no current row, each with its index and the reason.
    undecodable: Vec<(usize, &'static str)>,
    pub shapes: Shapes,
}

impl Reversal {
    /// Reverses `changes`, which are oldest first, on the rows of `view`.
    pub async fn of(
        env: &StatementEnv<'_>,
        view: &ReadView,
        changes: &[&Change],
    ) -> Result<Self, Error> {
        let (tables, undecodable, shapes) = decode_all(env, view, changes);
        let mut rows = Vec::new();
        for (table, histories) in tables.into_values() {
            let keys = Vec::from_iter(histories.keys().cloned());
            let mut stored = Lookup::new(env.permissions(view).reader(&table, env.now).await?);
            for (index, (key, changes)) in histories.into_iter().enumerate() {
                let found = stored.by_key(&key, &keys[index + 1..]);
                let current = env.read_with_deadline(found).await?.map(|(_, row)| row);
                let mut history = RowHistory {
                    table: Arc::clone(&table),
                    key,
                    current,
                    changes,
                    earlier: Vec::new(),
                    conflict: None,
                    gone_after: None,
                };
                history.reverse(env.caller);
                rows.push(history);
            }
        }
        Ok(Self {
            rows,
            undecodable,
            shapes,
        })
    }

    /// Returns whether a row that the run has inserted has been deleted by someone else.
    pub fn has_gone_rows(&self) -> bool {
        self.rows.iter().any(|row| row.gone_after.is_some())
    }

    /// Skips the inserted rows that one of the `deletes` of other runs has removed. Undoing that run would bring them back for good.
    pub fn skip_deleted(&mut self, env: &StatementEnv<'_>, view: &ReadView, deletes: &[&Change]) {
        let (tables, ..) = decode_all(env, view, deletes);
        for row in &mut self.rows {
            if let Some(count) = row.gone_after
                && let Some((_, deleted)) = tables.get(&row.table.def.number)
                && deleted.contains_key(&row.key)
            {
                row.skip_after(
                    count,
                    "was deleted by another run, which must be undone first",
                );
            }
        }
    }

    /// Skips the deleted rows that retention would have deleted by now.
    pub fn skip_expired(&mut self, now_ms: u64) {
        for row in &mut self.rows {
            if let Some(seconds) = row.table.def.options.retention_seconds
                && row.current.is_none()
                && row.restored().is_some()
                && row.changes[row.earlier.len() - 1].written_ms
                    < now_ms.saturating_sub(u64::from(seconds) * 1_000)
            {
                row.skip_after(0, "is older than the retention of its table");
            }
        }
    }

    /// Returns the reason for each skipped change, by the change's index.
    pub fn conflicts(&self) -> BTreeMap<usize, &str> {
        let mut conflicts: BTreeMap<usize, &str> = self.undecodable.iter().copied().collect();
        for row in &self.rows {
            let reason = row.conflict.as_deref().unwrap_or_default();
            let skipped = &row.changes[row.earlier.len()..];
            conflicts.extend(skipped.iter().map(|change| (change.index, reason)));
        }
        conflicts
    }
}

impl RowHistory {
    /// Returns the row after the reversal of its `count` newest changes.
    pub fn after(&self, count: usize) -> Option<&Row> {
        match count.checked_sub(1) {
            Some(last) => self.earlier[last].row.as_ref(),
            None => self.current.as_ref(),
        }
    }

    pub fn restored(&self) -> Option<&Row> {
        self.after(self.earlier.len())
    }

    /// Returns the statement that has deleted the row, if another row has taken its key since.
    pub fn replaced_at(&self) -> Option<i64> {
        (self.conflict.as_deref() == Some(REINSERTED)).then_some(())?;
        let mut skipped = self.changes[self.earlier.len()..].iter();
        Some(skipped.find(|change| change.is_delete())?.statement)
    }

    /// Reverses at most `count` changes. A conflicting row stays as it is, except that the run's deletion of it is reversed.
    pub fn skip_after(&mut self, count: usize, reason: &str) {
        let last_delete = self.changes[..count]
            .iter()
            .rposition(DecodedChange::is_delete);
        self.earlier.truncate(last_delete.map_or(0, |at| at + 1));
        self.conflict = Some(reason.to_owned());
    }

    fn reverse(&mut self, user: &Caller) {
        let is_inserted = self.changes.last().is_some_and(|first| first.old.is_none());
        for count in 0..self.changes.len() {
            if is_inserted && self.after(count).is_none() && !self.changes[count].is_delete() {
                self.gone_after = Some(count);
                let gone = || EarlierRow {
                    row: None,
                    is_exact: false,
                };
                return self.earlier.resize_with(self.changes.len(), gone);
            }
            match self.changes[count].reverse(user, self.after(count)) {
                Ok(earlier) => self.earlier.push(earlier),
                Err(reason) => return self.skip_after(count, reason),
            }
        }
    }
}

impl DecodedChange {
    pub const fn is_delete(&self) -> bool {
        self.new.is_none()
    }

    /// Returns the row before this change, or else the reason for a conflict.
    ///
    /// A later write to a protected column is no conflict for an update, and stays. It is one for an insert, because deleting
    /// the row would destroy it.
    fn reverse(&self, user: &Caller, row: Option<&Row>) -> Result<EarlierRow, &'static str> {
        let (shape, def) = (&*self.shape, &*self.shape.table.def);
        let is_editable = |at: usize| user.may_update(def, def.columns[at].id);
        let edited = BTreeSet::from_iter(
            self.new
                .iter()
                .flatten()
                .filter_map(|(at, value)| (!journal::is_same(&row?.0[*at], value)).then_some(*at)),
        );
        let mut is_exact = self.provenance.is_some();
        let row = match (&self.old, &self.new, row) {
            (None, None, _) => return Err(INVALID),
            (Some(old), None, None) => {
                let initial = def.columns.iter().map(|column| column.initial.clone());
                Some(with_values(Row(initial.collect()), old.iter()))
            }
            (Some(_), None, Some(_)) => return Err(REINSERTED),
            (Some(old), Some(_), None) if !old.iter().any(|(at, _)| is_editable(*at)) => None,
            (_, Some(_), None) => return Err(DELETED),
            (None, Some(_), Some(row)) if edited.is_empty() && !shape.has_added_value(row) => None,
            (None, Some(_), Some(_)) => return Err(CHANGED),
            (Some(old), Some(_), Some(row)) => {
                if old.iter().any(|(at, _)| shape.newly_protected.contains(at)) {
                    return Err("has a column that was protected after the change");
                }
                if edited.iter().any(|at| is_editable(*at)) {
                    return Err(CHANGED);
                }
                is_exact = edited.is_empty()
                    && !shape.has_added_value(row)
                    && (self.provenance).is_some_and(|own| shape.has_hash(row, own.row_hash));
                let unedited = old.iter().filter(|(at, _)| !edited.contains(at));
                Some(with_values(row.clone(), unedited))
            }
        };
        Ok(EarlierRow { row, is_exact })
    }
}

/// The changes of each row of each table, newest first.
type ChangesByRow = BTreeMap<TableNumber, (Arc<Table>, BTreeMap<RowKey, Vec<DecodedChange>>)>;

fn decode_all(
    env: &StatementEnv<'_>,
    view: &ReadView,
    changes: &[&Change],
) -> (ChangesByRow, Vec<(usize, &'static str)>, Shapes) {
    let (mut tables, mut undecodable) = (ChangesByRow::new(), Vec::new());
    let (mut known, mut shapes) = (BTreeMap::new(), vec![None; changes.len()]);
    for (index, change) in changes.iter().enumerate().rev() {
        let version = change.table_version.split(' ').next();
        let shape = known
            .entry((version, &change.table_name, change.statement()))
            .or_insert_with(|| Shape::of(&view.catalog, env.caller, change).map(Arc::new));
        let Some(shape) = shape else {
            undecodable.push((index, SCHEMA_CHANGED));
            continue;
        };
        shapes[index] = Some(Arc::clone(shape));
        if change.is_reverted() {
            continue;
        }
        let Some((key, decoded)) = decode(shape, index, change) else {
            undecodable.push((index, INVALID));
            continue;
        };
        let (_, rows) = tables
            .entry(shape.table.def.number)
            .or_insert_with(|| (Arc::clone(&shape.table), BTreeMap::new()));
        rows.entry(key).or_default().push(decoded);
    }
    (tables, undecodable, shapes)
}

/// Omits the generated columns, which are neither compared nor written.
fn decode(shape: &Arc<Shape>, index: usize, change: &Change) -> Option<(RowKey, DecodedChange)> {
    let (def, key) = (&shape.table.def, shape.decode(&change.row_key)?);
    let key_columns = BTreeSet::from_iter(key.iter().map(|(at, _)| *at));
    (key_columns == BTreeSet::from_iter(def.key_indexes())).then_some(())?;
    let key = with_values(Row(vec![Value::Null; def.columns.len()]), key.iter());
    let stored_values = |object: &Option<String>| match object {
        Some(object) => shape.decode(object).map(|mut values| {
            values.retain(|(at, _)| def.columns[*at].generation().is_none());
            Some(values)
        }),
        None => Some(None),
    };
    let provenance = change.provenance();
    let decoded = DecodedChange {
        index,
        statement: change.statement(),
        shape: Arc::clone(shape),
        written_ms: provenance.map_or(change.time_ms, |own| own.written_ms),
        provenance,
        old: stored_values(&change.old_values)?,
        new: stored_values(&change.new_values)?,
    };
    Some((shape.table.layouts.key_of(&key)?, decoded))
}

fn with_values<'v>(mut row: Row, values: impl Iterator<Item = &'v (usize, Value)>) -> Row {
    for (at, value) in values {
        row.0[*at] = value.clone();
    }
    row
}
