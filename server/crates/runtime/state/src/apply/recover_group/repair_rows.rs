//! Makes the rows of an outdated replica fit the current definitions. The replica has missed the writes that prepared the rows for
//! those definitions, such as a backfill or the removal of duplicates.
//!
//! Only what storage and queries rely on is repaired: primary keys and NOT NULL. Rows that violate other constraints stay readable.
//! If the replica has missed a rewrite, all rows of the old table are displaced, because no conversion is known to succeed for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{
    ColumnDef, IndexDef, IndexEntry, IndexNumber, MetaCommand, Row, RowKey, Scope, Segment, SeqId,
    SeqRange, SliceDirectory, SnowflakeGenerator, TableDef, TableKind, TableOptions,
    TableReplacement, Timestamp, UserId, Value,
};
use kalam_segment::{block_on, storage_lease};
use kalam_sql::{EvalContext, Expr, RowValues, ScanBudget};
use kalam_store::index::{IndexEntries, entries_of, stored_entries_of};
use kalam_store::key_encoding::KEY_BYTES_MAX;
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::system_records::USERS;
use kalam_store::{
    Batch, Direction, Layouts, RowSearch, Slice, SliceReader, Snapshot, cold_tier, hot_tier, rekey,
    row_codec,
};

use super::displaced_rows;
use crate::apply::{Applier, ApplyError, truncate};
use crate::catalog::{Catalog, Table};
use crate::error::Error;
use crate::fresh_ids::FreshIds;

/// The node number in the snowflake ids of filled-in defaults. Members count from 1.
const SNOWFLAKE_NODE: u16 = 0;

/// The differences between a table's definition and a replica's copy that the replica's rows may contradict.
pub(super) struct TableRepair<'a> {
    catalog: &'a Catalog,
    table: &'a Table,
    /// The predecessor of the table, if the replica has missed a rewrite.
    replaced: Option<Arc<Layouts>>,
    /// Whether the table has gained a primary key that none of the replica's indexes can supply.
    needs_keys: bool,
    /// The positions of the columns in which NULL is replaced, each with its default.
    defaults: Vec<(usize, Expr)>,
    /// The positions of the columns that have become NOT NULL.
    not_null: Vec<usize>,
    /// The table's current indexes of which the replica has entries.
    indexes: Vec<&'a IndexDef>,
}

impl<'a> TableRepair<'a> {
    /// Plans the repairs. Call it before the replica gets the missing definitions.
    pub fn plan_all(catalog: &'a Catalog, replica: &Applier) -> Vec<Self> {
        let tables = catalog.tables();
        tables
            .filter_map(|table| Self::plan(catalog, table, replica))
            .collect()
    }

    fn plan(catalog: &'a Catalog, table: &'a Table, replica: &Applier) -> Option<Self> {
        let def = &table.def;
        if let Some(replaced) = missed_rewrite(def, replica) {
            return Some(Self {
                catalog,
                table,
                replaced: Some(Arc::clone(replaced)),
                needs_keys: false,
                defaults: Vec::new(),
                not_null: Vec::new(),
                indexes: Vec::new(),
            });
        }
        let old = replica
            .schema_of(def.number)
            .filter(|old| old.schema_version < def.schema_version)?;
        let (mut defaults, mut not_null) = (Vec::new(), Vec::new());
        for (position, column) in def.columns.iter().enumerate() {
            let stored = old.column(column.id);
            if stored.map_or(column.initial.is_null(), |stored| stored.nullable) {
                let default = missed_default(table, column, stored.is_none());
                defaults.extend(default.map(|default| (position, default)));
                not_null.extend((!column.nullable).then_some(position));
            }
        }
        let copies = replica.indexes_of(def.number);
        let mut versions = table.history.iter();
        let keyed = versions.find(|version| version.replaces_hidden_key_of(old));
        let needs_keys = keyed.is_some_and(|keyed| {
            !copies.iter().any(|index| index.becomes_key_of(keyed))
                || def.key_indexes().any(|key| not_null.contains(&key))
        });
        let known = BTreeSet::<IndexNumber>::from_iter(copies.iter().map(|index| index.number));
        let indexes = table.indexes.iter().map(|index| &**index);
        (needs_keys || !defaults.is_empty() || !not_null.is_empty()).then(|| Self {
            catalog,
            table,
            replaced: None,
            needs_keys,
            defaults,
            not_null,
            indexes: indexes.filter(|one| known.contains(&one.number)).collect(),
        })
    }

