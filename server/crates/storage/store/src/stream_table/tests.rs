use kalam_model::SLOTS;
use kalam_testkit::short_or_long;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::db::Store;
use crate::hot_tier::{self, Direction};
use crate::snapshot::Snapshot;
use crate::testing::{commit, user};

const TABLE: TableNumber = TableNumber(7);
const TTLS: [u32; 4] = [1, 5, 60, 3_600];

fn seq_at(milliseconds: u64) -> SeqId {
    SeqId::at_time(SEQ_EPOCH_MS + milliseconds)
}

fn scanned(snapshot: &Snapshot, slice: &Slice, floor: SeqId, direction: Direction) -> Vec<SeqId> {
    let mut scan = Scan::new(snapshot, slice, floor, direction).unwrap();
    let mut seqs = Vec::new();
    while let Some((seq, row)) = scan.next().unwrap() {
        assert_eq!(row, seq.0.to_be_bytes());
        seqs.push(seq);
    }
    assert_eq!(scan.next().unwrap(), None);
    seqs
}

fn check_scans(store: &Store, slice: &Slice, floor: SeqId, mut expected: Vec<SeqId>) {
    let snapshot = store.snapshot();
    assert_eq!(
        scanned(&snapshot, slice, floor, Direction::Forward),
        expected
    );
    expected.reverse();
    assert_eq!(
        scanned(&snapshot, slice, floor, Direction::Reverse),
        expected
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(20, 150)))]

    /// Each event is the milliseconds since the previous event, the index of its user, and the table's TTL at that
    /// time.
    #[test]
    fn rows_come_in_seq_order_whatever_the_ttl_was(
        events in vec((0_u64..4_000, 0_usize..4, proptest::sample::select(TTLS.to_vec())), 1..60),
        floor in 0_u64..100_000, removed in any::<prop::sample::Index>(),
    ) {
        let store = Store::open_in_memory().unwrap();
        let slices = ["ann", "ann2", "bob", "cy"].map(|name| Slice::new(TABLE, &user(name)));
        let mut rows: Vec<(usize, SeqId)> = Vec::new();
        let mut time = 0;
        commit(&store, |batch| {
            for (pause, owner, ttl) in &events {
                time += pause;
                let last = rows.last().map_or(SeqId::ZERO, |(_, seq)| *seq);
                let seq = last.next(SEQ_EPOCH_MS + time);
                append(batch, &slices[*owner], *ttl, seq, seq.0.to_be_bytes().to_vec());
                rows.push((*owner, seq));
            }
        });
        let floor = seq_at(floor);
        let of = |rows: &[(usize, SeqId)], at: usize| -> Vec<SeqId> {
            rows.iter().filter(|(owner, seq)| *owner == at && *seq >= floor).map(|(_, seq)| *seq).collect()
        };
        for (at, slice) in slices.iter().enumerate() {
            check_scans(&store, slice, floor, of(&rows, at));
        }
        let (owner, seq) = rows.remove(removed.index(rows.len()));
        let bytes = seq.0.to_be_bytes().to_vec();
        assert_eq!(get(&store.snapshot(), &slices[owner], TTLS, seq).unwrap().unwrap(), bytes);
        commit(&store, |batch| assert_eq!(take(batch, &slices[owner], TTLS, seq).unwrap(), Some(bytes)));
        assert_eq!(get(&store.snapshot(), &slices[owner], TTLS, seq).unwrap(), None);
        commit(&store, |batch| assert_eq!(take(batch, &slices[owner], TTLS, seq).unwrap(), None));
        commit(&store, |batch| expire(batch, TABLE, floor, &(0..SLOTS)).unwrap());
        for (at, slice) in slices.iter().enumerate() {
            check_scans(&store, slice, floor, of(&rows, at));
        }
    }
}

