//! Tests of the memory bounds and the attempt counts. `server/tests/it/topics/backlog.rs` tests delivery.

use std::time::Duration;

use kalam_model::Timestamp;

use super::*;

fn user(number: u64) -> QueueId {
    let user = UserId::new(format!("user{number}")).unwrap();
    QueueId { user, key: None }
}

/// Reads `messages` messages, whose users take turns.
fn read(messages: u64, users: u64) -> Assignment {
    let mut assignment = Assignment::new(Incarnation(Timestamp::default()), 0);
    for offset in 0..messages {
        let user = user(offset % users);
        if !assignment.is_deferring(&user) {
            assignment.enqueue(offset, user, false);
        }
    }
    assignment
}

#[test]
fn backlogs_take_bounded_memory() {
    assert_eq!(read(10_000, 1).open.len(), QUEUE_READ_AHEAD_MAX);
    let many = read(300_000, 1_000);
    assert_eq!((many.open.len(), many.heads.len()), (READ_AHEAD_MAX, 1_000));
}

#[test]
fn a_user_at_the_limit_of_leases_leaves_room_for_others() {
    let mut assignment = read(0, 1);
    let until = Instant::now() + Duration::from_secs(30);
    let mut offsets = 0_u64..;
    let mut lease_all = |user: QueueId| {
        let mut leased = 0_usize;
        while assignment.may_open_deferred(&user) {
            let offset = offsets.next().unwrap();
            assignment.open(offset, user.clone(), false);
            assignment.lease(offset, LeaseHolder::Http, until);
            leased += 1;
        }
        leased
    };
    assert_eq!(lease_all(user(0)), QUEUE_OPEN_MAX);
    assert_eq!(lease_all(user(1)), QUEUE_OPEN_MAX);
    assert_eq!(lease_all(user(2)), 1);
}

#[test]
fn messages_behind_a_retried_one_use_no_attempts() {
    let (mut assignment, holder, now) = (read(3, 1), LeaseHolder::Socket(1), Instant::now());
    assignment.set_attempts_max(Some(9));
    let deliver = |assignment: &mut Assignment| {
        assignment.expire_leases(now);
        [0, 1, 2].map(|offset| assignment.lease(offset, holder, now))
    };
    assert_eq!(deliver(&mut assignment), [1, 1, 1]);
    assert_eq!(deliver(&mut assignment), [2, 1, 1]);
    assignment.release_all(holder);
    assert_eq!(deliver(&mut assignment), [3, 1, 1]);
    assignment.nack(holder, &[2, 1], now);
    assert_eq!(deliver(&mut assignment), [4, 2, 1]);
    assignment.refund_attempts(holder, &[0, 1, 2]);
    assignment.nack(holder, &[0, 1, 2], now);
    assert_eq!(deliver(&mut assignment), [4, 2, 1]);
}

#[test]
fn i17_an_http_acknowledgement_covers_only_what_every_receiver_of_its_offset_had() {
    let check = |responses: &[&[u64]], expected: &[u64]| {
        let (mut assignment, mut until) = (read(4, 4), Instant::now());
        for response in responses {
            assignment.expire_leases(until);
            until += Duration::from_secs(60);
            for &offset in *response {
                assignment.lease(offset, LeaseHolder::Http, until);
            }
            assignment.mark_gap(response);
        }
        let acknowledged = assignment.received_up_to(3, LeaseHolder::Http);
        assert_eq!(acknowledged, expected, "{responses:?}");
    };
    let all: &[u64] = &[0, 1, 2, 3];
    check(&[all, all], all);
    check(&[&[0], &[0, 1], all], all);
    check(&[&[0], &[0, 1, 2], all, all], all);
    check(&[&[0, 2], &[1, 3]], &[1, 3]);
    check(&[&[0, 2], &[1, 3], all], &[3]);
    check(&[&[2, 3], all, all], &[3]);
}
