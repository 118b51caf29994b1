//! CREATE, ALTER and DROP of functions and procedures, and the privilege to call them.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_link_core::diagnostics::Severity;
use kalam_model::routine::{ResultRow, ReturnType, ValueType};
use kalam_model::{Action, EnumType, Policy, PrivilegeChange, Role, RoutineDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_routines::conditions::error;
use kalam_sql::PublicSchema;
use kalam_sql::parse::routine::RoutineChange;
use kalam_sql::parse::routine::{CreateRoutine, RoutineList, RoutineStatement, WrittenReturn};
use kalam_sql::statement::{DropBehavior, IfExists, TableRef};

use super::definition_change::{self, ChangeBuilder};
use super::{broken_dependents, enum_types, tables, triggers};
use crate::statements::routines::{check_new_version, describe, missing_relation};

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &RoutineStatement,
) -> Result<StatementResult, Error> {
    if !env.caller.may(Action::ChangeTable) {
        return Err(Error::permission_denied("manage routines and triggers"));
    }
    if let RoutineStatement::Alter(
        list,
        RoutineChange {
            validates: true, ..
        },
    ) = statement
    {
        for def in listed(env, &env.catalog(), list, IfExists::Fail)? {
            Box::pin(describe::validate(env, &def)).await?;
        }
    }
    let change = definition_change::run(env, |builder| match statement {
        RoutineStatement::Create(new) => create(env, builder, new),
        RoutineStatement::Alter(routines, change) => alter(env, builder, routines, change),
        RoutineStatement::Drop {
            routines,
            if_exists,
            behavior,
        } => remove(env, builder, routines, *if_exists, *behavior),
        RoutineStatement::Privilege {
            change,
            routines,
            roles,
        } => change_privilege(env, builder, *change, routines, roles),
        RoutineStatement::CreateTrigger(new) => triggers::create(env, builder, new),
        RoutineStatement::DropTrigger {
            name,
            table,
            if_exists,
        } => triggers::remove(env, builder, name, table, *if_exists),
    });
    let (action, target) = audit_entry(env, statement);
    let result = env.audited(&action, &target, change).await?;
    let RoutineStatement::Drop { routines, .. } = statement else {
        return Ok(result);
    };
    let mut dropped = BTreeSet::new();
    for (name, _) in &routines.signatures {
        dropped.extend(table_lookup::table_id(&env.namespace, name));
    }
    let is_dropped = |id: &TableId| dropped.contains(id);
    Ok(Box::pin(broken_dependents::report(env, result, None, &is_dropped)).await)
}

/// Drops the routines of a table or namespace that is being dropped.
pub(super) async fn remove_all(
    env: &StatementEnv<'_>,
    is_dropped: impl Fn(&RoutineDef) -> bool,
) -> Result<(), Error> {
    definition_change::run(env, |builder| {
        for def in Arc::clone(&builder.catalog)
            .routines()
            .filter(|def| is_dropped(def))
        {
            builder.drop_routine(def.id.clone());
        }
        Ok(())
    })
    .await
}

/// Returns the routine with this name.
pub(super) fn find<'a>(
    env: &StatementEnv<'_>,
    catalog: &'a Catalog,
    name: &TableRef,
) -> Result<&'a RoutineDef, Error> {
    let found = table_lookup::table_id(&env.namespace, name).and_then(|id| catalog.routine(&id));
    found
        .map(|def| &**def)
        .ok_or_else(|| not_found(full_name(env, name)))
}

const fn not_found(name: String) -> Error {
    Error::FunctionNotFound {
        name,
        suggestion: None,
    }
}

pub(super) fn full_name(env: &StatementEnv<'_>, name: &TableRef) -> String {
    format!(
        "{}.{}",
        name.namespace.as_deref().unwrap_or(env.namespace.as_str()),
        name.name
    )
}

fn full_names(env: &StatementEnv<'_>, list: &RoutineList) -> String {
    Vec::from_iter(list.signatures.iter().map(|(name, _)| full_name(env, name))).join(", ")
}

/// Returns the action and the target of the statement's audit record.
fn audit_entry(env: &StatementEnv<'_>, statement: &RoutineStatement) -> (String, String) {
    let mut action = statement.command_tag().replace(' ', "_");
    let target = match statement {
        RoutineStatement::Create(new) => full_name(env, &new.name),
        RoutineStatement::Alter(routines, _) | RoutineStatement::Drop { routines, .. } => {
            full_names(env, routines)
        }
        RoutineStatement::Privilege {
            routines, roles, ..
        } => {
            action += "_EXECUTE";
            let roles = Vec::from_iter(roles.iter().map(Role::to_string)).join(", ");
            format!("{} ({roles})", full_names(env, routines))
        }
        RoutineStatement::CreateTrigger(new) => {
            format!("{} ON {}", new.name, full_name(env, &new.table))
        }
        RoutineStatement::DropTrigger { name, table, .. } => {
            format!("{name} ON {}", full_name(env, table))
        }
    };
    (action, target)
}

