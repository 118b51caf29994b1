//! Adds a constraint to a locked table, and validates a constraint while other statements keep writing.

use std::sync::Arc;

use kalam_engine::Error::Conflict;
use kalam_engine::{Catalog, Table};
use kalam_model::{Constraint, ConstraintRule, ConstraintState, ForeignKey, IndexDef, IndexOrigin};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::{NewConstraint, NewRule};
use kalam_sql::statement::TableRef;

use super::names::Names;
use super::{check_count, check_index_count, definition, existing_rows, not_found, primary_key};
use crate::statements::ddl::alter_table::{ATTEMPTS_MAX, next_version};
use crate::statements::ddl::{indexes, tables};

pub(crate) async fn add(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    new: &NewConstraint,
) -> Result<(), Error> {
    let table = tables::target_table(env, reference)?;
    match &new.rule {
        NewRule::Unique(columns) => add_unique(env, &table, new, columns).await,
        NewRule::PrimaryKey(columns) => {
            Box::pin(primary_key::add(env, reference, &table, new, columns)).await
        }
        _ => add_rule(env, &table, new).await,
    }
}

/// Checks the rows that predate a constraint, and marks it as valid.
pub(super) async fn validate(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    name: &str,
) -> Result<(), Error> {
    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, reference)?;
        let mut def = next_version(env, &table);
        let Some(constraint) = def.constraints.iter_mut().find(|one| one.name == name) else {
            return Err(not_found(name));
        };
        if constraint.state == ConstraintState::Valid {
            return Ok(());
        }
        constraint.state = ConstraintState::Valid;
        let confirmed = match existing_rows::check(env, &table, constraint).await {
            Ok(()) => env.state.engine.alter_table(def).await.map_err(Error::from),
            Err(error) => Err(error),
        };
        match confirmed {
            Err(Error::Engine(Conflict)) => {}
            confirmed => return confirmed.map(drop),
        }
    }
    Err(Error::Conflict)
}

pub(super) async fn add_unique(
    env: &StatementEnv<'_>,
    table: &Table,
    new: &NewConstraint,
    columns: &[String],
) -> Result<(), Error> {
    let mut index = definition::unique_index(env, table, columns)?;
    index.name = names_for(&env.state.engine.catalog(), table, new)?.of_unique(new, columns);
    let index = create_index(env, table, index).await?;
    indexes::wait_until_ready(env, &table.def.id, &index).await
}

/// Adds a CHECK constraint or a foreign key.
async fn add_rule(env: &StatementEnv<'_>, table: &Table, new: &NewConstraint) -> Result<(), Error> {
    let (engine, catalog) = (&env.state.engine, env.state.engine.catalog());
    let rule = definition::rule(env, &catalog, table, &new.rule)?;
    let mut constraint = Constraint {
        name: names_for(&catalog, table, new)?.of_rule(new, &rule),
        rule,
        state: ConstraintState::NotValid,
    };
    if !new.is_not_valid {
        existing_rows::check(env, table, &constraint).await?;
        constraint.state = ConstraintState::Valid;
    }
    if let ConstraintRule::ForeignKey(key) = &constraint.rule {
        ensure_index(env, table, key).await?;
    }
    let mut def = next_version(env, table);
    def.constraints.push(constraint);
    engine.alter_table(def).await?;
    Ok(())
}

/// Returns the taken names, after checking that the table can get the constraint.
fn names_for<'a>(
    catalog: &'a Catalog,
    table: &'a Table,
    new: &NewConstraint,
) -> Result<Names<'a>, Error> {
    check_count(table, 1)?;
    let mut names = Names::new(catalog, table);
    names.reserve(new)?;
    Ok(names)
}

/// Creates an index for each foreign key that only `dropped` serves, unless that index was created for a foreign key.
pub(crate) async fn replace_foreign_key_index(
    env: &StatementEnv<'_>,
    dropped: &IndexDef,
) -> Result<(), Error> {
    let current = || {
        env.state
            .engine
            .catalog()
            .table_by_number(dropped.table)
            .cloned()
            .ok_or(Error::Conflict)
    };
    let def = Arc::clone(&current()?.def);
    for (_, key) in def.foreign_keys() {
        let mut rest = Table::clone(&*current()?);
        rest.indexes.retain(|index| index.number != dropped.number);
        if dropped.origin != IndexOrigin::ForeignKey && key.can_use(dropped) {
            ensure_index(env, &rest, key).await?;
        }
    }
    Ok(())
}

/// Waits until an index finds the children of a parent.
pub(super) async fn ensure_index(
    env: &StatementEnv<'_>,
    table: &Table,
    key: &ForeignKey,
) -> Result<(), Error> {
    if key.is_indexed(&table.def, table.indexes.iter().map(AsRef::as_ref)) {
        return Ok(());
    }
    let building = table.indexes.iter().find(|one| key.can_use(one)).cloned();
    let index = match building {
        Some(building) => IndexDef::clone(&building),
        None => {
            let catalog = env.state.engine.catalog();
            let mut names = Names::new(&catalog, table);
            let index = definition::foreign_key_index(env, table, key, &mut names)?;
            create_index(env, table, index).await?
        }
    };
    indexes::wait_until_ready(env, &table.def.id, &index).await
}

pub(super) async fn create_index(
    env: &StatementEnv<'_>,
    table: &Table,
    index: IndexDef,
) -> Result<IndexDef, Error> {
    check_index_count(&table.def, table.indexes.len() + 1)?;
    Ok(env.state.engine.create_index(table, index).await?)
}
