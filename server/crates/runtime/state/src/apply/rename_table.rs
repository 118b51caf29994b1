//! Applies ALTER TABLE … RENAME TO in the meta group.
//!
//! Rows, indexes, segments, topic sources and foreign keys refer to a table by its number, so they do not change. The
//! data group receives the new name as an ordinary schema version.

use std::collections::BTreeSet;

use kalam_model::{ApplyResult, IndexState, Rejection, TableDef, TableId, ViewDef};
use kalam_store::{Batch, system_records};

use super::ddl::store_table;
use super::{Applier, ApplyError, policy_dependencies};
use crate::catalog::Catalog;

impl Applier {
    pub(super) fn rename_table(
        &mut self,
        batch: &mut Batch,
        table: TableDef,
        views: Vec<(ViewDef, ViewDef)>,
    ) -> Result<ApplyResult, ApplyError> {
        let found = self.catalog.table_by_number(table.number);
        let stored = found.ok_or(Rejection::Stale)?;
        let old = &stored.def;
        // The job that builds an index is found by the name of its table.
        let is_building = (stored.indexes.iter()).any(|index| index.state == IndexState::Building);
        if old.schema_version.wrapping_add(1) != table.schema_version
            || old.columns != table.columns
            || is_building
            || !has_all_views(&self.catalog, &old.id, &views)
        {
            return Err(Rejection::Stale.into());
        }
        if self.catalog.is_taken(&table.id) {
            let name = table.id.to_string();
            return Err(Rejection::Exists { name }.into());
        }
        self.check_topics_fit(&table)?;
        policy_dependencies::check_rename(&self.catalog, old)?;
        system_records::TABLES.delete(batch, &old.id);
        store_table(batch, &table);
        let from = old.id.clone();
        self.rename_returned_table(batch, &from, &table.id);
        let catalog = self.change_catalog();
        catalog.put_table_version(table.clone());
        for (_, view) in views {
            system_records::VIEWS.put(batch, &view.id, &view);
            catalog.put_view(view);
        }
        Ok(ApplyResult::Table(table))
    }
}

/// Returns whether the listed views are unchanged, and no other view is bound to the table.
fn has_all_views(catalog: &Catalog, table: &TableId, views: &[(ViewDef, ViewDef)]) -> bool {
    let is_stored = |view: &ViewDef| catalog.view(&view.id).is_some_and(|known| **known == *view);
    let listed = BTreeSet::from_iter(views.iter().map(|(old, _)| &old.id));
    views.iter().all(|(old, _)| is_stored(old))
        && catalog
            .views()
            .all(|view| view.binding(table).is_none() || listed.contains(&view.id))
}
