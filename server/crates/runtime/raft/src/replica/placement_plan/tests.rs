use super::*;
use kalam_model::member::MemberSettings;
use kalam_model::{MemberState, RaftGroup};

fn member(id: u32, settings: MemberSettings) -> Member {
    Member {
        id: MemberId(id),
        address: String::new(),
        api_address: String::new(),
        protocol: 1,
        state: MemberState::Joined { token: 0 },
        settings,
    }
}

fn nodes_of(members: &[Member], dead: &[u32]) -> Nodes {
    let dead = BTreeSet::from_iter(dead.iter().copied().map(MemberId));
    let ready = &BTreeSet::from_iter(members.iter().map(|member| member.id)) - &dead;
    let voters = ready.iter().copied().take(voter_count(ready.len()));
    Nodes::new(members, voters.collect(), ready, dead)
}

fn nodes(joined: impl IntoIterator<Item = u32>) -> Nodes {
    nodes_of(
        &Vec::from_iter(
            joined
                .into_iter()
                .map(|id| member(id, MemberSettings::default())),
        ),
        &[],
    )
}

/// Returns one node per letter, which is its zone.
fn nodes_in(zones: &str, replicas: usize, dead: &[u32]) -> Nodes {
    let members = (1..).zip(zones.chars()).map(|(id, zone)| {
        member(
            id,
            MemberSettings {
                zone: zone.into(),
                replicas,
            },
        )
    });
    nodes_of(&Vec::from_iter(members), dead)
}

fn split(groups: u16, nodes: &Nodes) -> Vec<Placement> {
    let members = Vec::from_iter(
        nodes
            .joined
            .iter()
            .map(|id| member(id.0, MemberSettings::default())),
    );
    let mut placements = Vec::from_iter(
        (1..=groups).map(|group| Placement::after_split(RaftGroup(group), &members)),
    );
    assert_eq!(settle(&mut placements, nodes), 0, "a split copies nothing");
    placements
}

/// Applies the next changes, and returns whether there were any.
fn plan(placements: &mut [Placement], nodes: &Nodes) -> bool {
    let changes = next_changes(placements, nodes);
    for command in changes.clone() {
        let MemberCommand::Place {
            group,
            revision,
            change,
        } = command
        else {
            panic!("{command:?}")
        };
        let placement = &mut placements[usize::from(group.0) - 1];
        *placement = placement.clone().changed_by(revision, change).unwrap();
    }
    !changes.is_empty()
}

/// Finishes all moves, and returns the number of replicas that were copied.
fn settle(placements: &mut [Placement], nodes: &Nodes) -> usize {
    // A node that has left keeps running until its groups have moved.
    let voters = BTreeSet::from_iter(
        placements
            .iter()
            .flat_map(|placement| placement.voters.clone()),
    );
    let running = Nodes {
        ready: &(&nodes.ready | &voters) - &nodes.dead,
        ..nodes.clone()
    };
    let mut copies = 0;
    while plan(placements, &running) {
        let receivers = Vec::from_iter(placements.iter().flat_map(Placement::receivers));
        assert_eq!(
            BTreeSet::from_iter(&receivers).len(),
            receivers.len(),
            "a node receives one group at a time"
        );
        copies += receivers.len();
        for placement in &mut *placements {
            *placement = placement
                .clone()
                .changed_by(placement.revision, PlacementChange::FinishMove)
                .unwrap();
        }
    }
    copies
}

#[track_caller]
fn assert_even(placements: &[Placement], nodes: &Nodes) {
    let plan = Plan {
        placements: placements.to_vec(),
        nodes,
    };
    for count in [Plan::replicas_on, Plan::leaders_on] {
        let counts = Vec::from_iter(nodes.joined.iter().map(|node| count(&plan, *node)));
        assert!(
            counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1,
            "{counts:?}"
        );
    }
    assert!(
        placements
            .iter()
            .all(|placement| placement.voters.len() == 3
                && placement.voters.is_subset(&nodes.joined))
    );
}

#[test]
fn replicas_and_leaders_are_even_after_any_change_of_size() {
    for groups in [1, 4, 32] {
        for (before, after) in (3..=9)
            .flat_map(|before| (3..=9).map(move |after| (nodes(1..=before), nodes(1..=after))))
        {
            let mut placements = split(groups, &before);
            assert_even(&placements, &before);
            settle(&mut placements, &after);
            assert_even(&placements, &after);
        }
    }
}

#[test]
fn doubling_the_nodes_copies_half_of_the_replicas() {
    let mut placements = split(32, &nodes(1..=3));
    assert_eq!(settle(&mut placements, &nodes(1..=6)), 48);
    assert_eq!(settle(&mut placements, &nodes(1..=3)), 48);
}

#[test]
fn one_voter_becomes_three_and_three_stay_three() {
    let mut placements = split(4, &nodes([1]));
    assert_eq!(settle(&mut placements, &nodes(1..=2)), 0);
    assert_eq!(settle(&mut placements, &nodes(1..=3)), 8);
    settle(
        &mut placements,
        &Nodes {
            main_voters: nodes(1..=3).joined,
            ..nodes(1..=2)
        },
    );
    assert!(
        placements
            .iter()
            .all(|placement| placement.voters.len() == 3)
    );
}

