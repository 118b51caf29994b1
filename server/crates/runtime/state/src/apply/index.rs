//! Applies index commands. Definitions belong to the meta group, and entries to the data group.
//!
//! An index misses no row (I15): after `PutIndexes`, every write adds the entries of its rows, and the build job then
//! reads all older rows.

use std::sync::Arc;

use kalam_model::{
    AnalyzerVersion, ApplyResult, IndexDef, IndexEntry, IndexMethod, IndexNumber, IndexOrigin,
    IndexState, Rejection, Row, RowKey, Scope, SeqId, SeqRange, TableDef, TableKind, TableNumber,
    Value,
};
use kalam_store::index::{
    self, COMMAND_POSTINGS_MAX, IndexEntries, TEXT_BYTES_MAX, VALUES_BYTES_MAX, markers,
};
use kalam_store::{Batch, Layouts, Slice, system_records};

use super::{Applier, ApplyError, constraint_dependencies, policy_dependencies};

/// The weight of the markers after which `IndexMarkedRows` stops. Their postings take a few milliseconds.
pub(super) const COMMAND_WEIGHT_MAX: u32 = 32 << 10;

/// Commands of the meta group.
impl Applier {
    pub(super) fn create_index(
        &mut self,
        batch: &mut Batch,
        index: IndexDef,
    ) -> Result<ApplyResult, ApplyError> {
        let table = index.table;
        let def = &self
            .catalog
            .table_by_number(table)
            .ok_or(Rejection::NoSuchTable { table })?
            .def;
        if def.kind == TableKind::Stream || !index.fits(def) {
            return Err(Rejection::SchemaChanged { table }.into());
        }
        if self.catalog.index(&def.id.namespace, &index.name).is_some() {
            return Err(Rejection::Exists { name: index.name }.into());
        }
        store_new_index(batch, index)?;
        self.effects.has_index_work = true;
        self.publish_indexes(batch, table)
    }

    pub(super) fn finish_index(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
    ) -> Result<ApplyResult, ApplyError> {
        let built = system_records::INDEXES
            .get(batch, &(table, index))?
            .ok_or(Rejection::Stale)?;
        system_records::INDEXES.put(
            batch,
            &(table, index),
            &IndexDef {
                state: IndexState::Ready,
                ..built
            },
        );
        self.publish_indexes(batch, table)
    }

    /// Changes the analyzer version of a full-text index. The data group then removes the old entries.
    pub(super) fn rebuild_index(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
        version: AnalyzerVersion,
    ) -> Result<ApplyResult, ApplyError> {
        let mut def = system_records::INDEXES
            .get(batch, &(table, index))?
            .filter(|def| def.method.analyzer().is_some() && def.analyzer_version != version)
            .ok_or(Rejection::Stale)?;
        def.analyzer_version = version;
        system_records::INDEXES.put(batch, &(table, index), &def.unbuilt());
        self.effects.has_index_work = true;
        self.publish_indexes(batch, table)
    }

    pub(super) fn refill_index(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
    ) -> Result<ApplyResult, ApplyError> {
        let ready = system_records::INDEXES
            .get(batch, &(table, index))?
            .filter(|def| def.state == IndexState::Ready);
        let def = IndexDef {
            state: IndexState::Rebuilding,
            ..ready.ok_or(Rejection::Stale)?
        };
        system_records::INDEXES.put(batch, &(table, index), &def);
        self.effects.has_index_work = true;
        self.publish_indexes(batch, table)
    }

    pub(super) fn alter_index(
        &mut self,
        batch: &mut Batch,
        key: (TableNumber, IndexNumber),
        name: String,
        origin: IndexOrigin,
    ) -> Result<ApplyResult, ApplyError> {
        let table = self
            .catalog
            .table_by_number(key.0)
            .ok_or(Rejection::Stale)?;
        let ready = system_records::INDEXES
            .get(batch, &key)?
            .filter(|def| def.state == IndexState::Ready);
        let def = ready
            .filter(|_| !self.catalog.is_being_rewritten(key.0))
            .ok_or(Rejection::Stale)?;
        if name != def.name && self.catalog.index(&table.def.id.namespace, &name).is_some() {
            return Err(Rejection::Exists { name }.into());
        }
        system_records::INDEXES.put(
            batch,
            &key,
            &IndexDef {
                name,
                origin,
                ..def
            },
        );
        self.publish_indexes(batch, key.0)
    }

