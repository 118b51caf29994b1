//! Collects the pending writes of one statement, or the folded writes of a transaction.
//!
//! A write set becomes one command (I3), whose updates and deletes name the row versions that they replace (I10). In a
//! transaction, each statement's write set is first applied to the transaction's overlay.

mod budget;
pub mod constraint_checks;
mod dependencies;
mod fold;
mod lock_keys;
pub mod policy_checks;
mod row_authors;
mod seal;
mod trigger_state;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kalam_engine::{ReadView, Table};
use kalam_link_core::SeqId;
use kalam_model::{
    EncodedRows, IndexDef, IndexValues, Row, RowKey, Scope, SeqRange, TableKind, Timestamp,
    is_provisional,
};
use kalam_query_runtime::Error;
use kalam_store::index::IndexEntries;
use kalam_store::{Lookup, Slice, SliceReader, Snapshot};

pub use budget::WriteBudget;
pub use dependencies::KeyDependency;
pub use fold::FoldedWrites;
use row_authors::Authors;
pub use seal::{OldRows, SealedWrites};
pub use trigger_state::{QueuedRow, TriggerState};

const NO_READ_VIEW: Error = Error::internal("a write set without a read view tried to read");

/// The pending writes of one statement or transaction, grouped by slice.
pub struct WriteSet {
    /// The view that the statement reads, or `None` if it looks up no rows.
    read_view: Option<ReadView>,
    /// Whether the replaced versions may come from older snapshots than that of `read_view`.
    is_folded: bool,
    slices: Vec<SliceWrites>,
    budget: WriteBudget,
    /// The names of the unique indexes that ON CONFLICT has checked.
    pub arbiters: BTreeSet<String>,
    /// `None` unless a written table has triggers.
    pub triggers: Option<Box<TriggerState>>,
    /// The rows that an UPDATE or DELETE may change, if the write set is a part of a large write.
    pub target_seqs: Option<SeqRange>,
}

/// The pending writes to one slice.
struct SliceWrites {
    table: Arc<Table>,
    scope: Scope,
    slice: Slice,
    /// The pending rows, in the order in which they were first written.
    entries: Vec<Entry>,
    /// The rows of a bulk insert, which has no entries.
    encoded: Option<EncodedRows>,
    /// The entries that lookups see, by their key.
    by_key: HashMap<RowKey, usize>,
    /// Whether `entries` has a TRUNCATE, after which no entry depends on a stored row.
    is_truncated: bool,
    /// The lookup for stored rows, or `None` if the write set has no read view.
    stored: Option<Lookup>,
    /// The replaced versions that may be in segments, each with its old row if the command includes it.
    cold: BTreeMap<SeqId, Option<Row>>,
    authors: Authors,
}

impl SliceWrites {
    /// Returns a reader for the slice. The time is irrelevant, because it only reads rows by key, and those never
    /// expire.
    fn reader(&self, snapshot: &Snapshot) -> SliceReader {
        SliceReader::new(
            snapshot,
            &self.table.layouts,
            self.slice.clone(),
            Timestamp::default(),
        )
    }

    fn stored(&mut self) -> Result<&mut Lookup, Error> {
        self.stored.as_mut().ok_or(NO_READ_VIEW)
    }

    fn pending(&self, key: &RowKey) -> Option<&Entry> {
        self.by_key.get(key).map(|&entry| &self.entries[entry])
    }
}

/// The pending change to one row. An entry without a key, base and row is a TRUNCATE.
struct Entry {
    /// The primary key, or `None` if the row is never looked up.
    key: Option<RowKey>,
    /// The sequence number of the version that is replaced.
    base: Option<SeqId>,
    row: Option<Row>,
    /// Whether the change depends on a read, in which case the key is locked while the command is in flight.
    conditional: bool,
}

/// A handle to a pending row, used to find its sequence number after the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingRowId {
    slice: usize,
    entry: usize,
}

/// The index of a slice in a [`WriteSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceId(usize);

/// A live row that a lookup found, either stored or pending.
#[derive(Clone, Debug)]
pub struct FoundRow {
    /// The row's sequence number, or `None` if this write set wrote the row. The number is provisional if an earlier
    /// statement of the transaction wrote the row.
    pub seq: Option<SeqId>,
    pub row: Row,
}

impl FoundRow {
    pub fn stored((seq, row): (SeqId, Row)) -> Self {
        Self {
            seq: Some(seq),
            row,
        }
    }

    /// Returns the row's sequence number for evaluating expressions. A pending row has none yet, so this fails if the
    /// expression uses `_seq`.
    pub fn seq_for(&self, uses_seq: bool) -> Result<SeqId, Error> {
        if uses_seq && self.seq.is_none_or(is_provisional) {
            return Err(Error::pending_seq());
        }
        Ok(self.seq.unwrap_or_default())
    }
}

