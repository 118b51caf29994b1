//! The in-memory definitions of all namespaces, tables, views, routines and topics.
//!
//! A catalog is immutable, and each change publishes a new one. A statement that holds a catalog therefore sees the
//! same definitions from start to finish.

mod dependencies;
mod enums;
mod foreign_keys;
pub(crate) mod outdated;
mod topics;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use kalam_link_core::SeqId;
use kalam_model::Analyzer;
use kalam_model::Row;
use kalam_model::{
    ColumnId, Constraint, ConstraintRule, IndexDef, IndexState, Namespace, NamespaceDef, RaftGroup,
    RoutineDef, SchemaLock, TableDef, TableId, TableNumber, ViewDef,
};
use kalam_sql::{CheckCondition, PUBLIC_SCHEMA, PublicSchema};
use kalam_sql::{EvalContext, Expr, RowValues};
use kalam_store::system_records::{self, EmptyKey};
use kalam_store::{Layouts, Reader, schema_lock};

pub use foreign_keys::{ForeignKeyLink, ForeignKeys};
pub use topics::TopicCatalog;

use crate::error::Error;

/// The lowest version of a schema transaction's catalog. Published catalogs never reach it.
const PRIVATE_VERSION_MIN: u64 = 1 << 62;

/// A table's definition, with everything that is needed to read and write its rows.
#[derive(Clone, Debug)]
pub struct Table {
    /// The current version.
    pub def: Arc<TableDef>,
    /// The layouts that decode rows of any version into the current version.
    pub layouts: Arc<Layouts>,
    /// Every version, oldest first; the last is `def`.
    pub history: Vec<Arc<TableDef>>,
    /// The indexes, oldest first, including those that are being built.
    pub indexes: Vec<Arc<IndexDef>>,
    /// The CHECK constraints of `def`, compiled by the first write.
    checks: OnceLock<Result<Vec<CompiledCheck>, kalam_sql::Error>>,
    generated: OnceLock<Result<Vec<(usize, Expr)>, kalam_sql::Error>>,
    routine_defaults: OnceLock<Vec<usize>>,
}

/// The name and the condition of a CHECK constraint.
type CompiledCheck = (String, CheckCondition);

impl Table {
    /// Replaces `bytes` with the stored form of a row, for a bulk insert.
    #[inline]
    pub fn encode_row(
        &self,
        row: &kalam_model::Row,
        bytes: &mut Vec<u8>,
    ) -> Result<(), kalam_store::Error> {
        kalam_store::row_codec::encode_into(&self.layouts, row, bytes)
    }

    /// Creates a table from a non-empty `history`, ordered from the oldest version to the current one.
    fn new(history: Vec<Arc<TableDef>>) -> Self {
        let def = Arc::clone(history.last().expect("a table has at least one version"));
        let layouts = Arc::new(Layouts::new(
            history
                .iter()
                .map(|version| TableDef::clone(version))
                .collect(),
        ));
        Self {
            def,
            layouts,
            history,
            indexes: Vec::new(),
            checks: OnceLock::new(),
            generated: OnceLock::new(),
            routine_defaults: OnceLock::new(),
        }
    }

    /// Creates a table with a single version.
    #[must_use]
    pub fn of(def: TableDef) -> Self {
        Self::new(vec![Arc::new(def)])
    }

    /// Returns the name and the condition of each CHECK constraint.
    pub fn checks(&self) -> Result<&[CompiledCheck], kalam_sql::Error> {
        let compile = |one: &Constraint| match &one.rule {
            ConstraintRule::Check { sql, .. } => {
                Some(match CheckCondition::compile(sql, &self.def) {
                    Ok(condition) => Ok((one.name.clone(), condition)),
                    Err(error) => Err(kalam_sql::Error::outdated(
                        &format!("constraint '{}'", one.name),
                        &error,
                    )),
                })
            }
            _ => None,
        };
        let compile_all = || self.def.constraints.iter().filter_map(compile).collect();
        let checks = self.checks.get_or_init(compile_all);
        checks.as_deref().map_err(Clone::clone)
    }

    /// Returns the position and the expression of each generated column.
    #[inline]
    pub fn generated(&self) -> Result<&[(usize, Expr)], kalam_sql::Error> {
        self.generated
            .get_or_init(|| kalam_sql::compile_generated(&self.def))
            .as_deref()
            .map_err(Clone::clone)
    }

    /// Computes the generated columns of a row.
    pub fn generate(
        &self,
        row: &mut Row,
        context: &EvalContext<'_>,
    ) -> Result<(), kalam_sql::Error> {
        for (position, expr) in self.generated()? {
            row.0[*position] = expr.write(
                &RowValues::new(&row.0, SeqId::ZERO),
                context,
                &self.def.columns[*position],
            )?;
        }
        Ok(())
    }

