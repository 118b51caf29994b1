//! The constraints of CREATE TABLE and ALTER TABLE.
//!
//! `definition` resolves a constraint and `names` names it. `add` adds one to a table that has rows, which
//! `existing_rows` searches. `remove` drops constraints, and `column_changes` keeps them in step with their columns.
//! `owner_column` defines the column that names a row's owner.
//! `primary_key` adds and drops a primary key, and `rename` gives a constraint or its index another name.

mod add;
mod column_changes;
mod definition;
pub(crate) mod existing_rows;
mod names;
pub(super) mod owner_column;
mod primary_key;
mod remove;
mod rename;

use std::sync::Arc;

use kalam_engine::Table;
use kalam_model::constraint::CONSTRAINTS_MAX;
use kalam_model::{
    Constraint, ConstraintRule, ConstraintState, IndexDef, IndexOrigin, IndexState, TableDef,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::{ConstraintChange, NewConstraint, NewRule};
use kalam_sql::statement::{IfExists, TableRef};

pub(super) use self::add::{add, replace_foreign_key_index};
pub(super) use self::column_changes::{drop_checks, follow_column_changes, is_indexed};
use self::names::Names;
pub(super) use self::remove::{
    check_unreferenced, drop_from_copy, release_column, release_indexes, release_references,
    release_tables,
};
pub(super) use self::rename::is_key_name;
use super::alter_table::Outcome;
use super::indexes::INDEXES_MAX;
use super::tables;

/// Creates a table together with its constraints and their indexes.
pub(super) async fn create_table(
    env: &StatementEnv<'_>,
    def: TableDef,
    constraints: &[NewConstraint],
) -> Result<Arc<Table>, Error> {
    let (mut def, indexes) = with_constraints(env, def, &[], constraints)?;
    // A new table has no rows, so NOT VALID is ignored, as in PostgreSQL.
    for constraint in &mut def.constraints {
        constraint.state = ConstraintState::Valid;
    }
    Ok(env.state.engine.create_table(def, indexes).await?)
}

/// Runs ADD, DROP, RENAME or VALIDATE CONSTRAINT.
pub(super) async fn alter(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    change: &ConstraintChange,
) -> Result<Outcome, Error> {
    match change {
        ConstraintChange::Add(new) => add(env, reference, new).await?,
        ConstraintChange::Validate { name } => add::validate(env, reference, name).await?,
        ConstraintChange::Rename { from, to } => {
            rename::constraint(env, reference, from, to).await?
        }
        ConstraintChange::AddUsingIndex {
            name,
            index,
            is_primary_key,
        } => {
            let (name, columns) =
                rename::index_to_constraint(env, reference, index, name.as_deref()).await?;
            if *is_primary_key {
                add(
                    env,
                    reference,
                    &NewConstraint {
                        name: Some(name),
                        rule: NewRule::PrimaryKey(columns),
                        is_not_valid: false,
                    },
                )
                .await?;
            }
        }
        ConstraintChange::Drop {
            name,
            if_exists,
            cascades,
        } => {
            let is_dropped = remove::by_name(env, reference, name, *cascades).await?
                || primary_key::drop_named(env, reference, name, *cascades).await?;
            match (is_dropped, if_exists) {
                (true, _) => {}
                (false, IfExists::Fail) => return Err(not_found(name)),
                (false, IfExists::Ignore) => {
                    return Ok(Outcome::Unchanged(format!("Constraint '{name}' not found")));
                }
            }
        }
    }
    tables::target_table(env, reference).map(Outcome::Altered)
}

/// Adds constraints to a copy of a table, and returns the definition and the indexes for its rewrite.
pub(super) fn add_to_copy(
    env: &StatementEnv<'_>,
    mut copy: Table,
    constraints: &[NewConstraint],
) -> Result<(TableDef, Vec<IndexDef>), Error> {
    for new in constraints {
        if let NewRule::PrimaryKey(columns) = &new.rule {
            let name = (new.name.clone()).unwrap_or_else(|| copy.def.primary_key_name());
            let mut def = primary_key::with_key(env, &copy, &name, columns)?;
            for column in &mut def.columns {
                column.nullable &= !def.primary_key.contains(&column.id);
            }
            copy.indexes.retain(|index| !index.becomes_key_of(&def));
            copy.def = Arc::new(def);
        }
    }
    with_constraints(env, TableDef::clone(&copy.def), &copy.indexes, constraints)
}

/// Returns a definition with further constraints, and the `existing` indexes with those that all its constraints need.
fn with_constraints(
    env: &StatementEnv<'_>,
    mut def: TableDef,
    existing: &[Arc<IndexDef>],
    constraints: &[NewConstraint],
) -> Result<(TableDef, Vec<IndexDef>), Error> {
    let (keys, mut others): (Vec<_>, Vec<_>) =
        (constraints.iter()).partition(|new| matches!(new.rule, NewRule::PrimaryKey(_)));
    if let Some(name) = keys.first().and_then(|key| key.name.clone())
        && name != def.primary_key_name()
    {
        def.constraints.push(Constraint {
            name,
            rule: ConstraintRule::PrimaryKey,
            state: ConstraintState::Valid,
        });
    }
    let (catalog, mut table) = (env.state.engine.catalog(), Table::of(def.clone()));
    table.indexes = existing.to_vec();
    check_count(&table, others.len())?;
    let mut names = Names::new(&catalog, &table);
    others.iter().try_for_each(|new| names.reserve(new))?;
    // A foreign key can reference the unique columns of its own table.
    others.sort_by_key(|new| !matches!(new.rule, NewRule::Unique(_)));
    let (mut indexes, mut indexed) = (
        Vec::from_iter(existing.iter().map(|index| IndexDef::clone(index))),
        table.clone(),
    );
    for new in others {
        let NewRule::Unique(columns) = &new.rule else {
            let rule = definition::rule(env, &catalog, &indexed, &new.rule)?;
            let name = names.of_rule(new, &rule);
            let state = if new.is_not_valid {
                ConstraintState::NotValid
            } else {
                ConstraintState::Valid
            };
            def.constraints.push(Constraint { name, rule, state });
            continue;
        };
        let mut index = definition::unique_index(env, &table, columns)?;
        // As in PostgreSQL, an unnamed constraint that repeats a key adds nothing.
        let is_key = (index.columns.iter().map(|column| &column.id)).eq(&def.primary_key);
        let is_repeated = is_key || indexes.iter().any(|other| other.is_equivalent(&index));
        if new.name.is_some() || !is_repeated {
            index.name = names.of_unique(new, columns);
            indexed.indexes.push(Arc::new(IndexDef {
                state: IndexState::Ready,
                ..index.clone()
            }));
            indexes.push(index);
        }
    }
    for (_, key) in def.foreign_keys() {
        if !key.is_prefix_of(&def.primary_key) && !indexes.iter().any(|one| key.can_use(one)) {
            indexes.push(definition::foreign_key_index(env, &table, key, &mut names)?);
        }
    }
    if let Some(owner) = def.owner_to_index()
        && !indexes.iter().any(|index| index.starts_with(owner))
    {
        indexes.push(definition::owner_index(env, &table, owner, &mut names)?);
    }
    check_index_count(&def, indexes.len())?;
    for index in &mut indexes {
        index.state = IndexState::Ready;
    }
    Ok((def, indexes))
}

/// Returns the indexes of a table that are UNIQUE constraints.
fn unique_constraints(table: &Table) -> impl Iterator<Item = &Arc<IndexDef>> {
    let indexes = table.indexes.iter();
    indexes.filter(|index| index.origin == IndexOrigin::UniqueConstraint)
}

fn check_count(table: &Table, added: usize) -> Result<(), Error> {
    let def = &table.def;
    let rules = (def.constraints.iter()).filter(|one| one.rule != ConstraintRule::PrimaryKey);
    if rules.count() + unique_constraints(table).count() + added > CONSTRAINTS_MAX {
        let reason = format!("a table has at most {CONSTRAINTS_MAX} constraints");
        return Err(Error::definition(&def.id, reason));
    }
    Ok(())
}

fn check_index_count(def: &TableDef, count: usize) -> Result<(), Error> {
    if count > INDEXES_MAX {
        let reason = format!(
            "a table has at most {INDEXES_MAX} indexes, including those of its constraints"
        );
        return Err(Error::definition(&def.id, reason));
    }
    Ok(())
}

fn not_found(name: &str) -> Error {
    Error::not_found("constraint", name)
}
