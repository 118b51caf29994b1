//! Derives the tables that a program or a write can use, through calls, views, triggers and cascades. EXECUTE
//! counts as using every table, so the result is complete.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::routine::Security;
use kalam_model::{OnDelete, RoutineDef, TableDef, TableId, TriggerEvent};
use kalam_query_runtime::names::visibility;

use crate::program::DynamicSql;
use crate::program::Uses;

/// Everything that a statement can reach.
#[derive(Debug, Default)]
pub struct Access {
    pub reads: BTreeSet<TableId>,
    pub writes: BTreeSet<TableId>,
    pub routines: BTreeSet<TableId>,
    pub is_volatile: bool,
    /// Whether a definer that is called, and not fired as a trigger, can write.
    pub has_writing_definer: bool,
}

/// A function that returns a routine and the objects that its body names. It returns `None` if a call would fail.
pub type RoutineLookup<'a> = &'a dyn Fn(&TableId) -> Option<(Arc<RoutineDef>, Uses)>;

/// The way in which a body is reached.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    Invoker,
    Definer,
    Trigger,
}

impl Access {
    /// Follows `uses`. `changed` replaces the catalog's version of a table.
    pub fn of(
        uses: Uses,
        catalog: &Catalog,
        changed: Option<&TableDef>,
        lookup: RoutineLookup<'_>,
    ) -> Self {
        let (mut access, mut pending) = (Self::default(), vec![(uses, Path::Invoker)]);
        let (mut seen_calls, mut seen_writes) = (BTreeSet::new(), BTreeSet::new());
        while let Some((mut uses, path)) = pending.pop() {
            for id in catalog
                .tables()
                .map(|table| &table.def.id)
                .take_while(|_| uses.dynamic_sql.is_some())
            {
                uses.reads.insert(id.clone());
                if uses.dynamic_sql == Some(DynamicSql::Writes) {
                    uses.writes.extend(
                        [
                            TriggerEvent::Insert,
                            TriggerEvent::Update,
                            TriggerEvent::Delete,
                        ]
                        .map(|event| (id.clone(), event)),
                    );
                }
            }
            access.has_writing_definer |= path == Path::Definer && !uses.writes.is_empty();
            access.is_volatile |= uses.is_volatile;
            for id in uses.reads {
                access.add_read(catalog, id);
            }
            for id in uses
                .calls
                .into_iter()
                .filter(|id| seen_calls.insert((id.clone(), path)))
            {
                pending.extend(lookup(&id).map(|(def, uses)| match def.security {
                    Security::Invoker => (uses, path),
                    Security::Definer => (uses, path.max(Path::Definer)),
                }));
                access.routines.insert(id);
            }
            for (id, event) in uses
                .writes
                .into_iter()
                .filter(|write| seen_writes.insert(write.clone()))
            {
                let stored = catalog.table(&id).map(|table| &*table.def);
                let table = changed.filter(|table| table.id == id).or(stored);
                pending.extend(table.map(|table| (effects(catalog, table, event), Path::Trigger)));
                access.writes.insert(id);
            }
        }
        access
    }

    pub fn tables(&self) -> impl Iterator<Item = &TableId> {
        self.reads.union(&self.writes)
    }

    pub fn per_user_tables(&self, catalog: &Catalog) -> impl Iterator<Item = &TableId> {
        self.tables().filter(|id| {
            catalog
                .table(id)
                .is_some_and(|table| !table.def.has_one_scope())
        })
    }

    /// Returns whether the writes include both a shared and a per-user table.
    pub fn spans_scopes(&self, catalog: &Catalog) -> bool {
        let tables = self.writes.iter().filter_map(|id| catalog.table(id));
        BTreeSet::from_iter(tables.map(|table| table.def.has_one_scope())).len() > 1
    }

    fn add_read(&mut self, catalog: &Catalog, id: TableId) {
        if let Some(view) = catalog.view(&id)
            && let Ok(query) = kalam_sql::parse_query(&view.query)
        {
            self.reads
                .extend(visibility::sources(catalog, &query, &id.namespace).unwrap_or_default());
        }
        self.reads.insert(id);
    }
}

/// Returns the trigger functions and the cascades of a write.
fn effects(catalog: &Catalog, table: &TableDef, event: TriggerEvent) -> Uses {
    let triggers = table
        .triggers
        .iter()
        .filter(|trigger| trigger.fires_on(event));
    let cascades = catalog
        .foreign_keys()
        .referencing(table.number)
        .iter()
        .filter_map(|link| {
            let child = link.child.current().id.clone();
            match (event, &link.on_delete) {
                (TriggerEvent::Delete, OnDelete::Cascade) => Some((child, TriggerEvent::Delete)),
                (TriggerEvent::Delete, OnDelete::SetNull(_)) => Some((child, TriggerEvent::Update)),
                (TriggerEvent::Update, _) if link.on_update.changes_children() => {
                    Some((child, TriggerEvent::Update))
                }
                _ => None,
            }
        });
    Uses {
        calls: triggers.map(|trigger| trigger.function.clone()).collect(),
        writes: cascades.collect(),
        ..Uses::default()
    }
}
