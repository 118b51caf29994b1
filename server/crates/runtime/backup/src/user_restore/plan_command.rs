//! Compares some rows of a backup with the current rows, and builds one table's mutations for a write command.
//!
//! A restored row may need a unique value that another row holds now. That *holder* is restored in the same command,
//! which may in turn need another holder. If such a chain outgrows the command, its last holder is *displaced*: this
//! command deletes it, and the next one inserts it. Rows of a table with foreign keys or files are never displaced.
//! Nor is a row with values that the backup lacks, because an interruption between the two commands would lose them.
//!
//! A row that was written after the restore started is kept. If a constraint needs it to change, the restore fails.

use std::collections::HashSet;
use std::sync::Arc;

use kalam_engine::ForeignKeyLink;
use kalam_engine::{ForeignKeys, ReadView};
use kalam_model::{
    IndexDef, IndexValues, Mutation, Row, RowKey, Scope, SeqId, TableDef, TableNumber,
    versioned_msgpack,
};
use kalam_segment::block_on;
use kalam_sql::EvalContext;
use kalam_store::index::{IndexEntries, values_of};
use kalam_store::{Lookup, Slice, Snapshot};

use super::table_pair::TablePair;
use crate::user_data_error::UserDataError;

/// The size at which a command takes no further rows. Small commands let other users' writes commit in between.
pub(super) const COMMAND_ROWS: usize = 1_000;
pub(super) const COMMAND_BYTES: usize = 1 << 20;

/// The size up to which a command grows to include the holders of unique values.
const CHAIN_ROWS_MAX: usize = 4_000;
const CHAIN_BYTES_MAX: usize = 8 << 20;

/// The size up to which a command grows if it cannot be split. It leaves room below the engine's limit.
pub(super) const RELATED_ROWS_MAX: usize = 50_000;
pub(super) const RELATED_BYTES_MAX: usize = 12 << 20;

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

impl RowCounts {
    pub const fn add(&mut self, more: Self) {
        self.inserted += more.inserted;
        self.updated += more.updated;
        self.deleted += more.deleted;
    }
}

/// The contents of one command.
#[derive(Default)]
pub(super) struct CommandPlan {
    pub writes: Vec<(Arc<TableDef>, Vec<Mutation>)>,
    /// The number of leading keys of the input that the command settles.
    pub settled: usize,
    pub displaced: Vec<(RowKey, Wanted)>,
    pub counts: RowCounts,
}

impl CommandPlan {
    pub fn of<'a>(planners: impl Iterator<Item = CommandPlanner<'a>>, settled: usize) -> Self {
        let mut plan = Self {
            settled,
            ..Self::default()
        };
        for planner in planners.filter(|planner| !planner.mutations.is_empty()) {
            let def = Arc::clone(&planner.pair.table.def);
            plan.writes.push((def, planner.mutations));
            plan.displaced.extend(planner.displaced);
            plan.counts.add(planner.counts);
        }
        plan
    }
}

/// A row that must be restored in the same command as another, because of a foreign key.
pub(super) struct RelatedRow {
    pub table: TableNumber,
    pub key: RowKey,
    pub constraint: String,
    /// Set if `key` is a parent key of this foreign key, instead of a primary key.
    pub parent_of: Option<Arc<ForeignKeyLink>>,
}

impl RelatedRow {
    fn parent(link: &Arc<ForeignKeyLink>, key: RowKey) -> Self {
        Self {
            table: link.parent_number(),
            key,
            constraint: link.name.clone(),
            parent_of: link.to_parent.is_by_index().then(|| Arc::clone(link)),
        }
    }
}

/// A row that holds values which a restored row needs in a unique index.
struct Holder {
    key: RowKey,
    index: Arc<IndexDef>,
    values: IndexValues,
}

/// The builder of one table's part of a command, from one snapshot. Its methods block.
pub(super) struct CommandPlanner<'a> {
    pair: &'a TablePair,
    snapshot: &'a Snapshot,
    indexes: &'a [Arc<IndexDef>],
    foreign_keys: &'a ForeignKeys,
    context: &'a EvalContext<'a>,
    current: Lookup,
    saved: Lookup,
    mutations: Vec<Mutation>,
    displaced: Vec<(RowKey, Wanted)>,
    counts: RowCounts,
    changed: HashSet<RowKey>,
    holders: Vec<Holder>,
    related: Vec<RelatedRow>,
    /// The size of the old and new rows in the mutations.
    bytes: usize,
}

