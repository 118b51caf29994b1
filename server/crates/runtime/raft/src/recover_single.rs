//! Turns a member's database into a single node's, for when the cluster has lost its majority for good.
//!
//! The whole log is applied, because this node cannot know which entries were committed. Every step is idempotent, so
//! an interrupted recovery can be repeated.

use std::sync::Arc;

use kalam_live::Live;
use kalam_model::{MemberId, RaftGroup};
use kalam_state::Applier;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::file_records;
use kalam_store::system_records::{AT_RISK, AtRisk, EmptyKey};
use kalam_store::{Store, presence_records, raft_groups, raft_records};

use crate::environment::Environment;
use crate::error::Error;
use crate::log::Log;
use crate::records::AppliedState;
use crate::state_machine::{SharedState, apply_log, finish_interrupted_install};

/// The result of recovering a member's database.
#[derive(Clone, Copy, Debug)]
pub struct Recovered {
    /// The member that the database belonged to.
    pub member: MemberId,
    /// The term and index of the last log entry that the database contains. Of several members, the one with the highest
    /// pair has the most acknowledged writes.
    pub last_term: u64,
    pub last_index: u64,
}

/// Recovers a database that nothing else uses. Returns `None` if it is a single node's already. Polling blocks.
pub(crate) async fn recover_single<E: Environment>(
    environment: &Arc<E>,
    store: &Store,
) -> Result<Option<Recovered>, Error> {
    let Some(identity) = Identity::read(&store.snapshot())? else {
        return Ok(None);
    };
    let member = identity.member;
    finish_interrupted_install(&**environment, store).await?;
    for group in raft_groups::layout(&store.snapshot())?.groups() {
        AppliedState::read(&store.snapshot(), group)?
            .last
            .ok_or(match group {
                RaftGroup::MAIN => Error::NothingToRecover { member },
                RaftGroup(group) => Error::GroupMissing { member, group },
            })?;
    }

    // The marker keeps the database from starting as a member again, since it is about to apply entries that the cluster
    // may have discarded. It also makes the single node raise its resume floors (I6).
    let mut batch = store.batch();
    AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Everything);
    environment.commit_synced(batch).await?;

    let (log, shared) = (
        Log::open(environment, store)?,
        Arc::<SharedState>::default(),
    );
    let apply = async |group, log| {
        let applier = Applier::load_group(&store.snapshot(), group)?;
        let live = Live::detached(store.clone(), &applier);
        Ok::<_, Error>(apply_log(environment, store, log, applier, live, &shared).await?)
    };
    let last = apply(RaftGroup::MAIN, log.clone()).await?;
    for group in shared.layout.get().user_groups() {
        apply(group, log.open_other(group)?).await?;
    }
    let mut batch = store.batch();
    identity.delete(&mut batch)?;
    file_records::leave_cluster(&mut batch)?;
    presence_records::delete_all(&mut batch)?;
    raft_records::delete_all(&mut batch)?;
    environment.commit_synced(batch).await?;
    // The log contains users' rows, and a single node's erasure does not cover it.
    raft_records::compact_all(store);
    Ok(Some(Recovered {
        member,
        last_term: last.term,
        last_index: last.index,
    }))
}
