//! Chooses the nodes and the leader of each user group, so that all nodes have about the same number of each. This module does no
//! I/O.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use kalam_model::member::FAULT_TOLERANT_VOTERS;
use kalam_model::{MemberCommand, MemberId, Placement, PlacementChange};

/// The nodes that can store groups.
pub(super) struct Nodes {
    pub joined: BTreeSet<MemberId>,
    /// The nodes that respond and have caught up with the main group.
    pub ready: BTreeSet<MemberId>,
    pub main_voters: BTreeSet<MemberId>,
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

    fn leaders_on(&self, node: MemberId) -> usize {
        self.placements
            .iter()
            .filter(|placement| placement.preferred_leader == Some(node))
            .count()
    }

    /// Returns the nodes that can receive a group now, emptiest first. A group without a majority sends nothing, so it occupies no node.
    fn free_nodes(&self) -> Vec<MemberId> {
        let has_majority = |placement: &&Placement| {
            placement.voters.intersection(&self.nodes.ready).count() > placement.voters.len() / 2
        };
        let receivers = BTreeSet::from_iter(
            self.placements
                .iter()
                .filter(has_majority)
                .flat_map(Placement::receivers),
        );
        let mut free = Vec::from_iter(&(&self.nodes.joined & &self.nodes.ready) - &receivers);
        free.sort_by_key(|node| self.replicas_on(*node));
        free
    }

    /// Gives a group three nodes that have not left, if the cluster has them. Three voters never shrink by themselves.
    fn repair(&mut self, index: usize) {
        let (
            Nodes {
                joined,
                main_voters,
                ..
            },
            placement,
        ) = (self.nodes, &self.placements[index]);
        if joined.len().min(main_voters.len()) < FAULT_TOLERANT_VOTERS {
            if placement.revision == 0 || placement.target.len() <= main_voters.len().min(1) {
                self.placements[index].target.clone_from(main_voters);
            }
            return;
        }
        let mut target = Vec::from_iter(&placement.target & joined);
        // Nodes with equal loads take turns, so that different groups get different sets of nodes.
        let turn = index.checked_rem(target.len()).unwrap_or_default();
        target.rotate_left(turn);
        target.sort_by_key(|node| self.replicas_on(*node));
        target.extend(
            self.free_nodes()
                .into_iter()
                .filter(|node| !placement.target.contains(node)),
        );
        if let Some(target) = target.get(..FAULT_TOLERANT_VOTERS) {
            self.placements[index].target = target.iter().copied().collect();
        }
    }

    /// Moves a group to each free node from the fullest node that has at least two groups more.
    fn balance_replicas(&mut self) {
        let Nodes { joined, ready, .. } = self.nodes;
        let is_intact = |placement: &Placement| {
            placement.target.len() == FAULT_TOLERANT_VOTERS && placement.target.is_subset(joined)
        };
        if !self.placements.iter().all(is_intact) {
            return;
        }
        let share = (self.placements.len() * FAULT_TOLERANT_VOTERS).div_ceil(joined.len());
        for receiver in self.free_nodes() {
            let load = self.replicas_on(receiver);
            let movable = self.placements.iter().enumerate().filter(|(_, placement)| {
                !placement.is_moving()
                    && !placement.target.contains(&receiver)
                    && placement.target.is_subset(ready)
            });
            let moves = movable.flat_map(|(index, placement)| {
                placement.target.iter().map(move |source| (index, *source))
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