    /// Removes the entries that end with the hidden key, if the new schema version could not convert them.
    pub fn drop_outdated_entries(&self, batch: &mut Batch, replica: &Applier) -> Result<(), Error> {
        let table = self.table.def.number;
        if self.needs_keys {
            let (indexes, slots) = (replica.indexes_of(table), replica.slots_of(table));
            rekey::drop_entries(batch, table, indexes, &slots)?;
        }
        Ok(())
    }

    /// Repairs the rows that `snapshot` has. The replica must have the current definitions by now. Returns the changes to the catalog
    /// without which some rows cannot be stored.
    pub fn run(
        &self,
        snapshot: &Snapshot,
        batch: &mut Batch,
        replica: &mut Applier,
        now: Timestamp,
    ) -> Result<Vec<MetaCommand>, Error> {
        let shape = displaced_rows::shape(&self.table.def, self.layouts().current());
        let mut rewriter = Rewriter {
            repair: self,
            snapshot,
            batch,
            replica,
            now,
            snowflakes: SnowflakeGenerator::new(SNOWFLAKE_NODE, now),
            displaced: displaced_rows::find(self.catalog, &shape).map(|table| &**table),
            has_displaced: false,
            with_nulls: BTreeSet::new(),
        };
        rewriter.repair_table()?;
        let mut required = Vec::new();
        if rewriter.has_displaced && rewriter.displaced.is_none() {
            let table = displaced_rows::define(self.catalog, &shape, now);
            required.push(MetaCommand::CreateTable { table });
        }
        let mut table = TableDef::clone(&self.table.def);
        if !rewriter.with_nulls.is_empty() {
            // This is the state of an unfinished SET NOT NULL: reads expect NULL, and writes reject it.
            for position in rewriter.with_nulls {
                let column = &mut table.columns[position];
                column.nullable = true;
                table.options.pending_not_null.insert(column.id);
            }
            (table.schema_version, table.updated_at) = (table.schema_version + 1, now);
            required.push(MetaCommand::AlterTable { table });
        }
        Ok(required)
    }

    /// Returns the layouts of the table in which the replica has the rows.
    fn layouts(&self) -> &Arc<Layouts> {
        self.replaced.as_ref().unwrap_or(&self.table.layouts)
    }

    /// Returns whether a segment can have rows that need a repair.
    fn concerns(&self, segment: &Segment) -> bool {
        let filled = self.defaults.iter().map(|(position, _)| position);
        self.needs_keys
            || self.replaced.is_some()
            || filled.chain(&self.not_null).any(|position| {
                let column = &self.table.def.columns[*position];
                let summary = segment.columns.iter().find(|one| one.id == column.id);
                summary.map_or(column.initial.is_null(), |summary| summary.nulls > 0)
            })
    }
}

/// Returns the replica's predecessor of a rewritten table, unless the replica has received all converted rows.
fn missed_rewrite<'a>(def: &TableDef, replica: &'a Applier) -> Option<&'a Arc<Layouts>> {
    let own = replica.schema_of(def.number);
    if def.options.replaces.is_some()
        || own.is_some_and(|own| own.schema_version >= TableReplacement::FILLED_VERSION)
    {
        return None;
    }
    let mut older = replica
        .schemas
        .range(..def.number)
        .map(|(_, layouts)| layouts);
    older.rfind(|layouts| layouts.current().is_same_table(def))
}

/// Returns the default with which a new column was backfilled, or else the default of a column that rejects NULL.
fn missed_default(table: &Table, column: &ColumnDef, is_new: bool) -> Option<Expr> {
    let mut versions = table.history.iter();
    let first = versions.find_map(|version| version.column(column.id));
    let backfilled = first.and_then(|first| first.default.as_ref().filter(|_| is_new));
    let current = (column.default.as_ref()).filter(|_| !table.def.accepts_null(column));
    let column = ColumnDef {
        default: backfilled.or(current).cloned(),
        ..column.clone()
    };
    // A default that cannot be evaluated leaves NULL, as a missing default does.
    kalam_sql::compile_default(&column).ok().flatten()
}

/// The state of one table's repair.
struct Rewriter<'a> {
    repair: &'a TableRepair<'a>,
    snapshot: &'a Snapshot,
    batch: &'a mut Batch,
    replica: &'a mut Applier,
    now: Timestamp,
    snowflakes: SnowflakeGenerator,
    /// The table for the rows without a unique key, if it exists.
    displaced: Option<&'a Table>,
    has_displaced: bool,
    /// The positions of the NOT NULL columns in which NULL remains.
    with_nulls: BTreeSet<usize>,
}

