//! Releases a group's [`Hold`] with a snapshot of any replica that has applied the held entry.
//!
//! If no replica has, no consumer has seen the entry's messages, and the leader applies it. The leader must hear that from every
//! replica, because any of them may have been the furthest ahead. Only the leader's log is sure to name them all.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::RaftGroup;
use openraft::RaftLogReader as _;

use super::ReplicaState;
use crate::environment::{Environment, sleep};
use crate::records::{self, AppliedState, Position};
use crate::state_machine::{Hold, StagedSnapshot};
use crate::transport::messages::{Purpose, Refusal, SnapshotRequest};
use crate::transport::{Connection, Peer, Peers, SNAPSHOT_PART_WAIT_MAX, send_parts};
use crate::types::{generation_of, node_id};

/// The pause between two rounds of asking the other replicas.
const ASK_INTERVAL: Duration = Duration::from_millis(250);

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn release_holds(self: Arc<Self>) {
        // The main group's replica responds for its node, which may have deleted its replica of this group.
        let nodes = Peers::new(Arc::clone(&self.peers.links), RaftGroup::MAIN);
        loop {
            if let Hold::At(index) = self.hold.wait_until(Hold::is_waiting).await {
                let reason = self.try_release(&nodes, index).await.err();
                self.hold_reason.set(reason);
            }
            sleep::<E>(ASK_INTERVAL).await;
        }
    }

    /// Returns the reason why one of this node's groups waits for another node, if it does.
    pub fn hold_reason(self: &Arc<Self>) -> Option<String> {
        (self.running_replicas().iter()).find_map(|replica| replica.hold_reason.get())
    }

    /// Asks each other replica once. The error names a node whose response is missing.
    async fn try_release(&self, nodes: &Peers<E>, index: u64) -> Result<(), String> {
        let (is_leader, mut outcome) = (self.is_leader(), Ok(()));
        for peer in self.other_peers() {
            let _receiving = self.transfers.receiving.lock().await;
            let installed = self.install_from(nodes, &peer, index).await;
            match installed {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => {
                    outcome = Err(format!(
                        "a write from before the upgrade waits for node {} at {}, which may have published its topic messages: {error}; \
                        start that node, or a node with an empty data directory at its address",
                        peer.member, peer.address
                    ));
                }
            }
        }
        if is_leader && outcome.is_ok() {
            self.hold.set(Hold::Evaluate);
        }
        outcome
    }

    /// Installs a snapshot of the peer's replica. Returns false if that replica has not applied the entry, or no longer exists.
    async fn install_from(&self, nodes: &Peers<E>, peer: &Peer, index: u64) -> io::Result<bool> {
        let node = Peer {
            id: node_id(peer.member),
            ..peer.clone()
        };
        let mut connection = match nodes.connect(&node, Purpose::FetchSnapshot, None).await {
            Err(error) if is_other_node(&error) => return Ok(false),
            connected => connected?,
        };
        let request = SnapshotRequest {
            group: self.group,
            generation: generation_of(peer.id),
            index,
        };
        connection.send(&request).await?;
        let Some(state) = connection
            .receive_unless_stalled::<E, Option<AppliedState>>(SNAPSHOT_PART_WAIT_MAX)
            .await?
        else {
            return Ok(false);
        };
        tracing::info!(
            node = peer.member.0,
            group = self.group.0,
            "fetching a snapshot, because a write from before the upgrade needs the old result of a topic condition"
        );
        let installed = match self.stage(&mut connection, state).await {
            Ok(staged) => self.install_fetched(staged).await,
            Err(error) => Err(error),
        };
        self.discard_staged().await?;
        installed.map(|()| true)
    }

    /// Installs a snapshot without openraft, which is waiting for the held entry. The log stays as it is.
    async fn install_fetched(&self, staged: StagedSnapshot) -> io::Result<()> {
        // openraft cannot start with a state that contradicts its log. The leader is about to truncate such a log.
        let (last, mut log) = (staged.state.last, self.log.clone());
        let index = last.map_or(0, |last| last.index);
        let own = log.try_get_log_entries(index..index + 1).await?;
        if (own.first()).is_some_and(|own| Some(Position::from(own.log_id)) != last) {
            return Err(io::Error::other("the log conflicts with the snapshot"));
        }
        self.hold.set(Hold::Install(staged));
        self.hold
            .wait_until(|hold| !matches!(hold, Hold::Install(_)))
            .await;
        Ok(())
    }

    /// Responds to a [`SnapshotRequest`] from the disk, so that the group need not be running.
    pub(super) async fn serve_snapshot(
        &self,
        mut connection: Connection<E::Stream>,
    ) -> io::Result<()> {
        let request: SnapshotRequest = connection.receive().await?;
        let (group, snapshot) = (request.group, self.store.snapshot());
        let state = AppliedState::read(&snapshot, group)?;
        let has_entry = records::stored_generation(&snapshot, group)? == Some(request.generation)
            && state.last.is_some_and(|last| last.index >= request.index);
        let response = has_entry.then_some(state);
        connection.send(&response).await?;
        if has_entry {
            send_parts(&*self.environment, &mut connection, snapshot, group).await?;
        }
        Ok(())
    }
}

fn is_other_node(error: &io::Error) -> bool {
    let refusal = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Refusal>());
    matches!(refusal, Some(Refusal::OtherNode(_)))
}
