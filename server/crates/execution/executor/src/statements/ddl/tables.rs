//! CREATE TABLE, and the lookup of the table that other DDL names.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::diagnostics::Severity;
use kalam_model::object_name::check_new_identifier;
use kalam_model::{
    Action, ColumnDef, ColumnId, DataType, TableDef, TableId, TableKind, TableNumber, TableOptions,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::COLUMNS_MAX;
use kalam_sql::statement::{CreateTable, IfExists, NewOptions, TableRef};

use super::constraints::owner_column;
use super::{column_definition, constraints, require_permission, sequences, storages};

/// The maximum number of columns in a primary key.
const KEY_COLUMNS_MAX: usize = 16;

pub(crate) async fn create(
    env: &StatementEnv<'_>,
    statement: &CreateTable,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::CreateTable(statement.kind))?;
    let id = table_lookup::new_table_id(&env.catalog(), &env.namespace, &statement.table)?;
    match create_unless_taken(env, &id, statement).await? {
        Some(_) => {
            let mut result = env.message(format!("Table '{id}' created successfully"));
            add_notices(&mut result, statement);
            Ok(result)
        }
        None => exists(env, &id, statement.if_exists),
    }
}

/// Reports the properties of a new table that often surprise its creator.
pub(super) fn add_notices(result: &mut StatementResult, statement: &CreateTable) {
    column_definition::add_identity_notice(result, &statement.columns);
    let privacy = match (statement.kind, statement.options.access_level) {
        (TableKind::User, _) | (_, Some(_)) => None,
        (TableKind::Shared, None) => Some(
            "the role `user` cannot see the table until it has a policy or ACCESS_LEVEL='PUBLIC'",
        ),
        (TableKind::Stream, None) => Some(
            "each user sees only their own rows, unless the table is created with ACCESS_LEVEL='PUBLIC'",
        ),
    };
    let key = (statement.kind == TableKind::Stream && !statement.primary_key.is_empty()).then_some(
        "the key of a STREAM table is not unique: simple live queries show the newest row per key, but SQL sees all rows",
    );
    for notice in privacy.into_iter().chain(key) {
        result.notify(Severity::Notice, notice.to_owned());
    }
}

