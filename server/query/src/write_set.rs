//! Collects the pending writes of one statement or transaction, before they are proposed to the engine.
//!
//! Later statements of a transaction read through the write set, so they see the earlier writes. The write set becomes
//! one command (I3), whose updates and deletes name the row versions that they replace (I10).

mod budget;
pub(crate) mod policy_checks;
mod row_authors;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kalam_engine::{PendingRows, Table};
use kalam_link_core::SeqId;
use kalam_model::topic::{TopicDef, TopicRejection};
use kalam_model::{
    Caller, IndexDef, IndexValues, Mutation, PolicyPurpose, Row, RowKey, Scope, TableDef,
    TableKind, TableNumber, TableWrite, Timestamp,
};
use kalam_store::index::IndexEntries;
use kalam_store::{Lookup, Slice, SliceReader, Snapshot};

use crate::context::read_view::ReadView;
use crate::error::Error;
pub(crate) use budget::WriteBudget;
use row_authors::Authors;

/// The maximum size of the old rows that one command includes, in addition to its own size limit. Beyond that,
/// subscriptions catch up from storage.
const OLD_BYTES_MAX: usize = 1 << 20;

const NO_READ_VIEW: Error = Error::internal("a write set without a read view tried to read");

/// The unit that a write set covers. In a transaction, later statements must be able to find the earlier writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteUnit {
    OneStatement,
    Transaction,
}

/// The replaced row versions for which a command includes the keys and old values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldRows {
    Cold,
    /// All versions, used after an attempt was rejected as stale. A flush may have happened after the rows were read
    /// and before the command was applied, and on a busy table that would happen on every attempt.
    All,
}

/// The pending writes of one statement or transaction, grouped by slice.
pub(crate) struct WriteSet {
    unit: WriteUnit,
    /// The view that all statements read, or `None` if they look up no rows.
    read_view: Option<ReadView>,
    slices: Vec<SliceWrites>,
    budget: WriteBudget,
    /// The names of the unique indexes that ON CONFLICT has checked.
    pub arbiters: BTreeSet<String>,
}

/// The pending writes to one slice.
struct SliceWrites {
    table: Arc<Table>,
    scope: Scope,
    slice: Slice,
    /// The pending rows, in the order in which they were first written.
    entries: Vec<Entry>,
    /// The entries that lookups see, by their key.
    by_key: HashMap<RowKey, usize>,
    /// The position of the last TRUNCATE in `entries`. It hides the stored rows and the earlier entries.
    truncated_at: Option<usize>,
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
pub(crate) struct PendingRowId {
    slice: usize,
    entry: usize,
}

/// The index of a slice in a [`WriteSet`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SliceId(usize);

/// A live row that a lookup found, either stored or pending.
#[derive(Clone, Debug)]
pub(crate) struct FoundRow {
    /// The row's sequence number, or `None` if this write set wrote the row.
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
        match self.seq {
            None if uses_seq => Err(Error::unsupported(
                "`_seq` of a row that the same transaction wrote",
            )),
            seq => Ok(seq.unwrap_or_default()),
        }
    }
}

/// A key whose current version the write set depends on.
#[derive(Clone, Debug)]
pub(crate) struct KeyDependency {
    pub slice: Slice,
    pub key: RowKey,
}

/// The final writes of a command, and the position of each pending row in it.
pub(crate) struct SealedWrites {
    pub writes: Vec<TableWrite>,
    tables: Vec<Arc<Table>>,
    offsets: Vec<Vec<Option<u64>>>,
}

impl SealedWrites {
    /// Returns the position of a row's mutation in the command, or `None` if the row was not written in the end.
    pub fn offset(&self, row_id: PendingRowId) -> Option<u64> {
        self.offsets
            .get(row_id.slice)?
            .get(row_id.entry)
            .copied()
            .flatten()
    }

    /// Discards the writes for a rollback, so that no row gets a sequence number.
    pub fn discarded(self) -> Self {
        Self {
            writes: Vec::new(),
            tables: Vec::new(),
            offsets: Vec::new(),
        }
    }

    pub fn tables(&self) -> &[Arc<Table>] {
        &self.tables
    }
}

impl WriteSet {
    pub fn new(unit: WriteUnit, read_view: Option<ReadView>, bytes_max: usize) -> Self {
        Self {
            unit,
            read_view,
            slices: Vec::new(),
            arbiters: BTreeSet::new(),
            budget: WriteBudget::new(bytes_max),
        }
    }

    pub fn unit(&self) -> WriteUnit {
        self.unit
    }

    /// Returns a copy of the budget, for rows that are built before they are added. Using a copy avoids charging them
    /// twice.
    pub fn budget(&self) -> WriteBudget {
        self.budget
    }