    /// Returns the positions of the columns whose defaults call routines.
    #[inline]
    pub fn routine_defaults(&self) -> &[usize] {
        let calls =
            |position: &usize| !kalam_sql::default_calls(&self.def.columns[*position]).is_empty();
        self.routine_defaults
            .get_or_init(|| (0..self.def.columns.len()).filter(calls).collect())
    }

    /// Returns whether the column is the first column of the primary key or of a ready B-tree index.
    #[must_use]
    pub fn is_indexed_by(&self, column: ColumnId) -> bool {
        let serves =
            |index: &Arc<IndexDef>| index.state == IndexState::Ready && index.starts_with(column);
        self.def.primary_key.first() == Some(&column) || self.indexes.iter().any(serves)
    }

    /// Returns the oldest full-text or vector index on the column at this position whose first build has finished.
    #[must_use]
    pub fn search_index(&self, column: usize) -> Option<&Arc<IndexDef>> {
        self.indexes.iter().find(|index| {
            index.state != IndexState::Building
                && index.method.is_search()
                && !index.method.analyzer().is_some_and(Analyzer::is_lexemes)
                && index.positions(&self.def).eq([column])
        })
    }

    fn with_version(&self, def: TableDef) -> Self {
        let def = Arc::new(def);
        let mut history = self.history.clone();
        history.push(Arc::clone(&def));
        let mut indexes = self.indexes.clone();
        if def.replaces_hidden_key_of(&self.def) {
            indexes.retain(|index| !index.becomes_key_of(&def));
        }
        Self {
            layouts: Arc::new(self.layouts.with(TableDef::clone(&def))),
            def,
            history,
            indexes,
            checks: OnceLock::new(),
            generated: OnceLock::new(),
            routine_defaults: OnceLock::new(),
        }
    }
}

/// An immutable snapshot of all definitions.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    version: u64,
    namespaces: BTreeMap<Namespace, Arc<NamespaceDef>>,
    tables: BTreeMap<TableId, Arc<Table>>,
    numbers: BTreeMap<TableNumber, Arc<Table>>,
    views: BTreeMap<TableId, Arc<ViewDef>>,
    /// The number of views that call stored functions.
    calling_views: usize,
    routines: BTreeMap<TableId, Arc<RoutineDef>>,
    overriding_routines: Vec<TableId>,
    topics: Arc<TopicCatalog>,
    schema_lock: Option<Arc<SchemaLock>>,
    /// For each staging table, the table that it will replace.
    rewrites: BTreeMap<TableNumber, TableNumber>,
    /// These two are resolved on first use, and reset whenever a table changes.
    foreign_keys: OnceLock<Arc<ForeignKeys>>,
    has_citext_column: OnceLock<bool>,
    /// Resolved on first use, and reset whenever a table or a topic changes.
    broken_sources: OnceLock<Vec<outdated::BrokenSource>>,
}

impl Catalog {
    /// Returns the SHARED tables that a purge can change: those with an owner column, and those that their deletes cascade to.
    #[must_use]
    pub fn purged_tables(&self) -> Vec<TableNumber> {
        let owned = self
            .tables()
            .filter(|table| table.def.options.on_purge.is_some());
        let (mut unvisited, mut tables) = (
            Vec::from_iter(owned.map(|table| table.def.number)),
            Vec::new(),
        );
        while let Some(table) = unvisited.pop() {
            if !tables.contains(&table) {
                tables.push(table);
                let links = self.foreign_keys().referencing(table).iter();
                unvisited.extend(
                    links
                        .filter(|link| link.changes_children())
                        .map(|link| link.child_number()),
                );
            }
        }
        tables
    }

    /// Returns the meaning of `public`, which is an alias of the default namespace unless a namespace has that name.
    #[must_use]
    pub fn public_schema(&self) -> PublicSchema {
        static NAME: LazyLock<Namespace> =
            LazyLock::new(|| Namespace::new(PUBLIC_SCHEMA).expect("the name is valid"));
        match self.namespace(&NAME) {
            Some(_) => PublicSchema::Literal,
            None => PublicSchema::Alias,
        }
    }

    /// Returns a number that increases with each catalog change. It is not preserved across restarts.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    #[must_use]
    pub fn namespace(&self, name: &Namespace) -> Option<&Arc<NamespaceDef>> {
        self.namespaces.get(name)
    }

