//! Applies the commands that store a schema transaction's data ahead of its commit. `schema_lock` drops that data.
//!
//! None of them needs an fsync: a crash releases the lock, and the commit that puts the data in place is fsynced.

use std::sync::Arc;

use kalam_model::{
    ApplyResult, IndexDef, IndexEntry, LockId, Mutation, Rejection, Scope, SeqId, StageCommand,
    StagedRow, TableDef, TableNumber, Timestamp,
};
use kalam_store::index::IndexEntries;
use kalam_store::{Batch, Slice, purges};

use super::index::{check_length, check_unique};
use super::rows::SliceWriter;
use super::schema_lock::reserve_number;
use super::{Applier, ApplyError};

impl Applier {
    pub(super) fn stage(
        &mut self,
        batch: &mut Batch,
        lock: LockId,
        command: StageCommand,
    ) -> Result<ApplyResult, ApplyError> {
        self.require_lock(lock)?;
        match command {
            StageCommand::Table { table, indexes } => self.stage_table(batch, *table, indexes)?,
            StageCommand::Rows {
                table,
                time,
                slices,
            } => self.stage_rows(batch, table, time, slices)?,
            StageCommand::Entries { index, slices } => {
                stage_entries(batch, &index, slices)?;
                self.note_staged_index(batch, index.table, index.number);
            }
        }
        self.effects.has_staged_rows = true;
        Ok(ApplyResult::Done)
    }

    fn stage_table(
        &mut self,
        batch: &mut Batch,
        def: TableDef,
        indexes: Vec<IndexDef>,
    ) -> Result<(), ApplyError> {
        let table = def.number;
        if self.group.is_main() {
            reserve_number(batch, table.0)?;
        }
        self.put_schema(batch, def)?;
        self.put_indexes(batch, table, indexes).map(drop)
    }

    fn stage_rows(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        time: Timestamp,
        slices: Vec<(Scope, Vec<StagedRow>)>,
    ) -> Result<(), ApplyError> {
        let layouts = self.schemas.get(&table);
        let layouts = Arc::clone(layouts.ok_or(Rejection::NoSuchTable { table })?);
        let (mut last, mut index) = (self.last_seq, 0);
        for (scope, rows) in slices {
            if let Scope::User(user) = &scope
                && purges::markers(self.group).get(batch, user)?.is_some()
            {
                continue;
            }
            let slice = Slice::new(table, &scope);
            let mut target =
                SliceWriter::new(&layouts, &slice, self.indexes_of(table), SeqId::ZERO);
            // No job adds deferred entries to a table that the catalog lacks.
            target.indexes.postings.additions = usize::MAX;
            for (kept, row) in rows {
                let seq = kept.unwrap_or_else(|| last.next(time.unix_ms()));
                last = last.max(seq);
                self.copy_uploads(batch, &layouts, &scope, &row)?;
                target.apply(batch, Mutation::Insert { row }, seq, index)?;
                index += 1;
            }
            target.indexes.check_in_any_order(batch)?;
        }
        self.last_seq = last;
        Ok(())
    }
}

/// Skips the entries of the rows that a purge has deleted since the transaction read them.
fn stage_entries(
    batch: &mut Batch,
    index: &IndexDef,
    slices: Vec<(Scope, Vec<IndexEntry>)>,
) -> Result<(), ApplyError> {
    for (scope, found) in slices {
        let slice = Slice::new(index.table, &scope);
        let entries = IndexEntries::new(&slice, index.number);
        for entry in found {
            if entries.is_live(batch, &entry)? {
                check_length(index, &entry, 0)?;
                check_unique(batch, &entries, index, &entry, 0, |other| {
                    other != entry.seq
                })?;
                entries.put(batch, &entry);
            }
        }
    }
    Ok(())
}