    pub(super) fn drop_index(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
    ) -> Result<ApplyResult, ApplyError> {
        system_records::INDEXES
            .get(batch, &(table, index))?
            .ok_or(Rejection::Stale)?;
        if let Some(stored) = self.catalog.table_by_number(table) {
            policy_dependencies::check_drop_index(&self.catalog, stored, index)?;
            constraint_dependencies::check_drop_index(&self.catalog, stored, index)?;
        }
        system_records::INDEXES.delete(batch, &(table, index));
        self.publish_indexes(batch, table)
    }

    fn publish_indexes(
        &mut self,
        batch: &Batch,
        table: TableNumber,
    ) -> Result<ApplyResult, ApplyError> {
        let indexes = system_records::INDEXES.under(batch, &table)?;
        self.change_catalog()
            .put_indexes(table, indexes.iter().cloned().map(Arc::new).collect());
        Ok(ApplyResult::Indexes { table, indexes })
    }
}

/// Assigns a number to an index and stores its definition, which it returns.
pub(super) fn store_new_index(
    batch: &mut Batch,
    mut index: IndexDef,
) -> Result<IndexDef, ApplyError> {
    let number = system_records::next_number(batch, system_records::TABLE_COUNTER)?;
    index.number = IndexNumber(u32::try_from(number).expect("index numbers fit into 32 bits"));
    system_records::INDEXES.put(batch, &(index.table, index.number), &index);
    Ok(index)
}

/// Commands of the data group.
impl Applier {
    pub(super) fn indexes_of(&self, table: TableNumber) -> &[IndexDef] {
        self.indexes.get(&table).map_or(&[], Vec::as_slice)
    }

    pub(super) fn put_indexes(
        &mut self,
        batch: &mut Batch,
        table: TableNumber,
        indexes: Vec<IndexDef>,
    ) -> Result<ApplyResult, ApplyError> {
        if !self.schemas.contains_key(&table) {
            return Ok(ApplyResult::Done);
        }
        self.store_indexes(batch, table, &indexes)?;
        self.indexes.insert(table, indexes);
        self.refresh_foreign_keys();
        self.durable = true;
        Ok(ApplyResult::Done)
    }

    /// Writes the data group's index definitions to the batch, without changing the copies in memory.
    pub(super) fn store_indexes(
        &self,
        batch: &mut Batch,
        table: TableNumber,
        indexes: &[IndexDef],
    ) -> Result<(), ApplyError> {
        for old in self.indexes_of(table) {
            let keeps_entries = |index: &IndexDef| {
                index.number == old.number && index.analyzer_version == old.analyzer_version
            };
            if !indexes.iter().any(keeps_entries) {
                if self.deletes_dropped_data() {
                    index::drop_index(batch, old.number, &self.slots_of(table))?;
                }
                system_records::INDEX_COPIES.delete(batch, &(self.group.data(), table, old.number));
            }
        }
        for index in indexes {
            system_records::INDEX_COPIES.put(
                batch,
                &(self.group.data(), table, index.number),
                index,
            );
        }
        Ok(())
    }

