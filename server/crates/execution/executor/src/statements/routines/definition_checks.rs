//! Rejects routines and triggers that could not run. Later DDL can invalidate these checks, so each has a counterpart at run time.

use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::connector::Schedule;
use kalam_model::routine::Language;
use kalam_model::{
    ErrorCode, RoutineDef, TableDef, TableId, TriggerDef, TriggerEvent, TriggerTiming,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_routines::access::Access;
use kalam_routines::compile;
use kalam_routines::conditions::error;
use kalam_routines::frame::Frame;
use kalam_routines::program::{Instruction, NEW, OLD, Uses};
use kalam_routines::values::Column;

use super::host::{Host, Writes};
use super::interpreter::Interpreter;
use crate::statements::role_comparisons;

/// The change whose effect on all routines and triggers is checked.
#[derive(Clone, Copy)]
enum Change<'a> {
    Routine(&'a Arc<RoutineDef>, &'a Uses),
    Triggers(&'a TableDef),
    Split,
}

pub(crate) fn check_definition(env: &StatementEnv<'_>, def: &RoutineDef) -> Result<(), Error> {
    if kalam_sql::functions::is_built_in(&def.id.name)
        && !kalam_sql::functions::is_unreserved(&def.id.name)
    {
        return Err(Error::definition(
            &def.id,
            "the name belongs to a built-in function or a keyword",
        ));
    }
    check_body(env, def)
}

/// Like [`check_definition`], but an existing routine may keep a name that has since become built in.
pub(crate) fn check_new_version(env: &StatementEnv<'_>, def: &RoutineDef) -> Result<(), Error> {
    match env.catalog().routine(&def.id) {
        Some(_) => check_body(env, def),
        None => check_definition(env, def),
    }
}

/// Returns a table or a view that the body of a SQL routine names, and that `exists` denies. As in PostgreSQL, only PL/pgSQL
/// leaves its names to run time.
pub(crate) fn missing_relation(
    catalog: &Catalog,
    def: &RoutineDef,
    exists: impl Fn(&TableId) -> bool,
) -> Option<TableId> {
    if def.language != Language::Sql {
        return None;
    }
    let program = compile::routine(catalog, def).ok()?;
    let Uses {
        mut reads, writes, ..
    } = program.uses;
    // The batch of a schedule exists only while the schedule runs.
    reads.retain(|id| *id.name != *Schedule::BATCH && !program.cte_names.contains(&*id.name));
    let written = writes.into_iter().map(|(id, _)| id);
    reads.into_iter().chain(written).find(|id| !exists(id))
}

fn check_body(env: &StatementEnv<'_>, def: &RoutineDef) -> Result<(), Error> {
    role_comparisons::check(&def.body)?;
    let program = match compile::routine(&env.catalog(), def) {
        Err(Error::Routine { error, .. })
            if env.meta.settings.allows_missing_tables
                && error.code == ErrorCode::TableNotFound =>
        {
            return Ok(());
        }
        program => program?,
    };
    check(env, Change::Routine(&Arc::new(def.clone()), &program.uses))
}

/// Checks a new trigger, which `table` already has.
pub(crate) fn check_trigger(
    env: &StatementEnv<'_>,
    table: &TableDef,
    trigger: &TriggerDef,
) -> Result<(), Error> {
    role_comparisons::check(trigger.condition.as_deref().unwrap_or_default())?;
    if let Some(program) = &compile::trigger_condition(&env.catalog(), table, trigger)?
        && let [(_, Instruction::Return(Some(condition)))] = &program.instructions[..]
    {
        if !program.uses.reads.is_empty() || !program.uses.calls.is_empty() {
            return Err(Error::unsupported(
                "a subquery or a stored function in WHEN",
            ));
        }
        for (slot, event) in [(OLD, TriggerEvent::Insert), (NEW, TriggerEvent::Delete)] {
            let variable = &program.variables[slot];
            if variable.is_used && trigger.events.contains(&event) {
                let message = format!(
                    "WHEN cannot read `{}` in a trigger for {event}",
                    variable.column.name
                );
                return Err(error("invalid_object_definition", message));
            }
        }
        let columns = Column::of_table(table);
        let frame = Frame {
            trigger_columns: Some(&columns),
            ..Frame::new(program)
        };
        Interpreter::new(env, frame, &mut Host::new(Writes::Forbidden)).inputs(condition)?;
    }
    check(env, Change::Triggers(table))
}

/// Fails if a routine or a trigger could not commit in a split cluster.
pub(crate) fn check_split(env: &StatementEnv<'_>) -> Result<(), Error> {
    check(env, Change::Split)
}

pub(super) fn write_in_before_trigger() -> Error {
    kalam_sql::Error::unsupported_with_hint(
        "writing a table in a BEFORE trigger",
        "use an AFTER trigger",
    )
    .into()
}

fn check(env: &StatementEnv<'_>, change: Change<'_>) -> Result<(), Error> {
    let catalog = env.catalog();
    let (new_routine, new_table) = match change {
        Change::Routine(def, _) => (Some(def), None),
        Change::Triggers(table) => (None, Some(table)),
        Change::Split => (None, None),
    };
    let lookup = |id: &TableId| match change {
        Change::Routine(def, uses) if def.id == *id => Some((Arc::clone(def), uses.clone())),
        _ => env.state.routines.lookup(&catalog, id),
    };
    let access_of = |routine: &TableId| {
        Access::of(
            Uses {
                calls: [routine.clone()].into(),
                ..Uses::default()
            },
            &catalog,
            new_table,
            &lookup,
        )
    };
    // Only writes can violate a rule, and the search for callers compiles every routine.
    if new_routine.is_some_and(|def| access_of(&def.id).writes.is_empty()) {
        return Ok(());
    }
    // An earlier violation must not block the statements that repair another one.
    let is_affected = |access: &Access| match change {
        Change::Routine(def, _) => access.routines.contains(&def.id),
        Change::Triggers(table) => access.writes.contains(&table.id),
        Change::Split => true,
    };
    let is_split = matches!(change, Change::Split) || env.state.engine.node().layout().is_split();
    let check_scopes = |access: &Access, name: String| {
        match is_split && is_affected(access) && access.spans_scopes(&catalog) {
        false => Ok(()),
        true => Err(Error::Unsupported {
            what: format!("in a split cluster, {name}, which can write both shared and per-user tables,"),
            hint: Some("a commit stays within one Raft group: write the other tables from a topic's schedule or consumer".to_owned()),
        }),
    }
    };
    for def in new_routine
        .into_iter()
        .chain(catalog.routines())
        .filter(|_| is_split)
    {
        check_scopes(&access_of(&def.id), format!("the routine `{}`", def.id))?;
    }
    for table in catalog.tables().map(|stored| {
        new_table
            .filter(|new| new.id == stored.def.id)
            .unwrap_or(&stored.def)
    }) {
        for trigger in &table.triggers {
            let mut access = access_of(&trigger.function);
            let writes = !access.writes.is_empty();
            access.writes.insert(table.id.clone());
            if writes && trigger.timing == TriggerTiming::Before && is_affected(&access) {
                return Err(write_in_before_trigger());
            }
            check_scopes(
                &access,
                format!("the trigger '{}' of `{}`", trigger.name, table.id),
            )?;
        }
    }
    Ok(())
}
