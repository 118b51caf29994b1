//! Starts an election early when the leader's process has exited.
//!
//! openraft waits for the leader lease and then for an election timeout. If the leader's port refuses connections, the
//! leader is not merely slow, so only the lease needs to pass. Pre-Vote makes a wrong guess harmless.

use std::io;
use std::sync::Arc;

use kalam_state::cluster::Leader;

use super::ReplicaState;
use crate::environment::{Environment, sleep};
use crate::transport::messages::{Purpose, TrafficClass};

/// The number of early elections, after which openraft's own timeout is due anyway.
const ATTEMPTS_MAX: u32 = 8;

impl<E: Environment> ReplicaState<E> {
    pub(super) async fn elect_when_leader_exits(self: Arc<Self>) {
        loop {
            self.leader_disconnected.notified().await;
            let Some(leader) = self
                .leader
                .get()
                .filter(|leader| leader.member != self.member)
            else {
                continue;
            };
            tokio::select! {
                biased;
                () = self.leader_changed(Some(leader)) => {}
                () = self.elect_after_lease(leader) => {}
            }
        }
    }

    async fn elect_after_lease(&self, leader: Leader) {
        if !self.has_exited(leader).await {
            return;
        }
        let (lease, pause) = (self.options.leader_lease(), self.options.heartbeat() / 4);
        sleep::<E>(lease.saturating_sub(self.leader_silence())).await;
        for _ in 0..ATTEMPTS_MAX {
            if self.leader_silence() < lease || self.raft.trigger().elect(true).await.is_err() {
                return;
            }
            // Another follower may have heard from the leader later, and rejects the Pre-Vote until its own lease ends.
            sleep::<E>(pause).await;
        }
    }

    /// Returns whether the leader's port is closed, or belongs to a new process that is still starting.
    async fn has_exited(&self, leader: Leader) -> bool {
        let Some(peer) = self.peer(leader.member) else {
            return false;
        };
        let connected = self
            .peers
            .connect(&peer, Purpose::Requests, Some(TrafficClass::Control))
            .await;
        connected.is_err_and(|error| error.kind() != io::ErrorKind::TimedOut)
    }
}
