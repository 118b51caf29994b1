//! The topics of a catalog, by name and by the tables that are their sources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::topic::{Operation, TopicDef};
use kalam_model::{Namespace, TableId, TableNumber};

use super::in_namespace;

/// Every topic, at one moment.
#[derive(Clone, Debug, Default)]
pub struct TopicCatalog {
    topics: BTreeMap<TableId, Arc<TopicDef>>,
    /// The topics of which each table is a source; no set is empty.
    of_tables: BTreeMap<TableNumber, BTreeSet<TableId>>,
}

impl TopicCatalog {
    #[must_use]
    pub fn get(&self, id: &TableId) -> Option<&Arc<TopicDef>> {
        self.topics.get(id)
    }

    /// In order of namespace and name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<TopicDef>> {
        self.topics.values()
    }

    /// In order of name.
    pub fn of_namespace<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<TopicDef>> {
        in_namespace(&self.topics, namespace)
    }

    /// Those of which the table is a source.
    pub fn of_table(&self, table: TableNumber) -> impl Iterator<Item = &Arc<TopicDef>> {
        let names = self.of_tables.get(&table).into_iter().flatten();
        names.filter_map(|id| self.topics.get(id))
    }

    /// Whether writes to the table must name their authors.
    #[must_use]
    pub fn has_source(&self, table: TableNumber) -> bool {
        self.of_tables.contains_key(&table)
    }

    /// Whether writes to the table must carry all old rows that are cold.
    #[must_use]
    pub fn needs_old_rows(&self, table: TableNumber) -> bool {
        let mut sources = self.of_table(table).flat_map(|def| &def.sources);
        sources.any(|source| source.table == table && source.operation != Operation::Insert)
    }

    /// A new topic, or a new revision of one.
    pub(crate) fn put(&mut self, def: TopicDef) {
        self.remove(&def.id);
        for source in &def.sources {
            let topics = self.of_tables.entry(source.table).or_default();
            topics.insert(def.id.clone());
        }
        self.topics.insert(def.id.clone(), Arc::new(def));
    }

    pub(crate) fn remove(&mut self, id: &TableId) {
        if self.topics.remove(id).is_some() {
            self.of_tables.retain(|_, topics| {
                topics.remove(id);
                !topics.is_empty()
            });
        }
    }
}