/// Creates a table. Returns `None` if a table or view already has the name.
pub(super) async fn create_unless_taken(
    env: &StatementEnv<'_>,
    id: &TableId,
    statement: &CreateTable,
) -> Result<Option<Arc<Table>>, Error> {
    let engine = &env.state.engine;
    if engine.catalog().is_taken(id) {
        return Ok(None);
    }
    let def = definition(env, id.clone(), statement)?;
    match constraints::create_table(env, def, &statement.constraints).await {
        Ok(table) => Ok(Some(table)),
        Err(Error::Engine(kalam_engine::Error::Exists { .. })) => Ok(None),
        // A concurrent statement that created the table has also taken the names of its indexes.
        Err(Error::AlreadyExists { .. }) if engine.catalog().is_taken(id) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the result of creating a table whose name is taken.
pub(super) fn exists(
    env: &StatementEnv<'_>,
    id: &TableId,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    match if_exists {
        IfExists::Ignore => Ok(env.message(format!("Table '{id}' already exists"))),
        IfExists::Fail => Err(Error::already_exists("table", id)),
    }
}

fn definition(
    env: &StatementEnv<'_>,
    id: TableId,
    statement: &CreateTable,
) -> Result<TableDef, Error> {
    if statement.columns.is_empty() {
        return Err(Error::definition(&id, "a table needs at least one column"));
    }
    if statement.columns.len() > COLUMNS_MAX {
        return Err(Error::definition(
            &id,
            format!("a table has at most {COLUMNS_MAX} columns"),
        ));
    }
    let mut columns = Vec::with_capacity(statement.columns.len());
    let mut names = BTreeSet::new();
    for (number, new) in (1..).zip(&statement.columns) {
        check_new_identifier(&new.name)?;
        column_definition::check_table_type(statement.kind, new)?;
        if !names.insert(new.name.as_str()) {
            return Err(Error::duplicate_column(&new.name));
        }
        columns.push(column_definition::define(env, ColumnId(number), new)?);
    }
    let primary_key = primary_key(&id, &statement.primary_key, &mut columns)?;
    let options = options(
        env,
        &id,
        statement.kind,
        &TableOptions::default(),
        &statement.options,
    )?;
    let mut def = TableDef {
        number: TableNumber(0),
        id,
        kind: statement.kind,
        next_column: ColumnId(u32::try_from(columns.len()).unwrap_or(u32::MAX) + 1),
        columns,
        primary_key,
        options,
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        comment: None,
        created_at: env.now,
        updated_at: env.now,
        constraints: Vec::new(),
    };
    if def.primary_key.is_empty() && def.kind != TableKind::Stream {
        def.add_hidden_key();
    }
    for (index, new) in statement.columns.iter().enumerate() {
        sequences::define(env, &mut def, index, new)?;
    }
    owner_column::set(&mut def, &statement.options)?;
    owner_column::check(&def)?;
    column_definition::check_expressions(env, None, &mut def)?;
    Ok(def)
}

/// Returns the ids of the primary key columns, and makes those columns NOT NULL.
pub(super) fn primary_key(
    id: &TableId,
    names: &[String],
    columns: &mut [ColumnDef],
) -> Result<Vec<ColumnId>, Error> {
    if names.len() > KEY_COLUMNS_MAX {
        return Err(Error::definition(
            id,
            format!("a primary key has at most {KEY_COLUMNS_MAX} columns"),
        ));
    }
    let mut key = Vec::with_capacity(names.len());
    for name in names {
        let column = columns
            .iter_mut()
            .find(|column| column.name == *name)
            .ok_or_else(|| {
                Error::definition(
                    id,
                    format!("column '{name}' of the primary key does not exist"),
                )
            })?;
        if matches!(
            column.data_type,
            DataType::Json | DataType::File | DataType::Embedding(_)
        ) {
            let reason = format!(
                "column '{name}' of type {} cannot be part of a primary key",
                column.data_type
            );
            return Err(Error::definition(id, reason));
        }
        if column.is_citext() || column.generation().is_some() {
            return Err(Error::definition(
                id,
                format!(
                    "column '{name}' is citext or generated, so it needs UNIQUE instead of PRIMARY KEY"
                ),
            ));
        }
        if key.contains(&column.id) {
            return Err(Error::duplicate_column(name));
        }
        column.nullable = false;
        key.push(column.id);
    }
    Ok(key)
}

/// Returns `current` with the statement's options applied, validated for the table type.
pub(crate) fn options(
    env: &StatementEnv<'_>,
    id: &TableId,
    kind: TableKind,
    current: &TableOptions,
    new: &NewOptions,
) -> Result<TableOptions, Error> {
    kalam_sql::check_options(kind, new)?;
    let mut options = current.clone();
    if let Some(storage) = &new.storage_id {
        options.storage_id = storage.to_ascii_lowercase();
        if !storages::exists(env, &options.storage_id)? {
            return Err(Error::definition(
                id,
                format!("storage not found: `{storage}`"),
            ));
        }
    }
    options.flush_policy = new.flush_policy.or(current.flush_policy);
    options.deleted_retention_hours = new
        .deleted_retention_hours
        .unwrap_or(current.deleted_retention_hours);
    options.ttl_seconds = new.ttl_seconds.or(current.ttl_seconds);
    options.retention_seconds = new.retention_seconds.unwrap_or(current.retention_seconds);
    options.access_level = new.access_level.unwrap_or(current.access_level);
    options.write_level = new.write_level.unwrap_or(current.write_level);
    options.deletes_on_disconnect |= new.deletes_on_disconnect;
    options.write_level_is_set |= new.write_level.is_some();
    options.use_user_storage = new.use_user_storage.unwrap_or(current.use_user_storage);
    if kind == TableKind::Stream && options.ttl_seconds.is_none_or(|seconds| seconds == 0) {
        return Err(Error::definition(
            id,
            "a STREAM table needs TTL_SECONDS of at least 1",
        ));
    }
    Ok(options)
}

/// Returns the table that an ALTER or DROP statement names. Fails if the name refers to a view.
pub(crate) fn target_table(
    env: &StatementEnv<'_>,
    reference: &TableRef,
) -> Result<Arc<Table>, Error> {
    table_in(env, &env.state.engine.catalog(), reference)
}

/// Like [`target_table`], in a catalog that may not be committed yet.
pub(crate) fn table_in(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    reference: &TableRef,
) -> Result<Arc<Table>, Error> {
    if let Some(view) =
        table_lookup::table_id(&env.namespace, reference).and_then(|id| catalog.view(&id).cloned())
    {
        return Err(Error::IsView {
            name: view.id.to_string(),
        });
    }
    table_lookup::visible_table(catalog, env.caller, &env.namespace, reference)
}
