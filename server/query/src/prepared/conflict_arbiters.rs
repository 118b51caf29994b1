//! What ON CONFLICT looks at: the primary key, a unique index, or all of them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{IndexDef, IndexState, IndexValues, Row, RowKey};
use kalam_store::index::values_of;

use crate::error::Error;
use crate::write_set::{SliceId, Work};

/// Says which row is in the way of a new one.
#[derive(Default)]
pub(crate) struct Arbiters {
    has_key: bool,
    indexes: Vec<Arc<IndexDef>>,
}

/// The same during one statement, whose rows and those of its transaction are in no index yet.
pub(crate) struct Obstacles<'a> {
    arbiters: &'a Arbiters,
    table: &'a Table,
    id: SliceId,
    /// For each index, the keys of pending rows by values that they have or had.
    pending: Vec<HashMap<IndexValues, RowKey>>,
}

impl Arbiters {
    /// `target` are the columns that the statement names, in any order.
    pub fn of(target: &[String], table: &Table) -> Result<Self, Error> {
        let def = &table.def;
        let mut unique = table.indexes.iter().filter(|index| index.is_unique);
        if target.is_empty() {
            return Ok(Self {
                has_key: true,
                indexes: unique.cloned().collect(),
            });
        }
        let named: BTreeSet<_> = target
            .iter()
            .filter_map(|name| def.column_index(name))
            .collect();
        let is_named = |columns: BTreeSet<usize>| named == columns && named.len() == target.len();
        if is_named(def.key_indexes().collect()) {
            return Ok(Self {
                has_key: true,
                indexes: Vec::new(),
            });
        }
        match unique.find(|index| {
            index.state == IndexState::Ready && is_named(index.positions(def).collect())
        }) {
            Some(index) => Ok(Self {
                has_key: false,
                indexes: vec![Arc::clone(index)],
            }),
            None => Err(Error::ConflictTarget {
                table: def.id.to_string(),
            }),
        }
    }
}

impl<'a> Obstacles<'a> {
    pub fn new(arbiters: &'a Arbiters, table: &'a Table, work: &mut Work, id: SliceId) -> Self {
        let mut obstacles = Self {
            arbiters,
            table,
            id,
            pending: vec![HashMap::new(); arbiters.indexes.len()],
        };
        work.arbiters
            .extend(arbiters.indexes.iter().map(|index| index.name.clone()));
        if !arbiters.indexes.is_empty() {
            work.pending_rows(id)
                .for_each(|(key, row)| obstacles.note(key, row));
        }
        obstacles
    }

    /// A row that the work is going to write.
    pub fn note(&mut self, key: &RowKey, row: &Row) {
        for (index, pending) in self.arbiters.indexes.iter().zip(&mut self.pending) {
            pending.insert(values_of(index, &self.table.def, row), key.clone());
        }
    }

    /// The key of the row that is in the way. Fails if that is one with the same key, and the key is no arbiter.
    pub fn find(&self, work: &mut Work, key: &RowKey, row: &Row) -> Result<Option<RowKey>, Error> {
        let def = &self.table.def;
        for (index, pending) in self.arbiters.indexes.iter().zip(&self.pending) {
            let values = values_of(index, def, row);
            if !values.is_exclusive {
                continue;
            }
            let has_values = |key: &&RowKey| {
                work.pending_row(self.id, key)
                    .is_some_and(|row| values_of(index, def, row) == values)
            };
            if let Some(holder) = pending.get(&values).filter(has_values) {
                return Ok(Some(holder.clone()));
            }
            if let Some(holder) = work.stored_holder(self.id, index, &values)? {
                return Ok(Some(holder));
            }
        }
        match work.has(self.id, key)? {
            true if !self.arbiters.has_key => Err(Error::PrimaryKey {
                table: def.id.to_string(),
                row: None,
            }),
            is_taken => Ok(is_taken.then(|| key.clone())),
        }
    }
}
