use super::*;
use kalam_model::{Member, MemberState, RaftGroup};

fn nodes(joined: impl IntoIterator<Item = u32>) -> Nodes {
    let joined = BTreeSet::from_iter(joined.into_iter().map(MemberId));
    let voters = kalam_model::member::voter_count(joined.len());
    Nodes {
        ready: joined.clone(),
        main_voters: joined.iter().copied().take(voters).collect(),
        joined,
    }
}

fn split(groups: u16, nodes: &Nodes) -> Vec<Placement> {
    let member = |id: &MemberId| Member {
        id: *id,
        address: String::new(),
        api_address: String::new(),
        level: 7,
        state: MemberState::Joined { token: 0 },
    };
    let members = Vec::from_iter(nodes.joined.iter().map(member));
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
        ready: &nodes.ready | &voters,
        joined: nodes.joined.clone(),
        main_voters: nodes.main_voters.clone(),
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
