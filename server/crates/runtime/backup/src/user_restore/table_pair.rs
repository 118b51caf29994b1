//! Matches the USER tables of the running database with those of a backup, and converts rows to the current columns.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::collections::hash_map::{Entry, HashMap};
use std::sync::Arc;

use futures::executor::block_on;
use kalam_engine::ForeignKeyLink;
use kalam_engine::{Catalog, Engine, ReadView, Table};
use kalam_model::{
    ColumnDef, Constraint, IndexDef, IndexState, Row, RowKey, Scope, SeqId, SeqRange, TableDef,
    TableKind, TableNumber, Timestamp, UserId, Value,
};
use kalam_sql::{EvalContext, Expr, RowValues};
use kalam_store::Direction;
use kalam_store::system_records::{INDEXES, TABLES};
use kalam_store::{Layouts, Slice, SliceReader, Snapshot, cold_tier, widen, widens};

use super::restored_files::RestoredFiles;
use super::select_tables::SkippedTable;
use super::table_lineage::{Forks, TableLineage};
use crate::user_data_error::UserDataError;

/// A table, and the user's rows of the corresponding table in the backup.
pub(super) struct TablePair {
    pub table: Arc<Table>,
    pub user: UserId,
    /// The table's definition in the backup.
    pub saved: TableDef,
    pub backup: SliceReader,
    /// The user's rows when the restore started.
    at_start: SliceReader,
    /// The versions in the backup that the table's retention period still covers. Older rows count as absent, because
    /// writing them would restart their period.
    pub unexpired: SeqRange,
    pub files: RestoredFiles,
    /// The indexes whose rules the rows in the backup are not known to satisfy.
    pub new_indexes: Vec<Arc<IndexDef>>,
    /// The source of each current column.
    sources: Vec<ColumnSource>,
    /// For each foreign key to unique columns of the table, the primary key of the backup's row with each parent key.
    parents: RefCell<HashMap<(TableNumber, String), HashMap<RowKey, RowKey>>>,
}

/// The origin of a current column's values.
enum ColumnSource {
    /// The column at this position in the backup.
    Backup(usize),
    /// The backup does not have the column.
    Added { default: Option<Expr> },
}

/// Returns the tables to restore, and each skipped table in which the user has or had rows.
pub(super) fn match_tables(
    engine: &Arc<Engine>,
    backup: &Snapshot,
    start: &ReadView,
    user: &UserId,
) -> Result<(Vec<TablePair>, Vec<SkippedTable>), UserDataError> {
    let ReadView { snapshot, catalog } = ReadView::now(engine);
    // A staging table has only a part of its rows.
    let is_restorable =
        |def: &TableDef| def.kind == TableKind::User && def.options.replaces.is_none();
    let is_user_table = |table: &&Arc<Table>| is_restorable(&table.def);
    let (mut pairs, mut skipped) = (Vec::new(), Vec::new());
    let (mut saved, forks) = (TABLES.all(backup)?, Forks::between(&snapshot, backup)?);
    saved.retain(is_restorable);
    for def in &saved {
        let Some(layouts) = cold_tier::layouts(backup, def.number)? else {
            continue;
        };
        let rows = reader(backup, &layouts, user);
        let Some(table) = successor(&catalog, &saved, def).filter(is_user_table) else {
            if has_rows(&rows)? {
                skipped.push(SkippedTable::new(&def.id, "dropped"));
            }
            continue;
        };
        if start.catalog.table_by_number(table.def.number).is_none() {
            let table = table.def.id.clone();
            return Err(UserDataError::TableChanged { table });
        }
        let lineage = forks.lineage(&table.def, layouts.current(), &table.history);
        let is_converted = lineage.is_converted();
        let has_current_rows = has_rows(&reader(&snapshot, &table.layouts, user))?;
        let sources = if is_converted {
            Err("converted after the backup")
        } else {
            column_sources(table, layouts.current(), &lineage)?
                .ok_or("different key or column types")
        };
        match sources {
            // The current rows may be converted copies, which the old values must not overwrite.
            Ok(_) if has_current_rows && is_redesigned(&table.def, def) => {
                let reason =
                    "created again with other columns: delete the user's rows to restore it";
                skipped.push(SkippedTable::new(&table.def.id, reason));
            }
            Ok(sources) => pairs.push(TablePair {
                table: Arc::clone(table),
                user: user.clone(),
                saved: TableDef::clone(layouts.current()),
                backup: rows,
                at_start: reader(&start.snapshot, &table.layouts, user),
                unexpired: unexpired(&table.def),
                files: RestoredFiles::new(engine, backup),
                new_indexes: new_indexes(table, backup)?,
                sources,
                parents: RefCell::default(),
            }),
            Err(reason) => {
                if has_current_rows || has_rows(&rows)? {
                    skipped.push(SkippedTable::new(&table.def.id, reason));
                }
            }
        }
    }
    let successors = saved
        .iter()
        .filter_map(|def| successor(&catalog, &saved, def));
    let matched = BTreeSet::from_iter(successors.map(|table| table.def.number));
    for table in catalog.tables().filter(is_user_table) {
        if !matched.contains(&table.def.number)
            && has_rows(&reader(&snapshot, &table.layouts, user))?
        {
            skipped.push(SkippedTable::new(&table.def.id, "not in the backup"));
        }
    }
    Ok((pairs, skipped))
}

