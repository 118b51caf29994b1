//! Finds the old values that an undo cannot restore, because their columns were dropped. A migration may have copied such a column
//! into another one, so those values stay in the journal.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};

use super::journal::Change;
use super::table_version::{REVERTED, SKIPPED, Shape};

/// The values that the changes of a run have written to dropped columns, by table name and row key.
#[derive(Default)]
pub(super) struct DroppedValues<'a>(BTreeMap<(&'a str, &'a str), Map<String, Json>>);

/// The part of a change that stays in the journal after the rest is reversed.
pub(super) struct Remainder {
    /// The change with only its dropped columns. It has no provenance, and no undo writes its row again.
    pub change: Change,
    /// The quoted names of the columns whose old values are not restored.
    columns: Vec<String>,
}

impl<'a> DroppedValues<'a> {
    /// Returns the remainder of a change, if it has one. The changes must arrive oldest first.
    ///
    /// A value that an earlier change of the run has written is not the user's, and a deleted row's NULL is no value.
    pub fn remainder(&mut self, shape: &Shape, change: &'a Change) -> Option<Remainder> {
        if !shape.has_dropped_columns() {
            return None;
        }
        let dropped = |object: &Option<String>| Some(shape.dropped_values(object.as_deref()?));
        let (old, new) = (dropped(&change.old_values), dropped(&change.new_values));
        let row = (change.table_name.as_str(), change.row_key.as_str());
        let (written, mut columns) = (self.0.entry(row).or_default(), Vec::new());
        for (name, value) in old.iter().flatten() {
            let is_own = !change.is_reverted() && written.get(name) == Some(value);
            if !is_own && (new.is_some() || !value.is_null()) {
                columns.push(format!("'{name}'"));
            }
        }
        written.extend(new.clone().unwrap_or_default());
        if columns.is_empty() {
            return None;
        }
        let version = change.table_version.split(' ').next()?;
        let change = Change {
            table_name: change.table_name.clone(),
            table_version: format!("{version} {REVERTED}{SKIPPED}"),
            row_key: change.row_key.clone(),
            old_values: old.map(|values| Json::Object(values).to_string()),
            new_values: new.map(|values| Json::Object(values).to_string()),
            time_ms: change.time_ms,
        };
        Some(Remainder { change, columns })
    }
}

impl Remainder {
    /// Names the columns, and says where their values are.
    pub fn describe(&self) -> String {
        let names = self.columns.join(", ");
        let columns = match self.columns.len() {
            1 => format!("column {names}, whose value stays"),
            _ => format!("columns {names}, whose values stay"),
        };
        format!("the dropped {columns} in `old_values` of `agent.changes`")
    }
}
