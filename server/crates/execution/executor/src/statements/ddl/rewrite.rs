//! The changes that replace every row of a table through a [`TableRewrite`]: a new type, a generated column, a new or dropped primary key, and a COPY
//! that exceeds one write.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_engine::cluster::Target;
use kalam_engine::{ReadView, RowSource, Table, TableRewrite};
use kalam_link_core::quote;
use kalam_model::{
    ColumnId, ConstraintKind, IndexDef, IndexState, Rejection, Row, SeqId, TableDef, TableKind,
    TableOptions, Timestamp, Value, user_column,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::check_row;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_sql::parse::cold_tier::{StorageStatement, Tables};
use kalam_sql::statement::TableRef;
use kalam_sql::{Expr, IdSource, RowValues};
use kalam_store::list_slices::{SliceLister, SlicesWith};

use super::constraints::existing_rows;
use crate::statements::{cold_tier, commit, forwarding};

/// The expression that computes each converted column from the old row.
pub(super) type Conversions = BTreeMap<ColumnId, Expr>;

/// Returns the property that keeps a table from being rewritten, if it has one.
pub(super) fn obstacle(
    env: &StatementEnv<'_>,
    table: &Table,
) -> Result<Option<&'static str>, Error> {
    let (engine, def) = (&env.state.engine, &table.def);
    let catalog = engine.catalog();
    // A view follows a renamed column through the table's history, which a rewrite does not keep.
    let mut bindings = catalog.views().filter_map(|view| view.binding(&def.id));
    let has_old_names = bindings.any(|one| {
        one.columns.iter().any(|name| {
            one.resolve(name, &table.history)
                .is_some_and(|column| column.name != *name)
        })
    });
    let obstacles = [
        (def.kind == TableKind::Stream, "a STREAM table"),
        (def.has_file_column(), "a table with a FILE column"),
        (
            table
                .indexes
                .iter()
                .any(|index| index.state != IndexState::Ready),
            "a table with an unfinished index",
        ),
        (
            catalog.has_streams(&engine.snapshot(), def.number)?,
            "a table that a topic or a connector uses",
        ),
        (
            has_old_names,
            "a table with a view from before RENAME COLUMN",
        ),
    ];
    Ok(obstacles
        .into_iter()
        .find_map(|(applies, name)| applies.then_some(name)))
}

/// Gives a table a new definition and new indexes, and returns the result. `change` and `hint` describe the statement for a table
/// that has an [`obstacle`].
pub(super) async fn run(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    (new, indexes): (TableDef, Vec<IndexDef>),
    conversions: &Conversions,
    (change, hint): (&str, &str),
) -> Result<Arc<Table>, Error> {
    if let Some(obstacle) = obstacle(env, table)? {
        return Err(Error::Unsupported {
            what: format!("{change} in {obstacle}"),
            hint: Some(hint.to_owned()),
        });
    }
    let old = &table.def;
    check_references(env, old, &new, conversions)?;
    let indexes = Vec::from_iter(indexes.into_iter().map(|index| index.with_case_rules(&new)));
    let target = Table::of(new.clone());
    let rewrite =
        TableRewrite::begin(&env.state.engine, table, new, indexes, RowSource::Original).await?;
    let (snapshot, mut cold) = (
        env.state.engine.snapshot(),
        SliceLister::new(old.number, SlicesWith::Segments),
    );
    let has_cold_rows = env
        .blocking(move || Ok(!cold.next_page(&snapshot)?.is_empty()))
        .await?;
    let filling = async {
        let convert = |row| new_row(env, (old, row), &target, rewrite.staging(), conversions);
        match env.with_deadline(rewrite.copy_rows(convert)).await?? {
            None => finish(env, &rewrite).await,
            Some(Rejection::DuplicateKey { .. }) => Err(Error::duplicate_key(&target.def, None)),
            Some(other) => Err(commit::check_retryable(other, env, None)
                .err()
                .unwrap_or(Error::Conflict)),
        }
    };
    let result = filling.await;
    rewrite.cancel().await;
    let table = result?;
    // The change is committed, so the statement must not fail.
    if has_cold_rows && let Err(error) = Box::pin(flush(env, &table.def)).await {
        tracing::warn!(%error, table = %old.id, "the rows of a rewritten table stay in the hot tier until its next flush");
    }
    Ok(table)
}

