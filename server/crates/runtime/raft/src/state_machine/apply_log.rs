//! Applies a group's whole log during a recovery, when it is unknown which entries were committed.

use std::io;
use std::sync::Arc;

use kalam_live::Live;
use kalam_model::MemberId;
use kalam_state::Applier;
use kalam_store::Store;
use openraft::RaftLogReader as _;

use super::{Hold, Outputs, SharedState, StateMachine};
use crate::environment::Environment;
use crate::error::invalid_data;
use crate::log::Log;
use crate::records::{AppliedState, Position};

/// An id that no member has, so that no result is kept for the node that proposed an entry.
const NO_MEMBER: MemberId = MemberId(0);

/// Applies the remaining entries of the applier's group, and returns the position of the final one. A user group stops at the first
/// entry that needs more of the main group's log than this node has.
pub(crate) async fn apply_log<E: Environment>(
    environment: &Arc<E>,
    store: &Store,
    mut log: Log<E>,
    applier: Applier,
    live: Arc<Live>,
    shared: &Arc<SharedState>,
) -> io::Result<Position> {
    let group = applier.group();
    let mut last = AppliedState::read(&store.latest_snapshot(), group)?
        .last
        .ok_or_else(|| invalid_data("the replica has no data"))?;
    let outputs = Outputs::new(group, NO_MEMBER, 0, live, Arc::clone(shared));
    // A recovery leaves no other replica to agree with.
    outputs.hold.set(Hold::Evaluate);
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
