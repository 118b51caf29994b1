//! Makes the definitions that name a table or column follow its rename, in the same command. The table's own CHECK constraints,
//! generated columns and trigger conditions follow with every change of its columns, and views through their bindings.

mod new_name;
mod trigger_functions;

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_model::routine::Language;
use kalam_model::topic::TopicDef;
use kalam_model::{Policy, Rename, RoutineDef, TableDef, TableId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;

use self::new_name::NewName;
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
                return Err(breaks(def, old, "it has an outdated condition", hint));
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
    let policies = (name.catalog.tables()).flat_map(|table| table.def.each_policy());
    let called = policies.flat_map(|policy| &policy.expansion.functions);
    let mut followed = BTreeSet::new();
    for def in called.filter_map(|id| name.catalog.routine(id)) {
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
                return Err(breaks(old, &before, &cause, HINT));
            }
        }
    }
    Ok(())
}

fn has_same_checks(one: &Policy, other: &Policy) -> bool {
    (one.conditions().map(|own| &own.root)).eq(other.conditions().map(|own| &own.root))
}

fn breaks(table: &TableDef, policy: &Policy, cause: &str, hint: &'static str) -> Error {
    let message = format!(
        "the rename would break policy '{}' on `{}`: {cause}",
        policy.name, table.id
    );
    kalam_sql::Error::invalid_with_hint(message, hint).into()
}
