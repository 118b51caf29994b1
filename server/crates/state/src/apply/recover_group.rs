//! Reconciles the last replica of a user group with the main group, which may have exchanged records with a newer replica.
//!
//! The main group has deleted the records that were confirmed, so the replica compares its definitions with the catalog instead. Other
//! replicas start from its snapshot, so these changes need not be deterministic.

use std::sync::Arc;

use kalam_model::{GroupId, IndexNumber, OutboxRecord, RaftGroup, TableNumber, Timestamp};
use kalam_store::all_users_jobs::user_group;
use kalam_store::system_records::{INDEX_COPIES, RESUME_FLOOR, TABLES};
use kalam_store::{Batch, Snapshot};

use super::Applier;
use super::merge_groups::purges_of_accounts;
use super::reconcile_schemas::missing_definitions;
use crate::error::Error;

/// Returns the indexes of per-user tables whose builds the replica has not seen finish. It may lack some of their entries (I15).
pub fn stale_indexes(
    snapshot: &Snapshot,
    group: RaftGroup,
) -> Result<Vec<(TableNumber, IndexNumber)>, Error> {
    let mut stale = Vec::new();
    for table in TABLES
        .all(snapshot)?
        .into_iter()
        .filter(|def| !def.has_one_scope())
    {
        let copies = INDEX_COPIES.under(snapshot, &(group.data(), table.number))?;
        let mut indexes = INDEX_COPIES.under(snapshot, &(GroupId::LOCAL, table.number))?;
        indexes.retain(|index| !copies.contains(index));
        stale.extend(indexes.iter().map(|index| (table.number, index.number)));
    }
    Ok(stale)
}

/// Adds the changes to `batch`, which must be based on `snapshot`.
pub fn recover_group(
    snapshot: &Snapshot,
    batch: &mut Batch,
    group: RaftGroup,
    now: Timestamp,
) -> Result<(), Error> {
    let (main, mut replica) = (
        Applier::load_group(snapshot, RaftGroup::MAIN)?,
        Applier::load_group(snapshot, group)?,
    );
    let is_behind = replica.definitions_received() < Some(main.outbox.end());
    Arc::make_mut(&mut replica.outbox).skip_to_main_group(batch, &main.outbox)?;
    if is_behind {
        if let Some(buckets) = main.cluster_buckets.clone() {
            replica.apply_record(batch, OutboxRecord::Buckets(buckets))?;
        }
        user_group::copy_unfinished(batch, group)?;
        for command in [
            missing_definitions(&main.catalog, &replica),
            purges_of_accounts(batch)?,
        ]
        .concat()
        {
            replica.apply(batch, command)?;
        }
    }
    // Subscribers may have seen the lost writes, so none of them may resume (I6).
    replica.last_seq = replica.last_seq.next(now.unix_ms());
    RESUME_FLOOR.put(batch, &group.data(), &replica.last_seq);
    replica.finish(batch);
    Ok(())
}
