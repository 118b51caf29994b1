//! The Raft state of one node, as system tables, metrics and health checks report it.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::MemberId;
use serde::{Deserialize, Serialize};

use super::Term;

/// The Raft state of one replica. Positions are log indexes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub role: RaftRole,
    pub term: Term,
    pub leader: Option<MemberId>,
    pub last_log_index: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    /// On the leader, the time since a majority last confirmed its leadership.
    pub quorum_silence_ms: Option<u64>,
    pub voters: BTreeSet<MemberId>,
    /// The voters whose addition has not been committed. Until it has, every decision also needs a majority of the former
    /// voters, so they do not protect against the loss of a node.
    #[serde(default)]
    pub pending_voters: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
    /// On the leader, the progress of every other voter and learner.
    pub followers: BTreeMap<MemberId, FollowerProgress>,
    /// This and the following two are counts since the node started.
    pub leader_changes: u64,
    pub snapshots_sent: u64,
    pub snapshots_installed: u64,
}

/// The role of a replica in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftRole {
    Leader,
    Follower,
    Candidate,
    Learner,
}

impl RaftRole {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
        }
    }
}

/// The replication progress of another replica, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerProgress {
    /// The last entry that the replica is known to have.
    pub matched: Option<u64>,
    /// The time since the replica last responded, or `None` if it has not responded to this leader.
    pub silence_ms: Option<u64>,
}

/// The state of a user group's replicas, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Replicated,
    /// Fewer than three voters are running.
    UnderReplicated,
    /// The group has had no majority for seconds, so nothing waits for it.
    Lost,
}
