use std::collections::BTreeMap;

use kalam_link_core::{DataType, Value};
use kalam_model::Row;
use kalam_testkit::short_or_long;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::db::Store;
use crate::list_slices::{SliceLister, SlicesWith};
use crate::testing::{commit, table, user};
use crate::{Layouts, cold_tier, row_codec};

const TABLE: TableNumber = TableNumber(7);

fn slice(name: &str) -> Slice {
    Slice::new(TABLE, &user(name))
}

fn row_key(number: i64) -> RowKey {
    key_encoding::encode_key(&[&Value::BigInt(number)]).unwrap()
}

fn scanned(
    snapshot: &Snapshot,
    slice: &Slice,
    seqs: impl RangeBounds<SeqId>,
    direction: Direction,
) -> Vec<(u64, Vec<u8>)> {
    let mut scan = Scan::new(snapshot, slice, seqs, direction);
    let mut found = Vec::new();
    while let Some((seq, row)) = scan.next().unwrap() {
        found.push((seq.0, row.to_vec()));
    }
    assert_eq!(scan.next().unwrap(), None);
    found
}

fn all_seqs(snapshot: &Snapshot, slice: &Slice) -> Vec<u64> {
    let rows = scanned(snapshot, slice, .., Direction::Forward);
    rows.into_iter().map(|(seq, _)| seq).collect()
}

/// Inserts rows with these sequence numbers, which are also their keys.
fn insert_all(store: &Store, slice: &Slice, seqs: &[u64]) {
    commit(store, |batch| {
        for seq in seqs {
            insert(
                batch,
                slice,
                SeqId(*seq),
                &row_key(*seq as i64),
                seq.to_be_bytes().to_vec(),
            );
        }
    });
}

fn assert_only_row(snapshot: &Snapshot, slice: &Slice, seq: SeqId, row: &[u8]) {
    check_bases(snapshot, slice).unwrap();
    assert_eq!(get(snapshot, slice, seq).unwrap().as_deref(), Some(row));
    assert_eq!(
        read(snapshot, slice, seq, |own| Ok(own == row)).unwrap(),
        Some(true)
    );
    assert_eq!(
        get_many(snapshot, slice, &[seq]).unwrap()[0].as_deref(),
        Some(row)
    );
    for direction in [Direction::Forward, Direction::Reverse] {
        assert_eq!(
            scanned(snapshot, slice, .., direction),
            [(seq.0, row.to_vec())]
        );
    }
    let mut visited = Vec::new();
    visit_table(snapshot, Family::Rows, TABLE, &mut |_, own| {
        visited.push(own == row);
        Ok(ControlFlow::Continue(()))
    })
    .unwrap();
    assert_eq!(visited, [true]);
    let run = cold_tier::hot_rows(snapshot, slice, SeqRange::ALL, |_| false);
    assert_eq!(run.unwrap().unwrap().bytes, row.len() as u64);
    let listed = SliceLister::new(TABLE, SlicesWith::HotRows).count_page(snapshot, 9);
    assert_eq!(listed.unwrap()[0].count, 1);
}

#[derive(Clone, Debug)]
enum Step {
    Insert(usize, i64),
    Replace(usize, i64),
    Remove(usize, i64),
}