fn create(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    new: &CreateRoutine,
) -> Result<StatementResult, Error> {
    let id = table_lookup::new_table_id(&builder.catalog, &env.namespace, &new.name)?;
    let row_of = |name| match enum_types::find(env, &builder.catalog, name) {
        Ok(own) => Ok(ResultRow::Scalar(ValueType::Enum(own.id.clone()))),
        Err(_) => match tables::target_table(env, name) {
            Err(_) if name.name == EnumType::CITEXT => Ok(ResultRow::Scalar(ValueType::Enum(
                EnumType::citext().id.clone(),
            ))),
            found => found.map(|table| ResultRow::Table(table.def.id.clone())),
        },
    };
    let mut def = RoutineDef {
        id: id.clone(),
        kind: new.kind,
        arguments: new.arguments.clone(),
        returns: match &new.returns {
            WrittenReturn::Type(returns) => returns.clone(),
            WrittenReturn::RowOf(table) => ReturnType::One(row_of(table)?),
            WrittenReturn::RowsOf(table) => ReturnType::Set(row_of(table)?),
        },
        language: new.language,
        security: new.security,
        is_strict: new.is_strict,
        search_path: new.search_path.clone(),
        body: new.body.clone(),
        has_public_alias: builder.catalog.public_schema() == PublicSchema::Alias,
        grantees: BTreeSet::new(),
        created_at: env.now,
        is_extended: false,
    };
    let mut types = Vec::from_iter(def.arguments.iter_mut().map(|one| &mut one.value_type));
    if let ReturnType::One(row) | ReturnType::Set(row) = &mut def.returns {
        match row {
            ResultRow::Scalar(own) => types.push(own),
            ResultRow::Columns(columns) => types.extend(columns.iter_mut().map(|(_, own)| own)),
            ResultRow::Table(_) => {}
        }
    }
    for own in types {
        *own = enum_types::qualified(env, own);
    }
    let mut verb = "created";
    if let Some(old) = builder.routine(&id) {
        if !new.replaces && argument_types(&old) == argument_types(&def) {
            return Err(Error::already_exists("routine", id));
        }
        check_replacement(&old, &def)?;
        (def.grantees, def.created_at, verb) = (old.grantees, old.created_at, "replaced");
    }
    check_new_version(env, &def)?;
    let catalog = Arc::clone(&builder.catalog);
    if !new.is_not_valid
        && !env.meta.settings.allows_missing_tables
        && let Some(missing) = missing_relation(&catalog, &def, |id| catalog.is_taken(id))
    {
        let reference = TableRef {
            namespace: Some(missing.namespace.to_string()),
            name: missing.name.to_string(),
        };
        return Err(table_lookup::not_found(
            &catalog,
            env.caller,
            &missing.namespace,
            &reference,
        ));
    }
    builder.put_routine(def);
    Ok(env.message(format!("Routine '{id}' {verb} successfully")))
}

fn alter(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    list: &RoutineList,
    change: &RoutineChange,
) -> Result<StatementResult, Error> {
    for mut def in listed(env, &builder.catalog, list, IfExists::Fail)? {
        def.security = change.security.unwrap_or(def.security);
        def.is_strict = change.is_strict.unwrap_or(def.is_strict);
        def.search_path = change.search_path.clone().unwrap_or(def.search_path);
        check_new_version(env, &def)?;
        builder.put_routine(def);
    }
    Ok(env.message(format!(
        "Routine '{}' altered successfully",
        full_names(env, list)
    )))
}

fn argument_types(def: &RoutineDef) -> Vec<ValueType> {
    def.inputs().map(|one| one.value_type.clone()).collect()
}

/// Rejects a new definition that would break the existing calls.
fn check_replacement(old: &RoutineDef, new: &RoutineDef) -> Result<(), Error> {
    let mut pairs = old.inputs().zip(new.inputs());
    let difference = if argument_types(old) != argument_types(new) {
        "other argument types, and overloading is not supported"
    } else if old.kind != new.kind || old.returns != new.returns {
        "another kind or return type"
    } else if pairs.any(|(old, new)| {
        (old.name.is_some() && old.name != new.name)
            || (old.default.is_some() && new.default.is_none())
    }) {
        "other argument names or more defaults"
    } else {
        return Ok(());
    };
    let reason = format!(
        "the existing routine has {difference}: choose another name, or run DROP {} first",
        old.kind
    );
    Err(Error::definition(&old.id, reason))
}

