//! Tests of the commands that change the records of a cluster's members.

use kalam_model::member::PROTOCOL;
use kalam_model::{
    ApplyResult, Command, MemberCommand, MemberId, MemberState, MetaCommand, Rejection,
};
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::system_records::EmptyKey;

use crate::support::Fixture;

fn expect(id: u32, address: &str) -> MemberCommand {
    MemberCommand::Expect {
        id: MemberId(id),
        address: address.to_owned(),
        api_address: String::new(),
    }
}

fn join(address: &str, token: u64) -> MemberCommand {
    replace(None, address, token)
}

fn replace(id: Option<u32>, address: &str, token: u64) -> MemberCommand {
    MemberCommand::Join {
        address: address.to_owned(),
        api_address: String::new(),
        protocol: 1,
        token,
        replaces: id.map(MemberId),
    }
}

fn update(id: u32, protocol: u32) -> MemberCommand {
    MemberCommand::Update {
        id: MemberId(id),
        api_address: String::new(),
        protocol,
    }
}

fn leave(id: u32) -> MemberCommand {
    MemberCommand::Leave { id: MemberId(id) }
}

/// Applies the commands to a cluster with node 1 at address `a`. Checks the rejections, the members and the protocol.
#[track_caller]
fn check(commands: &[MemberCommand], rejections: &[Rejection], expected: &str) {
    let mut fixture = Fixture::of_cluster();
    let commands = [join("a", 1)].into_iter().chain(commands.iter().cloned());
    let results =
        fixture.commit(commands.map(|command| Command::Meta(MetaCommand::Member(command))));
    let rejected = results
        .into_iter()
        .filter(|result| *result != ApplyResult::Done);
    assert_eq!(
        Vec::from_iter(rejected),
        Vec::from_iter(rejections.iter().cloned().map(ApplyResult::Rejected))
    );
    let snapshot = fixture.store.snapshot();
    let mut found = String::new();
    for member in MEMBERS.all(&snapshot).unwrap() {
        let state = match member.state {
            MemberState::Expected => "expected",
            MemberState::Joined { .. } => "joined",
            MemberState::Left => "left",
        };
        found += &format!("{} {} {state}, ", member.id, member.address);
    }
    let protocol = CLUSTER.get(&snapshot, &EmptyKey).unwrap().unwrap().protocol;
    assert_eq!(format!("{found}protocol {protocol}"), expected);
}

#[test]
fn a_repeated_join_adds_one_member() {
    check(
        &[join("b", 2), join("b", 2)],
        &[],
        "1 a joined, 2 b joined, protocol 1",
    );
}

#[test]
fn a_new_process_at_the_address_of_a_member_replaces_the_member() {
    check(
        &[join("b", 2), replace(Some(2), "b", 3)],
        &[],
        "1 a joined, 2 b left, 3 b joined, protocol 1",
    );
}

#[test]
fn a_delayed_join_does_not_replace_the_successor_of_its_node() {
    let commands = [
        join("b", 2),
        replace(Some(2), "b", 4),
        replace(Some(2), "b", 3),
    ];
    let exists = Rejection::Exists {
        name: "3".to_owned(),
    };
    check(
        &commands,
        &[exists],
        "1 a joined, 2 b left, 3 b joined, protocol 1",
    );
}

#[test]
fn a_reserved_id_goes_to_the_node_at_its_address_only() {
    let commands = [expect(2, "b"), expect(2, "b"), join("c", 3), join("b", 2)];
    check(
        &commands,
        &[],
        "1 a joined, 2 b joined, 3 c joined, protocol 1",
    );
}

#[test]
fn a_taken_id_or_address_cannot_be_reserved() {
    let exists = |name: &str| Rejection::Exists {
        name: name.to_owned(),
    };
    let commands = [
        join("b", 2),
        leave(2),
        expect(1, "c"),
        expect(3, "a"),
        expect(2, "b"),
        expect(3, "b"),
    ];
    check(
        &commands,
        &["1", "1", "2"].map(exists),
        "1 a joined, 2 b left, 3 b expected, protocol 1",
    );
}

#[test]
fn the_last_member_cannot_leave() {
    let commands = [
        join("b", 2),
        expect(3, "c"),
        leave(1),
        leave(1),
        leave(2),
        leave(9),
    ];
    let missing = Rejection::Missing {
        name: "9".to_owned(),
    };
    check(
        &commands,
        &[Rejection::Stale, missing],
        "1 a left, 2 b joined, 3 c expected, protocol 1",
    );
}

#[test]
fn i11_an_old_log_raises_the_protocol_only_when_every_member_has_it() {
    let (second, raise) = (join("b", 2), MemberCommand::RaiseProtocol);
    check(
        &[second.clone(), update(1, 2), raise.clone()],
        &[],
        "1 a joined, 2 b joined, protocol 1",
    );
    check(
        &[second, update(1, 3), update(2, 2), raise],
        &[],
        "1 a joined, 2 b joined, protocol 2",
    );
}

#[test]
fn a_node_below_the_protocol_cannot_join_or_restart() {
    let commands = [
        update(1, 2),
        MemberCommand::RaiseProtocol,
        join("b", 2),
        update(1, 1),
    ];
    check(
        &commands,
        &[Rejection::Stale, Rejection::Stale],
        "1 a joined, protocol 2",
    );
}

#[test]
fn the_first_upgraded_member_moves_the_cluster_to_its_protocol() {
    check(
        &[join("b", 2), update(1, PROTOCOL)],
        &[],
        &format!("1 a joined, 2 b joined, protocol {PROTOCOL}"),
    );
}