fn step() -> impl Strategy<Value = Step> {
    let target = (0_usize..3, 0_i64..6);
    prop_oneof![
        target
            .clone()
            .prop_map(|(slice, key)| Step::Insert(slice, key)),
        target
            .clone()
            .prop_map(|(slice, key)| Step::Replace(slice, key)),
        target.prop_map(|(slice, key)| Step::Remove(slice, key)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(20, 100)))]

    /// The sizes cross the minimum of a base, and the limit of 16-bit offsets.
    #[test]
    fn every_reader_sees_the_whole_row_after_appends(
        first in prop_oneof![Just(1_900_usize), Just(65_000)],
        steps in vec((0_usize..3, 0_usize..12), 1..40),
    ) {
        let (store, ann) = (Store::open_in_memory().unwrap(), slice("ann"));
        let layouts = Layouts::new(vec![table(&[DataType::Text; 3])]);
        let mut texts = ["a".to_owned(), "b".repeat(first), String::new()];
        let encode = |texts: &[String; 3]| {
            row_codec::encode(&layouts, &Row(texts.clone().map(Value::Text).into())).unwrap()
        };
        commit(&store, |batch| insert(batch, &ann, SeqId(1), &row_key(1), encode(&texts)));
        for (old, (column, length)) in (1..).zip(steps) {
            if length == 0 {
                texts[(column + 1) % 3].pop();
            }
            texts[column] += &"é東".repeat(1 + 2 * length);
            let (seq, row) = (SeqId(old + 1), encode(&texts));
            commit(&store, |batch| {
                let stored = StoredVersion::get(batch, &ann, SeqId(old)).unwrap().unwrap();
                let value = stored.encode_next(batch, &ann, &layouts, seq, row.clone()).unwrap();
                replace(batch, &ann, SeqId(old), seq, &row_key(1), value);
            });
            assert_only_row(&store.snapshot(), &ann, seq, &row);
        }
    }

    #[test]
    fn i5_hot_rows_are_a_map_with_one_version_per_key(
        steps in vec(step(), 1..60), from in 0_u64..40, length in 0_u64..40,
    ) {
        let store = Store::open_in_memory().unwrap();
        let slices = ["ann", "bob"].map(slice);
        let slices = [&slices[0], &slices[1], &Slice::new(TableNumber(8), &user("ann"))];
        // The model maps a slice and a key to a sequence number.
        let mut model: BTreeMap<(usize, i64), u64> = BTreeMap::new();
        let mut deletes: Vec<(usize, Tombstone)> = Vec::new();
        let mut batch = store.batch();
        for (index, step) in steps.into_iter().enumerate() {
            let seq = SeqId(index as u64 + 1);
            let bytes = seq.0.to_be_bytes().to_vec();
            match step {
                Step::Insert(at, number) => {
                    let key = row_key(number);
                    let live = live_seq(&batch, slices[at], &key).unwrap();
                    prop_assert_eq!(live.map(|seq| seq.0), model.get(&(at, number)).copied());
                    if live.is_none() {
                        insert(&mut batch, slices[at], seq, &key, bytes);
                        model.insert((at, number), seq.0);
                    }
                }
                Step::Replace(at, number) => {
                    if let Some(old) = model.get_mut(&(at, number)) {
                        replace(&mut batch, slices[at], SeqId(*old), seq, &row_key(number), bytes);
                        *old = seq.0;
                    }
                }
                Step::Remove(at, number) => {
                    if let Some(old) = model.remove(&(at, number)) {
                        let key = row_key(number);
                        remove(&mut batch, slices[at], SeqId(old), seq, &key);
                        deletes.push((at, Tombstone { seq, old_seq: SeqId(old), key }));
                    }
                }
            }
        }
        batch.commit(crate::Sync::No).unwrap();
        let snapshot = store.snapshot();
        for (at, slice) in slices.iter().enumerate() {
            let mut expected: Vec<_> = model
                .iter()
                .filter(|((owner, _), seq)| *owner == at && (from..from + length).contains(*seq))
                .map(|(_, seq)| (*seq, seq.to_be_bytes().to_vec()))
                .collect();
            expected.sort();
            let seqs = SeqId(from)..SeqId(from + length);
            prop_assert_eq!(&scanned(&snapshot, slice, seqs.clone(), Direction::Forward), &expected);
            expected.reverse();
            prop_assert_eq!(&scanned(&snapshot, slice, seqs, Direction::Reverse), &expected);
            let expected: Vec<_> =
                deletes.iter().filter(|(owner, _)| *owner == at).map(|(_, t)| t.clone()).collect();
            prop_assert_eq!(tombstones(&snapshot, slice, .., usize::MAX).unwrap(), expected);
        }
    }
}

