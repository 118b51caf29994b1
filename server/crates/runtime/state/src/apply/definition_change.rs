//! Applies an atomic change to routines and tables. The proposer recompiles the dependent policies, because the result may
//! differ between releases (I2). This module rejects a change that a concurrent one has made incomplete.

use kalam_model::routine::{ResultRow, ReturnType};
use kalam_model::{ApplyResult, DefinitionChange, Rejection, RoutineDef, TableId};
use kalam_store::Batch;
use kalam_store::system_records::{NAMESPACES, ROUTINES};

use super::{Applier, ApplyError};
use crate::catalog::Catalog;

impl Applier {
    pub(super) fn change_definitions(
        &mut self,
        batch: &mut Batch,
        change: &DefinitionChange,
    ) -> Result<ApplyResult, ApplyError> {
        let mut renamed = None;
        for table in &change.tables {
            match &change.rename {
                Some(rename) if rename.table == table.number => {
                    renamed = Some((self.store_rename(batch, table, rename, change)?, &table.id));
                }
                _ => self.store_next_version(batch, table)?,
            }
        }
        if !is_current(&self.catalog, change) || !lists_dependents(&self.catalog, change) {
            return Err(Rejection::Stale.into());
        }
        for id in &change.dropped_routines {
            ROUTINES.delete(batch, id);
        }
        for routine in &change.routines {
            ROUTINES.put(batch, &routine.id, routine);
        }
        let next = self.catalog.with_change(change);
        next.check_routine_dependencies(|_| false, |id| change.dropped_routines.contains(id))?;
        if !keeps_enums_consistent(&next, change) {
            return Err(Rejection::Stale.into());
        }
        for one in &change.enums {
            let namespace = next.namespace(&one.id.namespace).ok_or(Rejection::Stale)?;
            NAMESPACES.put(batch, &namespace.name, namespace);
        }
        if !change.extensions.is_empty() {
            for namespace in next.namespaces() {
                NAMESPACES.put(batch, &namespace.name, namespace);
            }
        }
        *self.change_catalog() = next;
        if let Some((from, to)) = renamed.filter(|(from, to)| from != *to) {
            self.rename_returned_table(batch, &from, to);
        }
        Ok(ApplyResult::Done)
    }

    /// Updates the functions that return the rows of a renamed table.
    pub(super) fn rename_returned_table(
        &mut self,
        batch: &mut Batch,
        from: &TableId,
        to: &TableId,
    ) {
        for routine in self
            .catalog()
            .routines()
            .filter(|def| def.returned_table() == Some(from))
        {
            let mut routine = RoutineDef::clone(routine);
            if let ReturnType::One(row) | ReturnType::Set(row) = &mut routine.returns {
                *row = ResultRow::Table(to.clone());
            }
            ROUTINES.put(batch, &routine.id, &routine);
            self.change_catalog().put_routine(routine);
        }
    }
}

/// Returns whether the catalog still has the definitions from which the change was derived.
fn is_current(catalog: &Catalog, change: &DefinitionChange) -> bool {
    let version = |number| Some(catalog.table_by_number(number)?.def.schema_version);
    let routine = |id| catalog.routine(id).map(|def| &**def);
    let fits = |def: &RoutineDef| {
        catalog.namespace(&def.id.namespace).is_some()
            && def
                .returned_table()
                .is_none_or(|id| catalog.table(id).is_some())
    };
    (change.expected_tables.iter()).all(|(number, expected)| version(*number) == Some(*expected))
        && (change.expected_routines.iter()).all(|(id, expected)| routine(id) == expected.as_ref())
        && change.routines.iter().all(fits)
        && change
            .enums
            .iter()
            .all(|one| catalog.enum_type(&one.id) == one.old.as_ref())
}

/// Returns whether the columns and routines of the changed catalog agree with its enum types.
fn keeps_enums_consistent(next: &Catalog, change: &DefinitionChange) -> bool {
    if change.enums.is_empty() {
        return change.tables.iter().all(|def| next.has_enums_of(def));
    }
    let mut dropped = change.enums.iter().filter(|one| one.new.is_none());
    next.tables().all(|table| next.has_enums_of(&table.def))
        && !dropped.any(|one| next.routines().any(|def| def.uses_enum(&one.id)))
}

/// Returns whether the proposer has seen every trigger and policy that depends on a changed definition.
fn lists_dependents(catalog: &Catalog, change: &DefinitionChange) -> bool {
    let (functions, tables) = (
        change.replaced_routines(),
        catalog.changed_read_access(&change.tables),
    );
    catalog.tables().map(|table| &table.def).all(|def| {
        let mut expansions = def.each_policy().map(|policy| &policy.expansion);
        let is_dependent = def
            .triggers
            .iter()
            .any(|one| functions.contains(&one.function))
            || expansions.any(|one| {
                !one.functions.is_disjoint(&functions) || !one.tables.is_disjoint(&tables)
            });
        !is_dependent
            || change.expected_tables.contains_key(&def.number)
            || change.tables.iter().any(|new| new.number == def.number)
    })
}