#[test]
fn a_node_that_is_down_neither_gains_nor_loses_groups() {
    for down in [1, 4] {
        let (mut placements, mut grown) = (split(4, &nodes(1..=3)), nodes(1..=4));
        grown.ready.remove(&MemberId(down));
        assert!(!plan(&mut placements, &grown));
    }
}

#[test]
fn a_move_is_reverted_if_its_receiver_leaves() {
    let mut placements = split(4, &nodes(1..=3));
    assert!(plan(&mut placements, &nodes(1..=4)));
    assert_eq!(settle(&mut placements, &nodes(1..=3)), 0);
    assert_even(&placements, &nodes(1..=3));
}

#[test]
fn a_group_without_a_majority_does_not_block_the_repair_of_others() {
    let (mut placements, survivors) = (split(4, &nodes(1..=5)), nodes(3..=5));
    let has_majority =
        |placement: &Placement| placement.voters.intersection(&survivors.joined).count() > 1;
    assert!(!placements.iter().all(has_majority));
    while plan(&mut placements, &survivors) {
        for placement in placements
            .iter_mut()
            .filter(|placement| has_majority(placement))
        {
            *placement = placement
                .clone()
                .changed_by(placement.revision, PlacementChange::FinishMove)
                .unwrap();
        }
    }
    assert!(
        placements
            .iter()
            .all(|placement| !has_majority(placement) || placement.voters == survivors.joined)
    );
}

/// Returns the number of replicas on each node, after checking that each group has the best possible spread.
#[track_caller]
fn loads_of_spread(placements: &[Placement], nodes: &Nodes, concentration: usize) -> Vec<usize> {
    for Placement { voters, .. } in placements {
        assert!(voters.is_subset(&nodes.joined));
        assert_eq!(
            nodes.zones.concentration(voters),
            concentration,
            "{voters:?}"
        );
    }
    let plan = Plan {
        placements: placements.to_vec(),
        nodes,
    };
    nodes
        .joined
        .iter()
        .map(|node| plan.replicas_on(*node))
        .collect()
}

#[test]
fn groups_span_the_zones_and_are_even_within_each() {
    for (zones, replicas, concentration, loads) in [
        ("aabbcc", 3, 3, &[16; 6][..]),
        ("abbcccc", 3, 3, &[32, 16, 16, 8, 8, 8, 8]),
        (
            "aabbcccccccc",
            3,
            3,
            &[16, 16, 16, 16, 4, 4, 4, 4, 4, 4, 4, 4],
        ),
        ("abcd", 3, 3, &[24; 4]),
        ("aabb", 3, 5, &[24; 4]),
        ("aabbc", 5, 9, &[32; 5]),
        ("aabbccdd", 5, 7, &[20; 8]),
        ("aabc", 5, 3, &[16, 16, 32, 32]),
    ] {
        let zoned = nodes_in(zones, replicas, &[]);
        // The zones are known at the split, or are set later.
        for first in [&zoned, &nodes(1..=zones.len() as u32)] {
            let mut placements = split(32, first);
            settle(&mut placements, &zoned);
            assert_eq!(
                loads_of_spread(&placements, &zoned, concentration),
                loads,
                "{zones}"
            );
        }
    }
}

#[test]
fn the_groups_of_a_dead_node_are_copied_once_and_return_with_it() {
    let (all, survivors) = (nodes_in("aabbcc", 3, &[]), nodes_in("aabbcc", 3, &[1]));
    let mut placements = split(32, &all);
    assert_eq!(settle(&mut placements, &survivors), 16);
    assert_eq!(
        loads_of_spread(&placements, &survivors, 3),
        [32, 16, 16, 16, 16]
    );
    let without_zone = nodes_in("aabbcc", 3, &[1, 2]);
    settle(&mut placements, &without_zone);
    assert_eq!(loads_of_spread(&placements, &without_zone, 5), [24; 4]);
    settle(&mut placements, &all);
    assert_eq!(loads_of_spread(&placements, &all, 3), [16; 6]);
}

#[test]
fn the_number_of_replicas_outlasts_the_node_that_requested_it() {
    let mut members = Vec::from_iter((1..=6).map(|id| member(id, MemberSettings::default())));
    members[0].settings.replicas = 5;
    let mut placements = split(4, &nodes_of(&members, &[]));
    let survivors = nodes_of(&members, &[1]);
    settle(&mut placements, &survivors);
    for placement in placements {
        assert_eq!(placement.voters, survivors.joined);
    }
}

#[test]
fn a_group_whose_majority_is_dead_stays_where_it_is() {
    let (before, survivors) = (split(8, &nodes(1..=5)), nodes_in("aaaaa", 3, &[1, 2]));
    let mut placements = before.clone();
    settle(&mut placements, &survivors);
    assert!(
        before
            .iter()
            .any(|placement| !survivors.have_majority_of(placement))
    );
    for (before, after) in before.iter().zip(placements) {
        let is_healed = survivors.have_majority_of(before);
        assert_eq!(
            &after.target,
            if is_healed {
                &survivors.joined
            } else {
                &before.voters
            }
        );
    }
}
