//! Detects DDL that affects the next statement of an open transaction.
//!
//! A transaction keeps the catalog of its snapshot. Without this check, it could read a table under a dropped policy or
//! a former access level until its timeout.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::{TableId, TriggerEvent};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::names::visibility;
use kalam_routines::program::Uses;

/// Returns whether a statement may use a table, view or routine that was created, changed or dropped between the two
/// catalogs. Every word of the text counts as a name, so that no clause can be overlooked.
pub(crate) fn affect(kept: &Catalog, current: &Catalog, env: &StatementEnv<'_>) -> bool {
    if std::ptr::eq(kept, current) {
        return false;
    }
    let (caller, sql) = (env.caller, env.sql);
    let words = sql.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let words: HashSet<String> = words.map(str::to_ascii_lowercase).collect();
    let is_named = |id: &TableId| words.contains(&id.name.to_ascii_lowercase());
    let mut used = BTreeSet::new();
    for catalog in [kept, current] {
        let tables = catalog.tables().map(|table| &table.def);
        let tables = tables.filter(|def| is_named(&def.id) && caller.can_see(def));
        let events = [
            TriggerEvent::Insert,
            TriggerEvent::Update,
            TriggerEvent::Delete,
        ];
        let tables = Vec::from_iter(tables.map(|def| def.id.clone()));
        let uses = Uses {
            writes: tables
                .iter()
                .flat_map(|id| events.map(|event| (id.clone(), event)))
                .collect(),
            calls: catalog
                .routines()
                .map(|def| &def.id)
                .filter(|id| is_named(id))
                .cloned()
                .collect(),
            ..Uses::default()
        };
        let access = env.state.routines.access(catalog, uses);
        if !access.routines.is_empty() {
            used.extend(access.tables().chain(&access.routines).cloned());
        }
        used.extend(tables);
        for view in catalog.views().filter(|view| is_named(&view.id)) {
            if visibility::sees_view(catalog, caller, view)
                && let Ok(query) = kalam_sql::parse_query(&view.query)
            {
                used.insert(view.id.clone());
                used.extend(
                    visibility::sources(catalog, &query, &view.id.namespace).unwrap_or_default(),
                );
            }
        }
    }
    used.iter().any(|id| {
        kept.table(id).map(Arc::as_ptr) != current.table(id).map(Arc::as_ptr)
            || kept.routine(id).map(Arc::as_ptr) != current.routine(id).map(Arc::as_ptr)
            || kept.view(id).map(Arc::as_ptr) != current.view(id).map(Arc::as_ptr)
    })
}
