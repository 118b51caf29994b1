//! CREATE INDEX, ALTER INDEX, DROP INDEX, REINDEX and SHOW INDEXES.

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_link_core::diagnostics::Severity;
use kalam_model::constraint;
use kalam_model::object_name::IDENTIFIER_BYTES_MAX;
use kalam_model::{
    Action, AnalyzerVersion, ColumnDef, DataType, IndexColumn, IndexDef, IndexMethod, IndexNumber,
    IndexOrigin, IndexState, TableId, TableKind, Timestamp,
};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::indexes;
use kalam_sql::parse::index::{CreateIndex, IndexStatement, IndexedName};
use kalam_sql::statement::{IfExists, TableRef};

use super::alter_table::ATTEMPTS_MAX;
use super::{require_permission, tables};
use crate::statements::forwarding;

const COLUMNS_MAX: usize = 16;
const INCLUDED_COLUMNS_MAX: usize = 32;

/// The maximum number of indexes per table. Each index adds to the cost of every write.
pub(super) const INDEXES_MAX: usize = 32;

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &IndexStatement,
) -> Result<StatementResult, Error> {
    match statement {
        IndexStatement::Create(statement) => create(env, statement).await,
        IndexStatement::Drop { index, if_exists } => remove(env, index, *if_exists).await,
        IndexStatement::DropVector { table, column } => remove_vector(env, table, column).await,
        IndexStatement::Reindex { index } => reindex(env, index),
        IndexStatement::Rename {
            index,
            if_exists,
            to,
        } => rename(env, index, *if_exists, to).await,
        IndexStatement::Show { table } => show(env, table.as_ref()),
    }
}

