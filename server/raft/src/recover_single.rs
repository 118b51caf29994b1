//! Turns a member's database into a single node's, for when the cluster has lost its majority for good.
//!
//! The whole log is applied, because this node cannot know which entries were committed. Every step is idempotent, so
//! an interrupted recovery can be repeated.

use std::sync::Arc;

use kalam_engine::Applier;
use kalam_engine::live::Live;
use kalam_model::MemberId;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::file_records;
use kalam_store::system_records::{AT_RISK, AtRisk, EmptyKey};
use kalam_store::{Store, presence_records, raft_records};
use openraft::RaftLogReader as _;

use crate::endpoint::check_level;
use crate::environment::Environment;
use crate::error::Error;
use crate::log::Log;
use crate::records::{AppliedState, Position};
use crate::send_queue::SendQueue;
use crate::state_machine::{Outputs, StateMachine, finish_interrupted_install};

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
    let applied = AppliedState::read(&store.snapshot())?.last;
    let applied = applied.ok_or(Error::NothingToRecover { member })?;

    // The marker keeps the database from starting as a member again, since it is about to apply entries that the cluster
    // may have discarded. It also makes the single node raise its resume floors (I6).
    let mut batch = store.batch();
    AT_RISK.put(&mut batch, &EmptyKey, &AtRisk::Everything);
    environment.commit_synced(batch).await?;

    let last = apply_log(environment, store, applied).await?;
    check_level(store)?;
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

/// Applies the entries after `last`, and returns the position of the final one.
async fn apply_log<E: Environment>(
    environment: &Arc<E>,
    store: &Store,
    mut last: Position,
) -> Result<Position, Error> {
    let applier = Applier::load(store)?;
    let outputs = Outputs {
        member: NO_MEMBER,
        live: Live::detached(store.clone(), &applier),
        send_queue: Arc::new(SendQueue::new(0)),
        applied: Arc::default(),
        marked: Arc::default(),
    };
    let mut log = Log::open(environment, store)?;
    let state_machine = StateMachine::start(environment, store, log.clone(), applier, outputs)?;
    loop {
        let entries = log
            .limited_get_log_entries(last.index + 1, u64::MAX)
            .await?;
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
