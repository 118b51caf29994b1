use std::cell::Cell;
use std::future::ready;
use std::sync::Mutex;

use kalam_model::{GroupId, GroupLayout, Scope, SeqId, TableNumber};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::system_records::{EmptyKey, SCHEMAS, SEGMENTS, TRUNCATIONS};
use crate::testing::{commit, table, user};
use crate::{Error, Reader as _, Slice, Store, StoreOptions, key_encoding};

type Key = Vec<u8>;

fn layout() -> GroupLayout {
    GroupLayout::split_into(4).unwrap()
}

thread_local!(static ROUND_TRIPS: Cell<usize> = const { Cell::new(0) });

/// Another node, which has every group and is ahead in the main group's outbox.
struct OtherNode(Store);

impl RemoteSource for OtherNode {
    fn pin(&self, group: RaftGroup, definitions: u64) -> RemoteResponse<(RemoteSnapshot, u64)> {
        let pinned = Mutex::new(PinnedGroup::new(self.0.snapshot(), layout(), group));
        let read: RemoteSnapshot = Box::new(move |request| {
            ROUND_TRIPS.set(ROUND_TRIPS.get() + 1);
            Box::pin(ready(Ok(pinned.lock().unwrap().read(request).unwrap())))
        });
        Box::pin(ready(Ok((read, definitions + 1))))
    }
}

/// Returns a store that reads these groups from the second store.
fn stores(remote: &[u16]) -> (Store, Store) {
    let local = Store::open_in_memory_with(&StoreOptions {
        has_raft_log: true,
        ..StoreOptions::default()
    })
    .unwrap();
    let other = Store::open_in_memory().unwrap();
    local.set_remote_source(std::sync::Arc::new(OtherNode(other.clone())));
    remote
        .iter()
        .for_each(|group| local.set_remote(layout(), RaftGroup(*group), true));
    (local, other)
}

/// Returns keys of shared and per-user slices, in one of the three layouts that have a slot.
fn keys(kind: usize) -> (Family, Key, Vec<(Key, RaftGroup)>) {
    let (family, space) = [
        (Family::Rows, Vec::new()),
        (Family::Meta, SEGMENTS.key(&EmptyKey)),
        (Family::Meta, TRUNCATIONS.key(&EmptyKey)),
    ][kind]
        .clone();
    let of_users = (0..24).map(|n| (1 + n % 2, user(&format!("u{}", n / 2))));
    let mut keys = Vec::new();
    for (number, scope) in of_users.chain((3..9).map(|number| (number, Scope::Shared))) {
        let prefix = if kind == 2 {
            TRUNCATIONS.key(&TableNumber(number))
        } else {
            space.clone()
        };
        let slice = Slice::new(TableNumber(number), &scope);
        keys.extend((1..8).map(|seq| {
            (
                key_encoding::joined(&prefix, &slice.seq_key(SeqId(seq))),
                layout().group_of(&scope),
            )
        }));
    }
    keys.sort();
    (family, space, keys)
}

