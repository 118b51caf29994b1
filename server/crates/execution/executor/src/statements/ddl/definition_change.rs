//! Commits new definitions together with the policies and triggers that depend on them, in one command.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Error::{Conflict, TableNotFound};
use kalam_engine::{Catalog, Table};
use kalam_model::{DefinitionChange, EnumChange, EnumType, Policy, RoutineDef, TableDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;

use super::alter_table::{ATTEMPTS_MAX, next_version};
use super::policies::definition::recompiled;
use super::policies::negated_subqueries;
use super::rename_dependents;

/// A change that is being derived from one catalog.
pub(super) struct ChangeBuilder<'a> {
    env: &'a StatementEnv<'a>,
    pub catalog: Arc<Catalog>,
    pub change: DefinitionChange,
}

/// Commits the change that `build` makes, and builds it again after a conflict.
pub(super) async fn run<T>(
    env: &StatementEnv<'_>,
    build: impl Fn(&mut ChangeBuilder<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let mut builder = ChangeBuilder::new(env);
        let output = build(&mut builder)?;
        match builder.commit().await {
            Err(Error::Engine(Conflict)) => {}
            committed => return committed.map(|()| output),
        }
    }
    Err(Error::Conflict)
}

/// Like [`kalam_engine::Engine::alter_table`], for a version that may have other names, other policies or another access level.
pub(super) async fn alter_table(
    env: &StatementEnv<'_>,
    def: TableDef,
) -> Result<Arc<Table>, Error> {
    let (id, number, mut builder) = (def.id.clone(), def.number, ChangeBuilder::new(env));
    let old = builder.catalog.table_by_number(number).cloned();
    let old = old
        .filter(|old| old.def.schema_version + 1 == def.schema_version)
        .ok_or(Conflict)?;
    builder.change.tables.push(def);
    rename_dependents::add(env, &mut builder, &old)?;
    builder.commit().await?;
    let catalog = env.state.engine.catalog();
    Ok(Arc::clone(
        catalog.table_by_number(number).ok_or(TableNotFound(id))?,
    ))
}

impl<'a> ChangeBuilder<'a> {
    fn new(env: &'a StatementEnv<'a>) -> Self {
        Self {
            env,
            catalog: env.state.engine.catalog(),
            change: DefinitionChange::default(),
        }
    }

    /// Returns the next version of a table for modification.
    pub fn table(&mut self, table: &Table) -> &mut TableDef {
        let tables = &mut self.change.tables;
        let found = tables.iter().position(|def| def.number == table.def.number);
        let at = found.unwrap_or_else(|| {
            tables.push(next_version(self.env, table));
            tables.len() - 1
        });
        &mut tables[at]
    }

    /// Returns a stored routine. The change conflicts with any concurrent change to that routine.
    pub fn routine(&mut self, id: &TableId) -> Option<RoutineDef> {
        let stored = self.catalog.routine(id).map(|def| RoutineDef::clone(def));
        let expected = &mut self.change.expected_routines;
        if !expected.iter().any(|(known, _)| known == id) {
            expected.push((id.clone(), stored.clone()));
        }
        stored
    }

    pub fn put_routine(&mut self, new: RoutineDef) {
        self.routine(&new.id);
        self.change.routines.push(new);
    }

    pub fn drop_routine(&mut self, id: TableId) {
        self.routine(&id);
        self.change.dropped_routines.insert(id);
    }

    /// Creates, replaces or drops an enum type.
    pub fn set_enum(&mut self, id: TableId, new: Option<Arc<EnumType>>) {
        let old = self.catalog.enum_type(&id).cloned();
        self.change.enums.push(EnumChange { id, old, new });
    }

    async fn commit(mut self) -> Result<(), Error> {
        let change = &self.change;
        if change.tables.is_empty()
            && change.expected_routines.is_empty()
            && change.enums.is_empty()
        {
            return Ok(());
        }
        for new in &change.tables {
            let old = self.catalog.table_by_number(new.number);
            old.filter(|old| old.def.schema_version + 1 == new.schema_version)
                .ok_or(Conflict)?;
        }
        self.add_dependents()?;
        negated_subqueries::check_change(&self.catalog, &self.catalog.with_change(&self.change))?;
        let engine = &self.env.state.engine;
        Ok(engine.change_definitions(self.change).await?)
    }

    fn add_dependents(&mut self) -> Result<(), Error> {
        let (stored, functions) = (Arc::clone(&self.catalog), self.change.replaced_routines());
        let next = stored.with_change(&self.change);
        let mut tables = BTreeSet::new();
        // A recompiled policy can change the read access to its own table. The set only grows, so the loop ends.
        loop {
            for old in stored.tables() {
                let new = next.table_by_number(old.def.number).ok_or(Conflict)?;
                // The new version rejects the writes that have fired the former function.
                if new
                    .def
                    .triggers
                    .iter()
                    .any(|one| functions.contains(&one.function))
                {
                    self.table(old);
                }
                for policy in new
                    .def
                    .each_policy()
                    .filter(|one| !one.expansion.is_empty())
                {
                    // A new policy may have been compiled with an older catalog.
                    if !old.def.each_policy().any(|known| known == policy)
                        || !policy.expansion.functions.is_disjoint(&functions)
                        || !policy.expansion.tables.is_disjoint(&tables)
                    {
                        let compiled = recompiled(self.env, &next, &new.def, policy);
                        self.put_policy(
                            old,
                            policy,
                            compiled.map_err(|cause| breaks(&new.def, policy, &cause))?,
                        );
                    }
                }
            }
            let changed = stored.changed_read_access(&self.change.tables);
            if changed.is_subset(&tables) {
                return Ok(());
            }
            tables.extend(changed);
        }
    }

    /// Records the definitions that a policy was compiled from, and stores the policy if it has changed.
    fn put_policy(&mut self, table: &Table, old: &Policy, new: Policy) {
        let read = new
            .member_queries()
            .filter_map(|query| self.catalog.table_by_number(query.table));
        for def in read.map(|table| &table.def).chain([&table.def]) {
            self.change
                .expected_tables
                .insert(def.number, def.schema_version);
        }
        for id in &new.expansion.functions {
            self.routine(id);
        }
        if new != *old
            && let Some(stored) = self
                .table(table)
                .policies
                .iter_mut()
                .flatten()
                .find(|one| one.name == new.name)
        {
            *stored = new;
        }
    }
}

fn breaks(table: &TableDef, policy: &Policy, cause: &Error) -> Error {
    let message = format!(
        "the statement would break policy '{}' on `{}`: {cause}",
        policy.name, table.id
    );
    let hint = "first change the condition with ALTER POLICY; dropping the policy can expose rows";
    kalam_sql::Error::invalid_with_hint(message, hint).into()
}
