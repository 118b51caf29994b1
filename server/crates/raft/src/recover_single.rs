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
use openraft::RaftLogReader as _;

use crate::endpoint::check_level;
use crate::environment::Environment;
use crate::error::Error;
use crate::log::Log;
use crate::records::{AppliedState, Position};
use crate::state_machine::{Outputs, SharedState, StateMachine, finish_interrupted_install};

/// An id that no member has, so that no result is kept for the node that proposed an entry.
const NO_MEMBER: MemberId = MemberId(0);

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
    check_level(store)?;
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
    let last = apply_log(environment, store, log.clone(), RaftGroup::MAIN, &shared).await?;
    check_level(store)?;
    for group in shared.layout.get().user_groups() {
        apply_log(environment, store, log.open_other(group)?, group, &shared).await?;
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

/// Applies a group's remaining entries, and returns the position of the final one. A user group stops at the first entry
/// that needs more of the main group's log than this node has.
async fn apply_log<E: Environment>(
    environment: &Arc<E>,
    store: &Store,
    mut log: Log<E>,
    group: RaftGroup,
    shared: &Arc<SharedState>,
) -> Result<Position, Error> {
    let applier = Applier::load_group(&store.snapshot(), group)?;
    let mut last = AppliedState::read(&store.snapshot(), group)?
        .last
        .expect("the caller has checked that every group has data");
    let outputs = Outputs::new(
        group,
        NO_MEMBER,
        0,
        Live::detached(store.clone(), &applier),
        Arc::clone(shared),
    );
    let state_machine = StateMachine::start(environment, store, log.clone(), applier, outputs)?;
    loop {
        let entries = log
            .limited_get_log_entries(last.index + 1, u64::MAX)
            .await?;
        let entries = Vec::from_iter(
            entries
                .into_iter()
                .take_while(|entry| shared.is_ready_for(entry)),
        );
        let next = entries.first().map(|entry| Position::from(entry.log_id));
        // After a crash during an installation, the log can hold entries of an older term, which the snapshot replaced.
        let is_successor = next.is_some_and(|next| next.index == last.index + 1 && next > last);
        match entries.last() {
            Some(entry) if is_successor => last = entry.log_id.into(),
            _ => return Ok(last),
        }
        state_machine.apply_when_synced(entries).await?;
    }
}
