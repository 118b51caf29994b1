//! Removes the files of the user groups that have left this node, and their deleted keys from the database's files.

use std::sync::Arc;

use kalam_model::{Slot, Timestamp, UserId};
use kalam_state::Error;
use kalam_state::cluster::EraseGroups;
use kalam_state::concurrency::run_blocking;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::{COUNTERS, ERASURE_COUNTER};

use super::file_maintenance::{Buckets, MaintenancePass};
use super::member_calls::described;
use super::peers::Peers;
use super::purged_user_files;

pub(super) fn serve(peers: &Arc<Peers>) {
    let serving = Arc::clone(peers);
    peers
        .cluster()
        .serve(peers.runtime.clone(), move |_, request: EraseGroups| {
            let peers = Arc::clone(&serving);
            async move { described(erase(&peers, request).await) }
        });
}

/// The files in an unavailable storage keep their tasks, and are deleted when it returns.
async fn erase(
    peers: &Peers,
    EraseGroups { groups, deleted_at }: EraseGroups,
) -> Result<(), Error> {
    let (store, layout) = (peers.store.clone(), peers.cluster().layout());
    let in_use = || Error::CallFailed {
        reason: "a statement or a backup can still read the data".to_owned(),
    };
    if store.has_snapshot_before(deleted_at)? {
        return Err(in_use());
    }
    let slots = groups
        .iter()
        .flat_map(|group| layout.slots_of(*group))
        .map(Slot)
        .collect();
    let is_gone = move |user: &UserId| groups.contains(&layout.group_of_user(user));
    peers
        .requests
        .run(|worker| {
            purged_user_files::expire_selected(&worker.handles, Maintainer::Member, is_gone)
        })
        .await?;
    if peers
        .requests
        .run_pass(MaintenancePass::new(
            Buckets::Skipped,
            &[Maintainer::Member],
        ))
        .await?
        .has_files_in_use
    {
        return Err(in_use());
    }
    run_blocking(move || {
        let erased_ms = COUNTERS
            .get(&store.snapshot(), ERASURE_COUNTER)?
            .unwrap_or_default();
        store.mark_all_records_stale();
        Ok(store.erase_deleted(&[].into(), &slots, Timestamp::from_unix_ms(erased_ms))?)
    })
    .await
}
