//! Makes a column NOT NULL while other statements, on any node, keep writing to the table.
//!
//! 1. A first schema version marks the column as pending. It stays nullable for reads, but writes of NULL fail. `apply`
//!    rejects every write that was prepared for an older version, so no NULL is added after that version.
//! 2. The rows are searched for NULL.
//! 3. A second version makes the column NOT NULL. It is committed only directly on top of the searched version.
//!
//! A failure reverts the first version. After a crash, repeating the statement continues with the search.

use std::sync::Arc;

use kalam_engine::Error::Conflict;
use kalam_engine::{Engine, ReadView, Table};
use kalam_model::{ColumnId, TableDef, TableNumber, Timestamp};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_store::RowSearch;

use super::{ATTEMPTS_MAX, next_version};
use crate::statements::ddl::rollback::{Rollback, wait_for_queued_commands};

/// A column that must have a value in every existing row.
pub(super) struct NullCheck {
    pub column: ColumnId,
    /// The error to report if a row has no value.
    pub violation: Error,
}

/// Commits `def`, the next version of `table`, if the rows pass the check. Fails with the engine's `Conflict` if the
/// table was altered concurrently.
pub(super) async fn alter(
    env: &StatementEnv<'_>,
    table: &Table,
    mut def: TableDef,
    check: NullCheck,
    rollback: &mut Rollback,
) -> Result<Arc<Table>, Error> {
    let (engine, column) = (&env.state.engine, check.column);
    let pending = PendingColumn {
        engine: Arc::clone(engine),
        table: def.number,
        column,
        is_new: table.def.position_of(column).is_none(),
    };
    if table.def.options.pending_not_null.contains(&column) {
        if !rollback.is_set() {
            rollback.set(pending.revert());
        }
    } else {
        // Most failures are found here, before writers and subscribers are disturbed.
        if finds_null(env, &def, column).await? {
            return Err(check.violation);
        }
        let marked = with_pending_column(env, table, &def, column);
        rollback.set(pending.revert());
        let committed = engine.alter_table(marked).await;
        if matches!(committed, Err(Conflict)) {
            rollback.cancel();
        }
        committed?;
        def.schema_version += 1;
    }
    if finds_null(env, &def, column).await? {
        return Err(check.violation);
    }
    def.options.pending_not_null.remove(&column);
    Ok(engine.alter_table(def).await?)
}

/// Returns the first of the two versions. It omits the other changes of `def`, because a wider type cannot be reverted.
fn with_pending_column(
    env: &StatementEnv<'_>,
    table: &Table,
    def: &TableDef,
    column: ColumnId,
) -> TableDef {
    let mut marked = next_version(env, table);
    if let (None, Some(position)) = (marked.position_of(column), def.position_of(column)) {
        let mut added = def.columns[position].clone();
        added.nullable = true;
        marked.append_column(added);
        marked.next_column = def.next_column;
    }
    marked.options.pending_not_null.insert(column);
    marked
}

/// Searches the unexpired rows of every scope, in the version before `next`. If that version does not have the column
/// yet, any row counts.
pub(crate) async fn finds_null(
    env: &StatementEnv<'_>,
    next: &TableDef,
    column: ColumnId,
) -> Result<bool, Error> {
    let ReadView { snapshot, catalog } = ReadView::now(&env.state.engine);
    let table = catalog
        .table_by_number(next.number)
        .filter(|table| table.def.schema_version + 1 == next.schema_version)
        .ok_or(Conflict)?;
    let search = RowSearch {
        snapshot,
        layouts: Arc::clone(&table.layouts),
        null_column: table.def.position_of(column),
        now: env.now,
    };
    env.blocking(move || search.finds()).await
}

/// A column that a statement has marked as pending.
struct PendingColumn {
    engine: Arc<Engine>,
    table: TableNumber,
    column: ColumnId,
    /// Whether the statement has also added the column.
    is_new: bool,
}

impl PendingColumn {
    async fn revert(self) {
        if let Err(error) = self.try_revert().await {
            tracing::warn!(%error, "an unfinished ALTER TABLE was not reverted, so its column still rejects NULL");
        }
    }

    async fn try_revert(&self) -> Result<(), kalam_engine::Error> {
        wait_for_queued_commands(&self.engine).await?;
        for _ in 0..ATTEMPTS_MAX {
            let Some(table) = self.engine.catalog().table_by_number(self.table).cloned() else {
                return Ok(());
            };
            let mut def = TableDef::clone(&table.def);
            if !def.options.pending_not_null.remove(&self.column) {
                return Ok(());
            }
            if self.is_new {
                def.columns.retain(|column| column.id != self.column);
            }
            def.schema_version += 1;
            def.updated_at = Timestamp::now();
            match self.engine.alter_table(def).await {
                Err(Conflict) => {}
                reverted => return reverted.map(drop),
            }
        }
        Err(Conflict)
    }
}