/// Returns the listed routines. A routine with other argument types counts as missing.
fn listed(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    list: &RoutineList,
    if_exists: IfExists,
) -> Result<Vec<RoutineDef>, Error> {
    let mut found = Vec::new();
    for (name, types) in &list.signatures {
        let types = types
            .as_ref()
            .map(|types| Vec::from_iter(types.iter().map(|own| enum_types::qualified(env, own))));
        let routine = find(env, catalog, name).and_then(|def| match types {
            Some(types) if types != argument_types(def) => {
                let types = Vec::from_iter(types.iter().map(ValueType::to_string)).join(", ");
                Err(not_found(format!("{}({types})", def.id)))
            }
            _ => Ok(def),
        });
        match routine {
            Ok(def) if def.kind != list.kind => {
                return Err(kalam_sql::Error::invalid(format!(
                    "`{}` is a {}, not a {}",
                    def.id, def.kind, list.kind
                ))
                .into());
            }
            Err(_) if if_exists == IfExists::Ignore => {}
            routine => found.push(routine?.clone()),
        }
    }
    Ok(found)
}

fn remove(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    list: &RoutineList,
    if_exists: IfExists,
    behavior: DropBehavior,
) -> Result<StatementResult, Error> {
    let catalog = Arc::clone(&builder.catalog);
    let ids = BTreeSet::from_iter(
        listed(env, &catalog, list, if_exists)?
            .into_iter()
            .map(|def| def.id),
    );
    if ids.is_empty() {
        return Ok(env.message(format!("Routine '{}' not found", full_names(env, list))));
    }
    let names = Vec::from_iter(ids.iter().map(TableId::to_string)).join(", ");
    let mut result = env.message(format!("Routine '{names}' dropped successfully"));
    let calls = |policy: &&Policy| !policy.expansion.functions.is_disjoint(&ids);
    for table in catalog
        .tables()
        .filter(|_| behavior == DropBehavior::Cascade)
    {
        let mut notify = |kind, name| {
            result.notify(
                Severity::Notice,
                format!("{kind} '{name}' on `{}` was dropped too", table.def.id),
            )
        };
        for trigger in table
            .def
            .triggers
            .iter()
            .filter(|one| ids.contains(&one.function))
        {
            builder
                .table(table)
                .triggers
                .retain(|other| other != trigger);
            notify("trigger", &trigger.name);
        }
        for policy in table.def.each_policy().filter(calls) {
            builder
                .table(table)
                .policies
                .get_or_insert_default()
                .retain(|other| other != policy);
            notify("policy", &policy.name);
        }
    }
    for table in catalog.tables() {
        let is_dropped = |name: &TableRef| {
            table_lookup::table_id(&table.def.id.namespace, name)
                .is_some_and(|id| ids.contains(&id))
        };
        for &position in table.routine_defaults() {
            let column = &table.def.columns[position];
            let default = format!(
                "the default of column '{}' of `{}`",
                column.name, table.def.id
            );
            match (
                kalam_sql::default_calls(column).iter().any(is_dropped),
                behavior,
            ) {
                (false, _) => {}
                (true, DropBehavior::Cascade) => {
                    builder.table(table).columns[position].default = None;
                    result.notify(Severity::Notice, format!("{default} was dropped too"));
                }
                (true, _) => {
                    return Err(error(
                        "dependent_objects_still_exist",
                        format!("{default} calls `{names}`: drop the default, or add CASCADE"),
                    ));
                }
            }
        }
    }
    for id in ids {
        builder.drop_routine(id);
    }
    Ok(result)
}

fn change_privilege(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    change: PrivilegeChange,
    list: &RoutineList,
    roles: &[Role],
) -> Result<StatementResult, Error> {
    let grants = change == PrivilegeChange::Grant;
    let verb = if grants { "granted" } else { "revoked" };
    let mut result = env.message(format!(
        "EXECUTE on '{}' {verb} successfully",
        full_names(env, list)
    ));
    for mut def in listed(env, &builder.catalog, list, IfExists::Fail)? {
        def.grantees.retain(|role| !roles.contains(role));
        if grants {
            def.grantees.extend(roles);
        } else if def.grantees.contains(&Role::User) {
            result.notify(
                Severity::Notice,
                format!(
                    "every role can still call `{}`, because it is granted to `user`",
                    def.id
                ),
            );
        }
        builder.put_routine(def);
    }
    Ok(result)
}
