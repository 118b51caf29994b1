//! Decides the next step that brings the Raft membership closer to the members' records. This module does no I/O.

use std::collections::BTreeSet;

use kalam_model::member::{FAULT_TOLERANT_VOTERS, main_voter_count, voter_count};
use kalam_model::{ClusterDef, Member, MemberCommand, MemberId, MemberState};

use super::zones::Zones;

/// One idempotent change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    AddLearner {
        id: MemberId,
        address: String,
    },
    /// Replaces the voters. Former voters become learners.
    SetVoters(BTreeSet<MemberId>),
    RemoveLearner(MemberId),
    Propose(MemberCommand),
}

/// The leader's view of the cluster.
pub(super) struct ClusterView {
    pub cluster: ClusterDef,
    pub members: Vec<Member>,
    pub leader: MemberId,
    /// One set of voters, or the old and the new set during a change.
    pub voters: Vec<BTreeSet<MemberId>>,
    pub learners: BTreeSet<MemberId>,
    /// The nodes that respond and have caught up, including the leader.
    pub ready: BTreeSet<MemberId>,
    pub dead: BTreeSet<MemberId>,
    /// The nodes that must stay until their user groups have moved, and they have erased their replicas.
    pub storing: BTreeSet<MemberId>,
}

impl ClusterView {
    pub fn next_step(&self) -> Option<Step> {
        let voters = match self.voters.as_slice() {
            [voters] => voters,
            joint => return joint.last().cloned().map(Step::SetVoters),
        };
        for Member {
            id, address, state, ..
        } in &self.members
        {
            match state {
                MemberState::Left if self.learners.contains(id) && !self.storing.contains(id) => {
                    return Some(Step::RemoveLearner(*id));
                }
                MemberState::Joined { .. }
                    if !self.learners.contains(id) && !voters.contains(id) =>
                {
                    return Some(Step::AddLearner {
                        id: *id,
                        address: address.clone(),
                    });
                }
                _ => {}
            }
        }
        if let Some(voters) = self.new_voters(voters) {
            return Some(Step::SetVoters(voters));
        }
        let awaited = self.cluster.awaited_voters?;
        (voters.len() >= awaited as usize).then_some(Step::Propose(MemberCommand::FinishForming))
    }

    fn joined(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_joined())
    }

    /// Returns the voters that should replace `current`. A voter that is dead or has left stays until its replacement is ready.
    fn new_voters(&self, current: &BTreeSet<MemberId>) -> Option<BTreeSet<MemberId>> {
        let mut candidates = Vec::from_iter(self.joined().map(|member| member.id));
        candidates.retain(|id| !self.dead.contains(id));
        let count_for = |candidates: &[MemberId]| match self.cluster.awaited_voters {
            // The founder has set the awaited number without knowing the zones.
            Some(_) => voter_count(candidates.len()),
            None => main_voter_count(&self.members, candidates),
        };
        let wanted = count_for(&candidates);
        candidates.retain(|id| current.contains(id) || self.ready.contains(id));
        candidates.sort_by_key(|id| {
            (
                !current.contains(id),
                *id != self.leader,
                !self.ready.contains(id),
            )
        });
        let new = Zones::of(&self.members).choose(&candidates, count_for(&candidates));
        let is_complete = new.len() == wanted || new.len() > current.len();
        let loses_fault_tolerance =
            current.len() >= FAULT_TOLERANT_VOTERS && new.len() < FAULT_TOLERANT_VOTERS;
        let has_majority = new.intersection(&self.ready).count() > new.len() / 2;
        (new != *current && is_complete && !loses_fault_tolerance && has_majority).then_some(new)
    }
}

#[cfg(test)]
mod tests {
    use kalam_model::ClusterId;

    use super::*;

    fn ids(numbers: &[u32]) -> BTreeSet<MemberId> {
        numbers.iter().copied().map(MemberId).collect()
    }

    /// Checks the voters that node 1 chooses when all of `joined` are in the membership and all but `down` are ready.
    #[track_caller]
    fn check(voters: &[u32], joined: &[u32], down: &[u32], expected: Option<&[u32]>) {
        assert_voters(&view(voters, joined, down), expected);
    }

    #[track_caller]
    fn assert_voters(view: &ClusterView, expected: Option<&[u32]>) {
        assert_eq!(
            view.next_step(),
            expected.map(|voters| Step::SetVoters(ids(voters)))
        );
    }