/// Fails if a foreign key references a key or a column that changes.
fn check_references(
    env: &StatementEnv<'_>,
    old: &TableDef,
    new: &TableDef,
    conversions: &Conversions,
) -> Result<(), Error> {
    for link in env
        .state
        .engine
        .catalog()
        .foreign_keys()
        .referencing(old.number)
    {
        let child = if link.child_number() == old.number {
            new
        } else {
            link.child.current()
        };
        let breaks = child.foreign_keys().any(|(constraint, key)| {
            let referenced = key.referenced(old);
            constraint.name == link.name
                && (referenced != key.referenced(new)
                    || referenced.iter().any(|id| conversions.contains_key(id)))
        });
        if breaks {
            let (constraint, table) = (link.name.clone(), child.id.clone());
            return Err(kalam_engine::Error::NeededByConstraint { constraint, table }.into());
        }
    }
    Ok(())
}

/// Returns the copied rows to the cold tier, where they need less disk space and quota.
async fn flush(env: &StatementEnv<'_>, table: &TableDef) -> Result<(), Error> {
    let (namespace, name) = (table.id.namespace.to_string(), table.id.name.to_string());
    let sql = format!(
        "STORAGE FLUSH TABLE {}",
        quote::qualified(&namespace, &name)
    );
    let env = StatementEnv {
        sql: &sql,
        ..env.clone()
    };
    if env.state.engine.cluster().is_some() {
        return forwarding::utility(&env, Target::Leader).await.map(drop);
    }
    let tables = Tables::One(TableRef {
        namespace: Some(namespace),
        name,
    });
    cold_tier::run(&env, &StorageStatement::Flush(tables))
        .await
        .map(drop)
}

/// Starts a load that is too large for one write. Returns `None` unless the caller is an administrator, and the table is an empty
/// SHARED table without triggers.
pub(crate) async fn begin_load(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
) -> Result<Option<TableRewrite>, Error> {
    let def = &table.def;
    let is_plain = def.kind == TableKind::Shared
        && def.triggers.iter().all(|one| one.is_disabled)
        && obstacle(env, table)?.is_none();
    if !env.caller.role.is_admin() || !is_plain || count_rows(env, def, 1).await? > 0 {
        return Ok(None);
    }
    let mut new = TableDef::clone(def);
    new.constraints
        .iter_mut()
        .for_each(|one| one.state = kalam_model::ConstraintState::Valid);
    let indexes = table
        .indexes
        .iter()
        .map(|index| IndexDef::clone(index))
        .collect();
    let rewrite =
        TableRewrite::begin(&env.state.engine, table, new, indexes, RowSource::Client).await?;
    if count_rows(env, def, 1).await? > 0 {
        rewrite.cancel().await;
        return Ok(None);
    }
    Ok(Some(rewrite))
}

/// Checks the remaining constraints of a filled staging table, and puts that table in place.
pub(crate) async fn finish(
    env: &StatementEnv<'_>,
    rewrite: &TableRewrite,
) -> Result<Arc<Table>, Error> {
    for constraint in rewrite.unchecked_constraints() {
        existing_rows::check(env, rewrite.staging(), &constraint).await?;
    }
    Ok(rewrite.finish().await?)
}

