//! Adds a constraint while other statements, on any node, keep writing to the table.
//!
//! A UNIQUE constraint is an index, which a job builds. A CHECK constraint or a foreign key takes these steps:
//!
//! 1. A foreign key gets an index, unless it has one.
//! 2. A first schema version adds the constraint as `Validating`. From then on, no write can violate it.
//! 3. The older rows are searched for a violation.
//! 4. A second version makes the constraint `Valid`. It is committed only directly on top of the searched version.
//!
//! A failure removes the constraint again. After a crash, repeating the statement continues with the step it was at.

use std::sync::Arc;

use kalam_engine::Error::Conflict;
use kalam_engine::{Catalog, Engine, Table};
use kalam_link_core::ErrorCode;
use kalam_model::IndexOrigin;
use kalam_model::{
    Constraint, ConstraintRule, ConstraintState, ForeignKey, IndexDef, IndexState, TableNumber,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_sql::parse::constraint::{NewConstraint, NewRule};
use kalam_sql::statement::TableRef;

use super::names::Names;
use super::{
    check_count, check_index_count, definition, existing_rows, not_found, primary_key, remove,
    unique_constraints,
};
use crate::statements::ddl::alter_table::{ATTEMPTS_MAX, next_version};
use crate::statements::ddl::rollback::{Rollback, wait_for_queued_commands};
use crate::statements::ddl::{indexes, tables};

/// Adds a constraint, and returns its name.
pub(super) async fn add(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    new: &NewConstraint,
) -> Result<String, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, reference)?;
        let mut rollback = Rollback::default();
        let added = match &new.rule {
            NewRule::Unique(columns) => add_unique(env, &table, new, columns).await,
            NewRule::PrimaryKey(columns) => {
                Box::pin(primary_key::add(env, reference, &table, new, columns)).await
            }
            _ => add_rule(env, reference, &table, new, &mut rollback).await,
        };
        rollback.finish(added.is_err()).await;
        match added {
            // The table was altered concurrently, or the name of an index was taken.
            Err(Error::Engine(Conflict | kalam_engine::Error::Exists { .. })) => {}
            added => return added,
        }
    }
    Err(Error::Conflict)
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
) -> Result<String, Error> {
    let mut index = definition::unique_index(env, table, columns)?;
    let unfinished = unique_constraints(table).find(|other| {
        other.state == IndexState::Building
            && other.is_equivalent(&index)
            && has_name(new, &other.name)
    });
    let index = match unfinished.cloned() {
        Some(unfinished) => IndexDef::clone(&unfinished),
        None => {
            let catalog = env.state.engine.catalog();
            index.name = names_for(&catalog, table, new)?.of_unique(new, columns);
            create_index(env, table, index).await?
        }
    };
    match indexes::wait_for_leader(env, &table.def.id, &index).await {
        Err(error) if error.code() == ErrorCode::ConstraintViolation => {
            let (name, cause) = (index.name, error.to_string());
            Err(ConstraintError::NotUnique { name, cause }.into())
        }
        built => built.map(|()| index.name),
    }
}

async fn add_rule(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    table: &Table,
    new: &NewConstraint,
    rollback: &mut Rollback,
) -> Result<String, Error> {
    let (engine, catalog) = (&env.state.engine, env.state.engine.catalog());
    let rule = definition::rule(env, &catalog, table, &new.rule)?;
    let unfinished = table.def.constraints.iter().find(|one| {
        one.state == ConstraintState::Validating && one.rule == rule && has_name(new, &one.name)
    });
    if let Some(unfinished) = unfinished.filter(|_| !new.is_not_valid) {
        rollback.set(PendingConstraint::new(engine, table, &unfinished.name).revert());
        validate(env, reference, &unfinished.name).await?;
        return Ok(unfinished.name.clone());
    }
    let name = names_for(&catalog, table, new)?.of_rule(new, &rule);
    let mut constraint = Constraint {
        name: name.clone(),
        rule,
        state: ConstraintState::NotValid,
    };
    if !new.is_not_valid {
        constraint.state = ConstraintState::Validating;
        // Most failures are found here, before writers and subscribers are disturbed.
        existing_rows::check(env, table, &constraint).await?;
    }
    if let ConstraintRule::ForeignKey(key) = &constraint.rule {
        ensure_index(env, table, key).await?;
    }
    let mut def = next_version(env, table);
    def.constraints.push(constraint);
    rollback.set(PendingConstraint::new(engine, table, &name).revert());
    let committed = engine.alter_table(def).await;
    if matches!(committed, Err(Conflict)) {
        rollback.cancel();
    }
    committed?;
    if !new.is_not_valid {
        validate(env, reference, &name).await?;
    }
    Ok(name)
}

/// Returns whether the statement names its constraint `name`, or does not name it.
fn has_name(new: &NewConstraint, name: &str) -> bool {
    new.name.as_deref().is_none_or(|written| written == name)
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

/// Waits until an index finds the children of a parent. The index outlasts a timeout, so that a retry can continue.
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
    indexes::wait_for_leader(env, &table.def.id, &index).await
}

pub(super) async fn create_index(
    env: &StatementEnv<'_>,
    table: &Table,
    index: IndexDef,
) -> Result<IndexDef, Error> {
    check_index_count(&table.def, table.indexes.len() + 1)?;
    Ok(env.state.engine.create_index(table, index).await?)
}

/// A constraint that a statement has added as `Validating`.
struct PendingConstraint {
    engine: Arc<Engine>,
    table: TableNumber,
    name: String,
}

impl PendingConstraint {
    fn new(engine: &Arc<Engine>, table: &Table, name: &str) -> Self {
        Self {
            engine: Arc::clone(engine),
            table: table.def.number,
            name: name.to_owned(),
        }
    }

    async fn revert(self) {
        if let Err(error) = self.try_revert().await {
            tracing::warn!(%error, "an unfinished ADD CONSTRAINT was not reverted, so its constraint still checks new writes");
        }
    }

    async fn try_revert(&self) -> Result<bool, kalam_engine::Error> {
        wait_for_queued_commands(&self.engine).await?;
        let is_pending =
            |one: &Constraint| one.name == self.name && one.state == ConstraintState::Validating;
        remove::matching(&self.engine, self.table, &is_pending).await
    }
}
