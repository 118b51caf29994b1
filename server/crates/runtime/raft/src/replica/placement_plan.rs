//! Chooses the nodes and the leader of each user group, so that a group spans as many zones as it can, and all nodes have
//! about the same number of each. This module does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use kalam_model::member::{FAULT_TOLERANT_VOTERS, requested_replicas, voter_count};
use kalam_model::{Member, MemberCommand, MemberId, Placement, PlacementChange};

use super::zones::Zones;

/// The nodes that can store groups.
#[derive(Clone)]
pub(super) struct Nodes {
    /// The nodes that are not dead and have not left.
    joined: BTreeSet<MemberId>,
    /// The nodes that respond and have caught up with the main group.
    ready: BTreeSet<MemberId>,
    dead: BTreeSet<MemberId>,
    main_voters: BTreeSet<MemberId>,
    zones: Zones,
    /// The number of replicas that each group should have.
    replicas: usize,
}

impl Nodes {
    pub fn new(
        members: &[Member],
        main_voters: BTreeSet<MemberId>,
        ready: BTreeSet<MemberId>,
        dead: BTreeSet<MemberId>,
    ) -> Self {
        let active = members
            .iter()
            .filter(|member| member.is_joined() && !dead.contains(&member.id));
        let joined = BTreeSet::from_iter(active.map(|member| member.id));
        Self {
            replicas: requested_replicas(members)
                .min(voter_count(joined.len()))
                .max(FAULT_TOLERANT_VOTERS),
            zones: Zones::of(members),
            joined,
            ready,
            dead,
            main_voters,
        }
    }

    fn have_majority_of(&self, placement: &Placement) -> bool {
        placement.voters.intersection(&self.ready).count() > placement.voters.len() / 2
    }
}

/// Returns the next changes. A node receives one group at a time, so the plan continues when these moves have finished.
pub(super) fn next_changes(current: &[Placement], nodes: &Nodes) -> Vec<MemberCommand> {
    let mut plan = Plan {
        placements: current.to_vec(),
        nodes,
    };
    (0..current.len()).for_each(|index| plan.repair(index));
    plan.balance_replicas();
    (0..current.len()).for_each(|index| plan.require_leader(index));
    if !plan.placements.iter().any(Placement::is_moving) {
        while nodes
            .joined
            .iter()
            .any(|node| plan.pass_on_leadership(*node))
        {}
    }
    let changed = plan
        .placements
        .into_iter()
        .zip(current)
        .filter(|(planned, current)| planned != *current);
    let command = |(planned, _): (Placement, &Placement)| {
        let change = PlacementChange::Assign {
            target: planned.target,
            preferred_leader: planned.preferred_leader?,
        };
        Some(MemberCommand::Place {
            group: planned.group,
            revision: planned.revision,
            change,
        })
    };
    changed.filter_map(command).collect()
}

/// The placements with the changes so far.
struct Plan<'a> {
    placements: Vec<Placement>,
    nodes: &'a Nodes,
}

