//! Warns about the views, triggers and schedules that a committed schema change has broken.
//!
//! The change is not rejected, because a migration often repairs them in a later statement.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::diagnostics::Severity;
use kalam_model::{RoutineDef, TableDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::output::result::StatementResult;

use super::rename_dependents::trigger_functions::reads_row_field;
use super::show_create::is_broken;
use super::views::dependents;
use crate::statements::routines::describe;
use crate::statements::schedules;

/// A trigger that a change may have broken.
struct AffectedTrigger {
    subject: String,
    /// Its function, followed by the routines that the function reaches.
    routines: Vec<Arc<RoutineDef>>,
    /// A dropped column that the function reads from NEW or OLD. Validation accepts that in a conditional branch.
    lost_field: Option<String>,
}

/// Adds a warning for each broken dependent of the changed tables, views and routines. `altered` is the previous version of
/// a table that may have lost columns.
pub(super) async fn report(
    env: &StatementEnv<'_>,
    result: StatementResult,
    altered: Option<&TableDef>,
    is_changed: &(dyn Fn(&TableId) -> bool + Sync),
) -> StatementResult {
    let env = &StatementEnv {
        read_view: None,
        ..env.clone()
    };
    let mut result = dependents::report(env, result, is_changed).await;
    for trigger in affected_triggers(env, altered, is_changed) {
        if let Some(cause) = defect(env, &trigger).await {
            let message = format!("{} is broken: {cause}", trigger.subject);
            result.notify(Severity::Warning, message);
        }
    }
    // A schedule records no dependencies, so each one is checked.
    let connectors = env.state.engine.connectors().unwrap_or_else(|error| {
        let message = format!("the schedules were not checked: {error}");
        result.notify(Severity::Warning, message);
        Vec::new()
    });
    for def in &connectors {
        let Some(schedule) = def.schedule() else {
            continue;
        };
        if let Err(error) = Box::pin(schedules::validate(env, &def.id, schedule)).await {
            let problem = if is_broken(&error) {
                "is broken"
            } else {
                "was not checked"
            };
            let message = format!("schedule `{}` {problem}: {error}", def.id);
            result.notify(Severity::Warning, message);
        }
    }
    result
}

fn affected_triggers(
    env: &StatementEnv<'_>,
    altered: Option<&TableDef>,
    is_changed: &dyn Fn(&TableId) -> bool,
) -> Vec<AffectedTrigger> {
    let (catalog, mut affected) = (env.catalog(), Vec::new());
    for table in catalog.tables().map(|table| &*table.def) {
        let old = altered.filter(|old| old.number == table.number);
        for trigger in table.triggers.iter().filter(|one| !one.is_disabled) {
            let (routines, uses_changed) = reach(env, &catalog, &trigger.function, is_changed);
            if !uses_changed && !is_changed(&table.id) {
                continue;
            }
            let is_lost = |name: &str| {
                table.column_index(name).is_none()
                    && routines
                        .first()
                        .is_some_and(|def| reads_row_field(def, name))
            };
            let mut old_columns = old.into_iter().flat_map(TableDef::visible_columns);
            let lost = old_columns.find(|column| is_lost(column.name.as_str()));
            affected.push(AffectedTrigger {
                subject: format!("trigger '{}' on `{}`", trigger.name, table.id),
                lost_field: lost.map(|column| column.name.clone()),
                routines,
            });
        }
    }
    affected
}

/// Returns a function with the routines that it reaches, and whether any of them may use a changed object.
fn reach(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    function: &TableId,
    is_changed: &dyn Fn(&TableId) -> bool,
) -> (Vec<Arc<RoutineDef>>, bool) {
    let (mut pending, mut seen) = (vec![function.clone()], BTreeSet::new());
    let (mut routines, mut uses_changed) = (Vec::new(), false);
    while let Some(id) = pending.pop() {
        uses_changed |= is_changed(&id);
        let Some(def) = catalog.routine(&id).filter(|_| seen.insert(id.clone())) else {
            continue;
        };
        routines.push(Arc::clone(def));
        // A body that no longer compiles, as with `%ROWTYPE` of a renamed table, has unknown dependencies.
        let Some((_, uses)) = env.state.routines.lookup(catalog, &id) else {
            uses_changed = true;
            continue;
        };
        let written = uses.writes.iter().map(|(table, _)| table);
        uses_changed |= uses.reads.iter().chain(written).any(|used| {
            let view = catalog.view(used);
            is_changed(used) || view.is_some_and(|view| dependents::uses(catalog, view, is_changed))
        });
        pending.extend(uses.calls);
    }
    (routines, uses_changed)
}

async fn defect(env: &StatementEnv<'_>, trigger: &AffectedTrigger) -> Option<String> {
    if let Some(field) = &trigger.lost_field {
        return Some(format!("its function uses the dropped column `{field}`"));
    }
    for def in &trigger.routines {
        if let Err(error) = Box::pin(describe::validate(env, def)).await {
            return Some(error.to_string());
        }
    }
    None
}