/// Returns the current table that corresponds to `def`, one of the `saved` tables of the backup. That is the same table,
/// even if it was renamed or rewritten. If it was dropped, it is a table with its name that was created after the backup.
fn successor<'a>(
    catalog: &'a Catalog,
    saved: &[TableDef],
    def: &TableDef,
) -> Option<&'a Arc<Table>> {
    let same = catalog.tables().find(|table| table.def.is_same_table(def));
    same.or_else(|| {
        let namesake = catalog.table(&def.id);
        namesake.filter(|table| !saved.iter().any(|other| table.def.is_same_table(other)))
    })
}

/// Returns whether the table was dropped, and created again with other column names or types.
fn is_redesigned(current: &TableDef, saved: &TableDef) -> bool {
    let is_kept = |column: &ColumnDef| {
        let namesake = saved.column_index(&column.name);
        namesake.is_some_and(|at| saved.columns[at].data_type == column.data_type)
    };
    !current.is_same_table(saved)
        && (current.columns.len() != saved.columns.len() || !current.columns.iter().all(is_kept))
}

impl TablePair {
    /// Describes how the restored rows can differ from those that a migration would have produced. The server cannot know
    /// which values an administrator has copied to a new column or table.
    pub fn warning(&self) -> Result<Option<String>, UserDataError> {
        let (def, mut reasons) = (&self.table.def, Vec::new());
        if !def.is_same_table(&self.saved) {
            reasons.push("created again, so its columns were matched by name".to_owned());
        }
        let added = (def.visible_columns().iter().enumerate()).filter(|(at, column)| {
            self.saved_column(*at).is_none() && column.generation().is_none()
        });
        let names = Vec::from_iter(added.map(|(_, column)| column.name.as_str()));
        if !names.is_empty() {
            reasons.push(format!("the backup has no values for {}", names.join(", ")));
        }
        let names = Vec::from_iter(
            self.dropped_columns()
                .map(|(_, column)| column.name.as_str()),
        );
        if !names.is_empty() {
            reasons.push(format!("dropped since the backup: {}", names.join(", ")));
        }
        let applies = !reasons.is_empty() && has_rows(&self.backup)?;
        Ok(applies.then(|| reasons.join("; ")))
    }

    pub fn number(&self) -> TableNumber {
        self.table.def.number
    }

    /// Returns whether a key, which has the row `current`, was written after the restore started.
    pub fn is_newer(
        &self,
        key: &RowKey,
        current: Option<&(SeqId, Row)>,
    ) -> Result<bool, UserDataError> {
        Ok(self.at_start.seq_of(key)? != current.map(|(seq, _)| *seq))
    }

    /// Returns whether the backup has an unexpired row with this key.
    pub fn has_saved_row(&self, key: &RowKey) -> Result<bool, UserDataError> {
        let seq = self.backup.seq_of(key)?;
        Ok(seq.is_some_and(|seq| self.unexpired.contains(seq)))
    }

