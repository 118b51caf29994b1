//! RENAME CONSTRAINT, and `ADD CONSTRAINT … USING INDEX`, which renames an index to make it a constraint.

use kalam_engine::Table;
use kalam_model::{Constraint, ConstraintRule, ConstraintState, IndexOrigin};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::TableRef;

use super::{not_found, unique_constraints};
use crate::statements::ddl::alter_table::next_version;
use crate::statements::ddl::tables;

pub(super) async fn constraint(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    from: &str,
    to: &str,
) -> Result<(), Error> {
    let (engine, table) = (&env.state.engine, tables::target_table(env, reference)?);
    check_unused(&table, to)?;
    let unique = unique_constraints(&table)
        .find(|index| index.name == from)
        .cloned();
    if let Some(index) = unique {
        return Ok(engine
            .alter_index(&index, to.to_owned(), index.origin)
            .await?);
    }
    let mut def = next_version(env, &table);
    match def.constraints.iter_mut().find(|one| one.name == from) {
        Some(constraint) => to.clone_into(&mut constraint.name),
        None if is_key_name(&table, from) => {
            def.constraints.push(Constraint {
                name: to.to_owned(),
                rule: ConstraintRule::PrimaryKey,
                state: ConstraintState::Valid,
            });
        }
        None => return Err(not_found(from)),
    }
    Ok(engine.alter_table(def).await.map(drop)?)
}

/// Turns a unique index into a UNIQUE constraint. Returns its name and its columns.
pub(super) async fn index_to_constraint(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    index: &str,
    name: Option<&str>,
) -> Result<(String, Vec<String>), Error> {
    let (table, name) = (tables::target_table(env, reference)?, name.unwrap_or(index));
    check_unused(&table, name)?;
    let found = table.indexes.iter().find(|one| one.name == index);
    let index = found.ok_or_else(|| Error::IndexNotFound {
        name: index.to_owned(),
        suggestion: None,
    })?;
    let is_plain = index.method.is_btree()
        && index.declared.is_none()
        && index.included.is_empty()
        && index.columns.iter().all(|column| !column.is_descending);
    if !index.is_unique || !is_plain || !index.origin.is_statement() {
        return Err(Error::definition(
            &index.name,
            "USING INDEX needs a unique index on columns in ascending order, without other clauses",
        ));
    }
    env.state
        .engine
        .alter_index(index, name.to_owned(), IndexOrigin::UniqueConstraint)
        .await?;
    Ok((
        name.to_owned(),
        index
            .columns_of(&table.def)
            .map(|column| column.name.clone())
            .collect(),
    ))
}

pub(crate) fn is_key_name(table: &Table, name: &str) -> bool {
    !table.def.declared_key().is_empty() && name == table.def.primary_key_name()
}

fn check_unused(table: &Table, name: &str) -> Result<(), Error> {
    if table.def.constraint(name).is_some()
        || is_key_name(table, name)
        || unique_constraints(table).any(|index| index.name == name)
    {
        return Err(Error::already_exists("constraint", name));
    }
    Ok(())
}
