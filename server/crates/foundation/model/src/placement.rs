//! The main group's record of the nodes that store a user group (I22).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::member::{Member, MemberId, MemberState};
use crate::replication_group::RaftGroup;

/// The number that distinguishes a node's replica from the earlier ones that it had of the same group, and has deleted.
pub type Generation = u32;

/// The nodes of one user group. The main group's leader chooses `target`, and the user group's leader carries that out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub group: RaftGroup,
    /// The number of changes so far. It is zero from the split until the nodes have been chosen.
    pub revision: u32,
    /// The voters as of the last completed move.
    pub voters: BTreeSet<MemberId>,
    /// The voters that the group should have.
    pub target: BTreeSet<MemberId>,
    /// The nodes that run a replica: the voters, and every target since the last completed move.
    pub replicas: BTreeMap<MemberId, Generation>,
    /// The node that leads the group whenever it is up to date.
    pub preferred_leader: Option<MemberId>,
}

impl Placement {
    /// Returns the placement that a split implies: every node has the group.
    pub fn after_split(group: RaftGroup, members: &[Member]) -> Self {
        let voters = BTreeSet::from_iter(
            members
                .iter()
                .filter(|member| member.is_joined())
                .map(|member| member.id),
        );
        let started = members
            .iter()
            .filter(|member| member.state != MemberState::Expected);
        Self {
            group,
            revision: 0,
            target: voters.clone(),
            voters,
            replicas: started.map(|member| (member.id, 0)).collect(),
            preferred_leader: None,
        }
    }

    /// Returns whether a node has yet to gain or lose its replica.
    pub fn is_moving(&self) -> bool {
        self.revision == 0 || self.voters != self.target || self.replicas.len() != self.target.len()
    }

    /// Returns the nodes that are receiving the group.
    pub fn receivers(&self) -> impl Iterator<Item = MemberId> {
        self.target.difference(&self.voters).copied()
    }

    /// Returns whether the group may have lost entries since it had an earlier placement, because a replica has been replaced.
    pub fn may_be_recovered_since(&self, earlier: &Self) -> bool {
        let is_replaced = |(member, generation)| {
            earlier
                .replicas
                .get(member)
                .is_some_and(|earlier| earlier != generation)
        };
        self.replicas.iter().any(is_replaced)
    }

    /// Returns the placement after a change, or `None` if the change is invalid or was planned for another revision.
    pub fn changed_by(mut self, revision: u32, change: PlacementChange) -> Option<Self> {
        if revision != self.revision {
            return None;
        }
        self.revision = revision.checked_add(1)?;
        match change {
            PlacementChange::Assign {
                target,
                preferred_leader,
            } => {
                for member in &target {
                    self.replicas.entry(*member).or_insert(self.revision);
                }
                self.preferred_leader = Some(*target.get(&preferred_leader)?);
                self.target = target;
            }
            PlacementChange::FinishMove => {
                self.replicas
                    .retain(|member, _| self.target.contains(member));
                self.voters.clone_from(&self.target);
            }
            PlacementChange::Recover { survivor } => {
                self.replicas.get(&survivor)?;
                self.replicas = [(survivor, self.revision)].into();
                (self.voters, self.target) = ([survivor].into(), [survivor].into());
                self.preferred_leader = Some(survivor);
            }
        }
        Some(self)
    }
}

/// A change to a [`Placement`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementChange {
    Assign {
        target: BTreeSet<MemberId>,
        preferred_leader: MemberId,
    },
    /// Records that the target nodes are the group's committed voters. The other nodes then delete their replicas.
    FinishMove,
    /// Makes one replica the only voter, under a new generation. The group loses the entries that this replica lacks.
    Recover { survivor: MemberId },
}
