//! Adds the constraints of ADD COLUMN. They follow the column in further commands, because their indexes can be built
//! only once the column exists. The column is dropped again if a constraint fails or the client disconnects.

use std::sync::Arc;

use kalam_engine::Error::Conflict;
use kalam_engine::{Engine, Table};
use kalam_model::{ColumnId, Constraint, TableDef, TableNumber, Timestamp};
use kalam_query::prepared::dml_plan;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::{NewColumn, TableRef};

use super::{add, remove};
use crate::statements::ddl::alter_table::ATTEMPTS_MAX;
use crate::statements::ddl::rollback::{Rollback, wait_for_queued_commands};

/// Adds the constraints of a column that ADD COLUMN has just added to `table`.
pub(crate) async fn add_to_column(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    table: &Table,
    column: &NewColumn,
) -> Result<(), Error> {
    let mut pending = PendingColumn {
        engine: Arc::clone(&env.state.engine),
        table: table.def.number,
        column: table.def.columns[dml_plan::column(&column.name, table)?].id,
        added: Vec::new(),
    };
    for new in &column.constraints {
        let mut rollback = Rollback::default();
        rollback.set(pending.clone().revert());
        let added = add::add(env, reference, new).await;
        rollback.finish(added.is_err()).await;
        pending.added.push(added?);
    }
    Ok(())
}

/// A new column that does not have all of its constraints yet.
#[derive(Clone)]
struct PendingColumn {
    engine: Arc<Engine>,
    table: TableNumber,
    column: ColumnId,
    /// The names of the constraints so far. A column's CHECK constraint does not have to read that column.
    added: Vec<String>,
}

impl PendingColumn {
    async fn revert(self) {
        if let Err(error) = self.try_revert().await {
            tracing::warn!(%error, "an unfinished ADD COLUMN was not reverted, so its column lacks constraints");
        }
    }

    async fn try_revert(&self) -> Result<(), kalam_engine::Error> {
        wait_for_queued_commands(&self.engine).await?;
        for _ in 0..ATTEMPTS_MAX {
            match self.drop_column().await {
                Err(Conflict) => {}
                dropped => return dropped,
            }
        }
        Err(Conflict)
    }

    /// Drops the column's constraints, then their indexes, and then the column.
    async fn drop_column(&self) -> Result<(), kalam_engine::Error> {
        let is_added = |one: &Constraint| {
            self.added.contains(&one.name) || one.rule.columns().contains(&self.column)
        };
        while remove::matching(&self.engine, self.table, &is_added).await? {}
        let Some(table) = self.engine.catalog().table_by_number(self.table).cloned() else {
            return Ok(());
        };
        remove::indexes_of_column(&self.engine, &table, self.column).await?;
        let mut def = TableDef::clone(&table.def);
        let Some(position) = def.position_of(self.column) else {
            return Ok(());
        };
        def.columns.remove(position);
        def.options.pending_not_null.remove(&self.column);
        def.options.serial_restarts.remove(&self.column);
        def.options.sequences.remove(&self.column);
        def.schema_version += 1;
        def.updated_at = Timestamp::now();
        self.engine.alter_table(def).await.map(drop)
    }
}
