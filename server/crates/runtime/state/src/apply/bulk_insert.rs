//! Applies an insert of [`EncodedRows`] without decoding them. It has the same effects as one insert for each row.

use std::sync::Arc;

use kalam_model::{
    Change, ChangeKind, EncodedRows, Mutation, Rejection, Row, Scope, SeqId, TableKind,
    TableNumber, TableWrite, Value,
};
use kalam_store::hot_tier::{self, KeyProblem};
use kalam_store::{Batch, Layouts, Slice, row_codec};

use super::rows::SliceWriter;
use super::{Applier, ApplyError};

/// The new rows of a watched table, which subscribers decode only as far as they need them.
#[derive(Clone, Debug)]
pub struct BulkInsert {
    pub layouts: Arc<Layouts>,
    pub scope: Scope,
    /// The sequence number of the first row. The others follow without gaps.
    pub first_seq: SeqId,
    pub rows: EncodedRows,
}

impl BulkInsert {
    #[must_use]
    pub fn table(&self) -> TableNumber {
        self.layouts.current().number
    }

    #[must_use]
    pub fn slice(&self) -> Slice {
        Slice::new(self.table(), &self.scope)
    }

    #[must_use]
    pub const fn last_seq(&self) -> SeqId {
        SeqId(self.first_seq.0 + self.rows.count() - 1)
    }

    /// Adds a change for each row that is wanted. `is_wanted` receives a row in which only `columns` are decoded.
    pub fn add_changes(
        &self,
        changes: &mut Vec<Change>,
        columns: &[usize],
        is_wanted: impl Fn(&Row, SeqId) -> bool,
    ) -> Result<(), kalam_store::Error> {
        let table = self.layouts.current();
        let mut row = Row(vec![Value::Null; table.columns.len()]);
        for (seq, bytes) in (self.first_seq.0..).map(SeqId).zip(self.rows.iter()) {
            row_codec::decode_into(&self.layouts, bytes, columns, &mut row)?;
            if is_wanted(&row, seq) {
                let new = row_codec::decode(&self.layouts, bytes)?;
                changes.push(Change {
                    table: Arc::clone(table),
                    scope: self.scope.clone(),
                    seq,
                    kind: ChangeKind::Insert { new },
                });
            }
        }
        Ok(())
    }
}

impl Applier {
    /// Checks the encoded rows of a write. Replaces them with ordinary inserts if anything needs their values.
    pub(super) fn check_encoded_rows(
        &self,
        write: &mut TableWrite,
        packs_rows: bool,
    ) -> Result<(), ApplyError> {
        let Some(rows) = write.encoded_rows() else {
            return Ok(());
        };
        let (table, layouts) = (write.table, self.check_schema(write)?);
        let def = layouts.current();
        if rows.count() == 0 || !rows.iter().all(|row| row_codec::is_current(&layouts, row)) {
            return Err(Rejection::Malformed { table }.into());
        }
        let needs_values = !self.indexes_of(table).is_empty()
            || !self.foreign_keys.of(table).is_empty()
            || !self.topic_sources.of_table(table).is_empty()
            || self.member_queries.contains_key(&table)
            || def.has_file_column()
            || def.options.owner_column.is_some()
            || (def.kind == TableKind::Stream && !packs_rows);
        if needs_values {
            let insert = |row| row_codec::decode(&layouts, row).map(|row| Mutation::Insert { row });
            let inserts: Result<_, _> = rows.iter().map(insert).collect();
            write.mutations = inserts.map_err(|_| Rejection::Malformed { table })?;
        }
        Ok(())
    }
}

impl SliceWriter<'_> {
    /// Stores rows from the sequence number `seq` on. The first row has the position `index` in its command.
    pub(super) fn insert_encoded(
        &mut self,
        batch: &mut Batch,
        rows: &EncodedRows,
        seq: SeqId,
        index: u64,
    ) -> Result<(), ApplyError> {
        if let Some((packs, _)) = &mut self.packs {
            for (seq, row) in (seq.0..).zip(rows.iter()) {
                packs.append(batch, SeqId(seq), row);
            }
            return Ok(());
        }
        self.gained += rows.count();
        let rejected = hot_tier::insert_encoded(batch, self.slice, self.layouts, seq, rows)?;
        let Some((position, problem)) = rejected else {
            return Ok(());
        };
        let (table, mutation) = (self.number, index + position);
        Err(ApplyError::from(match problem {
            KeyProblem::Malformed => Rejection::Malformed { table },
            KeyProblem::TooLong => Rejection::KeyTooLong { table, mutation },
            KeyProblem::Duplicate => Rejection::DuplicateKey { table, mutation },
        }))
    }
}
