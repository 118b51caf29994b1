//! Applies the end of a table rewrite in the meta group: the staging table gets the name, the references, the topics and the
//! Kafka sources of the old table. The same command drops the old table.

use kalam_model::connector::ConnectorKind;
use kalam_model::{ApplyResult, Rejection, TableDef, TableReplacement};
use kalam_store::connectors::CONNECTORS;
use kalam_store::{Batch, system_records, topic};

use super::ddl::{delete_numbered_records, store_table};
use super::topic::check_sources_fit;
use super::{Applier, ApplyError, constraint_dependencies, policy_dependencies};
use crate::catalog::Catalog;

impl Catalog {
    /// Rejects `new` as the next definition of `old` if a policy reads a column that it drops or retypes.
    pub fn check_policy_columns(&self, old: &TableDef, new: &TableDef) -> Result<(), Rejection> {
        policy_dependencies::check_alter(self, old, new)
    }
}

impl Applier {
    pub(super) fn replace_table(
        &mut self,
        batch: &mut Batch,
        change: &TableReplacement,
    ) -> Result<ApplyResult, ApplyError> {
        let stored = |number| self.catalog.table_by_number(number).ok_or(Rejection::Stale);
        let (old, staging) = (stored(change.old)?, stored(change.table.number)?);
        let versions = || change.dependents.iter().chain([&change.table]);
        let is_next = |def: &TableDef| {
            stored(def.number).is_ok_and(|table| table.def.schema_version + 1 == def.schema_version)
        };
        if old.def.schema_version != change.old_version
            || !old
                .indexes
                .iter()
                .map(|index| &index.number)
                .eq(&change.old_indexes)
            || staging.def.options.replaces != Some(change.old)
            || !versions().all(is_next)
        {
            return Err(Rejection::Stale.into());
        }
        let mut next = Catalog::clone(&self.catalog);
        next.remove_table(&old.def.id);
        versions().for_each(|def| next.put_table_version(def.clone()));
        for def in &change.topics {
            check_sources_fit(&self.catalog, def, &change.table)?;
            topic::TOPICS.put(batch, &def.id, def);
            next.topics_mut().put(def.clone());
        }
        if next.topics().has_source(change.old)
            || policy_dependencies::check_drop_table(&next, &old.def).is_err()
            || constraint_dependencies::check_drop_table(&next, &old.def).is_err()
            || !next.has_enums_of(&change.table)
        {
            return Err(Rejection::Stale.into());
        }
        system_records::TABLES.delete(batch, &staging.def.id);
        delete_numbered_records(batch, change.old)?;
        for def in versions() {
            let indexes = constraint_dependencies::dependable_indexes(batch, stored(def.number)?)?;
            constraint_dependencies::check_definition(&next, def, &Vec::from_iter(&indexes))?;
            store_table(batch, def);
        }
        for mut def in CONNECTORS.all(batch)? {
            if let ConnectorKind::KafkaSource { table } = &mut def.kind
                && *table == change.old
            {
                (*table, def.revision) = (change.table.number, def.revision + 1);
                CONNECTORS.put(batch, &def.id, &def);
                self.effects.has_changed_connectors = true;
            }
        }
        *self.change_catalog() = next;
        Ok(ApplyResult::Done)
    }
}