impl<'a> CommandPlanner<'a> {
    pub fn new(
        pair: &'a TablePair,
        view: &'a ReadView,
        context: &'a EvalContext<'a>,
    ) -> Result<Self, UserDataError> {
        let table = view.catalog.table_by_number(pair.number());
        let table = table.filter(|table| table.def.schema_version == pair.table.def.schema_version);
        Ok(Self {
            pair,
            snapshot: &view.snapshot,
            // An index can be created or dropped without a new schema version.
            indexes: &table.ok_or_else(|| pair.table_changed())?.indexes,
            foreign_keys: view.catalog.foreign_keys(),
            context,
            current: Lookup::new(pair.current(&view.snapshot)),
            saved: Lookup::new(pair.backup.clone()),
            mutations: Vec::new(),
            displaced: Vec::new(),
            counts: RowCounts::default(),
            changed: HashSet::new(),
            holders: Vec::new(),
            related: Vec::new(),
            bytes: 0,
        })
    }

    /// Returns the number of mutations and the size of their rows.
    pub fn size(&self) -> (usize, usize) {
        (self.mutations.len(), self.bytes)
    }

    pub fn take_related(&mut self) -> Vec<RelatedRow> {
        std::mem::take(&mut self.related)
    }

    /// Settles at least the first key, and returns the number of leading keys that it settled.
    pub fn settle(&mut self, wanted: &[&(RowKey, Wanted)]) -> Result<usize, UserDataError> {
        let mut settled = 0;
        let keys = Vec::from_iter(wanted.iter().map(|(key, _)| key.clone()));
        for (position, (key, wanted)) in wanted.iter().enumerate() {
            if !self.changed.contains(key) {
                let old = block_on(self.current.by_key(key, &keys[position + 1..]))?;
                let new = self.complete(wanted, old.as_ref().map(|(_, row)| row))?;
                let is_full = self.bytes + bytes_of(old.as_ref(), new.as_ref()) > COMMAND_BYTES;
                if is_full && !self.mutations.is_empty() {
                    break;
                }
                // The restore itself has deleted a displaced row.
                let is_displaced = matches!(wanted, Wanted::Displaced(_)) && old.is_none();
                if differs(old.as_ref(), new.as_ref())
                    && (is_displaced || !self.pair.is_newer(key, old.as_ref())?)
                {
                    self.count(old.is_some(), wanted);
                    self.add(key, old, new)?;
                }
            }
            settled += 1;
        }
        self.release_holders()?;
        Ok(settled)
    }

    /// Restores rows that must change for the foreign key `constraint` to hold. Returns false as soon as the mutations
    /// are larger than one command may be.
    pub fn restore_related(
        &mut self,
        keys: &[RowKey],
        constraint: &str,
    ) -> Result<bool, UserDataError> {
        for (position, key) in keys.iter().enumerate() {
            if self.changed.contains(key) {
                continue;
            }
            let upcoming = &keys[position + 1..];
            let wanted = self.saved_state(key, upcoming)?;
            let old = block_on(self.current.by_key(key, upcoming))?;
            let new = self.complete(&wanted, old.as_ref().map(|(_, row)| row))?;
            if !differs(old.as_ref(), new.as_ref()) {
                return Err(self.pair.broken_reference(constraint));
            }
            if self.pair.is_newer(key, old.as_ref())? {
                return Err(UserDataError::Conflict);
            }
            self.count(old.is_some(), &wanted);
            self.add(key, old, new)?;
            if self.bytes > RELATED_BYTES_MAX {
                return Ok(false);
            }
        }
        self.release_holders()?;
        Ok(true)
    }

    fn release_holders(&mut self) -> Result<(), UserDataError> {
        // All chains advance together, so that short ones finish first and cold rows are fetched in bulk.
        while !self.holders.is_empty() {
            let holders = std::mem::take(&mut self.holders);
            let keys = Vec::from_iter(holders.iter().map(|holder| holder.key.clone()));
            for (position, holder) in holders.iter().enumerate() {
                if !self.changed.contains(&holder.key) {
                    self.release(holder, &keys[position + 1..])?;
                }
            }
        }
        Ok(())
    }

