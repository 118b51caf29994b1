//! Applies the schema version that replaces a hidden key. The UNIQUE constraint with the new key's name becomes that key, and so
//! stops being an index in the same commit.

use kalam_model::{Rejection, TableDef};
use kalam_store::system_records::INDEXES;
use kalam_store::{Batch, rekey};

use super::{Applier, ApplyError};
use crate::catalog::Table;

/// Deletes the meta group's record of the index, unless concurrent DDL has made the change impossible.
pub(super) fn take_index(batch: &mut Batch, old: &Table, new: &TableDef) -> Result<(), Rejection> {
    let is_possible = !old.indexes.iter().any(|index| index.blocks_key_change())
        && !new.has_file_column()
        && new.key_indexes().all(|at| !new.columns[at].nullable);
    let index = old.indexes.iter().find(|index| index.becomes_key_of(new));
    let index = index.filter(|_| is_possible).ok_or(Rejection::Stale)?;
    INDEXES.delete(batch, &(new.number, index.number));
    Ok(())
}

impl Applier {
    /// Gives the data group's rows the key of `new`, if that version replaces a hidden key.
    pub(super) fn follow_new_key(
        &mut self,
        batch: &mut Batch,
        new: &TableDef,
    ) -> Result<(), ApplyError> {
        let table = new.number;
        if (self.schema_of(table)).is_some_and(|old| new.replaces_hidden_key_of(old)) {
            let mut indexes = self.indexes_of(table).to_vec();
            rekey::rewrite_entries(batch, new, &indexes, &self.slots_of(table))?;
            indexes.retain(|index| !index.becomes_key_of(new));
            self.store_indexes(batch, table, &indexes)?;
            self.indexes.insert(table, indexes);
        }
        Ok(())
    }
}
