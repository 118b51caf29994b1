use kalam_link_core::SeqId;

use super::*;
use crate::db::Store;
use crate::testing::commit;

fn record(user: &str, id: &str) -> RequestRecord {
    let user = UserId::new(user).unwrap();
    RequestRecord {
        expiring: None,
        on_behalf_of: Vec::new(),
        slot: Slot(3),
        user,
        id: id.to_owned(),
        hash: 42,
        answer: vec![0xff; 100],
    }
}

#[test]
fn a_request_is_remembered_until_it_is_purged() {
    let store = Store::open_in_memory().unwrap();
    let outcome = WriteOutcome {
        first_seq: SeqId(5),
        last_seq: SeqId(6),
        rows: 2,
    };
    let (old, new) = (record("ann", "r1"), record("ann", "r2"));
    commit(&store, |batch| {
        put(batch, &old, Timestamp(100), outcome);
        put(batch, &new, Timestamp(200), outcome);
    });
    let find = |request: &RequestRecord| {
        get(&store.snapshot(), request.slot, &request.user, &request.id).unwrap()
    };
    let stored = StoredRequest {
        expiring: None,
        on_behalf_of: Vec::new(),
        time: Timestamp(100),
        hash: 42,
        outcome,
        answer: vec![0xff; 100],
    };
    assert_eq!(find(&old), Some(stored));
    commit(&store, |batch| {
        assert_eq!(
            purge(batch, Timestamp(200), 0..Slot::SHARED_REQUESTS.0 + 1).unwrap(),
            1
        )
    });
    assert_eq!(find(&old), None);
    assert!(find(&new).is_some());
    commit(&store, |batch| {
        assert_eq!(
            purge(batch, Timestamp(200), 0..Slot::SHARED_REQUESTS.0 + 1).unwrap(),
            0
        )
    });
}

#[test]
fn a_response_is_stored_as_a_byte_string() {
    let store = Store::open_in_memory().unwrap();
    let request = record("ann", "r1");
    commit(&store, |batch| {
        put(batch, &request, Timestamp(1), WriteOutcome::default())
    });
    let key = key_encoding::request_key(request.slot, &request.user, &request.id);
    let stored = store.snapshot().get(Family::Requests, &key).unwrap();
    let stored = stored.unwrap();
    assert!(stored.windows(100).any(|part| part == request.answer));
}

#[test]
fn i8_request_ids_are_separate_for_each_user() {
    let store = Store::open_in_memory().unwrap();
    commit(&store, |batch| {
        put(
            batch,
            &record("ann", "bx"),
            Timestamp(1),
            WriteOutcome::default(),
        )
    });
    let other = record("annb", "x");
    assert_eq!(
        get(&store.snapshot(), other.slot, &other.user, &other.id).unwrap(),
        None
    );
}

#[test]
fn the_slot_of_shared_requests_is_purged_and_erased() {
    let store = Store::open_in_memory().unwrap();
    commit(&store, |batch| {
        for (user, time) in [("ann", 100), ("bob", 200)] {
            let request = RequestRecord {
                slot: Slot::SHARED_REQUESTS,
                ..record(user, "r1")
            };
            put(batch, &request, Timestamp(time), WriteOutcome::default());
        }
    });
    commit(&store, |batch| {
        assert_eq!(
            purge(batch, Timestamp(200), 0..Slot::SHARED_REQUESTS.0 + 1).unwrap(),
            1
        )
    });
    let bob = BTreeSet::from([UserId::new("bob").unwrap()]);
    let slots = slots_of_users(&store.snapshot(), &bob).unwrap();
    assert_eq!(slots, [Slot::SHARED_REQUESTS]);
    commit(&store, |batch| {
        assert_eq!(purge_users(batch, slots[0], &bob).unwrap(), 1)
    });
}

#[test]
fn an_expiring_answer_is_deleted_at_its_time_or_with_its_request() {
    let store = Store::open_in_memory().unwrap();
    let requests =
        [("ann", 30, 50), ("bob", 10, 90), ("cat", 30, 90)].map(|(user, time, until)| {
            let mut request = record(user, "r1");
            request.expiring = Some(Box::new(ExpiringAnswer {
                until: Timestamp(until),
                answer: vec![1],
            }));
            commit(&store, |batch| {
                put(batch, &request, Timestamp(time), WriteOutcome::default())
            });
            request
        });
    let [ann, _, cat] = requests;
    let answer = || {
        get(&store.snapshot(), ann.slot, &ann.user, "r1")
            .unwrap()
            .unwrap()
            .into_answer(Timestamp(40))
    };
    assert_eq!(answer(), [1]);
    commit(&store, |batch| {
        assert_eq!(expire_answers(batch, Timestamp(60), ALL_SLOTS).unwrap(), 1);
        purge(batch, Timestamp(20), ALL_SLOTS).unwrap();
        purge_users(batch, cat.slot, &[cat.user.clone()].into()).unwrap();
    });
    assert_eq!(answer(), ann.answer);
    assert!(!has_expired_answers(&store.snapshot(), Timestamp(100)).unwrap());
}
