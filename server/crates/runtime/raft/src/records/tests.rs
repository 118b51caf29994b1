//! Pins the bytes of the records on disk and of the messages between nodes (I11).

use kalam_model::Timestamp;

use super::*;
use crate::proposal::{Commands, Sender};
use crate::transport::messages::{
    AppendRequest, AppendResponse, FormingRequest, ForwardedProposal, Hello, NodeKind, Purpose,
    Refusal, Request, Response, SnapshotHeader, VoteReply,
};

const AT: Position = Position {
    term: 2,
    leader: 3,
    index: 4,
};
const ID: ProposalId = ProposalId { run: 5, number: 6 };

/// Checks that a record is encoded as the version byte and `body`, and is decoded from them.
#[track_caller]
pub(crate) fn check<T: Serialize + DeserializeOwned>(record: T, body: &[u8]) {
    let expected = [&[1][..], body].concat();
    assert_eq!(
        encode(&record).escape_ascii().to_string(),
        expected.escape_ascii().to_string()
    );
    assert_eq!(encode(&decode::<T>(&expected).unwrap()), expected);
}

/// Checks a record whose fields are private to another module.
#[track_caller]
fn check_decoded<T: Serialize + DeserializeOwned>(body: &[u8]) {
    check(decode::<T>(&[&[1][..], body].concat()).unwrap(), body);
}

fn membership() -> MembershipRecord {
    MembershipRecord {
        voters: vec![[3].into()],
        addresses: [(3, "a:1".to_owned())].into(),
    }
}

fn vote() -> VoteRecord {
    Vote::new_committed(2, 3).into()
}

fn applied() -> AppliedState {
    AppliedState {
        split: None,
        last: Some(AT),
        proposals: [(MemberId(3), ID)].into(),
        membership: Some((AT, membership())),
    }
}

#[test]
fn i11_log_entries_keep_their_format() {
    let entry = |payload| EntryRecord {
        position: AT,
        payload,
    };
    let normal = |sender| {
        let commands = Commands::join(&[b"xy".to_vec()]);
        entry(PayloadRecord::Normal(Proposal {
            at: Timestamp(7),
            sender,
            commands,
            protocol: None,
        }))
    };
    check(
        entry(PayloadRecord::Blank),
        b"\x92\x93\x02\x03\x04\xa5Blank",
    );
    check(
        entry(PayloadRecord::Membership(membership())),
        b"\x92\x93\x02\x03\x04\x81\xaaMembership\x92\x91\x91\x03\x81\x03\xa3a:1",
    );
    check(
        normal(Sender::Member(MemberId(3), ID)),
        b"\x92\x93\x02\x03\x04\x81\xa6Normal\x93\x07\x81\xa6Member\x92\x03\x92\x05\x06\xc4\x0a\0\0\0\0\0\0\0\x02xy",
    );
    check(
        normal(Sender::Job { number: 8 }),
        b"\x92\x93\x02\x03\x04\x81\xa6Normal\x93\x07\x81\xa3Job\x91\x08\xc4\x0a\0\0\0\0\0\0\0\x02xy",
    );
    // A proposal with its protocol.
    check_decoded::<Proposal>(b"\x94\x07\x81\xa3Job\x91\x08\xc4\x00\x16");
}

#[test]
fn i11_the_vote_and_the_applied_state_keep_their_format() {
    check(vote(), b"\x93\x02\x03\xc3");
    let options = kalam_store::StoreOptions {
        has_raft_log: true,
        ..kalam_store::StoreOptions::default()
    };
    let mut batch = kalam_store::Store::open_in_memory_with(&options)
        .unwrap()
        .batch();
    applied().write_position(&mut batch, RaftGroup::MAIN);
    applied().write_membership(&mut batch, RaftGroup::MAIN);
    let stored = |key: GroupKey| [key.encode(), key.get(&batch).unwrap().unwrap()].concat();
    assert_eq!(
        stored(RaftKey::Applied.of(RaftGroup::MAIN)),
        b"\0\0\x01\x01\x92\x93\x02\x03\x04\x81\x03\x92\x05\x06"
    );
    assert_eq!(
        stored(RaftKey::Membership.of(RaftGroup::MAIN)),
        b"\0\0\x05\x01\x92\x93\x02\x03\x04\x92\x91\x91\x03\x81\x03\xa3a:1"
    );
    let keys = [
        RaftKey::Vote.of(RaftGroup::MAIN),
        RaftKey::Installing.of(RaftGroup::MAIN),
        RaftKey::Entry(9).of(RaftGroup::MAIN),
        RaftKey::Purged.of(RaftGroup::MAIN),
        RaftKey::SnapshotPart(9).of(RaftGroup::MAIN),
    ];
    assert_eq!(
        keys.map(GroupKey::encode).concat(),
        b"\0\0\0\0\0\x02\0\0\x03\0\0\0\0\0\0\0\x09\0\0\x04\0\0\x06\0\0\0\0\0\0\0\x09"
    );
}