impl Rewriter<'_> {
    fn repair_table(&mut self) -> Result<(), ApplyError> {
        let table = self.repair.table;
        if table.def.kind == TableKind::Stream {
            return self.find_nulls_in_stream();
        }
        let number = table.def.number;
        (self.replica).abandon_segments(self.batch, |slice| slice.table() == number)?;
        let slots = self.replica.slots_of(number);
        let stored = self.repair.layouts().current().number;
        let mut slices = SliceLister::new(stored, SlicesWith::Keys).within(&slots);
        while let Some(scope) = slices.next_scope(self.snapshot)? {
            if let Scope::User(user) = scope {
                let account = USERS.get(self.snapshot, &user)?;
                if account.is_none_or(|account| account.purged_at.is_none()) {
                    self.repair_slice(&user)?;
                }
            }
        }
        Ok(())
    }

    /// The rows of a STREAM table cannot be updated, so they keep NULL until they expire.
    fn find_nulls_in_stream(&mut self) -> Result<(), ApplyError> {
        for &position in &self.repair.not_null {
            let search = RowSearch {
                snapshot: self.snapshot.clone(),
                layouts: self.repair.table.layouts.clone(),
                null_column: Some(position),
                now: self.now,
            };
            self.with_nulls.extend(search.finds()?.then_some(position));
        }
        Ok(())
    }

    /// Visits the newest rows first, so that they keep their keys.
    fn repair_slice(&mut self, user: &UserId) -> Result<(), ApplyError> {
        let (repair, scope) = (self.repair, Scope::User(user.clone()));
        if repair.replaced.is_some() {
            // The rows that were already copied would otherwise exist twice.
            let copy = Slice::new(repair.table.def.number, &scope);
            truncate::clear_slice(self.batch, &copy, self.replica.indexes_of(copy.table()))?;
            self.replica
                .delete_slice_segments(self.batch, copy.table(), &scope)?;
        }
        let table = repair.layouts().current().number;
        let slice = Slice::new(table, &scope);
        let segments = cold_tier::segments(self.snapshot, &slice, SeqRange::ALL)?;
        let hot = cold_tier::hot_part(SeqRange::ALL, &segments);
        self.repair_range(user, &slice, hot, None)?;
        for segment in segments.iter().rev().filter(|one| repair.concerns(one)) {
            self.batch.savepoint();
            match self.repair_range(user, &slice, segment.seqs, Some(segment.name)) {
                Err(error) if self.is_lost(&error, segment) => {
                    tracing::warn!(table = %repair.table.def.id, rows = segment.rows, %error, "the recovery cannot read a segment");
                    self.batch.rollback_to_savepoint();
                    if repair.needs_keys {
                        // No key can refer to its rows, so they must not return with the file (I14).
                        cold_tier::take_segments(self.batch, &slice, segment.seqs)?;
                    } else {
                        self.with_nulls.extend(&repair.not_null);
                    }
                }
                repaired => repaired?,
            }
            let directory = SliceDirectory {
                table,
                scope: scope.clone(),
                place: segment.place.clone(),
            };
            self.replica.request_directory_work(self.batch, directory)?;
        }
        Ok(())
    }

    /// Returns whether a segment's file is missing or corrupt. An unmounted disk lacks its lease file too.
    fn is_lost(&self, error: &kalam_store::Error, segment: &Segment) -> bool {
        let id = &segment.place.storage;
        let has_lease = || {
            cold_tier::storage(self.snapshot, id).is_ok_and(|storage| {
                matches!(block_on(storage.get(storage_lease::FILE)), Ok(Some(_)))
            })
        };
        matches!(error, kalam_store::Error::Files(error) if error.lost_file().is_some())
            && (id == TableOptions::LOCAL_STORAGE || has_lease())
    }

    /// Repairs the hot rows in a range, or the rows of the segment with this name.
    fn repair_range(
        &mut self,
        user: &UserId,
        slice: &Slice,
        seqs: SeqRange,
        segment: Option<SeqId>,
    ) -> Result<(), kalam_store::Error> {
        let repair = self.repair;
        let layouts = repair.layouts();
        let reader = SliceReader::new(self.snapshot, layouts, slice.clone(), self.now);
        let mut rows = reader.rows(seqs, Direction::Reverse)?;
        while let Some((seq, stored)) = block_on(rows.next())? {
            if repair.replaced.is_some() {
                self.displace(user, seq, &stored)?;
                continue;
            }
            let filled = self.with_defaults(user, &stored);
            let row = filled.as_ref().unwrap_or(&stored);
            let Some(key) = self.usable_key(slice, row)? else {
                self.retire(slice, segment, seq)?;
                self.displace(user, seq, row)?;
                continue;
            };
            let not_null = repair.not_null.iter();
            (self.with_nulls).extend(not_null.filter(|position| row.0[**position].is_null()));
            if filled.is_some() {
                for index in &repair.indexes {
                    let entries = IndexEntries::new(slice, index.number);
                    if index.method.analyzer().is_some()
                        && let Some(marker) = entries.marker(&*self.batch, &key)?
                    {
                        entries.unmark(self.batch, &marker)?;
                    }
                    for values in entries_of(index, &repair.table.def, &stored) {
                        entries.remove(self.batch, &values, &key);
                    }
                }
                self.retire(slice, segment, seq)?;
                self.insert(repair.table, slice, &key, row)?;
            } else if repair.needs_keys {
                hot_tier::put_key(self.batch, slice, &key, seq);
                self.add_entries(repair.table, &repair.indexes, slice, (&key, seq), row)?;
            }
        }
        Ok(())
    }

    /// Returns the row with its missed defaults, or `None` if that changes nothing.
    fn with_defaults(&self, user: &UserId, stored: &Row) -> Option<Row> {
        let context = EvalContext {
            routine_results: None,
            now: self.now,
            user,
            params: &[],
            rounded: None,
            ids: &FreshIds(&self.snowflakes),
            budget: ScanBudget::new(ScanBudget::LARGE),
        };
        let mut filled = None;
        for (position, default) in &self.repair.defaults {
            let column = &self.repair.table.def.columns[*position];
            if stored.0[*position].is_null()
                && let Ok(value) = default.assign(&RowValues::NONE, &context, column)
                && !value.is_null()
            {
                filled.get_or_insert_with(|| stored.clone()).0[*position] = value;
            }
        }
        filled
    }

    /// Returns the row's primary key, unless it is NULL, is too long or belongs to a newer row.
    fn usable_key(&self, slice: &Slice, row: &Row) -> Result<Option<RowKey>, kalam_store::Error> {
        let key = self.repair.table.layouts.key_of(row);
        let Some(key) = key.filter(|key| key.0.len() <= KEY_BYTES_MAX) else {
            return Ok(None);
        };
        let is_taken =
            self.repair.needs_keys && hot_tier::live_seq(&*self.batch, slice, &key)?.is_some();
        Ok((!is_taken).then_some(key))
    }

    /// Removes a row version. It needs no tombstone, because no subscriber resumes from before a recovery.
    fn retire(
        &mut self,
        slice: &Slice,
        segment: Option<SeqId>,
        seq: SeqId,
    ) -> Result<(), kalam_store::Error> {
        match segment {
            Some(name) => cold_tier::mark_dead(self.batch, slice, name, seq),
            None => hot_tier::remove_version(self.batch, slice, seq)?,
        }
        Ok(())
    }

    /// Stores a row in the table for displaced rows. Its former sequence number becomes its hidden key.
    fn displace(&mut self, user: &UserId, seq: SeqId, row: &Row) -> Result<(), kalam_store::Error> {
        self.has_displaced = true;
        let Some(table) = self.displaced else {
            return Ok(());
        };
        let mut row = row.clone();
        row.0.truncate(table.def.visible_columns().len());
        row.0.push(Value::BigInt(seq.0.cast_signed()));
        let slice = Slice::new(table.def.number, &Scope::User(user.clone()));
        let key = table.layouts.key_of(&row).unwrap_or_default();
        self.insert(table, &slice, &key, &row)
    }

    fn insert(
        &mut self,
        table: &Table,
        slice: &Slice,
        key: &RowKey,
        row: &Row,
    ) -> Result<(), kalam_store::Error> {
        let seq = self.replica.last_seq.next(self.now.unix_ms());
        self.replica.last_seq = seq;
        let bytes = row_codec::encode(&table.layouts, row)?;
        hot_tier::insert(self.batch, slice, seq, key, bytes);
        let indexes = Vec::from_iter(table.indexes.iter().map(|index| &**index));
        self.add_entries(table, &indexes, slice, (key, seq), row)
    }

    fn add_entries(
        &mut self,
        table: &Table,
        indexes: &[&IndexDef],
        slice: &Slice,
        (key, seq): (&RowKey, SeqId),
        row: &Row,
    ) -> Result<(), kalam_store::Error> {
        for index in indexes {
            let entries = IndexEntries::new(slice, index.number);
            for values in stored_entries_of(index, &table.layouts, row)? {
                let key = key.clone();
                entries.put(self.batch, &IndexEntry { values, key, seq });
            }
        }
        Ok(())
    }
}
