//! Folds the writes of a transaction's statements by key: each row keeps the first replaced version and the last values.

use std::collections::HashMap;
use std::sync::Arc;

use kalam_engine::{Catalog, ReadView, Table};
use kalam_link_core::SeqId;
use kalam_model::topic::Author;
use kalam_model::{Mutation, RowKey, Scope, TableKind, TableNumber, TableWrite};
use kalam_query_runtime::Error;

use super::{Entry, PendingRowId, SliceId, WriteBudget, WriteSet, key_of};

/// The write set of a whole transaction, while it is built.
pub struct FoldedWrites {
    write_set: WriteSet,
    catalog: Arc<Catalog>,
    /// The slices of `write_set`. With EXECUTE AS USER, every statement can write another one.
    slices: HashMap<(TableNumber, Scope), SliceId>,
    /// The row that each mutation went into, in ascending order of the mutations' provisional sequence numbers.
    rows: Vec<(SeqId, PendingRowId)>,
}

impl FoldedWrites {
    /// Starts to fold. `committed` must have the transaction's catalog, and none of its writes.
    pub fn new(committed: ReadView, budget: WriteBudget) -> Self {
        Self {
            catalog: Arc::clone(&committed.catalog),
            write_set: WriteSet::new(Some(committed), budget),
            slices: HashMap::new(),
            rows: Vec::new(),
        }
    }

    /// Adds the writes of the next statement, which the overlay has numbered from `first_seq` on.
    pub fn add(
        &mut self,
        first_seq: SeqId,
        writes: Vec<TableWrite>,
        arbiters: Vec<String>,
    ) -> Result<(), Error> {
        self.write_set.arbiters.extend(arbiters);
        let mut seq = first_seq;
        for write in writes {
            let Some(table) = self.catalog.table_by_number(write.table).cloned() else {
                return Err(Error::internal(
                    "a transaction wrote a table that its catalog lacks",
                ));
            };
            let slice = self.slices.entry((write.table, write.scope.clone()));
            let id = *slice.or_insert_with(|| self.write_set.add_slice(&table, &write.scope));
            for (index, mutation) in write.mutations.into_iter().enumerate() {
                if let Some(user) = Author::of(&write.authors, index) {
                    self.write_set.authors(id).set(&self.catalog, &table, user);
                }
                let row_id = self.add_mutation(id, &table, mutation)?;
                self.rows.push((seq, row_id));
                seq.0 += 1;
            }
        }
        Ok(())
    }

    /// Returns the row that has absorbed the version with this provisional sequence number.
    pub fn row_of(&self, seq: SeqId) -> Option<PendingRowId> {
        let index = self.rows.binary_search_by_key(&seq, |(seq, _)| *seq).ok()?;
        Some(self.rows[index].1)
    }

    pub fn into_write_set(self) -> WriteSet {
        WriteSet {
            is_folded: true,
            ..self.write_set
        }
    }

    fn add_mutation(
        &mut self,
        id: SliceId,
        table: &Table,
        mutation: Mutation,
    ) -> Result<PendingRowId, Error> {
        let (write_set, rows) = (&mut self.write_set, &self.rows);
        let is_pending = |seq| rows.first().is_some_and(|(first, _)| *first <= seq);
        match mutation {
            Mutation::Insert { row } if table.def.kind == TableKind::Stream => {
                write_set.insert(id, row)
            }
            Mutation::Insert { row } => {
                let key = key_of(table, &row)?;
                if write_set.slices[id.0].by_key.contains_key(&key) {
                    return write_set.put(id, key, None, Some(row));
                }
                // The key needs no lock, because `apply` rejects a duplicate.
                let entry = Entry {
                    key: Some(key),
                    base: None,
                    row: Some(row),
                    conditional: false,
                };
                write_set.push(id, entry)
            }
            Mutation::Update { old_seq, row, .. } => {
                write_set.put(id, key_of(table, &row)?, Some(old_seq), Some(row))
            }
            Mutation::Delete {
                old_seq,
                key: Some(key),
                ..
            } => write_set.put(id, key, Some(old_seq), None),
            Mutation::Delete { old_seq, .. } if is_pending(old_seq) => {
                self.cancel_stream_row(old_seq)
            }
            Mutation::Delete { old_seq, .. } => write_set.remove_seq(id, old_seq),
            Mutation::Truncate => write_set.truncate(id),
            Mutation::InsertEncoded { .. } => {
                Err(Error::internal("a transaction has encoded rows"))
            }
        }
    }

    /// Cancels the insert of a row of a STREAM table, which has no key by which it could be found.
    fn cancel_stream_row(&mut self, seq: SeqId) -> Result<PendingRowId, Error> {
        let missing = Error::internal("a transaction deleted a pending row that it never wrote");
        let row_id = self.row_of(seq).ok_or(missing)?;
        let entry = &mut self.write_set.slices[row_id.slice].entries[row_id.entry];
        // Without a key, the entry would be a TRUNCATE.
        (entry.key, entry.row) = (Some(RowKey::default()), None);
        Ok(row_id)
    }
}