    fn view(voters: &[u32], joined: &[u32], down: &[u32]) -> ClusterView {
        let member = |id: &MemberId| Member {
            id: *id,
            address: id.to_string(),
            api_address: String::new(),
            protocol: 1,
            settings: Default::default(),
            state: if joined.contains(&id.0) {
                MemberState::Joined { token: 0 }
            } else {
                MemberState::Left
            },
        };
        let all = &ids(voters) | &ids(joined);
        ClusterView {
            cluster: ClusterDef {
                id: ClusterId(1),
                protocol: 1,
                awaited_voters: None,
            },
            members: all.iter().map(member).collect(),
            leader: MemberId(1),
            voters: vec![ids(voters)],
            learners: &all - &ids(voters),
            ready: &all - &ids(down),
            dead: BTreeSet::new(),
            storing: BTreeSet::new(),
        }
    }

    #[test]
    fn a_dead_voter_is_replaced_if_three_nodes_remain() {
        let check = |voters, nodes, dead, expected| {
            let view = view(voters, &Vec::from_iter(1..=nodes), dead);
            assert_voters(
                &ClusterView {
                    dead: ids(dead),
                    ..view
                },
                expected,
            );
        };
        check(&[1, 2, 3], 3, &[3], None);
        check(&[1, 2, 3], 4, &[3], Some(&[1, 2, 4]));
        check(&[1, 2, 3, 4, 5], 6, &[2], Some(&[1, 3, 4, 5, 6]));
        check(&[1, 2, 3, 4, 5], 5, &[2, 3], Some(&[1, 4, 5]));
    }

    #[test]
    fn voters_are_spread_over_the_zones() {
        let check = |voters, zones: &str, expected| {
            let mut view = view(voters, &Vec::from_iter(1..=zones.len() as u32), &[]);
            for (member, zone) in view.members.iter_mut().zip(zones.chars()) {
                member.settings.zone = zone.into();
            }
            assert_voters(&view, expected);
        };
        check(&[1, 2, 3], "aabc", Some(&[1, 3, 4]));
        check(&[1, 2, 3, 4, 5], "aaabbbccc", Some(&[1, 2, 4, 5, 7]));
        check(&[1, 3, 6, 8, 9], "aaabbbccc", None);
        check(&[1, 2, 3, 4, 5], "aaabc", Some(&[1, 4, 5]));
        check(&[1, 4, 5], "aaabc", None);
        check(&[1, 4, 5], "aaabcc", Some(&[1, 2, 4, 5, 6]));
        check(&[1, 2, 3, 4, 5], "aaabb", None);
    }

    #[test]
    fn uneven_zones_get_five_voters_while_forming_or_on_request() {
        for (awaited_voters, replicas) in [(Some(5), 3), (None, 5)] {
            let mut view = view(&[1, 4, 5], &[1, 2, 3, 4, 5], &[]);
            for (member, zone) in view.members.iter_mut().zip("aaabc".chars()) {
                member.settings.zone = zone.into();
            }
            view.cluster.awaited_voters = awaited_voters;
            view.members[0].settings.replicas = replicas;
            assert_voters(&view, Some(&[1, 2, 3, 4, 5]));
        }
    }

    #[test]
    fn voters_are_the_largest_odd_number_up_to_five() {
        check(&[1], &[1, 2], &[], None);
        check(&[1], &[1, 2, 3], &[], Some(&[1, 2, 3]));
        check(&[1, 2, 3], &[1, 2, 3, 4], &[], None);
        check(
            &[1, 6, 7],
            &[1, 2, 3, 4, 5, 6, 7],
            &[],
            Some(&[1, 2, 3, 6, 7]),
        );
        check(&[1, 2, 3, 4, 5], &[1, 2, 3, 4], &[2], Some(&[1, 3, 4]));
    }

    #[test]
    fn only_learners_that_have_caught_up_become_voters() {
        check(&[1], &[1, 2, 3], &[3], None);
        check(&[1], &[1, 2, 3, 4, 5], &[5], Some(&[1, 2, 3]));
    }

    #[test]
    fn a_voter_that_has_left_stays_until_its_replacement_is_ready() {
        check(&[1, 2, 3], &[1, 2], &[], None);
        check(&[1, 2, 3], &[1, 2, 4], &[3, 4], None);
        check(&[1, 2, 3], &[1, 2, 4], &[3], Some(&[1, 2, 4]));
        check(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 6], &[5, 6], None);
    }
}
