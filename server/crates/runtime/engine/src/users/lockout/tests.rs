use std::net::IpAddr;

use super::*;

fn at(seconds: i64) -> Timestamp {
    Timestamp(seconds * SECOND_US)
}

fn address(number: u8) -> ClientNetwork {
    ClientNetwork::from(IpAddr::from([203, 0, 113, number]))
}

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

/// Returns the number of seconds for which the address is locked out of the name.
fn locked_s(lockout: &Lockout, id: &UserId, from: ClientNetwork, now: Timestamp) -> Option<u64> {
    match lockout.check(id, from, now) {
        Ok(()) => None,
        Err(Error::AccountLocked { retry_after_s }) => Some(retry_after_s),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn five_failures_lock_an_address_and_further_ones_double_the_time() {
    let lockout = Lockout::new();
    let (alice, home) = (user("alice"), address(1));
    for _ in 0..4 {
        lockout.fail(&alice, home, at(0));
        assert_eq!(locked_s(&lockout, &alice, home, at(0)), None);
    }
    lockout.fail(&alice, home, at(0));
    assert_eq!(locked_s(&lockout, &alice, home, at(1)), Some(899));
    assert_eq!(locked_s(&lockout, &alice, home, at(900)), None);
    assert_eq!(locked_s(&lockout, &user("bob"), home, at(1)), None);
    lockout.fail(&alice, home, at(900));
    assert_eq!(locked_s(&lockout, &alice, home, at(900)), Some(1_800));
    lockout.reset(&alice);
    assert_eq!(lockout.state(&alice, at(900)), LoginState::default());
}

#[test]
fn failures_of_one_address_do_not_lock_out_others() {
    let lockout = Lockout::new();
    let (alice, home, stranger) = (user("alice"), address(1), address(2));
    for _ in 0..5 {
        lockout.fail(&alice, stranger, at(0));
    }
    assert_eq!(locked_s(&lockout, &alice, home, at(0)), None);
    lockout.succeed(&alice, home);
    assert_eq!(
        locked_s(&lockout, &alice, stranger, at(0)),
        Some(900),
        "the owner's login does not unlock another address"
    );
    let expected = LoginState {
        failed_attempts: 5,
        locked_until: Some(at(900)),
    };
    assert_eq!(lockout.state(&alice, at(0)), expected);
}

#[test]
fn many_addresses_together_lock_out_those_that_never_signed_in() {
    let lockout = Lockout::new();
    let (alice, home, cafe) = (user("alice"), address(1), address(2));
    lockout.succeed(&alice, home);
    for number in 0..100 {
        assert_eq!(locked_s(&lockout, &alice, cafe, at(0)), None);
        lockout.fail(&alice, address(100 + number), at(0));
    }
    assert_eq!(locked_s(&lockout, &alice, cafe, at(0)), Some(900));
    assert_eq!(lockout.state(&alice, at(0)).locked_until, Some(at(900)));
    assert_eq!(locked_s(&lockout, &alice, home, at(0)), None);
    // All of them together get one more attempt.
    assert_eq!(locked_s(&lockout, &alice, cafe, at(900)), None);
    lockout.fail(&alice, address(3), at(900));
    assert_eq!(locked_s(&lockout, &alice, cafe, at(900)), Some(900));

    lockout.reset(&alice);
    for number in 0..100 {
        lockout.fail(&alice, address(100 + number), at(900));
    }
    assert_eq!(
        locked_s(&lockout, &alice, home, at(900)),
        Some(900),
        "the address is untrusted after a password change"
    );
}

#[test]
fn failures_count_until_the_address_signs_in_or_gives_up() {
    let lockout = Lockout::new();
    let (alice, home) = (user("alice"), address(1));
    for _ in 0..200 {
        lockout.fail(&alice, home, at(0));
        lockout.succeed(&alice, home);
    }
    assert_eq!(locked_s(&lockout, &alice, address(2), at(0)), None);
    for _ in 0..4 {
        lockout.fail(&alice, home, at(0));
    }
    assert_eq!(lockout.state(&alice, at(1)).failed_attempts, 4);
    let later = at(REMEMBERED_S);
    assert_eq!(lockout.state(&alice, later).failed_attempts, 0);
    lockout.fail(&alice, home, later);
    assert_eq!(lockout.state(&alice, later).failed_attempts, 1);
}

#[test]
fn memory_is_bounded() {
    let lockout = Lockout::new();
    for n in 0..FAILURES_KNOWN_MAX + 10 {
        let now = at(i64::try_from(n).unwrap());
        lockout.fail(&user(&format!("user{n}")), address(1), now);
    }
    {
        let known = lockout.records.lock();
        assert!(known.addresses.len() <= FAILURES_KNOWN_MAX);
        assert!(known.names.len() <= FAILURES_KNOWN_MAX);
    }
    let last = lockout.state(&user("user10009"), at(0));
    assert_eq!(last.failed_attempts, 1);
}

#[test]
fn a_lockout_is_not_evicted_by_failures_for_other_names() {
    let lockout = Lockout::new();
    let (root, home) = (user("root"), address(1));
    for _ in 0..FAILURES_MAX {
        lockout.fail(&root, home, at(0));
    }
    for n in 0..FAILURES_KNOWN_MAX {
        lockout.fail(&user(&format!("user{n}")), home, at(1));
    }
    assert!(lockout.check(&root, home, at(2)).is_err());
}
