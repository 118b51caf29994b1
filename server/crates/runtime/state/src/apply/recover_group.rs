//! Reconciles the last replica of a user group with the main group, which may have exchanged records with a newer replica.
//!
//! The main group has deleted the records that were confirmed, so the replica compares its definitions with the catalog instead. Other
//! replicas start from its snapshot, so these changes need not be deterministic.

mod displaced_rows;
mod repair_rows;

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, GroupId, IndexDef, IndexState, LockCommand, MetaCommand, OutboxRecord,
    RaftGroup, TableId, TableNumber, Timestamp,
};
use kalam_store::all_users_jobs::user_group;
use kalam_store::system_records::{INDEX_COPIES, RESUME_FLOOR, SCHEMAS, TABLES};
use kalam_store::{Batch, Outbox, Snapshot, Store, Sync, idempotent_requests};

use super::Applier;
use super::merge_groups::purges_of_accounts;
use super::reconcile_schemas::missing_definitions;
use crate::catalog::Catalog;
use crate::error::Error;
use repair_rows::TableRepair;

/// Returns the tables whose definitions or indexes are outdated in this node's replica of a user group.
pub fn outdated_tables(snapshot: &Snapshot, group: RaftGroup) -> Result<Vec<TableId>, Error> {
    let mut outdated = Vec::new();
    let received = Outbox::read(snapshot, group)?.received_from(RaftGroup::MAIN);
    if received >= Outbox::read(snapshot, RaftGroup::MAIN)?.end() {
        return Ok(outdated);
    }
    let copies = SCHEMAS.under(snapshot, &group.data())?;
    for table in TABLES.all(snapshot)? {
        let versions = copies.iter().filter(|copy| copy.is_same_table(&table));
        if let Some(version) = versions
            .map(|copy| (copy.number, copy.schema_version))
            .max()
            && (version < (table.number, table.schema_version)
                || !stale_indexes(snapshot, group, table.number)?.is_empty())
        {
            outdated.push(table.id);
        }
    }
    Ok(outdated)
}

/// Describes the work that a recovery has left to the administrator, given the [`outdated_tables`] from before it.
#[must_use]
pub fn recovery_warnings(catalog: &Catalog, outdated: &[TableId]) -> Vec<String> {
    let mut warnings = Vec::new();
    for table in outdated.iter().filter_map(|id| catalog.table(id)) {
        let (def, id) = (&table.def, &table.def.id);
        warnings.push(format!(
            "the replica had missed changes to the definition of `{id}`, so its rows may violate constraints: run CHECK DATABASE"
        ));
        let pending = def.options.pending_not_null.iter();
        warnings.extend(pending.filter_map(|id| def.column(*id)).map(|column| {
            format!(
                "column '{}' of `{id}` may have NULL values: replace them, then repeat SET NOT NULL",
                column.name
            )
        }));
        warnings.extend(displaced_rows::tables_of(catalog, def).map(|other| {
            format!(
                "rows of `{id}` that have missed a rewrite or lack a unique primary key were moved to `{}`",
                other.def.id
            )
        }));
    }
    warnings
}

/// Adds the changes to `batch`, which must be based on `snapshot`. Blocks, because it may read segment files.
///
/// Returns the commands that the main group must apply first, in order. If there are any, discard the batch and start over afterwards.
pub fn recover_group(
    snapshot: &Snapshot,
    batch: &mut Batch,
    group: RaftGroup,
    now: Timestamp,
) -> Result<Vec<Command>, Error> {
    let (main, mut replica) = (
        Applier::load_group(snapshot, RaftGroup::MAIN)?,
        Applier::load_group(snapshot, group)?,
    );
    let is_behind = replica.definitions_received() < Some(main.outbox.end());
    Arc::make_mut(&mut replica.outbox).skip_to_main_group(batch, &main.outbox)?;
    // A running schema transaction must not commit, because the replica may lack its staged data or the rows that it has read.
    if let Some(lock) = &main.lock {
        let (lock, command) = (lock.id, LockCommand::Release);
        return Ok(vec![Command::SchemaLock { lock, command }]);
    }
    // An earlier release has left these.
    let staging = main
        .catalog
        .staging_tables()
        .filter(|table| !table.def.has_one_scope());
    let mut required = Vec::from_iter(staging.map(|table| MetaCommand::DropTable {
        id: table.def.id.clone(),
        number: table.def.number,
    }));
    if !required.is_empty() {
        return Ok(required.into_iter().map(Command::Meta).collect());
    }
    let purges = purges_of_accounts(batch)?;
    replica.purge_requests(batch, &purges)?;
    if is_behind {
        if let Some(buckets) = main.cluster_buckets.clone() {
            replica.apply_record(batch, OutboxRecord::Buckets(buckets))?;
        }
        user_group::copy_unfinished(batch, group)?;
        let repairs = TableRepair::plan_all(&main.catalog, &replica);
        for repair in &repairs {
            repair.drop_outdated_entries(batch, &replica)?;
        }
        for command in missing_definitions(&main.catalog, &replica) {
            replica.apply(batch, command)?;
        }
        replica.release_abandoned_lock(batch)?;
        // The rows of purged users must not be displaced, and must not make a column nullable.
        for command in purges {
            replica.apply(batch, command)?;
        }
        for repair in &repairs {
            required.extend(repair.run(snapshot, batch, &mut replica, now)?);
        }
        required.extend(index_refills(snapshot, &main.catalog, group)?);
    }
    // Subscribers may have seen the lost writes, so none of them may resume (I6).
    replica.last_seq = replica.last_seq.next(now.unix_ms());
    RESUME_FLOOR.put(batch, &group.data(), &replica.last_seq);
    replica.fill_outbox(batch);
    replica.finish(batch);
    Ok(required.into_iter().map(Command::Meta).collect())
}

