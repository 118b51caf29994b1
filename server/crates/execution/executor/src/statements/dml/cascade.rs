//! Expands the CASCADE and SET NULL actions of foreign keys into ordinary deletes and updates, so that live queries, topics, indexes and
//! cold rows need nothing special. As in PostgreSQL, they bypass permissions and policies, and no result counts them.
//!
//! For a row whose owner's purge is pending, ON_PURGE takes precedence over a foreign key on the owner column. The outcome of
//! a purge therefore does not depend on the order of its deletes.

use std::sync::Arc;

use kalam_engine::{ForeignKeyLink, ReadView, Table};
use kalam_link_core::{SeqId, Value};
use kalam_model::{
    ColumnId, Constraint, ForeignKey, ForeignKeyViolation, OnDelete, OnPurge, Row, RowKey, Scope,
    TableNumber, TriggerEvent,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::constraint_checks::check_row;
use kalam_query::write_set::constraint_checks::{foreign_key_rejection, generate_columns};
use kalam_query::write_set::{FoundRow, SliceId, WriteBudget, WriteSet};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::agent::AgentError;
use kalam_query_runtime::error::constraint::ConstraintError;
use kalam_store::{Slice, owned_rows, purges};

use super::assignments::fire_update;
use crate::statements::routines::triggers::RowTriggers;

/// The number of index lookups and child rows after which other tasks get the thread.
const STEP_ROWS: usize = 1_024;

/// Adds the cascades of the rows that the write set deletes or updates in `table` and `scope`.
pub(super) async fn expand(
    env: &StatementEnv<'_>,
    table: &Arc<Table>,
    scope: &Scope,
    write_set: &mut WriteSet,
) -> Result<(), Error> {
    if env.routines.is_undo {
        return Ok(());
    }
    let view = env.read_view();
    let id = write_set.slice(table, scope);
    let [mut deleted, mut updated] = write_set
        .replaced_keys(id)
        .map(|keys| vec![(table.def.number, keys)]);
    let mut cascade = Cascade {
        env,
        view: &view,
        scope,
        write_set,
        work: 0,
    };
    // Deletes come first, so that a row that both actions reach is never checked as an update.
    let mut detached = Vec::new();
    // As in PostgreSQL, the cascades proceed level by level. The checks of a level precede its cascades, so that the order of the
    // foreign keys, which a dump changes, cannot decide whether a row is protected.
    while !deleted.is_empty() {
        let (level, mut actions) = (std::mem::take(&mut deleted), Vec::new());
        for (parent, keys) in &level {
            for link in view.catalog.foreign_keys().referencing(*parent) {
                let on_purge = cascade.overriding_action(link)?;
                if on_purge.is_some() || cascade.check_delete(link, keys).await? {
                    actions.push((link, keys, on_purge));
                }
            }
        }
        for (link, keys, on_purge) in actions {
            let keys = cascade.parent_keys(link, keys).await?;
            if !keys.is_empty() && (link.on_delete == OnDelete::Cascade || on_purge.is_some()) {
                let children = cascade.delete_children(link, &keys, on_purge).await?;
                deleted.push((link.child_number(), children));
            }
            let columns = match (&link.on_delete, on_purge) {
                (OnDelete::SetNull(columns), _) => columns.as_slice(),
                (_, Some(OnPurge::SetNull)) => link.child.current().options.owner_column.as_slice(),
                _ => continue,
            };
            detached.push((link, columns, keys));
        }
    }
    for (link, columns, keys) in detached {
        let nulls = Vec::from_iter(
            columns
                .iter()
                .filter_map(|id| Some((link.child.current().position_of(*id)?, Value::Null))),
        );
        let children = cascade.children(link, &keys).await?;
        updated.push((
            link.child_number(),
            cascade
                .update_children(link, children, &nulls, |_| true)
                .await?,
        ));
    }
    while let Some((parent, keys)) = updated.pop() {
        for link in view.catalog.foreign_keys().referencing(parent) {
            if link.on_update.changes_children() && !keys.is_empty() {
                updated.push((
                    link.child_number(),
                    cascade.follow_updates(link, &keys).await?,
                ));
            }
        }
    }
    Ok(())
}

/// Returns the oldest foreign key with the same references, unless that is `link`. A deferred check comes last.
fn older_key(link: &ForeignKeyLink) -> Option<(&Constraint, &ForeignKey)> {
    let child = link.child.current();
    let (_, own) = child
        .foreign_keys()
        .find(|(constraint, _)| constraint.name == link.name)?;
    let oldest = child.foreign_keys().find(|(_, key)| {
        (key.parent, &key.columns, &key.unique_columns)
            == (own.parent, &own.columns, &own.unique_columns)
            && (key.deferral.is_none() || key.on_delete.changes_children())
    });
    oldest.filter(|(constraint, _)| constraint.name != link.name)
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
    /// Fails if `link` forbids the delete of the rows with these primary keys, which `apply` would check only after the cascades.
    /// Returns whether the link's action changes their children. A purge is never blocked.
    ///
    /// As in PostgreSQL, the oldest of several foreign keys with the same references decides.
    async fn check_delete(
        &mut self,
        link: &ForeignKeyLink,
        keys: &[RowKey],
    ) -> Result<bool, Error> {
        let changes_children = link.on_delete.changes_children();
        let is_restrict = link.on_delete == OnDelete::Restrict;
        if self.env.routines.deletes_purged_children || !(changes_children || is_restrict) {
            return Ok(changes_children);
        }
        let blocking = match older_key(link) {
            None if changes_children => return Ok(true),
            None => &link.name,
            Some((constraint, key)) if changes_children && !key.on_delete.changes_children() => {
                &constraint.name
            }
            Some(_) => return Ok(false),
        };
        let parents = self.parent_keys(link, keys).await?;
        self.check_no_children(link, blocking, &parents).await?;
        Ok(false)
    }

    /// Fails with a violation of `constraint` if a row that is not deleted yet references one of `parents`.
    async fn check_no_children(
        &mut self,
        link: &ForeignKeyLink,
        constraint: &str,
        parents: &[RowKey],
    ) -> Result<(), Error> {
        let children = self.children(link, parents).await?;
        if children.is_empty() {
            return Ok(());
        }
        let (_, id) = self.open(link.child_number())?;
        let is_child = |(key, _): &(RowKey, SeqId)| match self.write_set.pending_row(id, key) {
            Some(row) => link
                .to_parent
                .key_of(row)
                .is_some_and(|parent| parents.contains(&parent)),
            None => !self.write_set.is_deleted(id, key),
        };
        if children.iter().any(is_child) {
            let violation = ForeignKeyViolation::StillReferenced;
            foreign_key_rejection(self.env, link.child_number(), constraint, violation)?;
        }
        Ok(())
    }

    /// Returns the child table's ON_PURGE if it replaces the action of the foreign key for the rows of purged users.
    fn overriding_action(&self, link: &ForeignKeyLink) -> Result<Option<OnPurge>, Error> {
        let child = link.child.current();
        let Some((on_purge, owner)) = child.options.on_purge.zip(child.options.owner_column) else {
            return Ok(None);
        };
        let overrides = match (on_purge, &link.on_delete) {
            (OnPurge::Delete, OnDelete::Cascade) => false,
            (OnPurge::Delete, OnDelete::SetNull(columns)) if columns.contains(&owner) => true,
            (OnPurge::Delete, _) => self.env.routines.deletes_purged_children,
            (OnPurge::SetNull, OnDelete::Cascade) => {
                child.foreign_keys().any(|(constraint, key)| {
                    constraint.name == link.name && key.columns.contains(&owner)
                })
            }
            (OnPurge::SetNull, _) => false,
        };
        let applies = overrides
            && !purges::PENDING
                .page(&self.view.snapshot, None, 1)?
                .is_empty();
        Ok(applies.then_some(on_purge))
    }

    /// Selects the children to delete under an overriding ON_PURGE. These are the rows of purged users for DELETE, and all other
    /// rows for SET NULL.
    async fn select_deleted(
        &mut self,
        (table, id): (&Table, SliceId),
        children: Vec<(RowKey, SeqId)>,
        on_purge: OnPurge,
    ) -> Result<Vec<(RowKey, SeqId)>, Error> {
        let (keys, mut selected) = (in_commit_order(children), Vec::new());
        for (index, key) in keys.iter().enumerate() {
            let Some(found) = self.find(id, &keys[index..]).await? else {
                continue;
            };
            let is_purged = match owned_rows::owner_of(&table.def, &found.row) {
                Some(owner) => purges::PENDING.get(&self.view.snapshot, &owner)?.is_some(),
                None => false,
            };
            if is_purged == (on_purge == OnPurge::Delete) {
                // A row without a sequence number is pending, and its entry already has the version that it replaces.
                selected.push((key.clone(), found.seq.unwrap_or_default()));
            }
        }
        Ok(selected)
    }

    /// Deletes the children of `parents`, and returns the keys of those that were not deleted already.
    async fn delete_children(
        &mut self,
        link: &ForeignKeyLink,
        parents: &[RowKey],
        on_purge: Option<OnPurge>,
    ) -> Result<Vec<RowKey>, Error> {
        let (env, (table, id)) = (self.env, self.open(link.child_number())?);
        let mut children = self.children(link, parents).await?;
        children.retain(|(key, _)| !self.write_set.is_deleted(id, key));
        if let Some(on_purge) = on_purge {
            children = self
                .select_deleted((&table, id), children, on_purge)
                .await?;
        }
        let deleted = Vec::from_iter(children.iter().map(|child| child.0.clone()));
        if !children.is_empty()
            && let Some(mut triggers) =
                RowTriggers::open(env, &table, TriggerEvent::Delete, |_| true, self.write_set)?
        {
            let keys = in_commit_order(children.clone());
            for index in 0..keys.len() {
                if let Some(found) = self.find(id, &keys[index..]).await? {
                    check_not_skipped(triggers.delete(env, self.write_set, &found.row).await?)?;
                }
            }
        }
        for (key, seq) in children {
            self.write_set.put(id, key, Some(seq), None)?;
        }
        Ok(deleted)
    }

    /// Returns the keys by which `link` references the rows with these primary keys in the read view.
    async fn parent_keys(
        &mut self,
        link: &ForeignKeyLink,
        keys: &[RowKey],
    ) -> Result<Vec<RowKey>, Error> {
        if !link.to_parent.is_by_index() {
            return Ok(keys.to_vec());
        }
        let mut parents = Vec::new();
        for index in 0..keys.len() {
            parents.extend(self.old_parent_key(link, &keys[index..]).await?);
        }
        Ok(parents)
    }

    /// Returns the parent key that the row with the first of these primary keys has in the read view.
    async fn old_parent_key(
        &mut self,
        link: &ForeignKeyLink,
        keys: &[RowKey],
    ) -> Result<Option<RowKey>, Error> {
        let (_, id) = self.open(link.parent_number())?;
        self.pause(1).await?;
        let old = self
            .env
            .read_with_deadline(self.write_set.stored_row(id, keys))
            .await?;
        Ok(old.and_then(|old| link.to_parent.key_of_parent(&old)))
    }

    /// Runs ON UPDATE for the updated rows with these primary keys, and returns the keys of the changed children.
    async fn follow_updates(
        &mut self,
        link: &ForeignKeyLink,
        keys: &[RowKey],
    ) -> Result<Vec<RowKey>, Error> {
        let ((_, id), mut changed) = (self.open(link.parent_number())?, Vec::new());
        for (index, key) in keys.iter().enumerate() {
            let old = self.old_parent_key(link, &keys[index..]).await?;
            let rows = old.zip(self.write_set.pending_row(id, key));
            let Some((old, new)) =
                rows.filter(|(old, new)| link.to_parent.key_of_parent(new).as_ref() != Some(old))
            else {
                continue;
            };
            let mut values = Vec::new();
            for (position, value) in link.to_parent.values_of_parent(new) {
                let value = if link.on_update == OnDelete::Cascade {
                    value
                } else {
                    Value::Null
                };
                values.push((
                    position,
                    kalam_sql::coerce(value, &link.child.current().columns[position])?,
                ));
            }
            let children = self.children(link, std::slice::from_ref(&old)).await?;
            // The statement may have given a child another parent.
            let is_child = |row: &Row| link.to_parent.key_of(row).as_ref() == Some(&old);
            changed.extend(
                self.update_children(link, children, &values, is_child)
                    .await?,
            );
        }
        Ok(changed)
    }

    /// Assigns `values`, each with its position, to the children that `is_selected` accepts. Returns their keys.
    async fn update_children(
        &mut self,
        link: &ForeignKeyLink,
        children: Vec<(RowKey, SeqId)>,
        values: &[(usize, Value)],
        is_selected: impl Fn(&Row) -> bool,
    ) -> Result<Vec<RowKey>, Error> {
        let (env, (table, id)) = (self.env, self.open(link.child_number())?);
        let (keys, mut changed) = (in_commit_order(children), Vec::new());
        let columns = Vec::from_iter(
            values
                .iter()
                .map(|(position, _)| table.def.columns[*position].id),
        );
        let mut triggers = RowTriggers::open(
            env,
            &table,
            TriggerEvent::Update,
            |id| columns.contains(&id),
            self.write_set,
        )?;
        for (index, key) in keys.iter().enumerate() {
            let Some(found) = self
                .find(id, &keys[index..])
                .await?
                .filter(|found| is_selected(&found.row))
            else {
                continue;
            };
            let mut row = found.row.clone();
            for (position, value) in values {
                row.0[*position] = value.clone();
            }
            let checked = match &mut triggers {
                _ if let Some(at) = table
                    .def
                    .key_indexes()
                    .find(|at| row.0[*at] != found.row.0[*at]) =>
                {
                    Err(Error::KeyColumn {
                        column: table.def.columns[at].name.clone(),
                    })
                }
                Some(triggers) => fire_update(
                    env,
                    &table,
                    triggers,
                    self.write_set,
                    (&found.row, &mut row),
                )
                .await
                .and_then(check_not_skipped),
                None => complete_child(env, &table, &mut row, &columns),
            };
            match checked {
                Err(Error::Routine { .. }) | Ok(()) => checked?,
                Err(_) if !env.caller.can_see(&table.def) => {
                    return Err(ConstraintError::HiddenTable.into());
                }
                Err(error) => return Err(error),
            }
            self.write_set.put(id, key.clone(), found.seq, Some(row))?;
            changed.push(key.clone());
        }
        Ok(changed)
    }

    /// Returns the row with the first of these keys. The others are looked up next.
    async fn find(&mut self, id: SliceId, keys: &[RowKey]) -> Result<Option<FoundRow>, Error> {
        self.pause(1).await?;
        self.env
            .read_with_deadline(self.write_set.find(id, &keys[0], &keys[1..]))
            .await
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
        // The triggers of an unlisted table could show its rows to an agent.
        let caller = self.env.caller;
        if caller.agent.is_some() && !children.is_empty() && !caller.can_see(link.child.current()) {
            return Err(AgentError::HiddenCascade.into());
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

/// Returns the keys in the order in which each page of a segment is decoded once.
fn in_commit_order(mut children: Vec<(RowKey, SeqId)>) -> Vec<RowKey> {
    children.sort_unstable_by_key(|child| child.1);
    children.into_iter().map(|child| child.0).collect()
}

fn check_not_skipped(is_written: bool) -> Result<(), Error> {
    let hint = "the row would lose its parent: return the row, or use RAISE EXCEPTION";
    let error = || {
        kalam_sql::Error::unsupported_with_hint("a trigger that skips a row of a cascade", hint)
            .into()
    };
    is_written.then_some(()).ok_or_else(error)
}

/// Generates the columns of a child whose `assigned` columns have changed, and checks the row.
fn complete_child(
    env: &StatementEnv<'_>,
    table: &Table,
    row: &mut Row,
    assigned: &[ColumnId],
) -> Result<(), Error> {
    let mut values = table.def.columns.iter().zip(&row.0);
    if let Some((column, _)) = values.find(|(column, value)| {
        assigned.contains(&column.id) && value.is_null() && !table.def.accepts_null(column)
    }) {
        return Err(Error::NullColumn {
            column: column.name.clone(),
            row: None,
        });
    }
    generate_columns(env, table, row)?;
    check_row(table, row, None)
}
