//! The replicated records that describe a cluster and its members, and the commands that change them.
//!
//! These records say which nodes should be in the cluster. The leader changes the Raft membership to match them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::placement::PlacementChange;
use crate::replication_group::RaftGroup;

/// The cluster protocol of this release. Nodes talk only to peers with the same number, because they must apply each command
/// identically (I2). A release that adds a command, a record field or a limit of `apply` raises it, and the storage format too.
pub const PROTOCOL: u32 = 22;

/// The maximum number of voters. Further members are learners, which serve reads but do not slow down commits.
const VOTERS_MAX: usize = 5;

/// The number of voters below which a cluster that has had them does not shrink by itself.
pub const FAULT_TOLERANT_VOTERS: usize = 3;

/// The random id of a cluster, which keeps nodes of different clusters from talking to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The id of a cluster member. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberId(pub u32);

impl MemberId {
    /// The id of the node that formed the cluster.
    pub const FOUNDER: Self = Self(1);
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The replicated record of the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterDef {
    pub id: ClusterId,
    /// The protocol under which the next log entry is applied. It is below [`PROTOCOL`] only for the entries that an older release
    /// has left in the log.
    #[serde(rename = "level")]
    pub protocol: u32,
    /// The number of voters that a new cluster needs before it serves requests. `None` once it has had them.
    pub awaited_voters: Option<u32>,
}

/// The replicated record of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub id: MemberId,
    /// The `host:port` at which other nodes reach the node.
    pub address: String,
    /// The URL at which clients reach the node. Empty until it is known.
    pub api_address: String,
    /// The protocol of the release that the node last ran.
    #[serde(rename = "level")]
    pub protocol: u32,
    pub state: MemberState,
    #[serde(default, skip_serializing_if = "MemberSettings::is_default")]
    pub settings: MemberSettings,
}

impl Member {
    /// Returns whether the node has joined and has not left.
    #[must_use]
    pub const fn is_joined(&self) -> bool {
        matches!(self.state, MemberState::Joined { .. })
    }
}

/// The settings of a node that determine where replicas are placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSettings {
    /// The name of the node's failure domain, or an empty string.
    pub zone: String,
    /// The number of replicas of each user group. The highest value of any member applies.
    pub replicas: usize,
}

impl MemberSettings {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for MemberSettings {
    fn default() -> Self {
        Self {
            zone: String::new(),
            replicas: FAULT_TOLERANT_VOTERS,
        }
    }
}

/// The stage of a member's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// The id is reserved for the next node that joins from the member's address.
    Expected,
    /// `token` identifies the process that joined, so that a repeated request does not create a second member.
    Joined { token: u64 },
    /// The member was removed or replaced. Its record stays, so that its id is not reused.
    Left,
}

/// A change to the cluster's record or to a member's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberCommand {
    /// Reserves an id for the node at `address`. Idempotent. Rejected if another member has the id or the address.
    Expect {
        id: MemberId,
        address: String,
        api_address: String,
    },
    /// Adds a node with an empty data directory. Idempotent for one `token`. Rejected as stale if `protocol` is below the
    /// cluster's.
    Join {
        address: String,
        api_address: String,
        #[serde(rename = "level")]
        protocol: u32,
        token: u64,
        /// The member that the sender knows at `address`. The command is rejected if another member has joined from
        /// there, so that a delayed command cannot replace the successor of its own node.
        replaces: Option<MemberId>,
    },
    /// Records the values that a member has after a restart, and moves an upgraded cluster to the member's protocol. Rejected as
    /// stale if `protocol` is below the cluster's.
    Update {
        id: MemberId,
        api_address: String,
        #[serde(rename = "level")]
        protocol: u32,
    },
    /// Marks a member as having left. Idempotent. Rejected as stale for the last member.
    Leave { id: MemberId },
    /// Raises the cluster's protocol to the lowest of its members. Only the logs of protocols 1 to 21 have this command.
    #[serde(rename = "RaiseLevel")]
    RaiseProtocol,
    /// Records that a new cluster has all its voters.
    FinishForming,
    /// Changes nothing, but has every replica pin a snapshot as of this command's log entry, for CLUSTER CHECK.
    Mark { token: u64 },
    /// Hands the users' slices to new Raft groups. Stale if the cluster is split already, or if the templates of a storage
    /// do not separate the scopes.
    Split { user_groups: u16 },
    /// Changes the placement of a user group. Stale unless the placement has this revision.
    Place {
        group: RaftGroup,
        revision: u32,
        change: PlacementChange,
    },
    /// Records the settings of a member.
    Configure {
        id: MemberId,
        settings: MemberSettings,
    },
}

/// Returns the number of voters that `members` nodes should have. An even number would tolerate no more failures than
/// the odd number below it.
#[must_use]
pub fn voter_count(members: usize) -> usize {
    (members.min(VOTERS_MAX).saturating_sub(1) & !1) + 1
}

/// Returns the number of replicas that each user group should have. A member's setting applies even while it is down.
#[must_use]
pub fn requested_replicas(members: &[Member]) -> usize {
    let joined = members.iter().filter(|member| member.is_joined());
    joined
        .map(|member| member.settings.replicas)
        .fold(FAULT_TOLERANT_VOTERS, usize::max)
}

/// Returns how many of `candidates` should vote in the main group. Three voters that survive the loss of any zone take
/// precedence over five that do not, unless five replicas are requested.
#[must_use]
pub fn main_voter_count(members: &[Member], candidates: &[MemberId]) -> usize {
    let count = voter_count(candidates.len());
    let mut zones = BTreeMap::<&str, usize>::new();
    for member in members
        .iter()
        .filter(|member| candidates.contains(&member.id))
    {
        *zones.entry(member.settings.zone.as_str()).or_default() += 1;
    }
    // A node without a zone may not have recorded its settings yet.
    let has_enough_zones = zones.len() >= FAULT_TOLERANT_VOTERS && !zones.contains_key("");
    let spread_voters_max: usize = zones.into_values().map(|size| size.min(count / 2)).sum();
    if has_enough_zones && spread_voters_max < count {
        count.min(requested_replicas(members))
    } else {
        count
    }
}

/// Returns a `host:port` in the form in which addresses are compared, or `None` if it is not one.
#[must_use]
pub fn normalize_address(text: &str) -> Option<String> {
    if let Ok(address) = text.trim().parse::<std::net::SocketAddr>() {
        return (address.port() != 0).then(|| address.to_string());
    }
    let (host, port) = text.trim().rsplit_once(':')?;
    let port = port.parse::<std::num::NonZeroU16>().ok()?;
    let is_name = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    is_name.then(|| format!("{}:{port}", host.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn i2_a_new_unicode_version_needs_a_new_protocol_and_a_new_analyzer_version() {
        assert_eq!(
            char::UNICODE_VERSION,
            (18, 0, 0),
            "`apply` computes lower-case keys and postings: raise `PROTOCOL`, add an `AnalyzerVersion`, and update this test"
        );
    }
}