    /// Makes a holder give up its values, by restoring or displacing it.
    fn release(&mut self, holder: &Holder, upcoming: &[RowKey]) -> Result<(), UserDataError> {
        let (pair, key) = (self.pair, &holder.key);
        let wanted = self.saved_state(key, upcoming)?;
        let old = block_on(self.current.by_key(key, upcoming))?;
        let new = self.complete(&wanted, old.as_ref().map(|(_, row)| row))?;
        let keeps_values =
            |row: &Row| values_of(&holder.index, &pair.table.def, row).bytes == holder.values.bytes;
        if new.as_ref().is_some_and(keeps_values) {
            return Err(pair.duplicate_values(&holder.index.name));
        }
        if pair.is_newer(key, old.as_ref())? {
            return Err(UserDataError::Conflict);
        }
        let is_full = self.mutations.len() >= CHAIN_ROWS_MAX
            || self.bytes + bytes_of(old.as_ref(), new.as_ref()) > CHAIN_BYTES_MAX;
        let can_displace = self.foreign_keys.of(pair.number()).is_empty()
            && self.foreign_keys.referencing(pair.number()).is_empty()
            && !pair.table.def.has_file_column()
            && !new.as_ref().is_some_and(|row| pair.has_added_values(row));
        if !can_displace
            && (self.mutations.len() > RELATED_ROWS_MAX || self.bytes > RELATED_BYTES_MAX)
        {
            return Err(pair.too_many_holders(&holder.index.name));
        }
        match new {
            Some(row) if is_full && can_displace => {
                self.displaced.push((key.clone(), Wanted::Displaced(row)));
                self.add(key, old, None)
            }
            new => {
                self.count(true, &wanted);
                self.add(key, old, new)
            }
        }
    }

    fn saved_state(&mut self, key: &RowKey, upcoming: &[RowKey]) -> Result<Wanted, UserDataError> {
        Ok(match block_on(self.saved.by_key(key, upcoming))? {
            Some((seq, row)) if self.pair.unexpired.contains(seq) => {
                Wanted::Saved(self.pair.convert(row)?.1)
            }
            _ => Wanted::Absent,
        })
    }

    /// Returns the whole row that a key must have, given its current row.
    fn complete(&self, wanted: &Wanted, old: Option<&Row>) -> Result<Option<Row>, UserDataError> {
        Ok(match wanted {
            Wanted::Absent => None,
            Wanted::Displaced(row) => Some(row.clone()),
            Wanted::Saved(row) => {
                let mut row = row.clone();
                self.pair.fill_added(&mut row, old, self.context)?;
                self.pair.files.replace(self.pair, &mut row, old)?;
                Some(row)
            }
        })
    }

    fn count(&mut self, exists: bool, wanted: &Wanted) {
        let counts = &mut self.counts;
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
    ) -> Result<(), UserDataError> {
        self.bytes += bytes_of(old.as_ref(), new.as_ref());
        self.changed.insert(key.clone());
        if let Some(row) = &new {
            self.pair.check_row(row, |_| true)?;
            self.find_holders(key, row)?;
            self.find_missing_parents(row)?;
        }
        if let Some((_, old)) = &old {
            self.find_children(old, new.as_ref())?;
        }
        self.mutations.extend(match (old, new) {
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

    fn find_missing_parents(&mut self, row: &Row) -> Result<(), UserDataError> {
        for link in self.foreign_keys.of(self.pair.number()) {
            let table = link.parent_number();
            if let Some(key) = link.to_parent.key_of(row)
                && !link
                    .to_parent
                    .exists(self.snapshot, &self.slice_of(table), &key)?
            {
                self.related.push(RelatedRow::parent(link, key));
            }
        }
        Ok(())
    }

    /// Finds the rows that must change because a row gives up a parent key: its children, or the parent that takes over the key.
    fn find_children(&mut self, old: &Row, new: Option<&Row>) -> Result<(), UserDataError> {
        for link in self.foreign_keys.referencing(self.pair.number()) {
            let kept = new.and_then(|row| link.to_parent.key_of_parent(row));
            let Some(key) = link
                .to_parent
                .key_of_parent(old)
                .filter(|key| Some(key) != kept.as_ref())
            else {
                continue;
            };
            if link.to_parent.is_by_index() && self.pair.saved_parent(link, &key)?.is_some() {
                self.related.push(RelatedRow::parent(link, key));
                continue;
            }
            let (table, slice) = (link.child_number(), self.slice_of(link.child_number()));
            // One row beyond the limit is enough for the plan to fail.
            let rows_max = RELATED_ROWS_MAX.saturating_sub(self.related.len()) + 1;
            let mut children = link.to_children.scan(&slice, &key)?;
            for (key, _) in children.next_page(self.snapshot, rows_max)? {
                let constraint = link.name.clone();
                self.related.push(RelatedRow {
                    table,
                    key,
                    constraint,
                    parent_of: None,
                });
            }
        }
        Ok(())
    }

    fn slice_of(&self, table: TableNumber) -> Slice {
        Slice::new(table, &Scope::User(self.pair.user.clone()))
    }

    fn find_holders(&mut self, key: &RowKey, row: &Row) -> Result<(), UserDataError> {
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
pub(super) fn differs(old: Option<&(SeqId, Row)>, new: Option<&Row>) -> bool {
    match (old, new) {
        (Some((_, old)), Some(new)) => {
            versioned_msgpack::encode(old) != versioned_msgpack::encode(new)
        }
        (old, new) => old.is_some() || new.is_some(),
    }
}