#[test]
fn i8_a_scan_stays_in_its_slice() {
    let store = Store::open_in_memory().unwrap();
    for (name, seq) in [("a", 1), ("aa", 2), ("b", 3), ("a0", 4)] {
        insert_all(&store, &slice(name), &[seq]);
    }
    let snapshot = store.snapshot();
    assert_eq!(all_seqs(&snapshot, &slice("a")), [1]);
    assert_eq!(
        scanned(&snapshot, &slice("a"), .., Direction::Reverse).len(),
        1
    );
    assert_eq!(get(&snapshot, &slice("a"), SeqId(2)).unwrap(), None);
    assert_eq!(live_seq(&snapshot, &slice("a"), &row_key(2)).unwrap(), None);
}

#[test]
fn keys_are_walked_in_both_directions_within_their_range_and_slice() {
    let store = Store::open_in_memory().unwrap();
    // The sequence numbers run opposite to the key order.
    for (name, key, seq) in [
        ("ann", 1, 9),
        ("ann", 2, 8),
        ("ann", 3, 7),
        ("ann", 4, 6),
        ("anna", 2, 5),
        ("am", 2, 4),
    ] {
        commit(&store, |batch| {
            insert(batch, &slice(name), SeqId(seq), &row_key(key), vec![]);
        });
    }
    let walk = |range: &KeyRange, direction| -> Vec<u64> {
        KeyScan::new(&store.snapshot(), slice("ann").prefix(), range, direction)
            .map(|seq| seq.unwrap().0)
            .collect()
    };
    let mut range = KeyRange::default();
    assert_eq!(walk(&range, Direction::Forward), [9, 8, 7, 6]);
    assert_eq!(walk(&range, Direction::Reverse), [6, 7, 8, 9]);
    range.above(&row_key(1));
    range.below(&row_key(4));
    assert_eq!(walk(&range, Direction::Forward), [8, 7]);
    assert_eq!(walk(&range, Direction::Reverse), [7, 8]);
    range.above(&row_key(9));
    assert_eq!(walk(&range, Direction::Forward), [0_u64; 0]);
    assert_eq!(walk(&range, Direction::Reverse), [0_u64; 0]);
}

#[test]
fn i4_a_snapshot_sees_no_later_commit() {
    let store = Store::open_in_memory().unwrap();
    let ann = slice("ann");
    insert_all(&store, &ann, &[1, 2]);
    let before = store.snapshot();
    let mut open = Scan::new(&before, &ann, .., Direction::Forward);
    assert_eq!(open.next().unwrap().map(|(seq, _)| seq), Some(SeqId(1)));
    commit(&store, |batch| {
        remove(batch, &ann, SeqId(2), SeqId(3), &row_key(2));
        insert(batch, &ann, SeqId(4), &row_key(4), vec![]);
    });
    store.flush().unwrap();
    drop(store);
    assert_eq!(open.next().unwrap().map(|(seq, _)| seq), Some(SeqId(2)));
    assert_eq!(open.next().unwrap(), None);
    assert_eq!(all_seqs(&before, &ann), [1, 2]);
    assert_eq!(tombstones(&before, &ann, .., usize::MAX).unwrap(), []);
}

#[test]
fn a_scan_outlives_store_and_snapshot() {
    let store = Store::open_in_memory().unwrap();
    insert_all(&store, &slice("ann"), &[1, 2, 3]);
    let snapshot = store.snapshot();
    let mut scan = Scan::new(&snapshot, &slice("ann"), SeqId(2).., Direction::Forward);
    drop((snapshot, store));
    let seqs = std::thread::spawn(move || {
        let mut seqs = Vec::new();
        while let Some((seq, _)) = scan.next().unwrap() {
            seqs.push(seq.0);
        }
        seqs
    });
    assert_eq!(seqs.join().unwrap(), [2, 3]);
}

