//! The model of a run. It tracks who wrote each value last, and shares no code or algorithm with the server's reversal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// The columns of every table, besides `id`.
pub const COLUMNS: [&str; 3] = ["title", "note", "parent"];

/// A table and a key.
pub type RowId = (&'static str, u64);
pub type Row = [Value; 3];
pub type Rows = BTreeMap<RowId, Row>;

/// The position of `parent` in a row.
pub const PARENT: usize = 2;

/// A write of the user that has no cascade.
#[derive(Clone, Debug)]
pub enum Edit {
    Insert(RowId, Row),
    Set(RowId, usize, Value),
}

/// The rows of one user, and what the current run has done to them.
#[derive(Clone, Debug, Default)]
pub struct Model {
    pub rows: Rows,
    /// For each value that the run has written: the value before its first write, and after its last. `None` means no row.
    written: BTreeMap<(RowId, usize), [Option<Value>; 2]>,
    /// The row of each applied journal row, by position.
    pub journal: BTreeMap<u64, RowId>,
    /// The old and the new values of those journal rows.
    values: BTreeMap<u64, [Value; 2]>,
    /// The rows in which the run has overwritten a later edit.
    disturbed: BTreeSet<RowId>,
    /// The rows in which a trigger may have replaced a value that the model does not track.
    pub stamped: BTreeSet<RowId>,
}

impl Model {
    /// Returns `None` if the edit cannot have succeeded on these rows.
    pub fn edit(&mut self, edit: &Edit) -> Option<()> {
        let id = match edit {
            Edit::Insert(id, row) => self.rows.insert(*id, row.clone()).is_none().then_some(id)?,
            Edit::Set(id, column, value) => {
                self.rows.get_mut(id)?[*column] = value.clone();
                id
            }
        };
        (!is_orphan(&self.rows, *id)).then_some(())
    }

    /// Applies a journal row. Returns `None` if its old values are not those of the row.
    pub fn change(&mut self, position: u64, id: RowId, old: &Value, new: &Value) -> Option<()> {
        let before = self.rows.remove(&id);
        (before.is_some() != old.is_null()).then_some(())?;
        let mut after = before.clone().unwrap_or_default();
        for (column, name) in COLUMNS.iter().enumerate() {
            let [old, new] = [old, new].map(|values| values.get(name).cloned());
            if old.is_none() && new.is_none() {
                continue;
            }
            (before.as_ref().map(|row| &row[column]) == old.as_ref()).then_some(())?;
            after[column] = new.unwrap_or_default();
        }
        self.rows.extend((!new.is_null()).then_some((id, after)));
        self.journal.insert(position, id);
        self.values.insert(position, [old.clone(), new.clone()]);
        self.track(position, id);
        Some(())
    }

    /// Notes the values that a journal row has written.
    fn track(&mut self, position: u64, id: RowId) {
        for (column, name) in COLUMNS.iter().enumerate() {
            let [old, new] =
                (self.values[&position].each_ref()).map(|values| values.get(name).cloned());
            if old.is_none() && new.is_none() {
                continue;
            }
            let [_, last] =
                (self.written.entry((id, column))).or_insert([old.clone(), old.clone()]);
            if std::mem::replace(last, new) != old {
                self.disturbed.insert(id);
            }
        }
    }

    /// Returns the rows that the run has deleted, and that existed before it.
    pub fn deleted(&self) -> Vec<RowId> {
        let is_deleted = |values: &[Option<Value>; 2]| values[0].is_some() && values[1].is_none();
        let deleted = self
            .written
            .iter()
            .filter(|((_, column), values)| *column == 0 && is_deleted(values));
        deleted.map(|((id, _), _)| *id).collect()
    }

    /// Returns the rows that an undo must leave as they are.
    fn edited(&self) -> BTreeSet<RowId> {
        let current = |(id, column): &(RowId, usize)| self.rows.get(id).map(|row| &row[*column]);
        let edited = self
            .written
            .iter()
            .filter(|(cell, [_, last])| current(cell) != last.as_ref());
        &BTreeSet::from_iter(edited.map(|((id, _), _)| *id)) | &self.disturbed
    }

    /// Returns the rows after a successful undo.
    pub fn undone(&self) -> Rows {
        let (mut rows, edited) = (self.rows.clone(), self.edited());
        for ((id, column), [first, _]) in &self.written {
            match first {
                _ if edited.contains(id) => {}
                Some(value) => rows.entry(*id).or_default()[*column] = value.clone(),
                None => drop(rows.remove(id)),
            }
        }
        rows
    }

    /// Returns whether an undo may report the row as a conflict.
    fn may_conflict(&self, id: RowId) -> bool {
        let undone = self.undone();
        let is_needed = |(child, row): (&RowId, &Row)| parent_of(*child, row) == Some(id);
        let is_replaced = |parent: RowId| {
            let is_delete = |(position, own): (&u64, &RowId)| {
                *own == parent && self.values[position][1].is_null()
            };
            self.edited().contains(&parent) && self.journal.iter().any(is_delete)
        };
        self.edited().contains(&id)
            || (undone.get(&id).and_then(|row| parent_of(id, row))).is_some_and(is_replaced)
            || (self.stamped.contains(&id) && !undone.contains_key(&id))
            || is_orphan(&undone, id)
            || (!undone.contains_key(&id) && undone.iter().any(is_needed))
    }

    /// Forgets the changes at these positions. Returns `None` unless each may conflict, if only because another one is kept.
    pub fn keep(&mut self, positions: &BTreeSet<u64>) -> Option<()> {
        let mut ids = BTreeSet::from_iter(positions.iter().map(|position| self.journal[position]));
        while !ids.is_empty() {
            let kept = Vec::from_iter(ids.iter().copied().filter(|id| self.may_conflict(*id)));
            kept.first()?;
            for id in kept {
                ids.remove(&id);
                self.disturbed.remove(&id);
                self.written.retain(|(own, _), _| *own != id);
                self.journal
                    .retain(|position, own| *own != id || !positions.contains(position));
                for (position, _) in self
                    .journal
                    .clone()
                    .into_iter()
                    .filter(|(_, own)| *own == id)
                {
                    self.track(position, id);
                }
            }
        }
        Some(())
    }

    pub fn of(rows: Rows) -> Self {
        Self {
            rows,
            ..Self::default()
        }
    }
}

pub fn parent_table(table: &str) -> Option<&'static str> {
    match table {
        "tasks" => Some("lists"),
        "steps" => Some("tasks"),
        _ => None,
    }
}

fn parent_of(id: RowId, row: &Row) -> Option<RowId> {
    parent_table(id.0).zip(row[PARENT].as_u64())
}

fn is_orphan(rows: &Rows, id: RowId) -> bool {
    let parent = rows.get(&id).and_then(|row| parent_of(id, row));
    parent.is_some_and(|parent| !rows.contains_key(&parent))
}

impl Edit {
    pub fn sql(&self) -> (String, Value) {
        match self {
            Self::Insert((table, id), row) => (
                format!("INSERT INTO {table} (id, title, note, parent) VALUES ({id}, $1, $2, $3)"),
                json!(row),
            ),
            Self::Set((table, id), column, value) => (
                format!(
                    "UPDATE {table} SET {} = $1 WHERE id = {id}",
                    COLUMNS[*column]
                ),
                json!([value]),
            ),
        }
    }
}