/// Returns the rows of a slice in both directions, through a listing, and through a visit of the table.
fn observed(store: &Store, slice: &Slice, floor: SeqId) -> [Vec<(SeqId, Vec<u8>)>; 4] {
    let snapshot = store.snapshot();
    let scan = |direction| {
        let mut scan = Scan::new(&snapshot, slice, floor, direction).unwrap();
        Vec::from_iter(std::iter::from_fn(|| {
            scan.next().unwrap().map(|(seq, row)| (seq, row.to_vec()))
        }))
    };
    let listed = list(&snapshot, TABLE, &(0..SLOTS), floor..SeqId(u64::MAX), 150).unwrap();
    let read = |(_, seq)| (seq, get(&snapshot, slice, TTLS, seq).unwrap().unwrap());
    let mut visited = Vec::new();
    hot_tier::visit_table(&snapshot, Family::Stream, TABLE, &mut |seq, row| {
        visited.push((seq, row.to_vec()));
        Ok(ControlFlow::Continue(()))
    })
    .unwrap();
    let listed = listed.into_iter().map(read).collect();
    [
        scan(Direction::Forward),
        scan(Direction::Reverse),
        listed,
        visited,
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(20, 200)))]

    /// Each write has a pause in milliseconds, a TTL, the lengths of its rows, and a range of rows to delete afterwards.
    #[test]
    fn packed_rows_read_like_single_rows(
        writes in vec((
            prop_oneof![Just(0_u64), 0_u64..3_000],
            proptest::sample::select(TTLS.to_vec()),
            vec(prop_oneof![20 => 1_usize..40, 1 => 1_000_usize..3_000, 1 => Just(70_000)], 1..150),
            (any::<prop::sample::Index>(), 0_usize..80),
        ), 1..6),
        floor in any::<prop::sample::Index>(),
    ) {
        let [packed, single] = [(); 2].map(|()| Store::open_in_memory().unwrap());
        let slice = Slice::new(TABLE, &user("ann"));
        let (mut time, mut seqs) = (0, Vec::<SeqId>::new());
        for (pause, ttl, lengths, (first_deleted, deleted)) in writes {
            time += pause;
            let rows = Vec::from_iter(lengths.into_iter().map(|length| {
                let seq = seqs.last().unwrap_or(&SeqId::ZERO).next(SEQ_EPOCH_MS + time);
                seqs.push(seq);
                (seq, [vec![1], vec![seq.0 as u8; length]].concat())
            }));
            commit(&packed, |batch| {
                let mut writer = PackWriter::new(&slice, ttl);
                rows.iter().for_each(|(seq, row)| writer.append(batch, *seq, row));
                writer.flush(batch);
            });
            commit(&single, |batch| {
                rows.into_iter().for_each(|(seq, row)| append(batch, &slice, ttl, seq, row));
            });
            let taken = [&packed, &single].map(|store| {
                let mut taken = Vec::new();
                commit(store, |batch| {
                    let doomed = seqs.iter().skip(first_deleted.index(seqs.len())).take(deleted);
                    taken.extend(doomed.map(|seq| take(batch, &slice, TTLS, *seq).unwrap()));
                });
                taken
            });
            prop_assert!(taken[0] == taken[1]);
        }
        let floor = *floor.get(&seqs);
        for expires_below in [SeqId::ZERO, floor] {
            let [packed, single] = [&packed, &single].map(|store| {
                commit(store, |batch| expire(batch, TABLE, expires_below, &(0..SLOTS)).unwrap());
                observed(store, &slice, floor)
            });
            prop_assert!(packed == single);
        }
    }
}