/// Recovers a user group in the database of a single node, if the group's rows may not fit the catalog.
pub(super) fn repair_before_merge(store: &Store, group: RaftGroup) -> Result<(), Error> {
    loop {
        let (snapshot, mut main) = (store.snapshot(), Applier::load(store)?);
        let replica = Applier::load_group(&snapshot, group)?;
        if TableRepair::plan_all(&main.catalog, &replica).is_empty() {
            return Ok(());
        }
        let mut batch = store.batch();
        let required = recover_group(&snapshot, &mut batch, group, Timestamp::now())?;
        if required.is_empty() {
            for warning in recovery_warnings(&main.catalog, &outdated_tables(&snapshot, group)?) {
                tracing::warn!(group = group.0, "{warning}");
            }
            return Ok(batch.commit(Sync::Yes)?);
        }
        batch = store.batch();
        for command in required {
            let applied = main.apply_with_follow_up(&mut batch, command);
            if let rejected @ ApplyResult::Rejected(_) = applied.map_err(|failure| failure.error)? {
                return Err(Error::UnexpectedResult(Box::new(rejected)));
            }
        }
        main.finish(&mut batch);
        batch.commit(Sync::Yes)?;
    }
}

impl Applier {
    /// Deletes the stored responses of the purged users. A node that receives the group may have finished their erasure already.
    fn purge_requests(&mut self, batch: &mut Batch, purges: &[Command]) -> Result<(), Error> {
        let users = BTreeSet::from_iter(purges.iter().filter_map(|command| match command {
            Command::PurgeUser { user } => Some(user.clone()),
            _ => None,
        }));
        if users.is_empty() {
            return Ok(());
        }
        // The slots of other groups are rejected.
        for slot in idempotent_requests::slots_of_users(&*batch, &users)? {
            let users = users.clone();
            let command = Command::PurgeRequestsOfUsers { slot, users };
            while self.apply(batch, command.clone())? == ApplyResult::Unfinished {}
        }
        Ok(())
    }
}

/// Returns the commands that build the replica's stale indexes again, unless they are being built.
fn index_refills(
    snapshot: &Snapshot,
    catalog: &Catalog,
    group: RaftGroup,
) -> Result<Vec<MetaCommand>, Error> {
    let mut refills = Vec::new();
    for table in catalog.tables().filter(|table| !table.def.has_one_scope()) {
        let stale = stale_indexes(snapshot, group, table.def.number)?.into_iter();
        let ready = stale.filter(|index| index.state == IndexState::Ready);
        refills.extend(ready.map(|index| MetaCommand::RefillIndex {
            table: index.table,
            index: index.number,
        }));
    }
    Ok(refills)
}

/// Returns the indexes of a per-user table whose builds the replica has not seen finish. It may lack some of their entries (I15).
fn stale_indexes(
    snapshot: &Snapshot,
    group: RaftGroup,
    table: TableNumber,
) -> Result<Vec<IndexDef>, Error> {
    let copies = INDEX_COPIES.under(snapshot, &(group.data(), table))?;
    let mut indexes = INDEX_COPIES.under(snapshot, &(GroupId::LOCAL, table))?;
    indexes.retain(|index| !copies.contains(index));
    Ok(indexes)
}