    /// Returns the primary key of the backup's row that has a parent key of `link`. The backup may lack the unique index, so its rows
    /// are read once. Blocks.
    pub fn saved_parent(
        &self,
        link: &ForeignKeyLink,
        key: &RowKey,
    ) -> Result<Option<RowKey>, UserDataError> {
        if !link.to_parent.is_by_index() {
            return Ok(self.backup.seq_of(key)?.map(|_| key.clone()));
        }
        let mut parents = self.parents.borrow_mut();
        let keys = match parents.entry((link.child_number(), link.name.clone())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let (mut keys, mut rows) = (
                    HashMap::new(),
                    self.backup.rows(SeqRange::ALL, Direction::Forward)?,
                );
                while let Some((_, row)) = block_on(rows.next())? {
                    let (primary_key, row) = self.convert(row)?;
                    keys.extend(
                        link.to_parent
                            .key_of_parent(&row)
                            .map(|key| (key, primary_key)),
                    );
                }
                new.insert(keys)
            }
        };
        Ok(keys.get(key).cloned())
    }

    /// Returns whether the backup has every column that a foreign key references.
    pub fn has_saved_parents(&self, link: &ForeignKeyLink) -> bool {
        link.to_parent
            .referenced()
            .iter()
            .all(|position| self.saved_column(*position).is_some())
    }

    /// Returns the backup's column that supplies the current column at `position`.
    pub fn saved_column(&self, position: usize) -> Option<&ColumnDef> {
        match self.sources[position] {
            ColumnSource::Backup(saved) => Some(&self.saved.columns[saved]),
            ColumnSource::Added { .. } => None,
        }
    }

    /// Returns the backup's stored columns that supply no current column, with their positions in the backup.
    pub fn dropped_columns(&self) -> impl Iterator<Item = (usize, &ColumnDef)> {
        let columns = self.saved.visible_columns().iter().enumerate();
        columns.filter(|(at, column)| {
            let is_source = |source: &ColumnSource| matches!(source, ColumnSource::Backup(saved) if saved == at);
            column.generation().is_none() && !self.sources.iter().any(is_source)
        })
    }

    /// Returns whether the backup has every column that the constraint reads.
    pub fn has_saved_columns(&self, constraint: &Constraint) -> bool {
        let columns = constraint.rule.columns().iter();
        let mut positions = columns.filter_map(|id| self.table.def.position_of(*id));
        positions.all(|position| self.saved_column(position).is_some())
    }

    /// Fails if a row violates one of the CHECK constraints that `applies` selects by name.
    pub fn check_row(
        &self,
        row: &Row,
        applies: impl Fn(&str) -> bool,
    ) -> Result<(), UserDataError> {
        for (name, condition) in self.table.checks()? {
            if applies(name) && condition.allows(&row.0) != Ok(true) {
                return Err(self.violation(format!("a row violates the CHECK constraint '{name}'")));
            }
        }
        Ok(())
    }

    /// Returns a reader for the user's rows in the running database.
    pub fn current(&self, snapshot: &Snapshot) -> SliceReader {
        reader(snapshot, &self.table.layouts, &self.user)
    }

    /// Converts a row of the backup to the current columns, and returns it with its key. Added columns are NULL.
    pub fn convert(&self, mut saved: Row) -> Result<(RowKey, Row), UserDataError> {
        let mut values = Vec::with_capacity(self.sources.len());
        for (source, column) in self.sources.iter().zip(&self.table.def.columns) {
            let ColumnSource::Backup(position) = source else {
                values.push(Value::Null);
                continue;
            };
            let value = std::mem::replace(&mut saved.0[*position], Value::Null);
            let value = widen(value, column.data_type).ok_or(UserDataError::Internal(
                "a value does not fit its widened column",
            ))?;
            values.push(self.require_value(column, value)?);
        }
        let row = Row(values);
        Ok((self.key_of(&row)?, row))
    }

    /// Fills the added columns of a converted row. They keep the values of `current`. Without a current row, they get
    /// their defaults. Generated columns are computed again.
    pub fn fill_added(
        &self,
        row: &mut Row,
        current: Option<&Row>,
        context: &EvalContext<'_>,
    ) -> Result<(), UserDataError> {
        for (position, column) in self.table.def.columns.iter().enumerate() {
            let (ColumnSource::Added { default }, None) =
                (&self.sources[position], column.generation())
            else {
                continue;
            };
            let value = match (current, default) {
                (Some(current), _) => current.0[position].clone(),
                (None, Some(default)) => default.assign(&RowValues::NONE, context, column)?,
                (None, None) => column.initial.clone(),
            };
            row.0[position] = self.require_value(column, value)?;
        }
        self.table.generate(row, context)?;
        for (column, value) in self
            .table
            .def
            .columns
            .iter()
            .zip(&row.0)
            .filter(|(_, value)| value.is_null())
        {
            self.require_value(column, value.clone())?;
        }
        Ok(())
    }

    /// Returns whether the row's added columns could get other values if it were deleted and then restored.
    pub fn has_added_values(&self, row: &Row) -> bool {
        let columns = self.sources.iter().zip(&self.table.def.columns);
        columns
            .zip(&row.0)
            .any(|((source, column), value)| match source {
                ColumnSource::Added { default } if column.generation().is_none() => {
                    default.is_some() || *value != column.initial
                }
                ColumnSource::Added { .. } | ColumnSource::Backup(_) => false,
            })
    }

    /// Fails if a deleted row cannot be inserted again, because an added column needs a value and has no default.
    pub fn check_insertable(&self) -> Result<(), UserDataError> {
        for (source, column) in self.sources.iter().zip(&self.table.def.columns) {
            if matches!(source, ColumnSource::Added { default: None })
                && column.generation().is_none()
            {
                self.require_value(column, column.initial.clone())?;
            }
        }
        Ok(())
    }

    pub fn key_of(&self, row: &Row) -> Result<RowKey, UserDataError> {
        let key = self.table.layouts.key_of(row);
        key.ok_or(UserDataError::Internal("a row has no primary key"))
    }

    /// Returns the error for rows that the table does not accept.
    pub fn violation(&self, reason: String) -> UserDataError {
        let table = self.table.def.id.clone();
        UserDataError::Violation { table, reason }
    }

    pub fn broken_reference(&self, constraint: &str) -> UserDataError {
        self.violation(format!(
            "a row would lack the parent that the foreign key '{constraint}' references"
        ))
    }

    pub fn too_many_related_rows(&self) -> UserDataError {
        let reason = "too many rows depend on each other: drop the table's foreign keys, restore, and add them again";
        self.violation(reason.to_owned())
    }

    pub fn too_many_holders(&self, index: &str) -> UserDataError {
        self.violation(format!(
            "too many rows have exchanged values in the unique index '{index}': drop it, restore, and create it again"
        ))
    }

    /// Returns the error for a table that was altered or dropped during the restore.
    pub fn table_changed(&self) -> UserDataError {
        let table = self.table.def.id.clone();
        UserDataError::TableChanged { table }
    }

    pub fn duplicate_values(&self, index: &str) -> UserDataError {
        self.violation(format!(
            "two rows have the same values in the unique index '{index}'"
        ))
    }

    pub fn values_too_long(&self, index: &str) -> UserDataError {
        self.violation(format!(
            "the values of a row are too long for the index '{index}'"
        ))
    }

    fn require_value(&self, column: &ColumnDef, value: Value) -> Result<Value, UserDataError> {
        if value.is_null() && !self.table.def.accepts_null(column) {
            let name = &column.name;
            return Err(self.violation(format!(
                "a row has no value for the NOT NULL column '{name}'"
            )));
        }
        Ok(value)
    }
}