#[test]
fn i11_a_pack_has_these_bytes_and_goes_with_its_last_row() {
    let store = Store::open_in_memory().unwrap();
    let slice = Slice::new(TABLE, &user("ann"));
    let stored = || {
        store
            .snapshot()
            .first(Family::Stream, &[]..&[0xff])
            .unwrap()
    };
    commit(&store, |batch| {
        let mut writer = PackWriter::new(&slice, 60);
        writer.append(batch, SeqId(65), &[1, 7]);
        writer.append(batch, SeqId(66), &[1, 8, 9]);
        writer.flush(batch);
    });
    let (key, value) = stored().unwrap();
    assert_eq!(key_encoding::seq_of(&key).unwrap(), SeqId(66));
    assert_eq!(value, [2, 2, 2, 0, 5, 0, 1, 7, 1, 8, 9]);
    commit(&store, |batch| drop(take(batch, &slice, [60], SeqId(66))));
    assert_eq!(stored(), Some((key, vec![2, 2, 2, 0, 2, 0, 1, 7])));
    commit(&store, |batch| drop(take(batch, &slice, [60], SeqId(65))));
    assert_eq!(stored(), None);

    for corrupt in [
        &[2, 0][..],
        &[2, 4, 0, 0],
        &[2, 2, 1, 0],
        &[2, 2, 1, 0, 3, 0, 1],
    ] {
        let row = Entry::parse(SeqId(66), corrupt).and_then(|entry| entry.row(SeqId(66)));
        assert!(row.is_err(), "{corrupt:?}");
    }
}

#[test]
fn expired_buckets_are_gone_and_others_stay() {
    let store = Store::open_in_memory().unwrap();
    let ann = Slice::new(TABLE, &user("ann"));
    let other = Slice::new(TableNumber(8), &user("ann"));
    commit(&store, |batch| {
        for second in 0..100 {
            let seq = seq_at(second * 1_000);
            append(batch, &ann, 30, seq, seq.0.to_be_bytes().to_vec());
            append(batch, &other, 30, seq, seq.0.to_be_bytes().to_vec());
        }
    });
    commit(&store, |batch| {
        expire(batch, TABLE, seq_at(50_000), &(0..SLOTS)).unwrap()
    });
    let left = scanned(&store.snapshot(), &ann, SeqId::ZERO, Direction::Forward);
    assert!(
        (50..=52).contains(&left.len()),
        "whole buckets: {}",
        left.len()
    );
    assert_eq!(
        scanned(&store.snapshot(), &other, SeqId::ZERO, Direction::Forward).len(),
        100
    );
    // Nothing is left to delete, so no range delete is written.
    let mut again = store.batch();
    expire(&mut again, TABLE, seq_at(50_000), &(0..SLOTS)).unwrap();
    assert!(again.is_empty());
}

#[test]
fn a_dropped_slice_leaves_nothing_and_others_stay() {
    let store = Store::open_in_memory().unwrap();
    let [ann, anna] = ["ann", "anna"].map(|name| Slice::new(TABLE, &user(name)));
    commit(&store, |batch| {
        for second in 0..100 {
            for slice in [&ann, &anna] {
                let (ttl, seq) = (if second < 50 { 5 } else { 60 }, seq_at(second * 1_000));
                append(batch, slice, ttl, seq, seq.0.to_be_bytes().to_vec());
            }
        }
    });
    commit(&store, |batch| drop_slice(batch, &ann).unwrap());
    let left =
        |slice: &Slice| scanned(&store.snapshot(), slice, SeqId::ZERO, Direction::Forward).len();
    assert_eq!([left(&ann), left(&anna)], [0, 100]);
}

#[test]
fn a_ttl_has_at_most_64_buckets() {
    for ttl in [1, 2, 5, 30, 60, 3_600, 86_400, 30 * 86_400, u32::MAX] {
        let width_ms = 1_u64 << exponent_of(ttl);
        let buckets = (u64::from(ttl) * 1_000).div_ceil(width_ms);
        assert!((1..=64).contains(&buckets), "{ttl}: {buckets}");
        assert!(bucket_end_ms(ttl, seq_at(5)) > SEQ_EPOCH_MS + 5);
    }
}

#[test]
fn expired_rows_are_below_the_floor() {
    let now = Timestamp::from_unix_ms(SEQ_EPOCH_MS + 60_000);
    assert_eq!(visible_floor(30, now), seq_at(30_000));
    assert_eq!(visible_floor(3_600, now), SeqId::ZERO);
}
