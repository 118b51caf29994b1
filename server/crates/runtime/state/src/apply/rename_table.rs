//! Applies the rename of a table or column in the meta group.
//!
//! Rows, indexes, segments, topic sources and foreign keys refer to a table by its number, so they do not change. The
//! data group receives the new name as an ordinary schema version.

use std::collections::BTreeSet;

use kalam_model::{
    ApplyResult, ColumnDef, DefinitionChange, IndexState, Rejection, Rename, TableDef, TableId,
    ViewDef,
};
use kalam_store::{Batch, system_records, topic};

use super::ddl::store_table;
use super::topic::check_sources_fit;
use super::{Applier, ApplyError, policy_dependencies};
use crate::catalog::{Catalog, Table};

impl Applier {
    /// Checks the part of `change` that renames `table` or one of its columns, and writes it to the batch. Returns the table's
    /// former name.
    pub(super) fn store_rename(
        &self,
        batch: &mut Batch,
        table: &TableDef,
        rename: &Rename,
        change: &DefinitionChange,
    ) -> Result<TableId, ApplyError> {
        let found = self.catalog.table_by_number(table.number);
        let stored = found.ok_or(Rejection::Stale)?;
        let old = &stored.def;
        let layout = |column: &ColumnDef| (column.id, column.data_type);
        if old.schema_version.wrapping_add(1) != table.schema_version
            || !(old.columns.iter().map(layout)).eq(table.columns.iter().map(layout))
            || !has_all_policies(&self.catalog, old, change)
        {
            return Err(Rejection::Stale.into());
        }
        if old.id != table.id {
            check_table_name(&self.catalog, stored, table, &rename.views)?;
            system_records::TABLES.delete(batch, &old.id);
        }
        for new in &rename.topics {
            let known = self.catalog.topics().get(&new.id);
            if known.is_none_or(|def| (def.number, def.revision + 1) != (new.number, new.revision))
            {
                return Err(Rejection::Stale.into());
            }
            topic::TOPICS.put(batch, &new.id, new);
        }
        for known in self.catalog.topics().of_table(table.number) {
            let new = rename.topics.iter().find(|new| new.id == known.id);
            check_sources_fit(&self.catalog, new.unwrap_or(&**known), table)?;
        }
        for (_, view) in &rename.views {
            system_records::VIEWS.put(batch, &view.id, view);
        }
        store_table(batch, table);
        Ok(old.id.clone())
    }

    /// Applies the command with which earlier releases renamed a table. Only their logs have it.
    pub(super) fn rename_table(
        &mut self,
        batch: &mut Batch,
        table: TableDef,
        views: Vec<(ViewDef, ViewDef)>,
    ) -> Result<ApplyResult, ApplyError> {
        let found = self.catalog.table_by_number(table.number);
        let stored = found.ok_or(Rejection::Stale)?;
        let old = &stored.def;
        if old.schema_version.wrapping_add(1) != table.schema_version
            || old.columns != table.columns
        {
            return Err(Rejection::Stale.into());
        }
        check_table_name(&self.catalog, stored, &table, &views)?;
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

/// Checks that a table can get the name of `new`, its next version.
fn check_table_name(
    catalog: &Catalog,
    stored: &Table,
    new: &TableDef,
    views: &[(ViewDef, ViewDef)],
) -> Result<(), Rejection> {
    // The job that builds an index is found by the name of its table.
    let is_building = (stored.indexes.iter()).any(|index| index.state == IndexState::Building);
    if is_building || !has_all_views(catalog, &stored.def.id, views) {
        return Err(Rejection::Stale);
    }
    if catalog.is_taken(&new.id) {
        let name = new.id.to_string();
        return Err(Rejection::Exists { name });
    }
    Ok(())
}

/// Returns whether the proposer has seen every policy with a subquery on the table.
fn has_all_policies(catalog: &Catalog, table: &TableDef, change: &DefinitionChange) -> bool {
    catalog.tables().all(|other| {
        let mut policies = other.def.each_policy();
        change.expected_tables.contains_key(&other.def.number)
            || !policies.any(|policy| policy.member_queries().any(|query| query.reads(table)))
    })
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