    /// Returns all namespaces, ordered by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<NamespaceDef>> {
        self.namespaces.values()
    }

    #[must_use]
    pub fn table(&self, id: &TableId) -> Option<&Arc<Table>> {
        self.tables.get(id)
    }

    #[must_use]
    #[inline]
    pub fn table_by_number(&self, number: TableNumber) -> Option<&Arc<Table>> {
        self.numbers.get(&number)
    }

    /// Returns all tables, ordered by namespace and name.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.tables.values()
    }

    /// Returns the tables of a namespace, ordered by name.
    pub fn tables_in<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<Table>> {
        in_namespace(&self.tables, namespace)
    }

    #[must_use]
    pub fn view(&self, id: &TableId) -> Option<&Arc<ViewDef>> {
        self.views.get(id)
    }

    /// Returns whether any view calls a stored function.
    #[must_use]
    pub const fn has_calling_views(&self) -> bool {
        self.calling_views > 0
    }

    /// Returns all views, ordered by namespace and name.
    pub fn views(&self) -> impl Iterator<Item = &Arc<ViewDef>> {
        self.views.values()
    }

    /// Returns the views of a namespace, ordered by name.
    pub fn views_in<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<ViewDef>> {
        in_namespace(&self.views, namespace)
    }

    #[must_use]
    pub fn routine(&self, id: &TableId) -> Option<&Arc<RoutineDef>> {
        self.routines.get(id)
    }

    /// Returns the routines whose names a later release has given to built-in functions. They keep their callers.
    #[must_use]
    pub fn overriding_routines(&self) -> &[TableId] {
        &self.overriding_routines
    }

    /// Returns all functions and procedures, ordered by namespace and name.
    pub fn routines(&self) -> impl ExactSizeIterator<Item = &Arc<RoutineDef>> {
        self.routines.values()
    }

    #[must_use]
    pub fn topics(&self) -> &TopicCatalog {
        &self.topics
    }

    #[must_use]
    pub fn foreign_keys(&self) -> &ForeignKeys {
        self.foreign_keys.get_or_init(|| {
            Arc::new(ForeignKeys::new(
                self.numbers.values().map(|table| &table.layouts),
                |number| self.numbers.get(&number).map(|table| &table.layouts),
                |number| {
                    self.numbers[&number]
                        .indexes
                        .iter()
                        .map(AsRef::as_ref)
                        .collect()
                },
            ))
        })
    }

    /// Returns the schema lock while it is held. The catalogs of its holder have none.
    #[must_use]
    #[inline]
    pub fn schema_lock(&self) -> Option<&SchemaLock> {
        self.schema_lock.as_deref()
    }

    /// Returns whether a schema transaction has locked the table, which therefore accepts no writes.
    #[must_use]
    #[inline]
    pub fn is_locked(&self, table: TableNumber) -> bool {
        (self.schema_lock()).is_some_and(|lock| lock.tables.contains(&table))
    }

    /// Returns the staging tables of the running and the abandoned rewrites.
    pub fn staging_tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.rewrites
            .keys()
            .filter_map(|number| self.numbers.get(number))
    }

    /// Returns whether a staging table is about to replace the table, which therefore accepts no writes.
    #[must_use]
    #[inline]
    pub fn is_being_rewritten(&self, table: TableNumber) -> bool {
        self.rewrites.values().any(|replaced| *replaced == table)
    }

    /// Returns whether the table still exists and is unchanged.
    #[must_use]
    pub fn is_current(&self, table: &Arc<Table>) -> bool {
        self.table_by_number(table.def.number)
            .is_some_and(|known| Arc::ptr_eq(known, table))
    }

    /// Returns the index with this name, and its table. The indexes of a staging table are ignored, because they repeat names.
    #[must_use]
    pub fn index<'a>(
        &'a self,
        namespace: &'a Namespace,
        name: &str,
    ) -> Option<(&'a Arc<Table>, &'a Arc<IndexDef>)> {
        self.tables_in(namespace)
            .filter(|table| table.def.options.replaces.is_none())
            .find_map(|table| {
                Some((
                    table,
                    table.indexes.iter().find(|index| index.name == name)?,
                ))
            })
    }

    /// Returns whether a table or view has this name.
    #[must_use]
    pub fn is_taken(&self, id: &TableId) -> bool {
        self.tables.contains_key(id) || self.views.contains_key(id)
    }
}

fn in_namespace<'a, T>(
    objects: &'a BTreeMap<TableId, T>,
    namespace: &'a Namespace,
) -> impl Iterator<Item = &'a T> + use<'a, T> {
    let first = TableId {
        namespace: namespace.clone(),
        name: Arc::from(""),
    };
    objects
        .range(first..)
        .take_while(move |(id, _)| id.namespace == *namespace)
        .map(|(_, object)| object)
}