#[test]
fn old_tombstones_are_found_and_purged_and_others_stay() {
    let store = Store::open_in_memory().unwrap();
    let (ann, bob) = (user("ann"), user("bob"));
    let scopes = [&ann, &bob, &Scope::Shared];
    let slice = |scope: &Scope| Slice::new(TABLE, scope);
    let other = Slice::new(TableNumber(8), &ann);
    let bury_all = |slice: &Slice, seqs: &[u64]| {
        commit(&store, |batch| {
            for seq in seqs {
                put_tombstone(batch, slice, SeqId(seq - 1), SeqId(*seq), &row_key(1));
            }
        });
    };
    bury_all(&slice(&ann), &[10, 20, 30]);
    bury_all(&slice(&bob), &[20, 30]);
    bury_all(&slice(&Scope::Shared), &[15]);
    bury_all(&other, &[10]);
    let found = |below| {
        let mut found = scopes_with_tombstones(&store.snapshot(), TABLE, SeqId(below)).unwrap();
        found.sort();
        found
    };
    assert_eq!(found(10), []);
    assert_eq!(found(20), [Scope::Shared, ann.clone()]);
    assert_eq!(found(21), [Scope::Shared, ann.clone(), bob.clone()]);
    commit(&store, |batch| {
        let mut purge = |limit| {
            purge_tombstones(batch, &slice(&ann), ..SeqId(30), limit)
                .unwrap()
                .len()
        };
        assert_eq!([purge(1), purge(5), purge(5)], [1, 1, 0]);
    });
    assert_eq!(found(21), [Scope::Shared, bob.clone()]);
    let left = |slice: &Slice| {
        let left = tombstones(&store.snapshot(), slice, .., usize::MAX);
        left.unwrap().len()
    };
    assert_eq!(scopes.map(|scope| left(&slice(scope))), [1, 2, 1]);
    assert_eq!(left(&other), 1);
}

#[test]
fn a_new_row_needs_a_free_key() {
    let store = Store::open_in_memory().unwrap();
    let mut batch = store.batch();
    let mut add =
        |seq, name: &str| insert_new(&mut batch, &slice(name), SeqId(seq), &row_key(1), vec![]);
    assert!(add(1, "ann").unwrap());
    assert!(!add(2, "ann").unwrap());
    assert!(add(3, "bob").unwrap());
    batch.commit(crate::Sync::No).unwrap();
    let snapshot = store.snapshot();
    assert_eq!(all_seqs(&snapshot, &slice("ann")), [1]);
    assert_eq!(
        live_seq(&snapshot, &slice("ann"), &row_key(1)).unwrap(),
        Some(SeqId(1))
    );
}

#[test]
fn a_dropped_slice_leaves_nothing_and_others_stay() {
    let store = Store::open_in_memory().unwrap();
    let (ann, anna) = (slice("ann"), slice("anna"));
    let others = [anna, Slice::new(TableNumber(8), &user("ann"))];
    for slice in [&ann, &others[0], &others[1]] {
        insert_all(&store, slice, &[1, 2]);
        commit(&store, |batch| {
            remove(batch, slice, SeqId(1), SeqId(3), &row_key(1));
        });
    }
    commit(&store, |batch| drop_slice(batch, &ann).unwrap());
    let snapshot = store.snapshot();
    let left = |slice: &Slice| {
        (
            all_seqs(&snapshot, slice).len(),
            live_seq(&snapshot, slice, &row_key(2)).unwrap(),
            tombstones(&snapshot, slice, .., 9).unwrap().len(),
        )
    };
    assert_eq!(left(&ann), (0, None, 0));
    for other in &others {
        assert_eq!(left(other), (1, Some(SeqId(2)), 1));
    }
    let mut again = store.batch();
    drop_slice(&mut again, &ann).unwrap();
    assert!(again.is_empty());
}

