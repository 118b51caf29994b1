//! What one statement or transaction is about to write, before it is ordered.
//!
//! Later statements of a transaction read through it, so that they see the earlier ones. It becomes one command (I3),
//! whose updates and deletes name the versions that they replace (I10).

pub(crate) mod policy_checks;
mod row_authors;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kalam_engine::{PendingRows, Table};
use kalam_link_core::SeqId;
use kalam_model::topic::{TopicDef, TopicRejection};
use kalam_model::{
    Caller, IndexDef, IndexValues, Mutation, Purpose, Row, RowKey, Scope, TableDef, TableKind,
    TableNumber, TableWrite, Timestamp,
};
use kalam_store::index::Entries;
use kalam_store::{Lookup, Slice, SliceReader, Snapshot};

use crate::context::read_view::Moment;
use crate::error::Error;
use row_authors::Authors;

/// Old rows that one command carries, outside of its limit. With more, subscribers read on from storage.
const OLD_BYTES_MAX: usize = 1 << 20;

const READS_NOTHING: Error = Error::internal("a work that reads nothing reads");

/// Whether later statements must find what earlier ones wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    OneStatement,
    Transaction,
}

/// Of which replaced versions a command carries keys and old rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Carried {
    Cold,
    /// After a try was stale. A flush may have come between reading and applying, and in a busy table one always would.
    All,
}

/// Pending writes.
pub(crate) struct Work {
    extent: Extent,
    /// What all of its statements read; `None` if it looks for no rows.
    moment: Option<Moment>,
    slices: Vec<SliceWork>,
    budget: Budget,
    /// Names of the unique indexes that ON CONFLICT has looked at.
    pub arbiters: BTreeSet<String>,
}

/// Bytes of rows that a command may still hold.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    bytes: usize,
    bytes_max: usize,
}

impl Budget {
    /// Fails if so many bytes are too many.
    pub fn check(&self, more: usize) -> Result<(), Error> {
        if self.bytes + more > self.bytes_max {
            return Err(Error::StatementTooLarge {
                bytes_max: self.bytes_max,
            });
        }
        Ok(())
    }

    pub fn add(&mut self, more: usize) -> Result<(), Error> {
        self.bytes += more;
        self.check(0)
    }
}

struct SliceWork {
    table: Arc<Table>,
    scope: Scope,
    slice: Slice,
    /// In the order in which the rows were touched first.
    entries: Vec<Entry>,
    by_key: HashMap<RowKey, usize>,
    /// `None` if the work looks for no rows.
    stored: Option<Lookup>,
    /// Those of the replaced versions that may lie in segments, with their rows as far as the command carries them.
    cold: BTreeMap<SeqId, Option<Row>>,
    authors: Authors,
}

impl SliceWork {
    /// Only rows with keys are read through it, which no time hides.
    fn reader(&self, snapshot: &Snapshot) -> SliceReader {
        SliceReader::new(
            snapshot,
            &self.table.layouts,
            self.slice.clone(),
            Timestamp::default(),
        )
    }

    fn stored(&mut self) -> Result<&mut Lookup, Error> {
        self.stored.as_mut().ok_or(READS_NOTHING)
    }

    fn pending(&self, key: &RowKey) -> Option<&Entry> {
        self.by_key.get(key).map(|&entry| &self.entries[entry])
    }
}

/// One row: what was there and what will be.
struct Entry {
    /// Unknown for rows that nobody looks for.
    key: Option<RowKey>,
    /// The version that is replaced.
    base: Option<SeqId>,
    row: Option<Row>,
    /// The value depends on what was read, so the key is locked while the command is on its way.
    conditional: bool,
}

/// Names a pending row, for numbers that are given out later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    slice: usize,
    entry: usize,
}

/// Index of a slice in a [`Work`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SliceId(usize);

/// A live row.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// `None` if the row was written by this work.
    pub seq: Option<SeqId>,
    pub row: Row,
}

impl Found {
    pub fn stored((seq, row): (SeqId, Row)) -> Self {
        Self {
            seq: Some(seq),
            row,
        }
    }

    /// The row's number, for expressions. Ordering gives it out, so a row of this work has none for those that ask.
    pub fn seq_for(&self, uses_seq: bool) -> Result<SeqId, Error> {
        match self.seq {
            None if uses_seq => Err(Error::unsupported(
                "`_seq` of a row that the same transaction wrote",
            )),
            seq => Ok(seq.unwrap_or_default()),
        }
    }
}

/// A key on whose version the work depends.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
    pub slice: Slice,
    pub key: RowKey,
}

/// The writes of a command, and where each pending row stands in it.
pub(crate) struct Sealed {
    pub writes: Vec<TableWrite>,
    tables: Vec<Arc<Table>>,
    offsets: Vec<Vec<Option<u64>>>,
}

impl Sealed {
    /// The place of a row's mutation; `None` if the row did not stay.
    pub fn offset(&self, ticket: Ticket) -> Option<u64> {
        self.offsets
            .get(ticket.slice)?
            .get(ticket.entry)
            .copied()
            .flatten()
    }