    /// Adds the given entries whose row versions are still live, and removes the others. This needs no fsync, because
    /// an interrupted build or sweep starts over.
    pub(super) fn reconcile_entries(
        &self,
        batch: &mut Batch,
        table: TableNumber,
        index: IndexNumber,
        slices: Vec<(Scope, Vec<IndexEntry>)>,
    ) -> Result<ApplyResult, ApplyError> {
        let index = self
            .indexes_of(table)
            .iter()
            .find(|known| known.number == index)
            .ok_or(Rejection::Stale)?;
        for (scope, found) in slices {
            let slice = Slice::new(table, &scope);
            let entries = IndexEntries::new(&slice, index.number);
            let has_markers =
                index.method.analyzer().is_some() && markers::weight_of(batch, &slice)? > 0;
            for entry in found {
                if entries.is_live(batch, &entry)? {
                    if has_markers && entries.marker(batch, &entry.key)?.is_some() {
                        continue;
                    }
                    check_length(index, &entry, 0)?;
                    check_unique(batch, &entries, index, &entry, 0, |other| {
                        other != entry.seq
                    })?;
                    entries.put(batch, &entry);
                } else {
                    entries.remove_version(batch, &entry)?;
                }
            }
        }
        Ok(ApplyResult::Done)
    }

    /// Replaces the markers of the rows up to `last` with postings, until their weight reaches `budget`.
    pub(super) fn index_marked_rows(
        &self,
        batch: &mut Batch,
        slice: &Slice,
        last: SeqId,
        mut budget: u32,
    ) -> Result<ApplyResult, ApplyError> {
        let (mut result, mut remaining) = (ApplyResult::Done, 0);
        if let Some(layouts) = self.schemas.get(&slice.table()) {
            let indexes = self.indexes_of(slice.table()).iter();
            for index in indexes.filter(|index| index.method.analyzer().is_some()) {
                let entries = IndexEntries::new(slice, index.number);
                for marker in entries.markers(batch)? {
                    if marker.seq > last {
                        remaining += marker.weight;
                    } else if budget == 0 {
                        remaining += marker.weight;
                        result = ApplyResult::Unfinished;
                    } else {
                        budget = budget.saturating_sub(marker.weight);
                        entries.index_marked_row(batch, index, layouts, &marker)?;
                    }
                }
            }
        }
        markers::set_weight(batch, slice, remaining)?;
        Ok(result)
    }
}

/// Deletes the sweep request of a slice, unless a later write has renewed it.
pub(super) fn finish_sweep(
    batch: &mut Batch,
    slice: &Slice,
    until: SeqId,
) -> Result<ApplyResult, ApplyError> {
    if system_records::SWEEPS
        .get(batch, slice)?
        .is_some_and(|sweep| sweep.until <= until && sweep.deferred.is_none())
    {
        system_records::SWEEPS.delete(batch, slice);
    }
    Ok(ApplyResult::Done)
}

/// Records that the rows up to `last` have their deferred entries.
pub(super) fn finish_deferred(
    batch: &mut Batch,
    slice: &Slice,
    last: SeqId,
) -> Result<ApplyResult, ApplyError> {
    if let Some(mut sweep) = system_records::SWEEPS.get(batch, slice)? {
        let rest = sweep.deferred.map(|rows| rows.after(last));
        sweep.deferred = rest.filter(|rows| !rows.is_empty());
        system_records::SWEEPS.put(batch, slice, &sweep);
    }
    Ok(ApplyResult::Done)
}

/// The index maintenance of one slice during one write.
pub(super) struct IndexWriter<'a> {
    layouts: &'a Layouts,
    indexes: Vec<(&'a IndexDef, IndexEntries<'a>)>,
    /// The command's first seq. Subtracting it from a row's seq gives the mutation's position in the command.
    first: SeqId,
    /// Entries that must be unique, each with the position of its index in `indexes`.
    exclusive: Vec<(usize, IndexEntry)>,
    /// The positions of the indexes in which the row version that is added next already has a marker.
    marked: Vec<usize>,
    /// Whether a row has been marked that had no marker before.
    pub has_new_markers: bool,
    /// Whether stale entries of old row versions were left behind.
    pub needs_sweep: bool,
    /// The rows whose full-text entries were left to a job.
    pub deferred: Option<SeqRange>,
    pub postings: PostingBudget,
}

/// The weighted number of postings that a command may still add and remove. It bounds the command's memory, and the time for
/// which other writes wait.
#[derive(Clone, Copy)]
pub(super) struct PostingBudget {
    pub additions: usize,
    pub removals: usize,
}

