//! The topic definitions of a catalog, indexed by name and by source table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_model::topic::{Operation, TopicDef};
use kalam_model::{Namespace, TableId, TableNumber};

use super::in_namespace;
use super::outdated::upgraded_topic;

/// An immutable snapshot of all topic definitions.
#[derive(Clone, Debug, Default)]
pub struct TopicCatalog {
    topics: BTreeMap<TableId, Arc<TopicDef>>,
    /// The topics that each source table feeds. No set is empty.
    by_table: BTreeMap<TableNumber, BTreeSet<TableId>>,
}

impl TopicCatalog {
    #[must_use]
    pub fn get(&self, id: &TableId) -> Option<&Arc<TopicDef>> {
        self.topics.get(id)
    }

    /// Returns all topics, ordered by namespace and name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<TopicDef>> {
        self.topics.values()
    }

    /// Returns the topics of a namespace, ordered by name.
    pub fn of_namespace<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = &'a Arc<TopicDef>> {
        in_namespace(&self.topics, namespace)
    }

    /// Returns the topics that have the table as a source.
    pub fn of_table(&self, table: TableNumber) -> impl Iterator<Item = &Arc<TopicDef>> {
        let names = self.by_table.get(&table).into_iter().flatten();
        names.filter_map(|id| self.topics.get(id))
    }

    /// Returns whether the table is a topic source. Writes to such a table must name their authors.
    #[must_use]
    pub fn has_source(&self, table: TableNumber) -> bool {
        self.by_table.contains_key(&table)
    }

    /// Returns whether writes to the table must include the old rows that are in the cold tier.
    #[must_use]
    pub fn needs_old_rows(&self, table: TableNumber) -> bool {
        let mut sources = self.of_table(table).flat_map(|def| &def.sources);
        sources.any(|source| source.table == table && source.operation != Operation::Insert)
    }

    /// Returns the table's sources for one operation.
    pub fn sources_of(
        &self,
        table: TableNumber,
        operation: Operation,
    ) -> impl Iterator<Item = &kalam_model::topic::TopicSource> {
        let sources = self.of_table(table).flat_map(|def| &def.sources);
        sources.filter(move |source| source.table == table && source.operation == operation)
    }

    /// Returns whether a topic captures the table's deletes.
    #[must_use]
    pub fn captures_deletes(&self, table: TableNumber) -> bool {
        self.sources_of(table, Operation::Delete).next().is_some()
    }

    /// Adds a topic, or replaces it with a new revision.
    pub(crate) fn put(&mut self, def: TopicDef) {
        let def = upgraded_topic(def);
        self.remove(&def.id);
        for source in &def.sources {
            let topics = self.by_table.entry(source.table).or_default();
            topics.insert(def.id.clone());
        }
        self.topics.insert(def.id.clone(), Arc::new(def));
    }

    pub(crate) fn remove(&mut self, id: &TableId) {
        if self.topics.remove(id).is_some() {
            self.by_table.retain(|_, topics| {
                topics.remove(id);
                !topics.is_empty()
            });
        }
    }
}