#[test]
fn a_dropped_table_leaves_nothing_and_others_stay() {
    let store = Store::open_in_memory().unwrap();
    let names: Vec<String> = (0..40).map(|number| format!("user{number}")).collect();
    let neighbours = [TableNumber(6), TableNumber(8)];
    for name in &names {
        insert_all(&store, &slice(name), &[1, 2]);
        for table in neighbours {
            insert_all(&store, &Slice::new(table, &user(name)), &[1]);
        }
    }
    let rows_per_slice = |table| {
        let mut lister = SliceLister::new(table, SlicesWith::HotRows);
        let slices = lister.count_page(&store.snapshot(), 10).unwrap();
        Vec::from_iter(slices.iter().map(|slice| slice.count))
    };
    assert_eq!(rows_per_slice(TABLE), [2; 40]);
    commit(&store, |batch| {
        remove(batch, &slice("user1"), SeqId(1), SeqId(3), &row_key(1));
        drop_table(batch, TABLE, &(0..SLOTS)).unwrap();
    });
    let snapshot = store.snapshot();
    for family in [Family::Rows, Family::Keys, Family::Tombstones] {
        assert_eq!(Slots::new(family, TABLE).next(&snapshot).unwrap(), None);
    }
    for table in neighbours {
        assert_eq!(rows_per_slice(table), [1; 40]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(24, 256)))]

    #[test]
    fn a_range_of_keys_has_the_keys_between_its_bounds(
        keys in proptest::collection::btree_set(-20_i64..20, 0..20),
        bounds in vec((0..4_u8, -22_i64..22), 0..4),
    ) {
        let store = Store::open_in_memory().unwrap();
        commit(&store, |batch| {
            for (seq, number) in keys.iter().enumerate() {
                insert(batch, &slice("ann"), SeqId(seq as u64), &row_key(*number), vec![0]);
            }
        });
        insert_all(&store, &slice("anna"), &[1, 2]);
        let mut range = KeyRange::default();
        for (bound, number) in &bounds {
            let number = row_key(*number);
            match bound {
                0 => range.at_least(&number),
                1 => range.above(&number),
                2 => range.below(&number),
                _ => range.at_most(&number),
            }
        }
        let passes = |key: i64| bounds.iter().all(|(bound, number)| match bound {
            0 => key >= *number,
            1 => key > *number,
            2 => key < *number,
            _ => key <= *number,
        });
        let wanted = (0..).zip(&keys).filter(|(_, key)| passes(**key));
        let wanted: Vec<SeqId> = wanted.map(|(seq, _)| SeqId(seq)).collect();
        let snapshot = store.snapshot();
        let found = KeyScan::new(&snapshot, slice("ann").prefix(), &range, Direction::Forward);
        prop_assert_eq!(Vec::from_iter(found.map(Result::unwrap)), wanted);
    }
}

#[test]
fn a_corrupt_key_entry_is_an_error() {
    for bytes in [
        &[][..],
        &[1],
        &[2, 0, 0, 0, 0, 0, 0, 0, 1],
        &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0],
    ] {
        assert_eq!(
            decode_seq(bytes).unwrap_err().code(),
            kalam_link_core::ErrorCode::DataCorrupt
        );
    }
}

#[test]
fn every_row_of_a_table_is_visited_until_the_visitor_breaks() {
    let store = Store::open_in_memory().unwrap();
    for name in ["ann", "bob", "cy"] {
        insert_all(&store, &slice(name), &[1, 2]);
        insert_all(&store, &Slice::new(TableNumber(8), &user(name)), &[1]);
    }
    let visited = |stop_after: usize| {
        let mut rows = 0;
        let mut visit = |_, _: &[u8]| {
            rows += 1;
            Ok(if rows == stop_after {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        };
        visit_table(&store.snapshot(), Family::Rows, TABLE, &mut visit).unwrap();
        rows
    };
    assert_eq!([visited(100), visited(3), visited(1)], [6, 3, 1]);
}