impl Default for PostingBudget {
    fn default() -> Self {
        Self {
            additions: COMMAND_POSTINGS_MAX,
            removals: COMMAND_POSTINGS_MAX,
        }
    }
}

impl<'a> IndexWriter<'a> {
    pub fn new(
        layouts: &'a Layouts,
        indexes: &'a [IndexDef],
        slice: &'a Slice,
        first: SeqId,
    ) -> Self {
        let indexes = indexes
            .iter()
            .map(|index| (index, IndexEntries::new(slice, index.number)))
            .collect();
        Self {
            layouts,
            indexes,
            first,
            exclusive: Vec::new(),
            marked: Vec::new(),
            has_new_markers: false,
            needs_sweep: false,
            deferred: None,
            postings: PostingBudget::default(),
        }
    }

    pub const fn has_indexes(&self) -> bool {
        !self.indexes.is_empty()
    }

    /// Adds the entries of a row version, and defers the postings that exceed the budget. An index with analyzer version 1
    /// rejects them instead, as the members that applied the entry before their upgrade did.
    pub fn add(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        seq: SeqId,
        row: &Row,
    ) -> Result<(), ApplyError> {
        for (position, (index, entries)) in self.indexes.iter().enumerate() {
            if self.marked.contains(&position) {
                continue;
            }
            if let Some(rows) = &mut self.deferred
                && can_skip_analysis(index, self.layouts.current(), row)
            {
                rows.last = seq;
                continue;
            }
            for values in index::stored_entries_of(index, self.layouts, row)? {
                let left = self
                    .postings
                    .additions
                    .checked_sub(posting_weight(index, key));
                if left.is_none() && index.analyzer_version.is_first() {
                    return Err(Rejection::TooManyPostings.into());
                }
                let entry = IndexEntry {
                    values,
                    key: key.clone(),
                    seq,
                };
                check_length(index, &entry, seq.0 - self.first.0)?;
                let Some(left) = left else {
                    self.deferred.get_or_insert(SeqRange::new(seq, seq));
                    break;
                };
                self.postings.additions = left;
                entries.put(batch, &entry);
                if entry.values.is_exclusive {
                    self.exclusive.push((position, entry));
                }
            }
        }
        self.marked.clear();
        Ok(())
    }

    /// Removes the entries of a row version. `old` is `None` if the row is in the cold tier and the command did not
    /// include it, in which case a sweep removes the entries later. A sweep also removes the postings of a large command.
    ///
    /// The caller must then [add](Self::add) the `next` version, which overwrites the entries whose values are unchanged. With
    /// `marks_appends`, an append gets markers instead of postings.
    pub fn remove(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        old: Option<&Row>,
        next: Option<(SeqId, &Row)>,
        marks_appends: bool,
    ) -> Result<(), ApplyError> {
        let (table, update) = (self.layouts.current(), old.zip(next));
        for (position, (index, entries)) in self.indexes.iter().enumerate() {
            if update.is_some_and(|(old, (_, new))| has_same_entry(index, table, old, new)) {
                continue;
            }
            if index.method.analyzer().is_some() && !index.analyzer_version.is_first() {
                let marker = entries.marker(batch, key)?;
                if let Some((old, (seq, new))) = update.filter(|_| marks_appends)
                    && let Some(text) = appended_text(index, table, old, new)
                    && entries.mark(batch, marker.as_ref(), (key, seq), text)?
                {
                    self.marked.push(position);
                    self.has_new_markers |= marker.is_none();
                } else if let Some(marker) = &marker {
                    entries.unmark(batch, marker)?;
                }
                if marker.is_some() {
                    continue;
                }
            }
            let weight = posting_weight(index, key);
            let room = self.postings.removals;
            let entries_max = room.checked_div(weight).unwrap_or(usize::MAX);
            let Some(old) = old.filter(|_| entries_max > 0) else {
                self.needs_sweep = true;
                continue;
            };
            let mut old_entries = index::entries_of(index, table, old);
            for values in old_entries.by_ref().take(entries_max) {
                self.postings.removals -= weight;
                entries.remove(batch, &values, key);
            }
            self.needs_sweep |= old_entries.next().is_some();
        }
        Ok(())
    }

