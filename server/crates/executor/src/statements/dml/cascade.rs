//! Expands ON DELETE CASCADE and SET NULL into ordinary deletes and updates, so that live queries, topics, indexes and
//! cold rows need nothing special. As in PostgreSQL, they bypass permissions and policies, and no result counts them.

use std::sync::Arc;

use kalam_engine::{ForeignKeyLink, ReadView, Table};
use kalam_link_core::{SeqId, Value};
use kalam_model::{ColumnId, OnDelete, Row, RowKey, Scope, TableNumber};
use kalam_planner::Error;
use kalam_planner::error::constraint::ConstraintError;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::check_row;
use kalam_query::write_set::{SliceId, WriteBudget, WriteSet};
use kalam_store::Slice;

/// The number of index lookups and child rows after which other tasks get the thread.
const STEP_ROWS: usize = 1_024;

/// Adds the cascades of the rows that the write set deletes from `table` in `scope`.
pub(super) async fn expand(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    scope: &Scope,
    write_set: &mut WriteSet,
) -> Result<(), Error> {
    let view = env.read_view();
    let id = write_set.slice(table, scope);
    let mut deleted = vec![(table.def.number, write_set.deleted_keys(id))];
    let mut cascade = Cascade {
        env,
        view: &view,
        scope,
        write_set,
        work: 0,
    };
    // Deletes come first, so that a row that both actions reach is never checked as an update.
    let mut detached = Vec::new();
    while let Some((parent, keys)) = deleted.pop() {
        for link in view.catalog.foreign_keys().referencing(parent) {
            match &link.on_delete {
                OnDelete::Cascade if !keys.is_empty() => {
                    let children = cascade.delete_children(link, &keys).await?;
                    deleted.push((link.child_number(), children));
                }
                OnDelete::SetNull(columns) => detached.push((link, columns, keys.clone())),
                _ => {}
            }
        }
    }
    for (link, columns, keys) in detached {
        cascade.detach_children(link, columns, &keys).await?;
    }
    Ok(())
}

/// The state of the cascades of one statement.
struct Cascade<'a, 'e> {
    env: &'a StatementEnv<'e>,
    view: &'a ReadView,
    scope: &'a Scope,
    write_set: &'a mut WriteSet,
    /// The lookups and rows since the task last yielded.
    work: usize,
}

impl Cascade<'_, '_> {
    /// Deletes the children of `parents`, and returns the keys of those that were not deleted already.
    async fn delete_children(
        &mut self,
        link: &ForeignKeyLink,
        parents: &[RowKey],
    ) -> Result<Vec<RowKey>, Error> {
        let (id, mut deleted) = (self.open(link.child_number())?.1, Vec::new());
        for (key, seq) in self.children(link, parents).await? {
            if !self.write_set.is_deleted(id, &key) {
                self.write_set.put(id, key.clone(), Some(seq), None)?;
                deleted.push(key);
            }
        }
        Ok(deleted)
    }

    /// Sets `columns` to NULL in the children of `parents`.
    async fn detach_children(
        &mut self,
        link: &ForeignKeyLink,
        columns: &[ColumnId],
        parents: &[RowKey],
    ) -> Result<(), Error> {
        let (env, (table, id)) = (self.env, self.open(link.child_number())?);
        let mut children = self.children(link, parents).await?;
        // In this order, each page of a segment is decoded once.
        children.sort_unstable_by_key(|child| child.1);
        let keys = Vec::from_iter(children.into_iter().map(|child| child.0));
        for (index, key) in keys.iter().enumerate() {
            self.pause(1).await?;
            let finding = self.write_set.find(id, key, &keys[index + 1..]);
            let Some(found) = env.read_with_deadline(finding).await? else {
                continue;
            };
            let row = match with_nulls(&table, found.row, columns) {
                Err(_) if !env.caller.can_see(&table.def) => {
                    return Err(ConstraintError::HiddenTable.into());
                }
                row => row?,
            };
            self.write_set.put(id, key.clone(), found.seq, Some(row))?;
        }
        Ok(())
    }

    /// Returns the rows in the read view that reference one of `parents`. Fails if they are too many for one write.
    async fn children(
        &mut self,
        link: &ForeignKeyLink,
        parents: &[RowKey],
    ) -> Result<Vec<(RowKey, SeqId)>, Error> {
        let slice = Slice::new(link.child_number(), self.scope);
        let mut budget = WriteBudget::new(self.env.state.limits.command_bytes_max);
        let mut children = Vec::new();
        for parent in parents {
            let mut scan = link.to_children.scan(&slice, parent)?;
            while !scan.is_finished() {
                let page = scan.next_page(&self.view.snapshot, STEP_ROWS)?;
                self.pause(1 + page.len()).await?;
                for child in page {
                    budget.add_delete()?;
                    children.push(child);
                }
            }
        }
        Ok(children)
    }

    /// Prepares the write set for changes to a child table.
    fn open(&mut self, number: TableNumber) -> Result<(Arc<Table>, SliceId), Error> {
        let table = self.view.catalog.table_by_number(number);
        let table = table.ok_or(Error::internal("a foreign key has no table"))?;
        let id = self.write_set.slice(table, self.scope);
        self.write_set.authors(id).begin(self.env, table);
        Ok((Arc::clone(table), id))
    }

    /// Counts work, and regularly yields and checks the deadline.
    async fn pause(&mut self, work: usize) -> Result<(), Error> {
        self.work += work;
        if self.work >= STEP_ROWS {
            self.work = 0;
            tokio::task::yield_now().await;
            self.env.check_time()?;
        }
        Ok(())
    }
}

fn with_nulls(table: &Table, mut row: Row, columns: &[ColumnId]) -> Result<Row, Error> {
    for (value, column) in row.0.iter_mut().zip(&table.def.columns) {
        if !columns.contains(&column.id) {
            continue;
        }
        if !table.def.accepts_null(column) {
            return Err(Error::NullColumn {
                column: column.name.clone(),
                row: None,
            });
        }
        *value = Value::Null;
    }
    check_row(table, &row, None)?;
    Ok(row)
}