#[test]
fn i22_a_cluster_snapshot_reads_like_one_database() {
    for kind in 0..3 {
        let ((local, other), (family, space, keys)) = (stores(&[1, 2, 4]), keys(kind));
        for (index, (key, group)) in keys.iter().enumerate() {
            commit(&other, |batch| {
                batch.put(family, key.clone(), vec![index as u8; 1_500])
            });
            // The local store has the remains of a replica that it does not serve.
            commit(&local, |batch| match group.0 {
                0 | 3 => batch.put(family, key.clone(), vec![index as u8; 1_500]),
                _ => batch.put(
                    family,
                    [&key[..], &[0][..index % 2]].concat(),
                    b"stale".to_vec(),
                ),
            });
        }
        let keys = Vec::from_iter(keys.into_iter().map(|(key, _)| key));
        let (actual, expected) = (local.cluster_snapshot(), other.snapshot());
        for (key, value) in keys.iter().zip(actual.get_many(family, &keys).unwrap()) {
            assert_eq!(
                value.map(|value| value.to_vec()),
                expected.get(family, key).unwrap()
            );
            assert_eq!(
                actual.get(family, &[&key[..], &[0]].concat()).unwrap(),
                None
            );
        }
        let prefix = || {
            (
                proptest::sample::select(keys.clone()),
                space.len().max(1)..30,
            )
                .prop_map(|(key, length)| key[..length.min(key.len())].to_vec())
        };
        let scans = (
            prefix(),
            proptest::option::of(prefix()),
            vec((prefix(), any::<bool>(), 0..40), 1..8),
        );
        let check = |(start, last, seeks): (Key, Option<Key>, Vec<(Key, bool, i32)>)| {
            let end = key_encoding::prefix_end(&last.unwrap_or_default().max(start.clone()));
            let mut cursors =
                [&actual, &expected].map(|snapshot| snapshot.cursor(family, &start..&end));
            for (key, is_reverse, steps) in seeks {
                cursors.iter_mut().for_each(|cursor| {
                    if is_reverse {
                        cursor.seek_back(&key)
                    } else {
                        cursor.seek(&key)
                    }
                });
                for _ in 0..steps {
                    prop_assert!(cursors[0].item().unwrap() == cursors[1].item().unwrap());
                    if cursors[1].item().unwrap().is_some() {
                        cursors.iter_mut().for_each(|cursor| {
                            if is_reverse {
                                cursor.previous()
                            } else {
                                cursor.next()
                            }
                        });
                    }
                }
            }
            Ok(())
        };
        proptest::test_runner::TestRunner::deterministic()
            .run(&scans, check)
            .unwrap();
    }
}

#[test]
fn lookups_in_one_table_share_round_trips() {
    let ((local, other), slice) = (
        stores(&[1, 2, 3, 4]),
        Slice::new(TableNumber(7), &user("ann")),
    );
    commit(&other, |batch| {
        (0..500).for_each(|seq| batch.put(Family::Rows, slice.seq_key(SeqId(seq * 2)), vec![1; 50]))
    });
    let snapshot = local.cluster_snapshot();
    for seq in 0..1_000 {
        assert_eq!(
            snapshot
                .get(Family::Rows, &slice.seq_key(SeqId(seq)))
                .unwrap()
                .is_some(),
            seq % 2 == 0
        );
    }
    assert!(ROUND_TRIPS.get() < 20, "{} round trips", ROUND_TRIPS.get());
}

#[test]
fn i4_a_group_stays_as_it_was_at_its_first_read() {
    let ((local, other), key) = (
        stores(&[1, 2, 3, 4]),
        Slice::new(TableNumber(7), &user("ann")).seq_key(SeqId(1)),
    );
    let snapshot = local.cluster_snapshot();
    for value in [1, 2] {
        commit(&other, |batch| {
            batch.put(Family::Rows, key.clone(), vec![value])
        });
        assert_eq!(snapshot.get(Family::Rows, &key).unwrap(), Some(vec![1]));
    }
}

#[test]
fn only_a_table_that_was_altered_after_the_local_snapshot_is_unreadable() {
    let ((local, other), group) = (
        stores(&[1, 2, 3, 4]),
        layout().group_of(&user("ann")).data(),
    );
    for (store, group, number, version) in [
        (&local, GroupId::LOCAL, 7, 1),
        (&local, GroupId::LOCAL, 8, 1),
        (&other, group, 7, 1),
        (&other, group, 8, 2),
    ] {
        let mut def = table(&[]);
        (def.number, def.schema_version) = (TableNumber(number), version);
        commit(store, |batch| {
            SCHEMAS.put(batch, &(group, def.number, version), &def)
        });
    }
    let first_row = |number| {
        let range =
            key_encoding::prefix_range(Slice::new(TableNumber(number), &user("ann")).prefix());
        local
            .cluster_snapshot()
            .first(Family::Rows, &range.start..&range.end)
    };
    assert!(matches!(
        (first_row(7), first_row(8)),
        (Ok(None), Err(Error::Remote(_)))
    ));
}
