//! Drops constraints, together with the indexes that only they needed.

use std::sync::Arc;

use kalam_engine::Error::{IndexNotFound, NeededByConstraint, NeededByPolicy};
use kalam_engine::{Catalog, Engine, ForeignKeyLink, Table};
use kalam_model::IndexDef;
use kalam_model::{
    ColumnId, Constraint, ConstraintRule, IndexOrigin, TableDef, TableNumber, Timestamp,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::{IfExists, TableRef};

use super::unique_constraints;
use crate::statements::ddl::tables;

/// Drops a constraint other than the primary key. Returns false if the table has none with this name.
pub(super) async fn by_name(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    name: &str,
    cascades: bool,
) -> Result<bool, Error> {
    let (engine, table) = (&env.state.engine, tables::target_table(env, reference)?);
    let unique = unique_constraints(&table).find(|one| one.name == name);
    if let Some(index) = unique.cloned() {
        if cascades {
            release_index(env, &index).await?;
        }
        super::replace_foreign_key_index(env, &index).await?;
        return match engine.drop_index(&index).await {
            Err(IndexNotFound(_)) => Ok(false),
            dropped => Ok(dropped.map(|()| true)?),
        };
    }
    let has_name = |one: &Constraint| one.name == name && one.rule != ConstraintRule::PrimaryKey;
    Ok(matching(engine, table.def.number, &has_name).await?)
}

/// Drops a constraint from a copy of a table.
pub(crate) fn drop_from_copy(
    table: &mut Table,
    name: &str,
    if_exists: IfExists,
) -> Result<(), Error> {
    let is_key = super::is_key_name(table, name);
    let def = Arc::make_mut(&mut table.def);
    if is_key {
        def.constraints
            .retain(|one| one.rule != ConstraintRule::PrimaryKey);
        def.add_hidden_key();
        return Ok(());
    }
    let count = def.constraints.len() + table.indexes.len();
    (def.constraints).retain(|one| one.name != name || one.rule == ConstraintRule::PrimaryKey);
    (table.indexes).retain(|one| one.name != name || one.origin != IndexOrigin::UniqueConstraint);
    if def.constraints.len() + table.indexes.len() == count && if_exists == IfExists::Fail {
        return Err(super::not_found(name));
    }
    table.indexes.retain(|one| {
        one.origin != IndexOrigin::ForeignKey || def.foreign_keys().any(|(_, key)| key.can_use(one))
    });
    Ok(())
}

/// Drops the constraints and indexes that use a column, for DROP COLUMN … CASCADE.
pub(crate) async fn release_column(
    env: &StatementEnv<'_>,
    table: &Table,
    column: ColumnId,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    if !release_references(env, table, column).await? {
        return Ok(());
    }
    while matching(engine, table.def.number, &|one| {
        one.rule.columns().contains(&column)
    })
    .await?
    {}
    for index in table
        .indexes
        .iter()
        .filter(|index| index.has_column(column))
    {
        super::replace_foreign_key_index(env, index).await?;
        match engine.drop_index(index).await {
            Err(IndexNotFound(_)) => {}
            dropped => dropped?,
        }
    }
    Ok(())
}

/// Drops the indexes whose columns `new`, the next version of `table`, lacks.
pub(crate) async fn release_indexes(
    env: &StatementEnv<'_>,
    table: &Table,
    new: &TableDef,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let dropped = Vec::from_iter(table.indexes.iter().filter(|index| !index.fits(new)));
    for index in &dropped {
        super::replace_foreign_key_index(env, index).await?;
    }
    for index in dropped {
        match engine.drop_index(index).await {
            Err(IndexNotFound(_)) => {}
            dropped => dropped?,
        }
    }
    Ok(())
}

/// Drops the foreign keys that reference a column. Drops nothing and returns false if DROP COLUMN rejects the column.
pub(crate) async fn release_references(
    env: &StatementEnv<'_>,
    table: &Table,
    column: ColumnId,
) -> Result<bool, Error> {
    if table.def.is_key(column) || table.def.options.owner_column == Some(column) {
        return Ok(false);
    }
    let (engine, mut without) = (&env.state.engine, TableDef::clone(&table.def));
    without.columns.retain(|one| one.id != column);
    engine.check_policy_columns(&table.def, &without)?;
    for index in &table.indexes {
        if index.has_column(column) {
            release_index(env, index).await?;
        }
    }
    Ok(true)
}

/// Drops the foreign keys that reference the columns of a unique index.
async fn release_index(env: &StatementEnv<'_>, index: &IndexDef) -> Result<(), Error> {
    let engine = &env.state.engine;
    let relies = |one: &Constraint| matches!(&one.rule, ConstraintRule::ForeignKey(key) if key.parent == index.table && key.relies_on(index));
    for link in engine.catalog().foreign_keys().referencing(index.table) {
        matching(engine, link.child_number(), &relies).await?;
    }
    Ok(())
}

/// Fails if a remaining table references one of the tables that are about to be dropped.
pub(crate) fn check_unreferenced(
    catalog: &Catalog,
    is_dropped: impl Fn(&TableDef) -> bool,
) -> Result<(), Error> {
    let links = links_to(catalog, &is_dropped);
    match links.iter().find(|link| !is_dropped(link.child.current())) {
        Some(link) => Err(Error::Engine(NeededByConstraint {
            constraint: link.name.clone(),
            table: link.child.current().id.clone(),
        })),
        None => Ok(()),
    }
}

/// Drops the foreign keys that reference tables which are about to be dropped, so that those can be dropped in any
/// order.
pub(crate) async fn release_tables(
    env: &StatementEnv<'_>,
    is_dropped: impl Fn(&TableDef) -> bool,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let released = links_to(&engine.catalog(), &is_dropped);
    for link in released {
        let has_name = |one: &Constraint| one.name == link.name;
        matching(engine, link.child_number(), &has_name).await?;
    }
    Ok(())
}

/// Returns the foreign keys through which other tables reference the dropped ones.
fn links_to(
    catalog: &Catalog,
    is_dropped: &impl Fn(&TableDef) -> bool,
) -> Vec<Arc<ForeignKeyLink>> {
    let dropped = catalog.tables().filter(|table| is_dropped(&table.def));
    let links = dropped.flat_map(|table| catalog.foreign_keys().referencing(table.def.number));
    let from_others = links.filter(|link| link.child_number() != link.parent_number());
    from_others.cloned().collect()
}

/// Drops the CHECK constraint or foreign key that `is_removed` selects. Returns whether there was one.
pub(super) async fn matching(
    engine: &Engine,
    table: TableNumber,
    is_removed: &(dyn Fn(&Constraint) -> bool + Sync),
) -> Result<bool, kalam_engine::Error> {
    let Some(current) = engine.catalog().table_by_number(table).cloned() else {
        return Ok(false);
    };
    let mut def = TableDef::clone(&current.def);
    let Some(position) = def.constraints.iter().position(is_removed) else {
        return Ok(false);
    };
    let removed = def.constraints.remove(position);
    def.schema_version += 1;
    def.updated_at = Timestamp::now();
    let altered = engine.alter_table(def).await?;
    drop_index_of(engine, &altered, &removed).await?;
    Ok(true)
}

/// Drops the index that a removed foreign key had created.
async fn drop_index_of(
    engine: &Engine,
    table: &Table,
    removed: &Constraint,
) -> Result<(), kalam_engine::Error> {
    let ConstraintRule::ForeignKey(key) = &removed.rule else {
        return Ok(());
    };
    for index in &table.indexes {
        if index.origin == IndexOrigin::ForeignKey && key.can_use(index) {
            ignore_if_needed(engine.drop_index(index).await)?;
        }
    }
    Ok(())
}

/// Accepts that an index is gone already, or stays because another foreign key, an owner column or a policy needs it.
pub(super) fn ignore_if_needed(
    dropped: Result<(), kalam_engine::Error>,
) -> Result<(), kalam_engine::Error> {
    match dropped {
        Err(IndexNotFound(_) | NeededByConstraint { .. } | NeededByPolicy { .. }) => Ok(()),
        dropped => dropped,
    }
}
