//! Adds and drops a primary key. Dropping one rewrites the table, and so does adding one to a large table or beside a FILE column.
//!
//! Another table gets its key in three steps, which leave its rows where they are.
//!
//! 1. The columns become NOT NULL.
//! 2. A UNIQUE constraint with the key's name is added.
//! 3. One schema version turns that constraint into the key, and drops the hidden column.

use std::sync::Arc;

use kalam_engine::{ReadView, Table};
use kalam_model::{Constraint, ConstraintRule, ConstraintState, OnDelete, TableDef, TableKind};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::{NewConstraint, NewRule};
use kalam_sql::statement::{AlterTable, IfExists, TableRef};
use kalam_store::rekey;

use super::add::add_unique;
use super::remove;
use crate::statements::ddl::alter_table::{self, KEY_CHANGE_HINT, next_version};
use crate::statements::ddl::rewrite::{self, Conversions};
use crate::statements::ddl::{definition_change, tables};

/// The number of keys and index entries from which a rewrite is used, because one commit would need too much memory.
const ENTRIES_MAX: u64 = 200_000;

/// Drops the primary key, and returns false if it has another name.
pub(super) async fn drop_named(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    name: &str,
    cascades: bool,
) -> Result<bool, Error> {
    let table = tables::target_table(env, reference)?;
    if !super::rename::is_key_name(&table, name) {
        return Ok(false);
    }
    if cascades {
        let engine = &env.state.engine;
        for link in engine
            .catalog()
            .foreign_keys()
            .referencing(table.def.number)
            .iter()
            .filter(|link| !link.to_parent.is_by_index())
        {
            remove::matching(engine, link.child_number(), &|one| one.name == link.name).await?;
        }
    }
    let table = tables::target_table(env, reference)?;
    let mut keyless = Table::clone(&table);
    remove::drop_from_copy(&mut keyless, name, IfExists::Fail)?;
    let new = super::add_to_copy(env, keyless, &[])?;
    let description = ("dropping a primary key", KEY_CHANGE_HINT);
    rewrite::run(env, &table, new, &Conversions::new(), description).await?;
    Ok(true)
}

pub(super) async fn add(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    table: &Arc<Table>,
    new: &NewConstraint,
    columns: &[String],
) -> Result<(), Error> {
    let name = (new.name.clone()).unwrap_or_else(|| table.def.primary_key_name());
    let keyed = with_key(env, table, &name, columns)?;
    let rows_max = ENTRIES_MAX / (table.indexes.len() as u64 + 1);
    // The records of uploads contain the keys of their rows.
    if table.def.has_file_column()
        || rewrite::obstacle(table).is_none()
            && rewrite::count_rows(env, &table.def, rows_max).await? >= rows_max
    {
        let new = super::add_to_copy(env, Table::clone(table), std::slice::from_ref(new))?;
        let description = ("adding a primary key", KEY_CHANGE_HINT);
        rewrite::run(env, table, new, &Conversions::new(), description).await?;
        return Ok(());
    }
    let key_columns = keyed.columns.iter().filter(|one| keyed.is_key(one.id));
    for column in Vec::from_iter(key_columns) {
        let name = column.name.clone();
        // A recovery can bring back a row that predates NOT NULL, and `apply` must find a key for every row.
        if alter_table::finds_null(env, &*tables::target_table(env, reference)?, column.id).await? {
            return Err(Error::NullsPresent { column: name });
        }
        if column.nullable {
            let not_null = AlterTable::SetNullable {
                name,
                nullable: false,
            };
            alter_table::apply(env, reference, &not_null).await?;
        }
    }
    if !table.indexes.iter().any(|one| one.becomes_key_of(&keyed)) {
        let unique = NewConstraint {
            name: Some(name.clone()),
            rule: NewRule::Unique(columns.to_vec()),
            is_not_valid: false,
        };
        add_unique(env, table, &unique, columns).await?;
    }
    let table = tables::target_table(env, reference)?;
    check_size(env, Arc::clone(&table)).await?;
    let def = with_key(env, &table, &name, columns)?;
    definition_change::alter_table(env, def).await.map(drop)
}

/// Returns the next version of the table, with the key. Its columns stay nullable if they are, which `apply` rejects.
pub(super) fn with_key(
    env: &StatementEnv<'_>,
    table: &Table,
    name: &str,
    columns: &[String],
) -> Result<TableDef, Error> {
    check_table(table, name)?;
    for column in columns {
        dml_plan::column(column, table)?;
    }
    let mut def = next_version(env, table);
    def.columns.pop();
    def.primary_key = tables::primary_key(&def.id, columns, &mut def.columns.clone())?;
    for (constraint, key) in def.foreign_keys() {
        if matches!(&key.on_delete, OnDelete::SetNull(ids) if ids.iter().any(|id| def.is_key(*id)))
        {
            let what = format!(
                "a column that foreign key '{}' sets to NULL",
                constraint.name
            );
            return Err(unsupported(&what, "use ON DELETE CASCADE"));
        }
    }
    if name != def.primary_key_name() {
        def.constraints.push(Constraint {
            name: name.to_owned(),
            rule: ConstraintRule::PrimaryKey,
            state: ConstraintState::Valid,
        });
    }
    Ok(def)
}

fn check_table(table: &Table, key_name: &str) -> Result<(), Error> {
    let mut indexes = table.indexes.iter();
    let (what, hint) = if !table.def.declared_key().is_empty() {
        ("a table that has one", KEY_CHANGE_HINT)
    } else if table.def.kind == TableKind::Stream {
        ("a STREAM table", "declare the key in CREATE TABLE")
    } else if indexes.any(|index| index.name != key_name && index.blocks_key_change()) {
        (
            "a table with a full-text index or an unfinished index",
            "drop that index, and create it again afterwards",
        )
    } else {
        return Ok(());
    };
    Err(unsupported(what, hint))
}

async fn check_size(env: &StatementEnv<'_>, table: Arc<Table>) -> Result<(), Error> {
    let snapshot = ReadView::now(&env.state.engine).snapshot;
    let fits = move || rekey::fits(&snapshot, table.indexes.iter().map(AsRef::as_ref));
    if env.blocking(fits).await? {
        return Ok(());
    }
    Err(unsupported(
        &format!(
            "a table with more than {} MB of keys and index entries",
            rekey::BYTES_MAX >> 20
        ),
        "add the key before the rows or the other indexes",
    ))
}

fn unsupported(target: &str, hint: &str) -> Error {
    Error::Unsupported {
        what: format!("adding a primary key to {target}"),
        hint: Some(hint.to_owned()),
    }
}
