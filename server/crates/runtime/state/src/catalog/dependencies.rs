//! Finds the definitions that a change to routines and tables affects. Statements and `apply` share these rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{DefinitionChange, Rejection, RoutineDef, TableDef, TableId};

use super::Catalog;

impl Catalog {
    /// Returns the definitions after a change, under the same catalog version.
    #[must_use]
    pub fn with_change(&self, change: &DefinitionChange) -> Self {
        let mut next = self.clone();
        for table in &change.tables {
            next.put_table_version(table.clone());
        }
        next.routines
            .retain(|id, _| !change.dropped_routines.contains(id));
        next.overriding_routines
            .retain(|id| !change.dropped_routines.contains(id));
        for routine in &change.routines {
            next.put_routine(routine.clone());
        }
        if let Some(rename) = &change.rename {
            for (_, view) in &rename.views {
                next.put_view(view.clone());
            }
            for topic in &rename.topics {
                next.topics_mut().put(topic.clone());
            }
        }
        for (name, home) in &change.extensions {
            for namespace in next.namespaces.values_mut().map(Arc::make_mut) {
                namespace.extensions.retain(|own| own != name);
                if home.as_ref() == Some(&namespace.name) {
                    namespace.extensions.push(name.clone());
                }
            }
        }
        for one in &change.enums {
            if let Some(namespace) = next.namespaces.get_mut(&one.id.namespace) {
                Arc::make_mut(namespace).set_enum(&one.id, one.new.clone());
            }
        }
        next
    }

    /// Returns the tables whose next versions change the rules for the rows that users may read.
    #[must_use]
    pub fn changed_read_access(&self, versions: &[TableDef]) -> BTreeSet<TableId> {
        let differs = |new: &&TableDef| {
            self.table(&new.id)
                .is_some_and(|old| !old.def.has_same_read_access(new))
        };
        versions
            .iter()
            .filter(differs)
            .map(|new| new.id.clone())
            .collect()
    }

    /// Rejects dropping these tables and routines if a remaining trigger or policy calls one of the routines, or a remaining
    /// function returns the rows of one of the tables.
    pub fn check_routine_dependencies(
        &self,
        drops_table: impl Fn(&TableId) -> bool,
        drops_routine: impl Fn(&TableId) -> bool,
    ) -> Result<(), Rejection> {
        for def in self
            .tables()
            .map(|table| &table.def)
            .filter(|def| !drops_table(&def.id))
        {
            if let Some(trigger) = def.triggers.iter().find(|one| drops_routine(&one.function)) {
                let (trigger, table) = (trigger.name.clone(), def.id.clone());
                return Err(Rejection::NeededByTrigger { trigger, table });
            }
            let mut policies = def.each_policy();
            if let Some(policy) =
                policies.find(|one| one.expansion.functions.iter().any(&drops_routine))
            {
                let (policy, table) = (policy.name.clone(), def.id.clone());
                return Err(Rejection::NeededByPolicy { policy, table });
            }
        }
        let breaks = |def: &RoutineDef| {
            !drops_routine(&def.id) && def.returned_table().is_some_and(&drops_table)
        };
        match self.routines().find(|def| breaks(def)) {
            Some(def) => Err(Rejection::NeededByFunction {
                function: def.id.clone(),
            }),
            None => Ok(()),
        }
    }
}