/// Creates an index and waits until it is ready, even if another statement started the build.
async fn create(env: &StatementEnv<'_>, statement: &CreateIndex) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;

    for _ in 0..ATTEMPTS_MAX {
        let table = tables::target_table(env, &statement.table)?;
        let mut index = definition(&table, &mapped(env, &table, statement)?, env.now)?;
        if index.method.analyzer().is_some() {
            index.analyzer_version = AnalyzerVersion::CURRENT;
        }
        let catalog = env.state.engine.catalog();
        let namespace = &table.def.id.namespace;
        let existing = match &statement.name {
            Some(name) => catalog.index(namespace, name),
            // A generated name does not identify the definition: `a_b (c)` and `a (b_c)` get the same name.
            None => {
                let mut equal = table
                    .indexes
                    .iter()
                    .filter(|other| other.is_equivalent(&index));
                let is_duplicate = |other: &&Arc<IndexDef>| {
                    statement.if_exists == IfExists::Ignore || other.name.starts_with(&index.name)
                };
                equal.find(is_duplicate).map(|other| (&table, other))
            }
        };
        if let Some((table, existing)) = existing {
            return exists(env, table, existing, &index, statement.if_exists).await;
        }
        if statement.name.is_none() {
            index.name = unused_name(&catalog, &table, &index.name)?;
        }
        if table.indexes.len() >= INDEXES_MAX {
            let reason = format!("a table has at most {INDEXES_MAX} indexes");
            return Err(Error::definition(index.name, reason));
        }
        let full_name = format!("{namespace}.{}", index.name);
        let creating = env.state.engine.create_index(&table, index);
        match env
            .audited_steps("CREATE_INDEX", &full_name, creating)
            .await
        {
            Ok(index) => {
                wait_until_ready(env, &table.def.id, &index).await?;
                let mut result = env.message(format!("Index '{full_name}' created successfully"));
                if let Some(notice) = mapping_notice(&table, &index) {
                    result.notify(Severity::Notice, notice);
                }
                return Ok(result);
            }
            // A concurrent statement took the name.
            Err(kalam_engine::Error::Exists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Error::Conflict)
}

/// Creates the index through which a policy finds a user's rows, and returns its name. The name does not end in `_idx`, because a
/// later migration may create an index with that name.
pub(super) async fn create_for_policy(
    env: &StatementEnv<'_>,
    id: &TableId,
    column: &str,
) -> Result<String, Error> {
    let reference = TableRef {
        namespace: Some(id.namespace.to_string()),
        name: id.name.to_string(),
    };
    let preferred = constraint::default_name(&id.name, &[column.to_owned()], "policy");
    let table = tables::target_table(env, &reference)?;
    let name = unused_name(&env.state.engine.catalog(), &table, &preferred)?;
    let statement = CreateIndex {
        name: Some(name.clone()),
        if_exists: IfExists::Ignore,
        is_unique: false,
        method: IndexMethod::default(),
        table: reference,
        columns: vec![IndexedName {
            name: column.to_owned(),
            is_descending: false,
        }],
        included: Vec::new(),
        declared: None,
    };
    create(env, &statement).await.map(|_| name)
}

fn mapped(
    env: &StatementEnv<'_>,
    table: &Table,
    statement: &CreateIndex,
) -> Result<CreateIndex, Error> {
    let mapped = kalam_sql::map_index(statement, &table.def);
    if let Err(kalam_sql::Error::UnknownColumn { column }) = &mapped {
        // This error names the table and suggests a column.
        dml_plan::column(column, table)?;
    }
    let mapped = mapped?;
    // Only a unique index evaluates its predicate.
    if mapped.is_unique
        && let Some(declared) = &mapped.declared
        && let Some(sql) = &declared.predicate
    {
        kalam_sql::zone_dependence::check(sql, &table.def, DataType::Boolean, env.time_zone())?;
    }
    Ok(mapped)
}

/// Describes how an index is stored, if that differs from its definition.
fn mapping_notice(table: &Table, index: &IndexDef) -> Option<String> {
    index.declared.as_ref()?;
    let columns = Vec::from_iter(
        index
            .columns_of(&table.def)
            .map(|column| column.name.as_str()),
    );
    let effect = match index.method {
        IndexMethod::Placeholder => "is only recorded, and speeds up no query".to_owned(),
        IndexMethod::FullText(_) if index.declared.as_ref()?.predicate.is_none() => return None,
        IndexMethod::Uniqueness => "enforces uniqueness, but speeds up no query".to_owned(),
        method => format!(
            "is stored as a plain {} index on ({}) for all rows",
            method.name(),
            columns.join(", ")
        ),
    };
    Some(format!("index '{}' {effect}", index.name))
}

/// Only checks that the index exists, because no kind of index degrades with use.
fn reindex(env: &StatementEnv<'_>, index: &TableRef) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let namespace = index.namespace.as_deref().unwrap_or(env.namespace.as_str());
    let name = format!("{namespace}.{}", index.name);
    let has_index = |table: &Arc<Table>| {
        table.def.id.namespace.as_str() == namespace
            && env.caller.can_see(&table.def)
            && table.indexes.iter().any(|own| own.name == index.name)
    };
    if !env.catalog().tables().any(has_index) {
        return Err(Error::IndexNotFound {
            name,
            suggestion: None,
        });
    }
    let mut result = env.message(format!("Index '{name}' is unchanged"));
    result.notify(
        Severity::Notice,
        "REINDEX has no effect, because indexes are maintained automatically".to_owned(),
    );
    Ok(result)
}

async fn exists(
    env: &StatementEnv<'_>,
    table: &Table,
    existing: &IndexDef,
    wanted: &IndexDef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    if if_exists == IfExists::Fail {
        return Err(Error::already_exists("index", &existing.name));
    }
    if existing.state == IndexState::Building {
        wait_until_ready(env, &table.def.id, existing).await?;
    }
    let mut result = env.message(format!(
        "Index '{}.{}' already exists",
        table.def.id.namespace, existing.name
    ));
    if !existing.is_equivalent(wanted) {
        let warning = "it has a different definition, and the requested index was not created";
        result.notify(Severity::Warning, warning.to_owned());
    }
    Ok(result)
}

/// Waits until an index is ready. A schema transaction builds it itself. Otherwise a job does, which in a cluster runs on the leader.
pub(super) async fn wait_until_ready(
    env: &StatementEnv<'_>,
    table: &TableId,
    index: &IndexDef,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    if index.state == IndexState::Ready {
        Ok(())
    } else if engine.is_private() {
        let building = Box::pin(engine.build_index(index));
        env.with_deadline(building)
            .await?
            .map_err(|error| match error {
                kalam_engine::Error::NotUnique { .. } => {
                    let (name, cause) = (index.name.clone(), error.to_string());
                    ConstraintError::NotUnique { name, cause }.into()
                }
                other => other.into(),
            })
    } else if engine.cluster().is_some() {
        forwarding::wait_for_index(env, table, index).await
    } else {
        wait_until_built(env, table, index).await
    }
}

/// Waits until this node has built an index.
pub(crate) async fn wait_until_built(
    env: &StatementEnv<'_>,
    table: &TableId,
    index: &IndexDef,
) -> Result<(), Error> {
    if let Some(job) = env.state.engine.index_job(table, index)? {
        env.wait_for_job(&job).await?;
    }
    Ok(())
}

pub(super) fn definition(
    table: &Table,
    statement: &CreateIndex,
    now: Timestamp,
) -> Result<IndexDef, Error> {
    let def = &table.def;
    if def.kind == TableKind::Stream {
        return Err(Error::wrong_table_type(def, "USER or SHARED"));
    }
    let name = statement
        .name
        .clone()
        .unwrap_or_else(|| default_name(table, statement));
    if let Some(reason) = invalid_column_lists(statement) {
        return Err(Error::definition(name, reason));
    }
    let mut index = IndexDef {
        number: IndexNumber(0),
        table: def.number,
        name,
        columns: Vec::new(),
        is_unique: statement.is_unique,
        state: IndexState::Building,
        created_at: now,
        origin: IndexOrigin::Statement,
        method: statement.method,
        analyzer_version: AnalyzerVersion::default(),
        included: Vec::new(),
        declared: None,
    };
    for named in &statement.columns {
        let column = &def.columns[dml_plan::column(&named.name, table)?];
        if let Some(reason) = unindexable(statement, column) {
            return Err(Error::definition(index.name, reason));
        }
        if index.has_column(column.id) {
            return Err(Error::duplicate_column(&column.name));
        }
        index.columns.push(IndexColumn {
            id: column.id,
            is_descending: named.is_descending,
        });
    }
    for name in &statement.included {
        let position = dml_plan::column(name, table)?;
        index.included.push(def.columns[position].id);
    }
    index.declared.clone_from(&statement.declared);
    if index.method == IndexMethod::Placeholder {
        index.state = IndexState::Ready;
    }
    Ok(index.with_case_rules(def))
}

/// Returns the reason why an index cannot have as many columns as the statement lists.
fn invalid_column_lists(statement: &CreateIndex) -> Option<String> {
    Some(if key_names(statement).len() > COLUMNS_MAX {
        format!("an index has at most {COLUMNS_MAX} columns")
    } else if statement.included.len() > INCLUDED_COLUMNS_MAX {
        format!("an index includes at most {INCLUDED_COLUMNS_MAX} columns")
    } else if !statement.included.is_empty() && statement.method.is_search() {
        format!("a {} index cannot have INCLUDE", statement.method.name())
    } else {
        return None;
    })
}

fn key_names(statement: &CreateIndex) -> Vec<&String> {
    match &statement.declared {
        Some(declared) => declared.keys.iter().map(|key| &key.name).collect(),
        None => statement
            .columns
            .iter()
            .map(|column| &column.name)
            .collect(),
    }
}

/// Returns the reason why the statement cannot index this column.
fn unindexable(statement: &CreateIndex, column: &ColumnDef) -> Option<String> {
    let is_single =
        matches!(&statement.columns[..], [only] if !only.is_descending) && !statement.is_unique;
    let advice = match (statement.method, column.data_type) {
        (method, _) if method.is_search() && !is_single => {
            return Some(format!(
                "a {} index must have exactly one column, and cannot be UNIQUE or DESC",
                method.name()
            ));
        }
        (IndexMethod::BTree | IndexMethod::Uniqueness, DataType::Json | DataType::File) => "",
        (IndexMethod::BTree | IndexMethod::Uniqueness, DataType::Embedding(_)) => {
            " without USING vector"
        }
        (IndexMethod::BTree | IndexMethod::Uniqueness | IndexMethod::Placeholder, _)
        | (IndexMethod::FullText(_), DataType::Text)
        | (IndexMethod::Vector, DataType::Embedding(_)) => return None,
        (IndexMethod::FullText(_), _) => ": a fulltext index needs a TEXT column",
        (IndexMethod::Vector, _) => ": a vector index needs an EMBEDDING column",
    };
    Some(format!(
        "column '{}' of type {} cannot be indexed{advice}",
        column.name,
        column.column_type()
    ))
}

/// Returns the name that PostgreSQL would generate: `messages_room_id_idx`, or `messages_room_id_key` for a unique
/// index.
fn default_name(table: &Table, statement: &CreateIndex) -> String {
    let indexed = key_names(statement).into_iter();
    let columns = Vec::from_iter(indexed.chain(&statement.included).map(String::as_str)).join("_");
    let suffix = if statement.is_unique { "key" } else { "idx" };
    format!("{}_{columns}_{suffix}", table.def.id.name)
}

/// Appends 1, 2, … while another index of the namespace has the name, as PostgreSQL does.
fn unused_name(catalog: &Catalog, table: &Table, default: &str) -> Result<String, Error> {
    let (mut name, mut number) = (default.to_owned(), 0);
    while catalog.index(&table.def.id.namespace, &name).is_some() {
        number += 1;
        name = format!("{default}{number}");
    }
    if name.len() > IDENTIFIER_BYTES_MAX {
        return Err(Error::definition(
            &table.def.id,
            "the index needs an explicit name, because the generated name would be too long",
        ));
    }
    Ok(name)
}

async fn remove(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let (catalog, namespace) = (
        env.catalog(),
        reference
            .namespace
            .as_deref()
            .unwrap_or(env.namespace.as_str()),
    );
    let name = format!("{namespace}.{}", reference.name);
    let mut suggestion = None;
    for table in catalog
        .tables()
        .filter(|table| env.caller.can_see(&table.def) && table.def.options.replaces.is_none())
    {
        let Some(index) = table
            .indexes
            .iter()
            .find(|index| index.name == reference.name)
        else {
            continue;
        };
        if table.def.id.namespace.as_str() != namespace {
            suggestion = Some(format!("{}.{}", table.def.id.namespace, index.name));
            continue;
        }
        if index.origin == IndexOrigin::UniqueConstraint {
            let (constraint, table) = (index.name.clone(), table.def.id.clone());
            return Err(kalam_engine::Error::NeededByConstraint { constraint, table }.into());
        }
        Box::pin(super::constraints::replace_foreign_key_index(env, index)).await?;
        let dropping = env.state.engine.drop_index(index);
        match env.audited("DROP_INDEX", &name, dropping).await {
            Err(kalam_engine::Error::IndexNotFound(_)) => break,
            dropped => dropped?,
        }
        return Ok(env.message(format!("Index '{name}' dropped successfully")));
    }
    match if_exists {
        IfExists::Ignore => Ok(env.message(format!("Index '{name}' not found"))),
        IfExists::Fail => Err(Error::IndexNotFound { name, suggestion }),
    }
}

async fn rename(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    if_exists: IfExists,
    to: &str,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let (catalog, namespace) = (
        env.catalog(),
        reference
            .namespace
            .as_deref()
            .unwrap_or(env.namespace.as_str()),
    );
    let name = format!("{namespace}.{}", reference.name);
    let tables = catalog.tables().filter(|table| {
        env.caller.can_see(&table.def) && table.def.id.namespace.as_str() == namespace
    });
    let found = tables
        .flat_map(|table| &table.indexes)
        .find(|index| index.name == reference.name)
        .cloned();
    match (found, if_exists) {
        (Some(index), _) => {
            env.audited(
                "ALTER_INDEX",
                &name,
                env.state
                    .engine
                    .alter_index(&index, to.to_owned(), index.origin),
            )
            .await?;
            Ok(env.message(format!("Index '{name}' renamed to '{to}'")))
        }
        (None, IfExists::Ignore) => Ok(env.message(format!("Index '{name}' not found"))),
        (None, IfExists::Fail) => Err(Error::IndexNotFound {
            name,
            suggestion: None,
        }),
    }
}

async fn remove_vector(
    env: &StatementEnv<'_>,
    table: &TableRef,
    column: &str,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let table = tables::target_table(env, table)?;
    let id = table.def.columns[dml_plan::column(column, &table)?].id;
    let index = table
        .indexes
        .iter()
        .find(|index| index.method == IndexMethod::Vector && index.columns[0].id == id);
    let index = index.ok_or_else(|| Error::IndexNotFound {
        name: format!("{} USING vector ({column})", table.def.id),
        suggestion: None,
    })?;
    let reference = TableRef {
        namespace: Some(table.def.id.namespace.to_string()),
        name: index.name.clone(),
    };
    remove(env, &reference, IfExists::Fail).await
}

/// Lists the indexes of one table, or of all tables that the caller may see.
fn show(env: &StatementEnv<'_>, reference: Option<&TableRef>) -> Result<StatementResult, Error> {
    let catalog = env.catalog();
    let rows = match reference {
        Some(reference) => indexes::rows_of(&*table_lookup::visible_table(
            &catalog,
            env.caller,
            &env.namespace,
            reference,
        )?),
        None => indexes::visible_rows(&catalog, env.caller),
    };
    Ok(env.rows(indexes::COLUMNS, &rows))
}
