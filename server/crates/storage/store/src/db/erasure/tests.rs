use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use kalam_model::{Scope, TableNumber, Timestamp, UserId};

use crate::db::{Family, Store, StoreOptions};
use crate::key_encoding::{Slice, joined, prefix_range};
use crate::system_records::{COUNTERS, TABLE_COUNTER};
use crate::write_batch::{Batch, Sync};

/// It has no repetition that compression could hide.
const SECRET: &[u8] = b"q7Zk1xWv9pLm4RtY";

fn user(name: &str) -> UserId {
    UserId::new(name).unwrap()
}

fn slice(name: &str) -> Slice {
    Slice::new(TableNumber(2), &Scope::User(user(name)))
}

fn open(dir: &Path) -> Store {
    Store::open(dir, &StoreOptions::default()).unwrap()
}

/// Commits and flushes, so that each change is in a file of its own.
fn change(store: &Store, fill: impl FnOnce(&mut Batch)) {
    let mut batch = store.batch();
    fill(&mut batch);
    batch.commit(Sync::Yes).unwrap();
    store.flush().unwrap();
}

/// Returns a store with rows and messages of another user.
fn populated(dir: &Path) -> Store {
    let store = open(dir);
    change(&store, |batch| {
        COUNTERS.put(batch, TABLE_COUNTER, &3);
        for number in 0..20_000_u32 {
            let (key, value) = (number.to_be_bytes(), number.to_string().into_bytes());
            for family in [Family::Rows, Family::Keys] {
                batch.put(family, joined(slice("bob").prefix(), &key), value.clone());
            }
            batch.put(Family::Meta, joined(&[33], &key), value);
        }
    });
    store
}

fn erase(store: &Store, name: &str) {
    let users = BTreeSet::from([user(name)]);
    store
        .erase_deleted(&users, &BTreeSet::new(), Timestamp(0))
        .unwrap();
}

fn has_secret(dir: &Path) -> bool {
    let files = fs::read_dir(dir).unwrap();
    let mut contents = files.filter_map(|file| fs::read(file.unwrap().path()).ok());
    contents.any(|bytes| bytes.windows(SECRET.len()).any(|part| part == SECRET))
}

#[test]
fn an_erasure_rewrites_no_file_that_has_only_other_users_data() {
    let dir = tempfile::tempdir().unwrap();
    let store = populated(dir.path());
    let large_files = || {
        let files = store.inner.database.live_files().unwrap().into_iter();
        BTreeSet::from_iter(
            files
                .filter(|file| file.size > 50_000)
                .map(|file| file.name),
        )
    };
    let before = large_files();
    assert_eq!(before.len(), 3);
    erase(&store, "alice");
    assert_eq!(large_files(), before);

    // Bob's keys are between those of two erased users.
    let mut names = Vec::from_iter((0..1_000).map(|number| format!("user{number}")));
    names.sort_by_cached_key(|name| slice(name).prefix().to_vec());
    let mut users = BTreeSet::new();
    for name in [&names[0], &names[999]] {
        let key = joined(slice(name).prefix(), SECRET);
        change(&store, |batch| batch.delete(Family::Keys, key));
        users.insert(user(name));
    }
    assert!(has_secret(dir.path()));
    store
        .erase_deleted(&users, &BTreeSet::new(), Timestamp(0))
        .unwrap();
    assert!(!has_secret(dir.path()));
    assert_eq!(large_files(), before);
}

#[test]
fn a_users_keys_and_values_are_erased_however_they_were_deleted() {
    for (family, by_range) in [Family::Rows, Family::Keys, Family::Tombstones]
        .into_iter()
        .flat_map(|family| [(family, false), (family, true)])
    {
        let dir = tempfile::tempdir().unwrap();
        let (store, key) = (
            populated(dir.path()),
            joined(slice("alice").prefix(), SECRET),
        );
        change(&store, |batch| {
            batch.put(family, key.clone(), SECRET.into())
        });
        change(&store, |batch| match by_range {
            true => batch.delete_range(family, prefix_range(slice("alice").prefix())),
            false => batch.delete(family, key),
        });
        assert!(has_secret(dir.path()));
        erase(&store, "alice");
        assert!(!has_secret(dir.path()), "{family:?}, {by_range}");
    }
}

#[test]
fn a_range_delete_that_has_outlived_its_first_key_is_erased() {
    let dir = tempfile::tempdir().unwrap();
    let (store, prefix) = (populated(dir.path()), slice("alice").prefix().to_vec());
    let range = joined(&prefix, SECRET)..prefix_range(&prefix).end;
    change(&store, |batch| batch.delete_range(Family::Keys, range));
    assert!(has_secret(dir.path()));
    erase(&store, "alice");
    assert!(!has_secret(dir.path()));
}

#[test]
fn records_without_a_name_are_erased_also_after_a_restart_or_a_snapshot() {
    let records = [
        (Family::Meta, vec![33, 9]),
        (Family::Meta, vec![130, 0, 1, 132]),
        (Family::Meta, vec![145, 1]),
        (Family::Meta, vec![200]),
        (Family::Requests, vec![0, 1]),
    ];
    for ((family, key), restarts) in records.iter().flat_map(|one| [(one, false), (one, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let mut store = populated(dir.path());
        change(&store, |batch| {
            batch.put(*family, key.clone(), SECRET.into())
        });
        let snapshot = store.snapshot();
        change(&store, |batch| batch.delete(*family, key.clone()));
        erase(&store, "carol");
        drop(snapshot);
        if restarts {
            drop(store);
            store = open(dir.path());
        }
        erase(&store, "alice");
        assert!(!has_secret(dir.path()), "{key:?}, {restarts}");
    }
}

#[test]
fn the_slot_of_a_dropped_shared_table_is_erased_once() {
    let dir = tempfile::tempdir().unwrap();
    let (store, dropped) = (open(dir.path()), Slice::new(TableNumber(1), &Scope::Shared));
    change(&store, |batch| {
        COUNTERS.put(batch, TABLE_COUNTER, &3);
        batch.put(
            Family::Rows,
            joined(dropped.prefix(), b"key"),
            SECRET.to_vec(),
        );
    });
    let slots = |existing| {
        store
            .slots_of_dropped_tables(&BTreeSet::from([existing]))
            .unwrap()
    };
    assert!(slots(1).is_empty());
    change(&store, |batch| {
        batch.delete_range(Family::Rows, prefix_range(dropped.prefix()))
    });
    store
        .erase_deleted(&BTreeSet::new(), &slots(2), Timestamp(0))
        .unwrap();
    assert!(!has_secret(dir.path()));
    assert!(slots(2).is_empty());

    let entry = joined(&dropped.entries_prefix(kalam_model::IndexNumber(3)), SECRET);
    change(&store, |batch| {
        batch.put(Family::Keys, entry.clone(), Vec::new())
    });
    assert_eq!(slots(2), BTreeSet::from([dropped.slot()]));
    assert!(slots(3).is_empty());
}