pub(super) fn reader(snapshot: &Snapshot, layouts: &Arc<Layouts>, user: &UserId) -> SliceReader {
    let slice = Slice::new(layouts.current().number, &Scope::User(user.clone()));
    // The time matters only for STREAM tables.
    SliceReader::new(snapshot, layouts, slice, Timestamp::default())
}

fn unexpired(table: &TableDef) -> SeqRange {
    let period = table.options.retention_seconds;
    period.map_or(SeqRange::ALL, |seconds| {
        let oldest = Timestamp::now().minus_ms(u64::from(seconds) * 1_000);
        SeqRange::new(SeqId::at_time(oldest.unix_ms()), SeqRange::ALL.last)
    })
}

fn has_rows(reader: &SliceReader) -> Result<bool, UserDataError> {
    Ok(reader.count_rows_up_to(0)?.is_none())
}

/// Finds each current column in the backup's definition. Returns `None` if the keys differ, or a column cannot hold
/// every value of its source.
fn column_sources(
    table: &Table,
    saved: &TableDef,
    lineage: &TableLineage<'_>,
) -> Result<Option<Vec<ColumnSource>>, UserDataError> {
    let source_of = |column: &ColumnDef| lineage.source_of(column);
    let columns = &table.def.columns;
    let key_sources = table
        .def
        .key_indexes()
        .map(|key| (source_of(&columns[key]), columns[key].data_type));
    if !key_sources.eq(saved
        .key_indexes()
        .map(|key| (Some(key), saved.columns[key].data_type)))
    {
        return Ok(None);
    }
    let mut sources = Vec::new();
    for column in columns {
        sources.push(match source_of(column) {
            Some(position) if holds(column, &saved.columns[position]) => {
                ColumnSource::Backup(position)
            }
            Some(_) => return Ok(None),
            None => ColumnSource::Added {
                default: kalam_sql::compile_default(column)?,
            },
        });
    }
    Ok(Some(sources))
}

/// Returns whether `column` can hold every value of `saved`, apart from NULL.
fn holds(column: &ColumnDef, saved: &ColumnDef) -> bool {
    widens(saved.data_type, column.data_type)
        && column.column_type().allows_values_of(&saved.column_type())
}

fn new_indexes(table: &Table, backup: &Snapshot) -> Result<Vec<Arc<IndexDef>>, UserDataError> {
    let mut found = Vec::new();
    for index in &table.indexes {
        let saved = INDEXES.get(backup, &(index.table, index.number))?;
        if !saved.is_some_and(|saved| saved == **index && saved.state == IndexState::Ready) {
            found.push(Arc::clone(index));
        }
    }
    Ok(found)
}
