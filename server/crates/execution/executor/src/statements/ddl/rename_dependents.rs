//! Makes the definitions that name a table or column follow its rename, in the same command. The table's own CHECK constraints,
//! generated columns and trigger conditions follow with every change of its columns, and views through their bindings.
//!
//! A new column also brings a name into scope, which must not capture a name in a policy's function.

mod new_name;
pub(super) mod trigger_functions;

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_model::routine::Language;
use kalam_model::topic::TopicDef;
use kalam_model::{Policy, Rename, RoutineDef, TableDef, TableId, TableNumber};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::NewColumn;

use self::new_name::NewName;
use super::alter_table::next_version;
use super::column_definition;
use super::definition_change::ChangeBuilder;
use super::policies::definition::recompiled;
use super::views::table_rename;

/// Completes a change whose next version of `table` may have a new name for the table or for one column.
pub(super) fn add(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    table: &Table,
) -> Result<(), Error> {
    let (catalog, new) = (Arc::clone(&builder.catalog), builder.table(table).clone());
    let Some(name) = NewName::between(&catalog, &table.def, &new) else {
        return Ok(());
    };
    follow_in_policies(builder, &name)?;
    let helpers = follow_in_policy_functions(builder, &name)?;
    let views = if name.is_of_table() {
        table_rename::changed_views(&catalog, table, &new.id)?
    } else {
        trigger_functions::follow(builder, &name)?;
        trigger_functions::check_statements(env, &name, helpers)?;
        Vec::new()
    };
    builder.change.rename = Some(Rename {
        table: new.number,
        views,
        topics: changed_topics(&name)?,
    });
    check_policies(env, &name, &catalog.with_change(&builder.change))
}

/// Qualifies the names in policies' functions that `column` would capture once it is added. The functions keep their meaning, so this
/// change can precede ADD COLUMN, which may take several commands.
pub(super) fn prepare_for_column(
    env: &StatementEnv<'_>,
    builder: &mut ChangeBuilder<'_>,
    table: TableNumber,
    column: &NewColumn,
) -> Result<(), Error> {
    let catalog = Arc::clone(&builder.catalog);
    let table = catalog.table_by_number(table).ok_or(Error::Conflict)?;
    let mut new = next_version(env, table);
    let is_mentioned = |def: &RoutineDef| new_name::mentions(&def.body, &column.name);
    if new.column_index(&column.name).is_some() || !policy_functions(&catalog).any(is_mentioned) {
        return Ok(());
    }
    let added = column_definition::define(env, new.next_column, column)?;
    new.next_column.0 += 1;
    new.append_column(added);
    let name = NewName::of_added_column(&catalog, &table.def, &new, &column.name);
    follow_in_policy_functions(builder, &name)?;
    let mut with_column = builder.change.clone();
    with_column.tables.push(new.clone());
    check_policies(env, &name, &catalog.with_change(&with_column))
}

fn follow_in_policies(builder: &mut ChangeBuilder<'_>, name: &NewName<'_>) -> Result<(), Error> {
    for table in name.catalog.tables() {
        let def = &*table.def;
        for (at, old) in def.each_policy().enumerate() {
            if old.member_queries().any(|query| query.reads(name.old)) {
                (builder.change.expected_tables).insert(def.number, def.schema_version);
            }
            let new = name.in_policy(def, old)?;
            if new == *old {
                continue;
            }
            // A condition that is printed again may no longer show why it is closed.
            if (old.conditions()).any(|one| name.catalog.why_closed(def, one).is_some()) {
                let hint = "correct that policy with ALTER POLICY first";
                return Err(breaks(name, def, old, "it has an outdated condition", hint));
            }
            if let Some(policies) = &mut builder.table(table).policies {
                policies[at] = new;
            }
        }
    }
    Ok(())
}

/// Rewrites the SQL functions that policies call, and returns their names.
fn follow_in_policy_functions(
    builder: &mut ChangeBuilder<'_>,
    name: &NewName<'_>,
) -> Result<BTreeSet<TableId>, Error> {
    let mut followed = BTreeSet::new();
    for def in policy_functions(name.catalog) {
        if def.language == Language::Sql
            && followed.insert(def.id.clone())
            && let Some(body) = name.in_function(def)?
        {
            builder.put_routine(RoutineDef {
                body,
                ..RoutineDef::clone(def)
            });
        }
    }
    Ok(followed)
}

/// Returns the functions that each policy calls, directly or not.
fn policy_functions(catalog: &Catalog) -> impl Iterator<Item = &RoutineDef> {
    let policies = catalog.tables().flat_map(|table| table.def.each_policy());
    let called = policies.flat_map(|policy| &policy.expansion.functions);
    called.filter_map(|id| catalog.routine(id).map(|def| &**def))
}

fn changed_topics(name: &NewName<'_>) -> Result<Vec<TopicDef>, Error> {
    let mut changed = Vec::new();
    for old in name.catalog.topics().of_table(name.old.number) {
        let mut new = TopicDef::clone(old);
        for source in &mut new.sources {
            if source.table == name.old.number
                && let Some(condition) = &mut source.condition
                && let Some(followed) = name.in_condition(name.old, condition)?
            {
                *condition = followed;
            }
        }
        if new != **old {
            new.revision += 1;
            changed.push(new);
        }
    }
    Ok(changed)
}

/// Fails unless each policy's text and functions still compile to the same checks. A name in a PL/pgSQL function could otherwise
/// be left behind, and an alias could capture a rewritten name.
fn check_policies(env: &StatementEnv<'_>, name: &NewName<'_>, next: &Catalog) -> Result<(), Error> {
    const HINT: &str = "first replace the policy's PL/pgSQL functions with versions in LANGUAGE sql, and give each of its tables a distinct alias";
    for table in name.catalog.tables() {
        let old = &*table.def;
        let new = &*next.table_by_number(old.number).ok_or(Error::Conflict)?.def;
        for (before, after) in old.each_policy().zip(new.each_policy()) {
            let is_affected = old.number == name.old.number
                || before.member_queries().any(|query| query.reads(name.old));
            if is_affected && let Ok(before) = recompiled(env, name.catalog, old, before) {
                let expected = name.in_policy(old, &before)?;
                let cause = match recompiled(env, next, new, after) {
                    Ok(after) if has_same_checks(&after, &expected) => continue,
                    Ok(_) => "a name would get another meaning".to_owned(),
                    Err(cause) => cause.to_string(),
                };
                return Err(breaks(name, old, &before, &cause, HINT));
            }
        }
    }
    Ok(())
}

fn has_same_checks(one: &Policy, other: &Policy) -> bool {
    (one.conditions().map(|own| &own.root)).eq(other.conditions().map(|own| &own.root))
}

fn breaks(
    name: &NewName<'_>,
    table: &TableDef,
    policy: &Policy,
    cause: &str,
    hint: &'static str,
) -> Error {
    let message = format!(
        "the {} would break policy '{}' on `{}`: {cause}",
        if name.from == name.to {
            "new column"
        } else {
            "rename"
        },
        policy.name,
        table.id
    );
    kalam_sql::Error::invalid_with_hint(message, hint).into()
}