    /// The same when nothing will be written: no row has a number.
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

impl Work {
    pub fn new(extent: Extent, moment: Option<Moment>, bytes_max: usize) -> Self {
        Self {
            extent,
            moment,
            slices: Vec::new(),
            arbiters: BTreeSet::new(),
            budget: Budget {
                bytes: 0,
                bytes_max,
            },
        }
    }

    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// For rows that are made before they are written: a copy, so that they count once here.
    pub fn budget(&self) -> Budget {
        self.budget
    }

    pub fn moment(&self) -> Option<&Moment> {
        self.moment.as_ref()
    }

    /// The slice in which rows of `table` will be written.
    pub fn slice(&mut self, table: &Arc<Table>, scope: &Scope) -> SliceId {
        let known =
            |work: &SliceWork| work.table.def.number == table.def.number && work.scope == *scope;
        if let Some(index) = self.slices.iter().position(known) {
            return SliceId(index);
        }
        let mut work = SliceWork {
            slice: Slice::new(table.def.number, scope),
            table: Arc::clone(table),
            scope: scope.clone(),
            entries: Vec::new(),
            by_key: HashMap::new(),
            stored: None,
            cold: BTreeMap::new(),
            authors: Authors::default(),
        };
        work.stored = self
            .moment
            .as_ref()
            .map(|moment| Lookup::new(work.reader(&moment.snapshot)));
        self.slices.push(work);
        SliceId(self.slices.len() - 1)
    }

    pub fn authors(&mut self, id: SliceId) -> &mut Authors {
        &mut self.slices[id.0].authors
    }

    /// Whether a query of the caller may give other rows of the table after this work than before: they were written, or the
    /// memberships were that its policies read.
    pub fn has_changed(&self, caller: &Caller, table: &Table) -> bool {
        let is_written = |number| self.entries_of(number).next().is_some();
        let mut queries = table.def.member_queries(Purpose::Read);
        is_written(table.def.number)
            || (caller.needs_permit(&table.def) && queries.any(|query| is_written(query.table)))
    }

    /// What was written to the tables that the policies for a purpose read.
    pub fn pending_members(&self, table: &TableDef, purpose: Purpose) -> PendingRows<'_> {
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
            .filter(move |work| work.table.def.number == table);
        slices.flat_map(|work| &work.entries)
    }

    pub fn is_empty(&self) -> bool {
        self.slices.iter().all(|work| work.entries.is_empty())
    }

