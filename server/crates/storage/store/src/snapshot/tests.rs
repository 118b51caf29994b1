//! Compares snapshots that have uncommitted writes with an ordered map.

use std::collections::BTreeMap;

use kalam_testkit::short_or_long;
use proptest::prelude::*;

use super::*;
use crate::db::Store;
use crate::write_batch::{Batch, Sync};

const KEYS: u8 = 12;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

#[test]
fn snapshots_and_scans_are_send_and_sync() {
    fn check<T: Send + std::marker::Sync + 'static>() {}
    check::<Snapshot>();
    check::<Store>();
    check::<crate::HotScan>();
    check::<crate::StreamScan>();
}

fn write(batch: &mut Batch, model: &mut Model, (kind, key, other): (u8, u8, u8)) {
    match kind {
        0 => {
            batch.delete_range(Family::Keys, vec![key]..vec![other]);
            model.retain(|known, _| !(key..other).contains(&known[0]));
        }
        1 | 2 => {
            batch.delete(Family::Keys, vec![key]);
            model.remove(&[key][..]);
        }
        _ => {
            batch.put(Family::Keys, vec![key], vec![other]);
            model.insert(vec![key], vec![other]);
        }
    }
}

/// Checks the point reads, and the scans of one range from every key in both directions.
fn check(snapshot: &Snapshot, model: &Model, bounds: Range<u8>) {
    let keys = Vec::from_iter((0..KEYS).map(|key| vec![key]));
    let descending = Vec::from_iter(keys.iter().rev().cloned());
    for keys in [&descending, &[&keys[..], &descending[..]].concat()] {
        let values = snapshot.get_many(Family::Keys, keys).unwrap();
        for (key, value) in keys.iter().zip(values) {
            assert_eq!(value.as_deref(), model.get(key).map(Vec::as_slice));
        }
    }
    let values = snapshot.get_many(Family::Keys, &keys).unwrap();
    let (start, end) = ([bounds.start], [bounds.end]);
    let mut cursor = snapshot.cursor(Family::Keys, &start[..]..&end[..]);
    let in_bounds = || model.keys().filter(|key| bounds.contains(&key[0]));
    for (key, value) in keys.iter().zip(values) {
        assert_eq!(
            snapshot.get(Family::Keys, key).unwrap().as_ref(),
            model.get(key)
        );
        assert_eq!(value.as_deref(), model.get(key).map(Vec::as_slice));
        cursor.seek(key);
        for next in in_bounds().filter(|next| *next >= key) {
            assert_eq!(cursor.item().unwrap(), Some((&next[..], &model[next][..])));
            cursor.next();
        }
        assert_eq!(cursor.item().unwrap(), None);
        cursor.seek_back(key);
        for next in in_bounds().rev().filter(|next| *next <= key) {
            assert_eq!(cursor.item().unwrap(), Some((&next[..], &model[next][..])));
            cursor.previous();
        }
        assert_eq!(cursor.item().unwrap(), None);
    }
}

fn writes() -> impl Strategy<Value = Vec<(u8, u8, u8)>> {
    proptest::collection::vec((0..7_u8, 0..KEYS, 0..KEYS), 0..16)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(16, 64)))]

    #[test]
    fn each_version_shows_its_own_uncommitted_writes(
        committed in writes(),
        uncommitted in writes(),
        start in 0..4_u8,
        end in 6..=KEYS,
    ) {
        let store = Store::open_in_memory().unwrap();
        let (mut batch, mut model) = (store.batch(), Model::new());
        for step in committed {
            write(&mut batch, &mut model, step);
        }
        batch.commit(Sync::No).unwrap();
        let mut versions = vec![(store.snapshot(), model.clone())];
        for step in uncommitted {
            let mut batch = Batch::over(&versions.last().unwrap().0);
            write(&mut batch, &mut model, step);
            versions.push((batch.into_snapshot([]), model.clone()));
        }
        for (snapshot, model) in &versions {
            check(snapshot, model, start..end);
            check(&snapshot.committed(), &versions[0].1, start..end);
        }
    }
}

#[test]
fn a_key_that_was_written_and_deleted_again_leaves_nothing_to_skip() {
    let mut batch = Batch::over(&Store::open_in_memory().unwrap().snapshot());
    batch.put(Family::Rows, vec![1], vec![1]);
    batch.delete(Family::Rows, vec![1]);
    assert!(batch.into_snapshot([]).pending_in(Family::Rows).is_none());
}