impl WriteSet {
    /// Creates a write set. In a transaction, `budget` already counts the writes of the earlier statements.
    pub fn new(read_view: Option<ReadView>, budget: WriteBudget) -> Self {
        Self {
            read_view,
            is_folded: false,
            slices: Vec::with_capacity(1),
            arbiters: BTreeSet::new(),
            triggers: None,
            target_seqs: None,
            budget,
        }
    }

    /// Returns a copy of the budget, for rows that are built before they are added. Using a copy avoids charging them
    /// twice.
    pub fn budget(&self) -> WriteBudget {
        self.budget
    }

    /// Returns the id for the slice of `table` in `scope`, adding the slice if it is new.
    pub fn slice(&mut self, table: &Arc<Table>, scope: &Scope) -> SliceId {
        let known = |writes: &SliceWrites| {
            writes.table.def.number == table.def.number && writes.scope == *scope
        };
        match self.slices.iter().position(known) {
            Some(index) => SliceId(index),
            None => self.add_slice(table, scope),
        }
    }

    fn add_slice(&mut self, table: &Arc<Table>, scope: &Scope) -> SliceId {
        let mut writes = SliceWrites {
            slice: Slice::new(table.def.number, scope),
            table: Arc::clone(table),
            scope: scope.clone(),
            entries: Vec::with_capacity(1),
            encoded: None,
            by_key: HashMap::new(),
            is_truncated: false,
            stored: None,
            cold: BTreeMap::new(),
            authors: Authors::default(),
        };
        writes.stored = self
            .read_view
            .as_ref()
            .map(|read_view| Lookup::new(writes.reader(&read_view.snapshot)));
        self.slices.push(writes);
        SliceId(self.slices.len() - 1)
    }

    pub fn authors(&mut self, id: SliceId) -> &mut Authors {
        &mut self.slices[id.0].authors
    }

    /// Makes room for this many further rows.
    pub fn reserve(&mut self, id: SliceId, rows: usize) {
        self.slices[id.0].entries.reserve(rows);
    }

    /// Adds a new row, which later lookups do not find. The engine or the overlay checks for duplicate keys.
    pub fn insert(&mut self, id: SliceId, row: Row) -> Result<PendingRowId, Error> {
        self.push(
            id,
            Entry {
                key: None,
                base: None,
                row: Some(row),
                conditional: false,
            },
        )
    }

    /// Returns whether the slice can take [encoded rows](Self::insert_encoded), because nothing reads them before the commit.
    pub fn accepts_encoded_rows(&self, id: SliceId) -> bool {
        let writes = &self.slices[id.0];
        self.read_view.is_none() && writes.entries.is_empty() && !writes.authors.is_needed
    }

    /// Sets all writes of the slice. The caller has checked the rows against the budget.
    pub fn insert_encoded(&mut self, id: SliceId, rows: EncodedRows) {
        self.slices[id.0].encoded = Some(rows);
    }

    /// Returns whether a live row has this key. It reads no segment file.
    pub fn has(&mut self, id: SliceId, key: &RowKey) -> Result<bool, Error> {
        let writes = &mut self.slices[id.0];
        match writes.pending(key) {
            Some(entry) => Ok(entry.row.is_some()),
            None => Ok(writes.stored()?.reader().seq_of(key)?.is_some()),
        }
    }