/// Mutations, which `apply` makes to the copy that it publishes next.
impl Catalog {
    /// Loads the catalog from the database.
    pub(crate) fn load(reader: &impl Reader) -> Result<Self, Error> {
        let lock = schema_lock::record(RaftGroup::MAIN).get(reader, &EmptyKey)?;
        let mut catalog = Self {
            version: 1,
            schema_lock: lock.map(Arc::new),
            ..Self::default()
        };
        for namespace in system_records::NAMESPACES.all(reader)? {
            catalog.put_namespace(namespace);
        }
        let mut versions = BTreeMap::<TableNumber, Vec<Arc<TableDef>>>::new();
        for def in system_records::TABLE_HISTORY.all(reader)? {
            versions.entry(def.number).or_default().push(Arc::new(def));
        }
        for (_, history) in versions {
            catalog.put_table(Table::new(history));
        }
        for indexes in system_records::INDEXES
            .all(reader)?
            .chunk_by(|a, b| a.table == b.table)
        {
            catalog.put_indexes(
                indexes[0].table,
                indexes.iter().cloned().map(Arc::new).collect(),
            );
        }
        for view in system_records::VIEWS.all(reader)? {
            catalog.put_view(view);
        }
        for routine in system_records::ROUTINES.all(reader)? {
            catalog.put_routine(routine);
        }
        for topic in kalam_store::topic::TOPICS.all(reader)? {
            catalog.topics_mut().put(topic);
        }
        Ok(catalog)
    }

    pub(crate) fn next_version(&mut self) {
        static NEXT_PRIVATE_VERSION: AtomicU64 = AtomicU64::new(PRIVATE_VERSION_MIN);
        self.version = match self.version {
            PRIVATE_VERSION_MIN.. => NEXT_PRIVATE_VERSION.fetch_add(1, Ordering::Relaxed),
            published => published + 1,
        };
    }

    /// Turns this into the catalog of a schema transaction. Its versions are unique in the process, because caches are keyed by
    /// version and a rollback would repeat one.
    pub(crate) fn make_private(&mut self) {
        (self.schema_lock, self.version) = (None, PRIVATE_VERSION_MIN);
        self.next_version();
    }

    pub(crate) fn set_schema_lock(&mut self, lock: Option<Arc<SchemaLock>>) {
        self.schema_lock = lock;
    }

    /// Gives a reloaded catalog the version after `previous`, because caches are keyed by version.
    pub(crate) fn succeed(&mut self, previous: &Self) {
        self.version = previous.version + 1;
    }

    pub(crate) fn put_namespace(&mut self, namespace: NamespaceDef) {
        self.namespaces
            .insert(namespace.name.clone(), Arc::new(namespace));
    }

    pub(crate) fn remove_namespace(&mut self, name: &Namespace) {
        self.namespaces.remove(name);
    }

    /// Adds a table, or a new version of an existing table, which may have another name.
    pub(crate) fn put_table_version(&mut self, def: TableDef) {
        let table = match self.numbers.get(&def.number) {
            Some(older) => {
                self.tables.remove(&older.def.id);
                older.with_version(def)
            }
            None => Table::of(def),
        };
        self.put_table(table);
    }

    pub(crate) fn put_indexes(&mut self, table: TableNumber, indexes: Vec<Arc<IndexDef>>) {
        if let Some(table) = self.numbers.get(&table) {
            self.put_table(Table {
                indexes,
                ..Table::clone(table)
            });
        }
    }

    fn put_table(&mut self, table: Table) {
        self.broken_sources.take();
        (self.foreign_keys, self.has_citext_column) = Default::default();
        match table.def.options.replaces {
            Some(replaced) => self.rewrites.insert(table.def.number, replaced),
            None => self.rewrites.remove(&table.def.number),
        };
        let table = Arc::new(table);
        self.numbers.insert(table.def.number, Arc::clone(&table));
        self.tables.insert(table.def.id.clone(), table);
    }

    pub(crate) fn remove_table(&mut self, id: &TableId) {
        (self.foreign_keys, self.has_citext_column) = Default::default();
        if let Some(table) = self.tables.remove(id) {
            self.numbers.remove(&table.def.number);
            self.rewrites.remove(&table.def.number);
        }
    }

    pub(crate) fn topics_mut(&mut self) -> &mut TopicCatalog {
        self.broken_sources.take();
        Arc::make_mut(&mut self.topics)
    }

    pub(crate) fn put_routine(&mut self, routine: RoutineDef) {
        if kalam_sql::functions::is_built_in(&routine.id.name)
            && !self.routines.contains_key(&routine.id)
        {
            self.overriding_routines.push(routine.id.clone());
        }
        self.routines.insert(routine.id.clone(), Arc::new(routine));
    }

    pub(crate) fn put_view(&mut self, view: ViewDef) {
        self.remove_view(&view.id);
        self.calling_views += usize::from(view.written.is_some());
        self.views.insert(view.id.clone(), Arc::new(view));
    }

    pub(crate) fn remove_view(&mut self, id: &TableId) {
        let removed = self.views.remove(id);
        self.calling_views -= usize::from(removed.is_some_and(|view| view.written.is_some()));
    }
}
