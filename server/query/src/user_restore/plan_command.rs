//! Compares some rows of a backup with the current rows, and builds the mutations of one write command.
//!
//! A restored row may need a unique value that another row holds now. That *holder* is restored in the same command,
//! which may in turn need another holder. If such a chain outgrows the command, its last holder is *displaced*: this
//! command deletes it, and the next one inserts it.

use std::collections::HashSet;
use std::sync::Arc;

use kalam_model::{IndexDef, IndexValues, Mutation, Row, RowKey, SeqId, versioned_msgpack};
use kalam_segment::block_on;
use kalam_sql::EvalContext;
use kalam_store::index::{IndexEntries, values_of};
use kalam_store::{Lookup, Snapshot};

use super::table_pair::TablePair;
use crate::error::Error;

/// The size at which a command takes no further rows. Small commands let other users' writes commit in between.
pub(super) const COMMAND_ROWS: usize = 1_000;
pub(super) const COMMAND_BYTES: usize = 1 << 20;

/// The size up to which a command grows to include the holders of unique values.
const CHAIN_ROWS_MAX: usize = 4_000;
const CHAIN_BYTES_MAX: usize = 8 << 20;

/// The state that a key must have after the restore.
pub(super) enum Wanted {
    Absent,
    /// A converted row of the backup, whose added columns are not filled yet.
    Saved(Row),
    /// The complete row of a displaced holder.
    Displaced(Row),
}

/// The numbers of rows that a restore has changed.
#[derive(Clone, Copy, Default)]
pub(super) struct RowCounts {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

/// The contents of one command.
#[derive(Default)]
pub(super) struct CommandPlan {
    pub mutations: Vec<Mutation>,
    /// The number of leading keys of the input that the command settles.
    pub settled: usize,
    pub displaced: Vec<(RowKey, Wanted)>,
    pub counts: RowCounts,
}

/// A row that holds values which a restored row needs in a unique index.
struct Holder {
    key: RowKey,
    index: Arc<IndexDef>,
    values: IndexValues,
}

/// The builder of one command, from one snapshot.
pub(super) struct CommandPlanner<'a> {
    pair: &'a TablePair,
    snapshot: &'a Snapshot,
    indexes: &'a [Arc<IndexDef>],
    context: &'a EvalContext<'a>,
    current: Lookup,
    plan: CommandPlan,
    changed: HashSet<RowKey>,
    holders: Vec<Holder>,
    /// The size of the old and new rows in the mutations.
    bytes: usize,
}

impl<'a> CommandPlanner<'a> {
    pub fn new(
        pair: &'a TablePair,
        snapshot: &'a Snapshot,
        indexes: &'a [Arc<IndexDef>],
        context: &'a EvalContext<'a>,
    ) -> Self {
        Self {
            pair,
            snapshot,
            indexes,
            context,
            current: Lookup::new(pair.current(snapshot)),
            plan: CommandPlan::default(),
            changed: HashSet::new(),
            holders: Vec::new(),
            bytes: 0,
        }
    }

    /// Plans a command that settles at least the first key. Blocks.
    pub fn plan(mut self, wanted: &[&(RowKey, Wanted)]) -> Result<CommandPlan, Error> {
        let keys = Vec::from_iter(wanted.iter().map(|(key, _)| key.clone()));
        for (position, (key, wanted)) in wanted.iter().enumerate() {
            if !self.changed.contains(key) {
                let old = block_on(self.current.by_key(key, &keys[position + 1..]))?;
                let new = self.complete(wanted, old.as_ref().map(|(_, row)| row))?;
                let is_full = self.bytes + bytes_of(old.as_ref(), new.as_ref()) > COMMAND_BYTES;
                if is_full && !self.plan.mutations.is_empty() {
                    break;
                }
                match (&old, &new) {
                    (None, None) => {}
                    (Some((_, old)), Some(new)) if are_identical(old, new) => {}
                    _ => {
                        self.count(old.is_some(), wanted);
                        self.add(key, old, new)?;
                    }
                }
            }
            self.plan.settled += 1;
        }
        let mut saved = Lookup::new(self.pair.backup.clone());
        // All chains advance together, so that short ones finish first and cold rows are fetched in bulk.
        while !self.holders.is_empty() {
            let holders = std::mem::take(&mut self.holders);
            let keys = Vec::from_iter(holders.iter().map(|holder| holder.key.clone()));
            for (position, holder) in holders.iter().enumerate() {
                if !self.changed.contains(&holder.key) {
                    self.release(holder, &keys[position + 1..], &mut saved)?;
                }
            }
        }
        Ok(self.plan)
    }

