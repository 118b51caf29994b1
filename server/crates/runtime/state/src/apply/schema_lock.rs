//! Applies the commands of the schema lock, rejects the commands that must wait for it, and drops the staged data when it is
//! released (I26). Each group has its own record of the lock, and a user group gets the commands through the outbox.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, IndexNumber, LockCommand, LockHolder, LockId, OutboxRecord, Rejection,
    SchemaLock, TableNumber,
};
use kalam_store::index::{self, IndexEntries};
use kalam_store::schema_lock::{self, HEARTBEAT_COUNTER};
use kalam_store::system_records::{self, COUNTERS, EmptyKey, TABLE_COUNTER};
use kalam_store::{Batch, Slice};

use super::{Applier, ApplyError};
use crate::error::Error;

impl Applier {
    pub(super) fn change_lock(
        &mut self,
        batch: &mut Batch,
        id: LockId,
        command: &LockCommand,
    ) -> Result<ApplyResult, ApplyError> {
        let is_held = self.require_lock(id).is_ok();
        match command {
            LockCommand::Acquire(_) if is_held => return Ok(ApplyResult::Done),
            LockCommand::Acquire(holder) => self.acquire_lock(batch, id, holder.clone())?,
            LockCommand::Release if !is_held => return Ok(ApplyResult::Done),
            LockCommand::Release => self.release_lock(batch)?,
            _ if !is_held => return Err(Rejection::LockLost.into()),
            LockCommand::LockTables(tables) => {
                self.abandon_segments(batch, |slice| tables.contains(&slice.table()))?;
                self.edit_lock(batch, |lock| lock.tables.extend(tables));
            }
            LockCommand::Heartbeat => {
                system_records::next_number(batch, HEARTBEAT_COUNTER)?;
                return Ok(ApplyResult::Done);
            }
        }
        self.publish_lock();
        if self.relays_definitions() {
            let record = OutboxRecord::SchemaLock(id, command.clone());
            self.outgoing.push(record);
        }
        Ok(ApplyResult::Done)
    }

    pub(super) fn require_lock(&self, id: LockId) -> Result<(), Rejection> {
        let held = self.lock.as_ref().filter(|lock| lock.id == id);
        held.map(|_| ()).ok_or(Rejection::LockLost)
    }

    /// Rejects a command that would change a definition, or the storage of a locked table's rows. A write is checked for each of
    /// its tables, because it can cascade.
    pub(super) fn check_lock(&self, command: &Command) -> Result<(), Rejection> {
        match command {
            Command::BeginSegment { folder, .. } => self.check_unlocked(folder.table),
            Command::ExpireStream { table, .. } | Command::SettleEntries { table, .. } => {
                self.check_unlocked(*table)
            }
            _ if command.changes_definitions() => Err(Rejection::Locked { table: None }),
            _ => Ok(()),
        }
    }

    #[inline]
    pub(super) fn check_unlocked(&self, table: TableNumber) -> Result<(), Rejection> {
        match &self.lock {
            Some(lock) if lock.tables.contains(&table) => {
                Err(Rejection::Locked { table: Some(table) })
            }
            _ => Ok(()),
        }
    }

    /// Records that an index has staged entries in this group, so that the release or a purge finds them.
    pub(super) fn note_staged_index(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
    ) {
        self.edit_lock(batch, |lock| {
            lock.staged_indexes.insert((table, index));
        });
    }

    /// Removes the staged entries of a purged user's slice.
    pub(super) fn clear_staged_entries(
        &self,
        batch: &mut Batch,
        slice: &Slice,
    ) -> Result<(), ApplyError> {
        for index in self.staged_indexes_of(slice.table()) {
            IndexEntries::new(slice, index).clear(batch)?;
        }
        Ok(())
    }

    /// Removes the entries of a table's staged indexes. The group must still have the schema, which determines its slots.
    pub(super) fn drop_staged_indexes(
        &self,
        batch: &mut Batch,
        table: TableNumber,
    ) -> Result<(), ApplyError> {
        for index in self.staged_indexes_of(table) {
            index::drop_index(batch, index, &self.slots_of(table))?;
        }
        Ok(())
    }

    /// Releases the lock without checking its id. Call it only when the transaction that took the lock cannot still be running.
    pub(super) fn release_abandoned_lock(&mut self, batch: &mut Batch) -> Result<(), Error> {
        let Some(id) = self.lock.as_ref().map(|lock| lock.id) else {
            return Ok(());
        };
        self.apply_record(batch, OutboxRecord::SchemaLock(id, LockCommand::Release))
    }

    /// Deletes the lock and the staged data that no definition refers to, and wakes the jobs that have waited.
    pub(super) fn release_lock(&mut self, batch: &mut Batch) -> Result<(), ApplyError> {
        for table in Vec::from_iter(self.schemas.keys().copied()) {
            if (self.schema_of(table)).is_some_and(|def| def.options.replaces.is_some()) {
                self.drop_table_data(batch, table)?;
            } else {
                self.drop_staged_indexes(batch, table)?;
            }
        }
        schema_lock::record(self.group).delete(batch, &EmptyKey);
        self.lock = None;
        self.effects.has_index_work = true;
        self.effects.has_changed_all_users_jobs = true;
        Ok(())
    }

    /// Changes the held lock, in memory and in the batch.
    pub(super) fn edit_lock(&mut self, batch: &mut Batch, edit: impl FnOnce(&mut SchemaLock)) {
        if let Some(lock) = &mut self.lock {
            edit(Arc::make_mut(lock));
            schema_lock::record(self.group).put(batch, &EmptyKey, lock);
        }
    }

    /// Shows the lock in the next catalog. That also invalidates the drafts of large writes, which have not seen the lock.
    pub(super) fn publish_lock(&mut self) {
        if self.group.is_main() {
            let lock = self.lock.clone();
            self.change_catalog().set_schema_lock(lock);
        }
        self.durable = true;
    }

    fn acquire_lock(
        &mut self,
        batch: &mut Batch,
        id: LockId,
        holder: LockHolder,
    ) -> Result<(), Rejection> {
        if self.lock.is_some() {
            return Err(Rejection::Locked { table: None });
        }
        let lock = SchemaLock {
            id,
            holder,
            tables: BTreeSet::new(),
            staged_indexes: BTreeSet::new(),
        };
        schema_lock::record(self.group).put(batch, &EmptyKey, &lock);
        self.lock = Some(Arc::new(lock));
        Ok(())
    }

    /// Returns the table's indexes that have staged entries, and that writes do not maintain.
    fn staged_indexes_of(&self, table: TableNumber) -> impl Iterator<Item = IndexNumber> {
        let listed = self.indexes_of(table);
        let staged = self.lock.iter().flat_map(|lock| &lock.staged_indexes);
        staged
            .filter(move |(of, index)| {
                *of == table && !listed.iter().any(|def| def.number == *index)
            })
            .map(|(_, index)| *index)
    }
}

/// Makes sure that no later table gets the number of a staging table, whose files are removed in the background.
pub(super) fn reserve_number(batch: &mut Batch, number: u32) -> Result<(), ApplyError> {
    raise_next_number(batch, u64::from(number) + 1)?;
    Ok(())
}

/// Raises the next table or index number to at least `min`, and returns it.
pub(super) fn raise_next_number(batch: &mut Batch, min: u64) -> Result<u64, kalam_store::Error> {
    let next = COUNTERS.get(batch, TABLE_COUNTER)?.unwrap_or(1).max(min);
    COUNTERS.put(batch, TABLE_COUNTER, &next);
    Ok(next)
}
