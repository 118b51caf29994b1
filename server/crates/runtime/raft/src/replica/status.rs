//! Converts openraft's metrics into the status that the layers above report.

use std::sync::atomic::Ordering;

use kalam_state::cluster::{FollowerProgress, RaftRole, ReplicaStatus, Term};
use openraft::metrics::SerdeInstant;
use openraft::{Instant as _, LogIdOptionExt as _, ServerState};

use super::ReplicaState;
use crate::environment::{Environment, Instant};
use crate::types::member_id;

impl<E: Environment> ReplicaState<E> {
    pub fn status(&self) -> ReplicaStatus {
        let silence_ms = |since: &SerdeInstant<Instant<E>>| {
            u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
        };
        let leader = self.leader.get().map(|leader| leader.member);
        self.read_metrics(|metrics| {
            let followers = metrics
                .replication
                .iter()
                .flatten()
                .filter(|(id, _)| **id != self.id);
            let followers = followers.map(|(id, matched)| {
                let heard = metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|heartbeats| heartbeats.get(id)?.as_ref());
                (
                    member_id(*id),
                    FollowerProgress {
                        matched: matched.index(),
                        silence_ms: if self.group.is_main() {
                            heard.map(silence_ms)
                        } else {
                            self.ping_silence(*id)
                                .map(|silence| silence.as_millis() as u64)
                        },
                    },
                )
            });
            let membership = metrics.membership_config.membership();
            let committed = metrics.committed_membership_config.get_joint_config();
            let is_pending = |id: &_| committed.iter().any(|voters| !voters.contains(id));
            ReplicaStatus {
                role: match metrics.state {
                    ServerState::Leader => RaftRole::Leader,
                    ServerState::Follower => RaftRole::Follower,
                    ServerState::Candidate => RaftRole::Candidate,
                    ServerState::Learner | ServerState::Shutdown => RaftRole::Learner,
                },
                term: Term(metrics.current_term),
                leader,
                last_log_index: metrics.last_log_index,
                committed: metrics.local_committed.index(),
                applied: metrics.last_applied.index(),
                snapshot: metrics.snapshot.index(),
                purged: metrics.purged.index(),
                quorum_silence_ms: metrics.last_quorum_acked.as_ref().map(silence_ms),
                voters: membership.voter_ids().map(member_id).collect(),
                pending_voters: membership
                    .voter_ids()
                    .filter(is_pending)
                    .map(member_id)
                    .collect(),
                learners: membership.non_write_voter_ids().map(member_id).collect(),
                followers: followers.collect(),
                leader_changes: self.leader_changes.load(Ordering::Relaxed),
                snapshots_sent: self.transfers.sent.load(Ordering::Relaxed),
                snapshots_installed: self.transfers.installed.load(Ordering::Relaxed),
            }
        })
    }
}