impl Plan<'_> {
    fn replicas_on(&self, node: MemberId) -> usize {
        self.placements
            .iter()
            .filter(|placement| placement.target.contains(&node))
            .count()
    }

    fn replicas_in_zone_of(&self, node: MemberId) -> usize {
        let count =
            |placement: &Placement| self.nodes.zones.count_in_zone_of(node, &placement.target);
        self.placements.iter().map(count).sum()
    }

    fn leaders_on(&self, node: MemberId) -> usize {
        self.placements
            .iter()
            .filter(|placement| placement.preferred_leader == Some(node))
            .count()
    }

    /// Returns the nodes that can receive a group now, emptiest first. A group without a majority sends nothing, so it occupies no node.
    fn free_nodes(&self) -> Vec<MemberId> {
        let receivers = BTreeSet::from_iter(
            self.placements
                .iter()
                .filter(|placement| self.nodes.have_majority_of(placement))
                .flat_map(Placement::receivers),
        );
        let mut free = Vec::from_iter(&(&self.nodes.joined & &self.nodes.ready) - &receivers);
        free.sort_by_key(|node| self.replicas_on(*node));
        free
    }

    /// Gives a group its number of nodes, spread over the zones, if the cluster has them. Three voters never shrink by themselves.
    fn repair(&mut self, index: usize) {
        let (
            Nodes {
                joined,
                ready,
                dead,
                main_voters,
                zones,
                replicas,
            },
            placement,
        ) = (self.nodes, &self.placements[index]);
        if joined.len().min(main_voters.len()) < FAULT_TOLERANT_VOTERS {
            if placement.revision == 0 || placement.target.len() <= main_voters.len().min(1) {
                self.placements[index].target.clone_from(main_voters);
            }
            return;
        }
        let is_down = |node: &MemberId| placement.revision > 0 && !ready.contains(node);
        let widest = zones.choose(&Vec::from_iter(joined.iter().copied()), *replicas);
        let is_spread = zones.concentration(&placement.target) == zones.concentration(&widest);
        let stays =
            self.is_intact(placement) && (is_spread || placement.target.iter().any(is_down));
        let waits_for_majority =
            !placement.target.is_disjoint(dead) && !self.nodes.have_majority_of(placement);
        if stays || waits_for_majority {
            return;
        }
        let mut kept = Vec::from_iter(&placement.target & joined);
        // Nodes with equal loads take turns, so that different groups get different sets of nodes.
        let turn = index.checked_rem(kept.len()).unwrap_or_default();
        kept.rotate_left(turn);
        kept.sort_by_cached_key(|node| {
            (
                is_down(node),
                self.replicas_on(*node),
                self.replicas_in_zone_of(*node),
            )
        });
        let choose =
            |others: Vec<MemberId>| zones.choose(&[kept.clone(), others].concat(), *replicas);
        let (target, best) = (
            choose(self.free_nodes()),
            choose(Vec::from_iter(joined & ready)),
        );
        // The group waits for a busy node in a better zone, or it would have to be copied twice.
        if target.len() == *replicas && zones.concentration(&target) == zones.concentration(&best) {
            self.placements[index].target = target;
        }
    }

    fn is_intact(&self, placement: &Placement) -> bool {
        placement.target.len() == self.nodes.replicas
            && placement.target.is_subset(&self.nodes.joined)
    }

    /// Returns the number of replicas up to which a node receives groups. The nodes of a small zone store more than others.
    fn share_of(&self, node: MemberId) -> usize {
        let Nodes {
            joined,
            zones,
            replicas,
            ..
        } = self.nodes;
        let share_of_zone = self
            .replicas_in_zone_of(node)
            .div_ceil(zones.count_in_zone_of(node, joined));
        share_of_zone.max((self.placements.len() * replicas).div_ceil(joined.len()))
    }

    /// Moves a group to each free node from the fullest node that has at least two groups more, unless the group would span fewer zones.
    fn balance_replicas(&mut self) {
        let Nodes { ready, zones, .. } = self.nodes;
        if !self
            .placements
            .iter()
            .all(|placement| self.is_intact(placement))
        {
            return;
        }
        for receiver in self.free_nodes() {
            let (load, share) = (self.replicas_on(receiver), self.share_of(receiver));
            let movable = self.placements.iter().enumerate().filter(|(_, placement)| {
                !placement.is_moving()
                    && !placement.target.contains(&receiver)
                    && placement.target.is_subset(ready)
            });
            let moves = movable.flat_map(|(index, placement)| {
                let keeps_spread = move |source: &&MemberId| {
                    let moved = &placement.target ^ &BTreeSet::from([**source, receiver]);
                    zones.concentration(&moved) <= zones.concentration(&placement.target)
                };
                placement
                    .target
                    .iter()
                    .filter(keeps_spread)
                    .map(move |source| (index, *source))
            });
            let best = moves.max_by_key(|&(index, source)| {
                let placement = &self.placements[index];
                let crowding: usize = placement
                    .target
                    .iter()
                    .map(|node| self.replicas_on(*node))
                    .sum();
                (
                    self.replicas_on(source),
                    crowding,
                    Reverse(placement.preferred_leader == Some(source)),
                )
            });
            if let Some((index, source)) = best
                && load < share
                && self.replicas_on(source) >= load + 2
            {
                let target = &mut self.placements[index].target;
                target.remove(&source);
                target.insert(receiver);
            }
        }
    }

    fn require_leader(&mut self, index: usize) {
        let placement = &self.placements[index];
        let candidates = &placement.target & &self.nodes.joined;
        if placement
            .preferred_leader
            .is_none_or(|leader| !candidates.contains(&leader))
        {
            let best = placement
                .target
                .iter()
                .copied()
                .min_by_key(|node| (!candidates.contains(node), self.leaders_on(*node)));
            self.placements[index].preferred_leader = best;
        }
    }

    /// Searches breadth-first for a chain of handovers from `start` to a node that leads at least two groups fewer, and makes
    /// them. Returns false if there is none.
    fn pass_on_leadership(&mut self, start: MemberId) -> bool {
        let (mut seen, mut chains) = (
            BTreeSet::from([start]),
            VecDeque::from([(start, Vec::<(usize, MemberId)>::new())]),
        );
        while let Some((node, chain)) = chains.pop_front() {
            if self.leaders_on(node) + 2 <= self.leaders_on(start) {
                chain.into_iter().for_each(|(index, leader)| {
                    self.placements[index].preferred_leader = Some(leader)
                });
                return true;
            }
            for (index, placement) in self
                .placements
                .iter()
                .enumerate()
                .filter(|(_, placement)| placement.preferred_leader == Some(node))
            {
                for &next in placement
                    .target
                    .intersection(&self.nodes.joined)
                    .filter(|next| seen.insert(**next))
                {
                    chains.push_back((next, [&chain[..], &[(index, next)]].concat()));
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests;