    /// Fails if a row that [`insert`](Self::insert) added has a duplicate key. In a command that also depends on reads,
    /// the engine's rejection of such a row would be taken for a concurrent write, and retried.
    pub fn check_inserted_keys(&self) -> Result<(), Error> {
        for writes in &self.slices {
            let def = &writes.table.def;
            if def.kind == TableKind::Stream {
                continue;
            }
            let stored = writes.stored.as_ref().ok_or(NO_READ_VIEW)?.reader();
            let inserts = writes.entries.iter().filter(|entry| entry.key.is_none());
            let mut keys = BTreeSet::new();
            for (row, number) in inserts.filter_map(|entry| entry.row.as_ref()).zip(1..) {
                let key = key_of(&writes.table, row)?;
                if stored.seq_of(&key)?.is_some() || !keys.insert(key) {
                    return Err(Error::duplicate_key(def, Some(number)));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the write set deletes the row with this key.
    pub fn is_deleted(&self, id: SliceId, key: &RowKey) -> bool {
        let entry = self.slices[id.0].pending(key);
        entry.is_some_and(|entry| entry.row.is_none())
    }

    /// Returns the keys of the rows that the write set deletes, and of the stored rows that it updates.
    pub fn replaced_keys(&self, id: SliceId) -> [Vec<RowKey>; 2] {
        let mut keys = [Vec::new(), Vec::new()];
        for entry in self.slices[id.0]
            .entries
            .iter()
            .filter(|entry| entry.row.is_none() || entry.base.is_some())
        {
            keys[usize::from(entry.row.is_some())].extend(entry.key.clone());
        }
        keys
    }

    /// Returns whether a foreign key references unique columns of a written table.
    pub fn has_unique_references(&self) -> bool {
        self.slices
            .iter()
            .any(|writes| writes.authors.has_unique_references)
    }

    /// Returns the row that has the first of these keys in the read view. The others are looked up next.
    pub async fn stored_row(&mut self, id: SliceId, keys: &[RowKey]) -> Result<Option<Row>, Error> {
        Ok(self.slices[id.0]
            .stored()?
            .by_key(&keys[0], &keys[1..])
            .await?
            .map(|(_, row)| row))
    }

    pub fn pending_row(&self, id: SliceId, key: &RowKey) -> Option<&Row> {
        self.slices[id.0].pending(key)?.row.as_ref()
    }

    /// Returns the key of the stored row that has these values in a unique index, unless the write set changes that
    /// row. It reads no segment file.
    pub fn stored_key_with_values(
        &self,
        id: SliceId,
        index: &IndexDef,
        values: &IndexValues,
    ) -> Result<Option<RowKey>, Error> {
        let (writes, read_view) = (
            &self.slices[id.0],
            self.read_view.as_ref().ok_or(NO_READ_VIEW)?,
        );
        let found = IndexEntries::new(&writes.slice, index.number).find(
            &read_view.snapshot,
            values,
            |entry| writes.pending(&entry.key).is_none(),
        )?;
        Ok(found.map(|entry| entry.key))
    }

    /// Returns the live row with this key, ignoring policies, because a write can conflict with a row that the caller
    /// may not read. `upcoming` lists the keys that the statement will look up next.
    pub async fn find(
        &mut self,
        id: SliceId,
        key: &RowKey,
        upcoming: &[RowKey],
    ) -> Result<Option<FoundRow>, Error> {
        let writes = &mut self.slices[id.0];
        if let Some(entry) = writes.pending(key) {
            return Ok(entry.row.clone().map(|row| FoundRow { seq: None, row }));
        }
        Ok(writes
            .stored()?
            .by_key(key, upcoming)
            .await?
            .map(FoundRow::stored))
    }

    /// Replaces whatever [`find`](Self::find) returned for the key: nothing, a stored version or a pending row. A `row`
    /// of `None` deletes the row.
    pub fn put(
        &mut self,
        id: SliceId,
        key: RowKey,
        base: Option<SeqId>,
        row: Option<Row>,
    ) -> Result<PendingRowId, Error> {
        if let Some(&entry) = self.slices[id.0].by_key.get(&key) {
            self.budget
                .add(row.as_ref().map_or(0, Row::encoded_bytes))?;
            self.slices[id.0].entries[entry].row = row;
            self.authors(id).touch(entry);
            return Ok(PendingRowId { slice: id.0, entry });
        }
        let conditional = !self.slices[id.0].is_truncated;
        self.push(
            id,
            Entry {
                key: Some(key),
                base,
                row,
                conditional,
            },
        )
    }

    /// Deletes a row of a STREAM table by sequence number, because such rows are not stored by key.
    pub fn remove_seq(&mut self, id: SliceId, seq: SeqId) -> Result<PendingRowId, Error> {
        self.push(
            id,
            Entry {
                key: None,
                base: Some(seq),
                row: None,
                conditional: false,
            },
        )
    }

    /// Removes all rows of the slice. The earlier writes stay in the command, because topics capture them.
    pub fn truncate(&mut self, id: SliceId) -> Result<PendingRowId, Error> {
        let truncation = Entry {
            key: None,
            base: None,
            row: None,
            conditional: false,
        };
        let row_id = self.push(id, truncation)?;
        let writes = &mut self.slices[id.0];
        writes.is_truncated = true;
        writes.by_key.clear();
        Ok(row_id)
    }

    fn push(&mut self, id: SliceId, entry: Entry) -> Result<PendingRowId, Error> {
        match &entry.row {
            Some(row) => self.budget.add(row.encoded_bytes())?,
            None => self.budget.add_delete()?,
        }
        let writes = &mut self.slices[id.0];
        let index = writes.entries.len();
        if let Some(key) = &entry.key {
            writes.by_key.insert(key.clone(), index);
        }
        writes.entries.push(entry);
        writes.authors.touch(index);
        Ok(PendingRowId {
            slice: id.0,
            entry: index,
        })
    }
}

/// Returns the primary key of a complete row.
pub fn key_of(table: &Table, row: &Row) -> Result<RowKey, Error> {
    table
        .layouts
        .key_of(row)
        .ok_or_else(|| Error::internal("a row has no primary key"))
}
