//! Detects the conflicts that ON CONFLICT handles: on the primary key, on one unique index, or on all of them.

use std::collections::HashMap;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::{IndexDef, IndexState, IndexValues, Row, RowKey};
use kalam_query_runtime::Error;
use kalam_sql::ConflictTarget;
use kalam_sql::statement::OnConflict;
use kalam_store::index::values_of;

use crate::write_set::{SliceId, WriteSet};

/// The constraints that an ON CONFLICT clause checks, which PostgreSQL calls arbiters.
#[derive(Default)]
pub struct Arbiters {
    has_key: bool,
    indexes: Vec<Arc<IndexDef>>,
}

/// The conflict detector for one statement. It also tracks the pending rows of the statement, which are not in any
/// index yet.
pub struct ConflictDetector<'a> {
    arbiters: &'a Arbiters,
    table: &'a Table,
    id: SliceId,
    /// For each index, a map from indexed values to the key of the pending row that has them, or had them earlier in
    /// the statement.
    pending: Vec<HashMap<IndexValues, RowKey>>,
}

impl Arbiters {
    /// Resolves a conflict target. It names a constraint, or lists the keys of an index in any order.
    pub fn of(conflict: &OnConflict, table: &Table, alias: Option<&str>) -> Result<Self, Error> {
        if let Some(name) = &conflict.constraint {
            return Self::of_constraint(name, table);
        }
        let def = &table.def;
        let unique = table.indexes.iter().filter(|index| index.is_unique);
        if conflict.target.is_empty() && conflict.expressions.is_empty() {
            return Ok(Self {
                has_key: true,
                indexes: unique.cloned().collect(),
            });
        }
        let no_match = || Error::ConflictTarget {
            table: def.id.to_string(),
        };
        let target = ConflictTarget::resolve(conflict, def, alias)?.ok_or_else(no_match)?;
        let has_key = target.is_primary_key(def);
        let matching = unique.filter(|index| {
            !has_key && index.state == IndexState::Ready && target.matches(index, def)
        });
        let indexes = Vec::from_iter(matching.cloned());
        if !has_key && indexes.is_empty() {
            return Err(no_match());
        }
        Ok(Self { has_key, indexes })
    }

    fn of_constraint(name: &str, table: &Table) -> Result<Self, Error> {
        let has_key = !table.def.has_hidden_key() && name == table.def.primary_key_name();
        let mut unique = table.indexes.iter().filter(|index| index.is_unique);
        let index = unique.find(|index| index.name == name && index.state == IndexState::Ready);
        if !has_key && index.is_none() {
            return Err(Error::ConflictTarget {
                table: table.def.id.to_string(),
            });
        }
        Ok(Self {
            has_key,
            indexes: Vec::from_iter(index.filter(|_| !has_key).cloned()),
        })
    }
}

impl<'a> ConflictDetector<'a> {
    pub fn new(
        arbiters: &'a Arbiters,
        table: &'a Table,
        write_set: &mut WriteSet,
        id: SliceId,
    ) -> Self {
        write_set
            .arbiters
            .extend(arbiters.indexes.iter().map(|index| index.name.clone()));
        Self {
            arbiters,
            table,
            id,
            pending: vec![HashMap::new(); arbiters.indexes.len()],
        }
    }

    /// Records a row that the write set is going to write.
    pub fn record(&mut self, key: &RowKey, row: &Row) {
        for (index, pending) in self.arbiters.indexes.iter().zip(&mut self.pending) {
            pending.insert(values_of(index, &self.table.def, row), key.clone());
        }
    }

    /// Returns the key of the conflicting row, if any. Fails if a row has the same primary key and the primary key is
    /// not an arbiter.
    pub fn find(
        &self,
        write_set: &mut WriteSet,
        key: &RowKey,
        row: &Row,
    ) -> Result<Option<RowKey>, Error> {
        let def = &self.table.def;
        for (index, pending) in self.arbiters.indexes.iter().zip(&self.pending) {
            let values = values_of(index, def, row);
            if !values.is_exclusive {
                continue;
            }
            let has_values = |key: &&RowKey| {
                write_set
                    .pending_row(self.id, key)
                    .is_some_and(|row| values_of(index, def, row) == values)
            };
            if let Some(conflicting_key) = pending.get(&values).filter(has_values) {
                return Ok(Some(conflicting_key.clone()));
            }
            if let Some(conflicting_key) =
                write_set.stored_key_with_values(self.id, index, &values)?
            {
                return Ok(Some(conflicting_key));
            }
        }
        match write_set.has(self.id, key)? {
            true if !self.arbiters.has_key => Err(Error::duplicate_key(def, None)),
            is_taken => Ok(is_taken.then(|| key.clone())),
        }
    }
}
