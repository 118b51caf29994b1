//! Spreads the replicas of a Raft group over zones. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::{Member, MemberId};

/// The zone of each node. The nodes without a zone count as one zone.
#[derive(Clone, Default)]
pub(super) struct Zones(BTreeMap<MemberId, String>);

impl Zones {
    pub fn of(members: &[Member]) -> Self {
        let zone = |member: &Member| (member.id, member.settings.zone.clone());
        Self(members.iter().map(zone).collect())
    }

    /// Returns how many of `nodes` are in the zone of `node`.
    pub fn count_in_zone_of(&self, node: MemberId, nodes: &BTreeSet<MemberId>) -> usize {
        let zone = self.0.get(&node);
        nodes
            .iter()
            .filter(|other| self.0.get(other) == zone)
            .count()
    }

    /// Returns the sum of the squared numbers of nodes per zone. Of two sets with the same size, the better spread has the lower sum.
    pub fn concentration(&self, nodes: &BTreeSet<MemberId>) -> usize {
        nodes
            .iter()
            .map(|node| self.count_in_zone_of(*node, nodes))
            .sum()
    }

    /// Chooses up to `count` candidates with the lowest concentration. Ties go to the earlier candidate.
    pub fn choose(&self, candidates: &[MemberId], count: usize) -> BTreeSet<MemberId> {
        let mut chosen = BTreeSet::new();
        for _ in 0..count {
            let remaining = candidates.iter().filter(|node| !chosen.contains(*node));
            let next = remaining.min_by_key(|node| self.count_in_zone_of(**node, &chosen));
            chosen.extend(next.copied());
        }
        chosen
    }
}