#[test]
fn i11_snapshots_keep_their_format() {
    let state = b"\x93\x93\x02\x03\x04\x81\x03\x92\x05\x06\x92\x93\x02\x03\x04\x92\x91\x91\x03\x81\x03\xa3a:1";
    let header = SnapshotHeader {
        vote: vote(),
        state: applied(),
    };
    check(header, &[&b"\x92\x93\x02\x03\xc3"[..], &state[..]].concat());
    check_decoded::<crate::state_machine::StagedSnapshot>(
        &[&b"\x92"[..], &state[..], &b"\x07"[..]].concat(),
    );
}

#[test]
fn i11_the_messages_that_open_a_connection_keep_their_format() {
    let cluster = kalam_model::ClusterId(9);
    let (from, to) = (MemberId(3), MemberId(4));
    for (purpose, name) in [
        (Purpose::Requests, &b"\xa8Requests"[..]),
        (Purpose::Append, &b"\xa6Append"[..]),
        (Purpose::Propose, &b"\xa7Propose"[..]),
        (Purpose::Snapshot, &b"\xa8Snapshot"[..]),
    ] {
        let hello = Hello::Member {
            generation: None,
            cluster,
            group: RaftGroup::MAIN,
            from,
            to,
            purpose,
        };
        check(
            hello,
            &[&b"\x81\xa6Member\x95\x09\x00\x03\x04"[..], name].concat(),
        );
    }
    let (number, hello) = (22, b"h".to_vec().into());
    check(
        Hello::Protocol { number, hello },
        b"\x81\xa8Protocol\x92\x16\xc4\x01h",
    );
    check(Hello::Forming, b"\xa7Forming");
    check::<Response<()>>(Ok(()), b"\x81\xa2Ok\xc0");
    check::<Response<()>>(Err(Refusal::Starting), b"\x81\xa3Err\xa8Starting");
    check(Refusal::NotLeader, b"\xa9NotLeader");
    check(Refusal::failed("x"), b"\x81\xa6Failed\xa1x");
    let member = Some((cluster, from));
    check(
        FormingRequest::Probe { member },
        b"\x81\xa5Probe\x91\x92\x09\x03",
    );
    let (address, api_address) = ("a".to_owned(), "b".to_owned());
    check(
        FormingRequest::Join {
            address,
            api_address,
            token: 2,
        },
        b"\x81\xa4Join\x93\xa1a\xa1b\x02",
    );
    check_decoded::<NodeKind>(b"\x81\xa5Blank\x92\x91\xa1a\x02");
    check_decoded::<NodeKind>(b"\x81\xa6Member\x93\x09\x81\xa1k\xc4\x01v\xc2");
}

#[test]
fn i11_the_messages_between_members_keep_their_format() {
    check_decoded::<Request>(b"\x81\xa4Vote\x93\x93\x02\x03\xc2\x93\x02\x03\x04\xc2");
    check_decoded::<Request>(b"\x81\xa7PreVote\x93\x93\x02\x03\xc2\xc0\xc2");
    check_decoded::<Request>(b"\x81\xaeTransferLeader\x93\x93\x02\x03\xc3\x04\xc0");
    check_decoded::<Request>(b"\x81\xa4Call\x93\xa1n\xc3\xc4\x01r");
    check(Request::ReadIndex, b"\xa9ReadIndex");
    check(
        Request::WaitUntilApplied { index: 4 },
        b"\x81\xb0WaitUntilApplied\x91\x04",
    );
    check_decoded::<VoteReply>(b"\x93\x93\x02\x03\xc2\x93\x02\x03\x04\xc3");
    check_decoded::<AppendRequest>(
        b"\x94\x93\x02\x03\xc3\x93\x02\x03\x03\xc0\x91\x92\x93\x02\x03\x04\xa5Blank",
    );
    check(
        AppendResponse::Matched(Some(AT)),
        b"\x81\xa7Matched\x93\x02\x03\x04",
    );
    check(
        AppendResponse::Conflict(AT),
        b"\x81\xa8Conflict\x93\x02\x03\x04",
    );
    check(
        AppendResponse::HigherVote(vote()),
        b"\x81\xaaHigherVote\x93\x02\x03\xc3",
    );
    check::<ForwardedProposal>((ID, Commands::default()), b"\x92\x92\x05\x06\xc4\x00");
}
