//! Finds the tables that a statement can use through routines and triggers, for routing, read barriers and request ids.

use std::sync::Arc;

use kalam_model::{Scope, TableNumber, TriggerEvent};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::StatementEnv;
use kalam_routines::access::Access;
use kalam_routines::cache::{CompiledCall, TableTriggers};
use kalam_sql::statement::Write;

/// The compiled calls and triggers of one statement. A statement that does not compile has none, and fails when it runs.
#[derive(Default)]
pub(crate) struct Reach {
    call: Option<Arc<CompiledCall>>,
    triggers: Vec<Arc<TableTriggers>>,
}

impl Reach {
    pub fn of(env: &StatementEnv<'_>, prepared: &Prepared) -> Self {
        let mut reach = Self::default();
        reach.add(env, prepared);
        reach
    }

    fn add(&mut self, env: &StatementEnv<'_>, prepared: &Prepared) {
        use TriggerEvent::{Delete, Insert, Update};
        let (statement, routines) = (
            prepared.parsed.statement.without_execute_as(),
            &env.state.routines,
        );
        let (name, events): (_, &[_]) = match statement.as_write() {
            Some(Write::Insert(insert)) if insert.conflict.is_some() => {
                (&insert.table, &[Insert, Update])
            }
            Some(Write::Insert(insert)) => (&insert.table, &[Insert]),
            Some(Write::Update(update)) => (&update.table, &[Update]),
            Some(Write::Delete(delete)) => (&delete.table, &[Delete]),
            Some(Write::Ctes(_)) => {
                return prepared
                    .cte_parts(statement)
                    .iter()
                    .for_each(|part| self.add(env, part));
            }
            Some(Write::Call(call)) => {
                self.call = prepared
                    .call(routines, &env.catalog(), &env.namespace, call)
                    .ok();
                return;
            }
            Some(Write::Truncate(_)) | None => return,
        };
        let catalog = env.catalog();
        if catalog.routines().len() > 0
            && let Some(table) = prepared
                .table_id(&env.namespace, name)
                .and_then(|id| catalog.table(id))
            && (!table.def.triggers.is_empty()
                || catalog.foreign_keys().has_cascades(table.def.number)
                || events == [Delete])
        {
            let found = events
                .iter()
                .filter_map(|event| routines.triggers(&catalog, &table.def, *event).ok());
            self.triggers
                .extend(found.filter(|found| !found.access.routines.is_empty()));
        }
    }

    pub fn accesses(&self) -> impl Iterator<Item = &Access> {
        let call = self.call.iter().map(|call| &call.access);
        call.chain(self.triggers.iter().map(|triggers| &triggers.access))
    }

    pub fn is_read_only_call(&self) -> bool {
        self.call
            .as_ref()
            .is_some_and(|call| call.access.writes.is_empty())
    }

    /// Returns whether the statement is a call, or can fire a trigger that uses a table.
    pub fn uses_tables(&self) -> bool {
        // With a cascade, the triggers can be those of another table.
        let uses_tables = |all: &Arc<TableTriggers>| {
            all.access.writes.len() > 1 || all.triggers.iter().any(|one| one.uses_tables)
        };
        self.call.is_some() || self.triggers.iter().any(uses_tables)
    }

    /// Returns the slices that the caller's statement can write. This grants no access to them.
    pub fn written_slices(&self, env: &StatementEnv<'_>) -> Vec<(TableNumber, Scope)> {
        let slice_of = |id| {
            let table = Arc::clone(&env.catalog().table(id)?.def);
            let definer = env
                .caller
                .in_routine(kalam_model::routine::Security::Definer);
            Some((table.number, definer.may_read(&table).ok()?))
        };
        self.accesses()
            .flat_map(|access| &access.writes)
            .filter_map(slice_of)
            .collect()
    }
}
