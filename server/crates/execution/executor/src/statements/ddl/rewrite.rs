//! The changes that replace every row of a table through a [`TableRewrite`]: a new type, a column with a value per row, and a new
//! or dropped primary key. Large writes share the steps around the copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_engine::cluster::Target;
use kalam_engine::{Engine, ReadView, RowChunks, Table, TableRewrite};
use kalam_link_core::quote;
use kalam_model::{
    Caller, ColumnId, ConstraintKind, ConstraintState, IndexDef, IndexState, Rejection, Role, Row,
    Scope, SeqId, TableDef, TableId, TableKind, TableOptions, Timestamp, Value, user_column,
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
pub(crate) fn obstacle(table: &Table) -> Option<&'static str> {
    if table.def.kind == TableKind::Stream {
        return Some("a STREAM table");
    }
    (table.indexes.iter())
        .any(|index| index.state != IndexState::Ready)
        .then_some("a table with an unfinished index")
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
    if let Some(obstacle) = obstacle(table) {
        return Err(Error::Unsupported {
            what: format!("{change} in {obstacle}"),
            hint: Some(hint.to_owned()),
        });
    }
    let (engine, old) = (&env.state.engine, &*table.def);
    check_references(env, old, &new, conversions)?;
    let indexes = Vec::from_iter(indexes.into_iter().map(|index| index.with_case_rules(&new)));
    let target = Table::of(new.clone());
    let mut rewrite = TableRewrite::begin(engine, table, new, indexes).await?;
    let mut chunks = RowChunks::start(engine.snapshot(), table, (0..old.columns.len()).collect());
    while let Some(chunk) = env.with_deadline(chunks.next_chunk()).await?? {
        env.check_time()?;
        // `CURRENT_USER()` returns the owner of the rows.
        let caller = match &chunk.scope {
            Scope::Shared => env.caller.clone(),
            Scope::User(owner) => Caller::new(owner.clone(), Role::Dba),
        };
        let as_owner = StatementEnv {
            caller: &caller,
            ..env.clone()
        };
        for (seq, row) in chunk.rows {
            let row = new_row(
                &as_owner,
                (old, row),
                &target,
                rewrite.staging(),
                conversions,
            )?;
            if let Some(rejection) = rewrite.write(&chunk.scope, Some(seq), row).await? {
                return Err(rejected(env, &target.def, rejection));
            }
        }
    }
    let finished = rewrite.finish().await?;
    let table = finished.map_err(|rejection| rejected(env, &target.def, rejection))?;
    for (constraint, _) in Vec::from_iter(table.def.foreign_keys()) {
        if constraint.state == ConstraintState::Valid {
            existing_rows::check(env, &table, constraint).await?;
        }
    }
    Ok(table)
}

/// Returns the error for a rejected row of the rewrite of `table`.
pub(crate) fn rejected(env: &StatementEnv<'_>, table: &TableDef, rejection: Rejection) -> Error {
    match rejection {
        Rejection::DuplicateKey { .. } => Error::duplicate_key(table, None),
        Rejection::ValuesTooLong { index, .. } => {
            kalam_engine::Error::ValuesTooLong { index }.into()
        }
        other => commit::check_retryable(other, env, None)
            .err()
            .unwrap_or(Error::Conflict),
    }
}

/// Returns the tables that have cold rows on the node, and that the transaction of the `private` engine has rewritten.
pub(crate) fn tables_to_flush(private: &Engine, node: &Engine) -> Result<Vec<TableId>, Error> {
    let (ReadView { snapshot, catalog }, changed) = (ReadView::now(node), private.catalog());
    let mut rewritten = Vec::new();
    for new in changed.tables() {
        if catalog.table_by_number(new.def.number).is_none()
            && let Some(old) = catalog.tables().find(|old| old.def.is_same_table(&new.def))
        {
            let mut cold = SliceLister::new(old.def.number, SlicesWith::Segments);
            let page = cold
                .next_page(&snapshot)
                .map_err(kalam_engine::Error::from)?;
            rewritten.extend((!page.is_empty()).then(|| new.def.id.clone()));
        }
    }
    Ok(rewritten)
}

/// Returns the copied rows to the cold tier, where they need less disk space and quota. The change has been committed, so a
/// failure is only logged.
pub(crate) async fn flush(env: &StatementEnv<'_>, tables: &[TableId]) {
    for table in tables {
        if let Err(error) = Box::pin(flush_table(env, table)).await {
            tracing::warn!(%error, %table, "the rows of a rewritten table stay in the hot tier until its next flush");
        }
    }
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

async fn flush_table(env: &StatementEnv<'_>, table: &TableId) -> Result<(), Error> {
    let (namespace, name) = (table.namespace.to_string(), table.name.to_string());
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