/// Counts the rows of all users, and stops at about `rows_max`.
pub(super) async fn count_rows(
    env: &StatementEnv<'_>,
    table: &TableDef,
    rows_max: u64,
) -> Result<u64, Error> {
    let (snapshot, mut slices) = (
        ReadView::now(&env.state.engine).snapshot,
        SliceLister::new(table.number, SlicesWith::Keys),
    );
    let count = move || {
        let mut rows = 0;
        while rows < rows_max {
            let page = slices.count_page(&snapshot, rows_max)?;
            if page.is_empty() {
                break;
            }
            rows += page.iter().map(|slice| slice.count).sum::<u64>();
        }
        Ok(rows)
    };
    env.blocking(count).await
}

/// Converts a row of `old` to a row of `target`, and checks it against the constraints of the staging table.
fn new_row(
    env: &StatementEnv<'_>,
    (old, mut stored): (&TableDef, Row),
    target: &Table,
    staging: &Table,
    conversions: &Conversions,
) -> Result<Row, Error> {
    let new = &target.def;
    let mut row = Row(Vec::with_capacity(new.columns.len()));
    for column in &new.columns {
        let value = match conversions.get(&column.id) {
            Some(expr) => expr.write(&RowValues::new(&stored.0, SeqId::ZERO), &env.eval(), column),
            None => Ok(column.initial.clone()),
        };
        row.0.push(value.map_err(|error| match old.kind {
            // The error could quote a user's private value (I8).
            TableKind::User => Error::definition(
                &column.name,
                "a user's row has a value that cannot be converted",
            ),
            _ => error.into(),
        })?);
    }
    let old_owner = (new.options.owner_column)
        .and_then(|id| old.position_of(id))
        .map(|at| stored.0[at].clone());
    for (column, value) in new.columns.iter().zip(&mut row.0) {
        if let Some(at) = old
            .position_of(column.id)
            .filter(|_| !conversions.contains_key(&column.id))
        {
            let kept = std::mem::replace(&mut stored.0[at], Value::Null);
            *value = kalam_store::widen(kept, column.data_type)
                .ok_or_else(|| Error::internal("a value does not fit its widened column"))?;
        }
    }
    target
        .generate(&mut row, &env.eval())
        .map_err(|error| match old.kind {
            TableKind::User => Error::definition(
                &old.id,
                "a generated column cannot be computed for a user's row",
            ),
            _ => error.into(),
        })?;
    if new.has_hidden_key() && !old.has_hidden_key() {
        row.0[new.visible_columns().len()] = Value::BigInt(env.ids.snowflake(Timestamp::now()));
    }
    if let Some((column, _)) = new
        .columns
        .iter()
        .zip(&row.0)
        .find(|(column, value)| !column.nullable && value.is_null())
    {
        return Err(Error::NullsPresent {
            column: column.name.clone(),
        });
    }
    check_row(staging, &row, None)?;
    if let Some(at) = new.owner_position() {
        check_owner(env, new, old_owner.as_ref(), &row.0[at])?;
    }
    Ok(row)
}

/// Checks a changed owner as UPDATE does. The staging table has no owner column, because unchanged rows may await a purge.
fn check_owner(
    env: &StatementEnv<'_>,
    table: &TableDef,
    old: Option<&Value>,
    new: &Value,
) -> Result<(), Error> {
    if new.is_null() || old == Some(new) {
        return Ok(());
    }
    let owner = user_column::user_of(new);
    let account = match &owner {
        Some(_) if owner == old.and_then(user_column::user_of) => return Ok(()),
        Some(user) => env.state.engine.users().get(user)?,
        None => None,
    };
    match account {
        Some(account) if table.kind == TableKind::Shared && account.purged_at.is_some() => {
            Err(kalam_engine::Error::WriteForPurgedUser(account.id.clone()).into())
        }
        None if !table.options.owner_check.is_caller() => Err(ConstraintError::ExistingRows {
            table: table.id.clone(),
            name: TableOptions::OWNER_CONSTRAINT.to_owned(),
            kind: ConstraintKind::ForeignKey,
        }
        .into()),
        _ => Ok(()),
    }
}