    /// Checks the unique indexes. Call it after the last mutation, so that rows can swap values. Of two duplicates, the
    /// later row is reported.
    pub fn check(&self, batch: &Batch) -> Result<(), ApplyError> {
        for (position, entry) in &self.exclusive {
            let (index, entries) = &self.indexes[*position];
            check_unique(
                batch,
                entries,
                index,
                entry,
                entry.seq.0 - self.first.0,
                |other| other < entry.seq,
            )?;
        }
        Ok(())
    }

    /// Works like [`check`](Self::check) for staged rows, which can keep seqs below those of earlier commands.
    pub fn check_in_any_order(&self, batch: &Batch) -> Result<(), ApplyError> {
        self.exclusive.iter().try_for_each(|(position, entry)| {
            let (index, entries) = &self.indexes[*position];
            check_unique(batch, entries, index, entry, 0, |other| other != entry.seq)
        })
    }
}

/// Returns whether two versions of a row are known to have the same key in a B-tree index.
fn has_same_entry(index: &IndexDef, table: &TableDef, old: &Row, new: &Row) -> bool {
    let is_same = index.method == IndexMethod::BTree
        && index.declared.is_none()
        && (index.positions(table)).all(|column| old.0[column] == new.0[column]);
    let values = |row| index::values_of(index, table, row).bytes;
    debug_assert!(
        !is_same || values(old) == values(new),
        "I15: equal values have different index entries"
    );
    is_same
}

/// Returns the new indexed text if it starts with the old one, and the update extends this or another text.
fn appended_text<'a>(
    index: &IndexDef,
    table: &TableDef,
    old: &Row,
    new: &'a Row,
) -> Option<&'a str> {
    let extension = |column: usize| match (&old.0[column], &new.0[column]) {
        (Value::Text(old), Value::Text(new)) if new.starts_with(old.as_str()) => {
            Some((new.as_str(), new.len() > old.len()))
        }
        _ => None,
    };
    let (text, has_grown) = extension(index.positions(table).next()?)?;
    (has_grown
        || (0..new.0.len())
            .filter_map(extension)
            .any(|(_, has_grown)| has_grown))
    .then_some(text)
}

/// Returns how much one entry counts towards [`COMMAND_POSTINGS_MAX`]. Only full-text entries count.
fn posting_weight(index: &IndexDef, key: &RowKey) -> usize {
    index
        .method
        .analyzer()
        .map_or(0, |_| index::posting_weight(&key.0))
}

/// Returns whether a job can add all entries of a row. A text that is too long must fail the write instead.
fn can_skip_analysis(index: &IndexDef, table: &TableDef, row: &Row) -> bool {
    let is_too_long =
        |column: usize| matches!(&row.0[column], Value::Text(text) if text.len() > TEXT_BYTES_MAX);
    !index.analyzer_version.is_first() && !index.positions(table).any(is_too_long)
}

pub(super) fn check_length(
    index: &IndexDef,
    entry: &IndexEntry,
    mutation: u64,
) -> Result<(), Rejection> {
    if entry.values.bytes.len() > VALUES_BYTES_MAX {
        return Err(Rejection::ValuesTooLong {
            index: index.name.clone(),
            mutation,
        });
    }
    Ok(())
}

pub(super) fn check_unique(
    batch: &Batch,
    entries: &IndexEntries<'_>,
    index: &IndexDef,
    entry: &IndexEntry,
    mutation: u64,
    conflicts: impl Fn(SeqId) -> bool,
) -> Result<(), ApplyError> {
    if entry.values.is_exclusive
        && entries
            .find(batch, &entry.values, |other| conflicts(other.seq))?
            .is_some()
    {
        return Err(Rejection::DuplicateValues {
            index: index.name.clone(),
            mutation,
        }
        .into());
    }
    Ok(())
}