    /// Makes a holder give up its values, by restoring or displacing it.
    fn release(
        &mut self,
        holder: &Holder,
        upcoming: &[RowKey],
        saved: &mut Lookup,
    ) -> Result<(), Error> {
        let (pair, key) = (self.pair, &holder.key);
        let wanted = match block_on(saved.by_key(key, upcoming))? {
            Some((_, row)) => Wanted::Saved(pair.convert(row)?.1),
            None => Wanted::Absent,
        };
        let old = block_on(self.current.by_key(key, upcoming))?;
        let new = self.complete(&wanted, old.as_ref().map(|(_, row)| row))?;
        let keeps_values =
            |row: &Row| values_of(&holder.index, &pair.table.def, row).bytes == holder.values.bytes;
        if new.as_ref().is_some_and(keeps_values) {
            return Err(pair.duplicate_values(&holder.index.name));
        }
        let is_full = self.plan.mutations.len() >= CHAIN_ROWS_MAX
            || self.bytes + bytes_of(old.as_ref(), new.as_ref()) > CHAIN_BYTES_MAX;
        match new {
            Some(row) if is_full => {
                self.plan
                    .displaced
                    .push((key.clone(), Wanted::Displaced(row)));
                self.add(key, old, None)
            }
            new => {
                self.count(true, &wanted);
                self.add(key, old, new)
            }
        }
    }

    /// Returns the whole row that a key must have, given its current row.
    fn complete(&self, wanted: &Wanted, old: Option<&Row>) -> Result<Option<Row>, Error> {
        Ok(match wanted {
            Wanted::Absent => None,
            Wanted::Displaced(row) => Some(row.clone()),
            Wanted::Saved(row) => {
                let mut row = row.clone();
                self.pair.fill_added(&mut row, old, self.context)?;
                Some(row)
            }
        })
    }

    fn count(&mut self, exists: bool, wanted: &Wanted) {
        let counts = &mut self.plan.counts;
        match wanted {
            Wanted::Absent => counts.deleted += 1,
            Wanted::Saved(_) if !exists => counts.inserted += 1,
            Wanted::Saved(_) | Wanted::Displaced(_) => counts.updated += 1,
        }
    }

    /// Adds a mutation. It always includes the old row, so that it stays valid if that row is flushed meanwhile (I10).
    fn add(
        &mut self,
        key: &RowKey,
        old: Option<(SeqId, Row)>,
        new: Option<Row>,
    ) -> Result<(), Error> {
        self.bytes += bytes_of(old.as_ref(), new.as_ref());
        self.changed.insert(key.clone());
        if let Some(row) = &new {
            self.find_holders(key, row)?;
        }
        self.plan.mutations.extend(match (old, new) {
            (None, None) => None,
            (None, Some(row)) => Some(Mutation::Insert { row }),
            (Some((old_seq, old)), Some(row)) => Some(Mutation::Update {
                old_seq,
                old: Some(old),
                row,
            }),
            (Some((old_seq, old)), None) => Some(Mutation::Delete {
                old_seq,
                old: Some(old),
                key: Some(key.clone()),
            }),
        });
        Ok(())
    }

    fn find_holders(&mut self, key: &RowKey, row: &Row) -> Result<(), Error> {
        for index in self.indexes.iter().filter(|index| index.is_unique) {
            let values = values_of(index, &self.pair.table.def, row);
            if !values.is_exclusive {
                continue;
            }
            let entries = IndexEntries::new(self.current.reader().slice(), index.number);
            if let Some(entry) = entries.find(self.snapshot, &values, |entry| entry.key != *key)? {
                self.holders.push(Holder {
                    key: entry.key,
                    index: Arc::clone(index),
                    values,
                });
            }
        }
        Ok(())
    }
}

fn bytes_of(old: Option<&(SeqId, Row)>, new: Option<&Row>) -> usize {
    old.map_or(0, |(_, row)| row.encoded_bytes()) + new.map_or(0, Row::encoded_bytes)
}

/// Compares rows by their encoding, in which NaN equals itself and -0 differs from 0.
fn are_identical(old: &Row, new: &Row) -> bool {
    versioned_msgpack::encode(old) == versioned_msgpack::encode(new)
}