    /// A new row. Whether its key is free is found out by apply; in a transaction here too, since the row may be changed
    /// or removed again before apply sees it.
    pub fn insert(&mut self, id: SliceId, row: Row) -> Result<Ticket, Error> {
        let extent = self.extent;
        let work = &self.slices[id.0];
        if extent == Extent::OneStatement || work.table.def.kind == TableKind::Stream {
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
        let key = key_of(&work.table, &row)?;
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
        Ok(Ticket { slice: id.0, entry })
    }

    /// Whether a row with that key lives. Reads no file.
    pub fn has(&mut self, id: SliceId, key: &RowKey) -> Result<bool, Error> {
        let work = &mut self.slices[id.0];
        match work.pending(key) {
            Some(entry) => Ok(entry.row.is_some()),
            None => Ok(work.stored()?.reader().seq_of(key)?.is_some()),
        }
    }

    /// The rows that will be written, as far as statements can find them.
    pub fn pending_rows(&self, id: SliceId) -> impl Iterator<Item = (&RowKey, &Row)> {
        self.slices[id.0]
            .entries
            .iter()
            .filter_map(|entry| entry.key.as_ref().zip(entry.row.as_ref()))
    }

    pub fn pending_row(&self, id: SliceId, key: &RowKey) -> Option<&Row> {
        self.slices[id.0].pending(key)?.row.as_ref()
    }

    /// The key of the row that has these values in a unique index, unless the work changes that row. Reads no file.
    pub fn stored_holder(
        &self,
        id: SliceId,
        index: &IndexDef,
        values: &IndexValues,
    ) -> Result<Option<RowKey>, Error> {
        let (work, moment) = (
            &self.slices[id.0],
            self.moment.as_ref().ok_or(READS_NOTHING)?,
        );
        let found =
            Entries::new(&work.slice, index.number).find(&moment.snapshot, values, |entry| {
                work.pending(&entry.key).is_none()
            })?;
        Ok(found.map(|entry| entry.key))
    }

    /// The live row with that key, whatever policies say: a write may meet a row that it may not read. `upcoming` are those that the statement looks for next.
    pub async fn find(
        &mut self,
        id: SliceId,
        key: &RowKey,
        upcoming: &[RowKey],
    ) -> Result<Option<Found>, Error> {
        let work = &mut self.slices[id.0];
        if let Some(entry) = work.pending(key) {
            return Ok(entry.row.clone().map(|row| Found { seq: None, row }));
        }
        Ok(work
            .stored()?
            .by_key(key, upcoming)
            .await?
            .map(Found::stored))
    }

    /// Puts `row` in the place of what [`find`](Self::find) gave for the key: nothing, a stored version or a pending
    /// row. `None` removes.
    pub fn put(
        &mut self,
        id: SliceId,
        key: RowKey,
        base: Option<SeqId>,
        row: Option<Row>,
    ) -> Result<Ticket, Error> {
        if let Some(&entry) = self.slices[id.0].by_key.get(&key) {
            self.budget
                .add(row.as_ref().map_or(0, Row::encoded_bytes))?;
            self.slices[id.0].entries[entry].row = row;
            self.authors(id).touch(entry);
            return Ok(Ticket { slice: id.0, entry });
        }
        self.push(
            id,
            Entry {
                key: Some(key),
                base,
                row,
                conditional: true,
            },
        )
    }

    /// Removes a row of a STREAM table, which has no key.
    pub fn remove_seq(&mut self, id: SliceId, seq: SeqId) -> Result<Ticket, Error> {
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

    fn push(&mut self, id: SliceId, entry: Entry) -> Result<Ticket, Error> {
        self.budget
            .add(entry.row.as_ref().map_or(SEQ_BYTES, Row::encoded_bytes))?;
        let work = &mut self.slices[id.0];
        let index = work.entries.len();
        if let Some(key) = &entry.key {
            work.by_key.insert(key.clone(), index);
        }
        work.entries.push(entry);
        work.authors.touch(index);
        Ok(Ticket {
            slice: id.0,
            entry: index,
        })
    }

    /// The keys on whose versions the work depends.
    pub fn guards(&self) -> Vec<Guard> {
        let of_slice = |work: &'_ SliceWork| {
            let guard = |entry: &Entry| {
                let key = entry.key.clone().filter(|_| entry.conditional)?;
                Some(Guard {
                    slice: work.slice.clone(),
                    key,
                })
            };
            work.entries.iter().filter_map(guard).collect::<Vec<_>>()
        };
        self.slices.iter().flat_map(of_slice).collect()
    }

    /// Whether each of those versions is still the live one.
    pub fn is_still_live(&self, snapshot: &Snapshot) -> Result<bool, Error> {
        for work in &self.slices {
            let reader = work.reader(snapshot);
            for entry in work.entries.iter().filter(|entry| entry.conditional) {
                if let Some(key) = &entry.key
                    && reader.seq_of(key)? != entry.base
                {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Apply reads no file, but subscribers and topics are told old values: the command has to carry those of cold rows.
    pub async fn fetch_old_rows(&mut self, carried: Carried) -> Result<(), Error> {
        let mut bytes = 0;
        for work in &mut self.slices {
            let Some(stored) = &mut work.stored else {
                continue;
            };
            // Topics cannot read on from storage.
            let needs_all = work.authors.needs_old_rows;
            let keyed = work.entries.iter().filter(|entry| entry.key.is_some());
            let versions = keyed.filter_map(|entry| entry.base);
            let cold = match carried {
                Carried::Cold => stored.cold_of(versions)?,
                Carried::All => versions.collect(),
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
                work.cold
                    .insert(seq, row.filter(|_| needs_all || bytes <= OLD_BYTES_MAX));
            }
        }
        Ok(())
    }

    /// The mutations in order: slice by slice, rows as they were touched first.
    pub fn seal(self) -> Sealed {
        let mut sealed = Sealed {
            writes: Vec::new(),
            tables: Vec::new(),
            offsets: Vec::new(),
        };
        let mut next = 0;
        for mut work in self.slices {
            let omits_old_rows = work.cold.values().any(Option::is_none);
            let mut mutations = Vec::with_capacity(work.entries.len());
            let mut offsets = Vec::with_capacity(work.entries.len());
            for entry in work.entries {
                let cold = entry.base.and_then(|base| work.cold.remove(&base));
                let (key, old) = (entry.key.filter(|_| cold.is_some()), cold.flatten());
                let mutation = match (entry.base, entry.row) {
                    (None, Some(row)) => Mutation::Insert { row },
                    (Some(old_seq), Some(row)) => Mutation::Update { old_seq, old, row },
                    (Some(old_seq), None) => Mutation::Delete { old_seq, old, key },
                    (None, None) => {
                        offsets.push(None);
                        continue;
                    }
                };
                offsets.push(Some(next));
                next += 1;
                mutations.push(mutation);
            }
            let authors = work.authors.seal(&offsets);
            sealed.offsets.push(offsets);
            if mutations.is_empty() {
                continue;
            }
            sealed.writes.push(TableWrite {
                table: work.table.def.number,
                schema_version: work.table.def.schema_version,
                scope: work.scope,
                omits_old_rows,
                mutations,
                authors,
            });
            sealed.tables.push(work.table);
        }
        sealed
    }
}

/// What a delete adds to a command.
const SEQ_BYTES: usize = 10;

/// The key of a whole row.
pub(crate) fn key_of(table: &Table, row: &Row) -> Result<RowKey, Error> {
    table
        .layouts
        .key_of(row)
        .ok_or_else(|| Error::internal("a row without key"))
}