    pub fn read_view(&self) -> Option<&ReadView> {
        self.read_view.as_ref()
    }

    /// Returns the id for the slice of `table` in `scope`, adding the slice if it is new.
    pub fn slice(&mut self, table: &Arc<Table>, scope: &Scope) -> SliceId {
        let known = |writes: &SliceWrites| {
            writes.table.def.number == table.def.number && writes.scope == *scope
        };
        if let Some(index) = self.slices.iter().position(known) {
            return SliceId(index);
        }
        let mut writes = SliceWrites {
            slice: Slice::new(table.def.number, scope),
            table: Arc::clone(table),
            scope: scope.clone(),
            entries: Vec::new(),
            by_key: HashMap::new(),
            truncated_at: None,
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

    /// Returns whether the pending writes can change the rows that the caller sees in `table`. That is the case if they
    /// write the table itself, or a membership table that its policies read.
    pub fn has_changed(&self, caller: &Caller, table: &Table) -> bool {
        let is_written = |number| self.entries_of(number).next().is_some();
        let mut queries = table.def.member_queries(PolicyPurpose::Read);
        is_written(table.def.number)
            || (caller.is_subject_to_policies(&table.def)
                && queries.any(|query| is_written(query.table)))
    }

    pub fn has_truncated(&self, table: TableNumber) -> bool {
        let mut slices = self.slices.iter();
        slices.any(|writes| writes.table.def.number == table && writes.truncated_at.is_some())
    }

    /// Returns the pending writes to the membership tables that the table's policies for `purpose` read.
    pub fn pending_members(&self, table: &TableDef, purpose: PolicyPurpose) -> PendingRows<'_> {
        let mut pending = PendingRows::new();
        for query in table.member_queries(purpose) {
            for entry in self.entries_of(query.table) {
                let row = entry.key.as_ref().map(|key| (key, entry.row.as_ref()));
                pending.entry(query.table).or_default().extend(row);
            }
        }
        pending
    }

    fn entries_of(&self, table: TableNumber) -> impl Iterator<Item = &Entry> {
        let slices = self
            .slices
            .iter()
            .filter(move |writes| writes.table.def.number == table);
        slices.flat_map(|writes| &writes.entries)
    }

    pub fn is_empty(&self) -> bool {
        self.slices.iter().all(|writes| writes.entries.is_empty())
    }

    /// Adds a new row. The engine checks for duplicate keys when it applies the command. In a transaction the key is
    /// also checked here, because the row may be updated or deleted again before the engine sees it.
    pub fn insert(&mut self, id: SliceId, row: Row) -> Result<PendingRowId, Error> {
        let unit = self.unit;
        let writes = &self.slices[id.0];
        if unit == WriteUnit::OneStatement || writes.table.def.kind == TableKind::Stream {
            return self.push(
                id,
                Entry {
                    key: None,
                    base: None,
                    row: Some(row),
                    conditional: false,
                },
            );
        }
        let key = key_of(&writes.table, &row)?;
        if self.has(id, &key)? {
            return Err(Error::PrimaryKey {
                table: self.slices[id.0].table.def.id.to_string(),
                row: None,
            });
        }
        let Some(&entry) = self.slices[id.0].by_key.get(&key) else {
            return self.push(
                id,
                Entry {
                    key: Some(key),
                    base: None,
                    row: Some(row),
                    conditional: false,
                },
            );
        };
        self.budget.add(row.encoded_bytes())?;
        self.slices[id.0].entries[entry].row = Some(row);
        self.authors(id).touch(entry);
        Ok(PendingRowId { slice: id.0, entry })
    }

    /// Returns whether a live row has this key. It reads no segment file.
    pub fn has(&mut self, id: SliceId, key: &RowKey) -> Result<bool, Error> {
        let writes = &mut self.slices[id.0];
        match writes.pending(key) {
            Some(entry) => Ok(entry.row.is_some()),
            None if writes.truncated_at.is_some() => Ok(false),
            None => Ok(writes.stored()?.reader().seq_of(key)?.is_some()),
        }
    }

    /// Returns the pending rows that can be looked up by key.
    pub fn pending_rows(&self, id: SliceId) -> impl Iterator<Item = (&RowKey, &Row)> {
        let writes = &self.slices[id.0];
        writes.entries[writes.truncated_at.unwrap_or(0)..]
            .iter()
            .filter_map(|entry| entry.key.as_ref().zip(entry.row.as_ref()))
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
        if writes.truncated_at.is_some() {
            return Ok(None);
        }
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
        if writes.truncated_at.is_some() {
            return Ok(None);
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
        let conditional = self.slices[id.0].truncated_at.is_none();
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
    pub fn truncate(&mut self, id: SliceId) -> Result<(), Error> {
        let truncation = Entry {
            key: None,
            base: None,
            row: None,
            conditional: false,
        };
        let position = self.push(id, truncation)?.entry;
        let writes = &mut self.slices[id.0];
        writes.truncated_at = Some(position);
        writes.by_key.clear();
        Ok(())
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

    /// Returns the keys whose versions the write set depends on.
    pub fn key_dependencies(&self) -> Vec<KeyDependency> {
        let of_slice = |writes: &'_ SliceWrites| {
            let dependency = |entry: &Entry| {
                let key = entry.key.clone().filter(|_| entry.conditional)?;
                Some(KeyDependency {
                    slice: writes.slice.clone(),
                    key,
                })
            };
            writes
                .entries
                .iter()
                .filter_map(dependency)
                .collect::<Vec<_>>()
        };
        self.slices.iter().flat_map(of_slice).collect()
    }

    /// Returns whether every version that the write set depends on is still the live version.
    pub fn is_still_live(&self, snapshot: &Snapshot) -> Result<bool, Error> {
        for writes in &self.slices {
            let reader = writes.reader(snapshot);
            for entry in writes.entries.iter().filter(|entry| entry.conditional) {
                if let Some(key) = &entry.key
                    && reader.seq_of(key)? != entry.base
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Fetches the old values of replaced cold rows. Subscriptions and topics need old values, and the engine reads no
    /// segment files while it applies a command, so the command has to include them.
    pub async fn fetch_old_rows(&mut self, old_rows: OldRows) -> Result<(), Error> {
        let mut bytes = 0;
        for writes in &mut self.slices {
            let Some(stored) = &mut writes.stored else {
                continue;
            };
            // Unlike subscriptions, topics cannot catch up from storage.
            let needs_all = writes.authors.needs_old_rows;
            let keyed = writes.entries.iter().filter(|entry| entry.key.is_some());
            let versions = keyed.filter_map(|entry| entry.base);
            let cold = match old_rows {
                OldRows::Cold => stored.cold_of(versions)?,
                OldRows::All => versions.collect(),
            };
            for (index, &seq) in cold.iter().enumerate() {
                let row = if needs_all || bytes <= OLD_BYTES_MAX {
                    stored.by_seq(seq, &cold[index + 1..]).await?
                } else {
                    None
                };
                bytes += row.as_ref().map_or(0, Row::encoded_bytes);
                if needs_all && bytes > TopicDef::COMMAND_BYTES_MAX {
                    return Err(kalam_engine::Error::from(TopicRejection::MessagesTooLarge).into());
                }
                writes
                    .cold
                    .insert(seq, row.filter(|_| needs_all || bytes <= OLD_BYTES_MAX));
            }
        }
        Ok(())
    }

    /// Converts the pending rows to mutations, ordered by slice and then by when each row was first written.
    pub fn seal(self) -> SealedWrites {
        let mut sealed = SealedWrites {
            writes: Vec::new(),
            tables: Vec::new(),
            offsets: Vec::new(),
        };
        let mut next = 0;
        for mut writes in self.slices {
            let omits_old_rows = writes.cold.values().any(Option::is_none);
            let mut mutations = Vec::with_capacity(writes.entries.len());
            let mut offsets = Vec::with_capacity(writes.entries.len());
            for entry in writes.entries {
                let cold = entry.base.and_then(|base| writes.cold.remove(&base));
                let has_key = entry.key.is_some();
                let (key, old) = (entry.key.filter(|_| cold.is_some()), cold.flatten());
                let mutation = match (entry.base, entry.row) {
                    (None, Some(row)) => Mutation::Insert { row },
                    (Some(old_seq), Some(row)) => Mutation::Update { old_seq, old, row },
                    (Some(old_seq), None) => Mutation::Delete { old_seq, old, key },
                    (None, None) if !has_key => Mutation::Truncate,
                    (None, None) => {
                        offsets.push(None);
                        continue;
                    }
                };
                offsets.push(Some(next));
                next += 1;
                mutations.push(mutation);
            }
            let authors = writes.authors.seal(&offsets);
            sealed.offsets.push(offsets);
            if mutations.is_empty() {
                continue;
            }
            sealed.writes.push(TableWrite {
                table: writes.table.def.number,
                schema_version: writes.table.def.schema_version,
                scope: writes.scope,
                omits_old_rows,
                mutations,
                authors,
            });
            sealed.tables.push(writes.table);
        }
        sealed
    }
}

/// Returns the primary key of a complete row.
pub(crate) fn key_of(table: &Table, row: &Row) -> Result<RowKey, Error> {
    table
        .layouts
        .key_of(row)
        .ok_or_else(|| Error::internal("a row has no primary key"))
}
