use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::Int64Type;
use kalam_model::{DataType, ErrorCode, PendingSegment, Row, Timestamp, Value};
use kalam_segment::{FileOptions, block_on, file_names};
use kalam_testkit::short_or_long;
use proptest::collection::vec;
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::testing::{commit, data_type, nullable_value, table, user};
use crate::{
    ColumnBatch, Direction, Lookup, PruningBounds, ScanFilter, ScanRequest, SliceReader, Store,
    StoreOptions, row_codec,
};

/// A slice in which row n has the sequence number n + 1.
struct Sample {
    store: Store,
    layouts: Arc<Layouts>,
    slice: Slice,
}

impl Sample {
    fn new(store: Store, types: &[DataType], rows: &[Row]) -> Self {
        let layouts = Arc::new(Layouts::new(vec![table(types)]));
        let slice = Slice::new(layouts.current().number, &user("ann"));
        commit(&store, |batch| {
            for (seq, row) in (1..).zip(rows) {
                let key = layouts.key_of(row).unwrap_or_default();
                hot_tier::insert(
                    batch,
                    &slice,
                    SeqId(seq),
                    &key,
                    row_codec::encode(&layouts, row).unwrap(),
                );
            }
        });
        Self {
            store,
            layouts,
            slice,
        }
    }

    /// Creates rows that hold their own sequence number and a string, so that the two columns have different page
    /// boundaries.
    fn numbered(store: Store, count: i64, text_bytes: usize) -> Self {
        let row = |n: i64| {
            Row(vec![
                Value::BigInt(n),
                Value::Text(
                    format!("{:x}", n.wrapping_mul(0x1e37_79b9_7f4a_7c15))
                        + &".".repeat(text_bytes),
                ),
            ])
        };
        Self::new(
            store,
            &[DataType::BigInt, DataType::Text],
            &Vec::from_iter((1..=count).map(row)),
        )
    }

    fn flush(&self, first: u64, last: u64) -> Segment {
        let (snapshot, seqs) = (self.store.snapshot(), range(first, last));
        let directory =
            directories::choose(&snapshot, self.layouts.current(), &user("ann")).unwrap();
        let mut builder = SegmentBuilder::new(
            &snapshot,
            &self.layouts,
            PendingSegment {
                name: SeqId(first << 32 | last),
                seqs,
                folder: directory,
            },
        )
        .unwrap();
        while block_on(builder.step()).unwrap() {}
        let built = builder.finish(Timestamp(0)).unwrap().unwrap();
        let segment = block_on(built.store(&self.store.files().unwrap().local())).unwrap();
        commit(&self.store, |batch| {
            replace(batch, &self.slice, seqs, Some(&segment)).unwrap();
        });
        segment
    }

    fn reader(&self) -> SliceReader {
        SliceReader::new(
            &self.store.snapshot(),
            &self.layouts,
            self.slice.clone(),
            Timestamp(0),
        )
    }

    fn rows(&self) -> Result<Vec<Row>, Error> {
        let mut rows = self.reader().rows(SeqRange::ALL, Direction::Forward)?;
        std::iter::from_fn(|| block_on(rows.next()).transpose())
            .map(|found| Ok(found?.1))
            .collect()
    }

    fn scan(
        &self,
        wanted: ScanRequest,
        seqs: SeqRange,
        direction: Direction,
        batch_rows: usize,
        mut limit: usize,
    ) -> Vec<ColumnBatch> {
        let mut batches = self
            .reader()
            .batches(Arc::new(wanted), None, seqs, direction)
            .unwrap();
        let mut found = Vec::new();
        while limit > 0
            && let Some(columns) = block_on(batches.next(batch_rows, limit)).unwrap()
        {
            assert!(columns.rows <= batch_rows);
            limit -= columns.rows;
            found.extend((columns.rows > 0).then_some(columns));
        }
        found
    }
}

fn range(first: u64, last: u64) -> SeqRange {
    SeqRange::new(SeqId(first), SeqId(last))
}

fn in_memory() -> Store {
    Store::open_in_memory().unwrap()
}

/// Opens a store without a cache, so that every read goes to the file.
fn on_disk(directory: &TempDir) -> Store {
    let files = FileOptions {
        local: Some(directory.path().join("storage")),
        cache_bytes: 0,
        ..FileOptions::default()
    };
    Store::open(&directory.path().join("db"), &StoreOptions::default())
        .unwrap()
        .with_files(files)
}

fn path_of(directory: &TempDir, segment: &Segment) -> PathBuf {
    directory
        .path()
        .join("storage")
        .join(file_names::path(&segment.place, segment.name))
}

fn numbers(array: &ArrayRef) -> &[i64] {
    array.as_primitive::<Int64Type>().values()
}

/// Returns a filter for rows whose first column is at least `min` and a multiple of `step`. It counts the rows that it
/// evaluates in `seen`.
fn multiples(min: i64, step: i64, seen: Arc<AtomicUsize>) -> ScanFilter {
    ScanFilter {
        columns: vec![0, 1],
        passes: Arc::new(move |rows: ColumnBatch| {
            seen.fetch_add(rows.rows, Ordering::Relaxed);
            Ok(numbers(&rows.arrays[0])
                .iter()
                .map(|n| Some(*n >= min && n % step == 0))
                .collect())
        }),
        may_pass: Some(Arc::new(move |bounds: &PruningBounds| {
            Ok(numbers(&bounds.columns[0].as_ref().unwrap().max)
                .iter()
                .map(|max| *max >= min)
                .collect())
        })),
    }
}

fn typed_rows() -> impl Strategy<Value = (Vec<DataType>, Vec<Vec<Value>>)> {
    vec(data_type(), 1..8).prop_flat_map(|types| {
        let row = Vec::from_iter(types.iter().map(|data_type| nullable_value(*data_type)));
        (Just(types), vec(row, 1..12))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(24, 256)))]

    #[test]
    fn rows_of_all_types_round_trip_bit_for_bit((types, rows) in typed_rows()) {
        let rows = Vec::from_iter(rows.into_iter().map(Row));
        let sample = Sample::new(in_memory(), &types, &rows);
        let bytes = || Vec::from_iter(sample.rows().unwrap().iter().map(|row| row_codec::encode(&sample.layouts, row).unwrap()));
        let hot = bytes();
        let segment = sample.flush(1, 100);
        prop_assert_eq!(bytes(), hot);
        prop_assert_eq!(sample.flush(1, 100), segment, "the same rows give the same file");
    }
}

#[test]
fn i14_any_scan_returns_the_live_rows_in_order() {
    let sample = Sample::numbered(in_memory(), 14_000, 900);
    let is_dead =
        |n: u64| n <= 13_000 && (n.is_multiple_of(7) && n < 6_000 || (7_000..9_500).contains(&n));
    // The second segment has two row groups.
    for segment in [sample.flush(1, 2_000), sample.flush(2_001, 13_000)] {
        let dead = (segment.seqs.first.0..=segment.seqs.last.0).filter(|n| is_dead(*n));
        commit(&sample.store, |batch| {
            dead.for_each(|n| mark_dead(batch, &sample.slice, segment.name, SeqId(n)))
        });
    }
    let filters = prop::option::of((0..14_000_i64, prop_oneof![1..4_i64, 500..3_000_i64]));
    let limits = prop_oneof![1..60_usize, Just(usize::MAX)];
    proptest!(ProptestConfig::with_cases(short_or_long(24, 256)), |(first in 0..9_000_u64, last in 5_000..15_000_u64, filter in filters, batch_rows in 100..9_000_usize, limit in limits, is_reverse: bool)| {
        let passes = |n: &i64| filter.is_none_or(|(min, step)| *n >= min && n % step == 0);
        let live = (first.max(1)..=last.min(14_000)).filter(|n| !is_dead(*n));
        let mut expected = Vec::from_iter(live.map(u64::cast_signed).filter(passes));
        let direction = if is_reverse { Direction::Reverse } else { Direction::Forward };
        expected.sort_by_key(|n| if is_reverse { -n } else { *n });
        expected.truncate(limit);
        let scan = |columns| {
            let filter = filter.map(|(min, step)| multiples(min, step, Arc::default()));
            sample.scan(ScanRequest { columns, filter }, range(first, last), direction, batch_rows, limit)
        };
        prop_assert_eq!(scan(Vec::new()).iter().map(|batch| batch.rows).sum::<usize>(), expected.len());
        let found = scan(vec![2, 1, 0]);
        for column in [0, 2] {
            prop_assert_eq!(&Vec::from_iter(found.iter().flat_map(|batch| numbers(&batch.arrays[column]).to_vec())), &expected);
        }
    });
    proptest!(ProptestConfig::with_cases(short_or_long(24, 256)), |(seqs in prop::collection::hash_set(1..15_000_u64, 1..40))| {
        let seqs = Vec::from_iter(seqs.into_iter().map(SeqId));
        for (seq, row) in seqs.iter().zip(block_on(sample.reader().rows_at(&seqs, usize::MAX)).unwrap().unwrap()) {
            let expected = (seq.0 <= 14_000 && !is_dead(seq.0)).then(|| Value::BigInt(seq.0.cast_signed()));
            prop_assert_eq!(row.map(|row| row.0[0].clone()), expected);
        }
    });
}

#[test]
fn counts_and_bounds_skip_files_and_pages() {
    let directory = tempfile::tempdir().unwrap();
    let sample = Sample::numbered(on_disk(&directory), 20_000, 0);
    fs::remove_file(path_of(&directory, &sample.flush(1, 10_000))).unwrap();
    sample.flush(10_001, 20_000);
    let count = |filter| {
        let found = sample.scan(
            ScanRequest {
                columns: Vec::new(),
                filter,
            },
            SeqRange::ALL,
            Direction::Forward,
            8_192,
            usize::MAX,
        );
        found.iter().map(|batch| batch.rows).sum::<usize>()
    };
    assert_eq!(count(None), 20_000);
    let seen = Arc::<AtomicUsize>::default();
    assert_eq!(count(Some(multiples(19_991, 1, Arc::clone(&seen)))), 10);
    assert!(seen.load(Ordering::Relaxed) <= 1_024, "{seen:?}");
    assert_eq!(sample.rows().unwrap_err().code(), ErrorCode::DataCorrupt);
}

#[test]
fn large_rows_are_decoded_a_few_at_a_time() {
    let sample = Sample::numbered(in_memory(), 60, 1 << 20);
    sample.flush(1, 60);
    let found = sample.scan(
        ScanRequest {
            columns: vec![1],
            filter: None,
        },
        SeqRange::ALL,
        Direction::Forward,
        8_192,
        usize::MAX,
    );
    assert!(found.iter().all(|batch| batch.rows <= 8));
    let (mut lookup, seqs) = (
        Lookup::new(sample.reader()),
        Vec::from_iter((1..=60).rev().map(SeqId)),
    );
    for (index, seq) in seqs.iter().enumerate() {
        let row = block_on(lookup.by_seq(*seq, &seqs[index + 1..]))
            .unwrap()
            .unwrap();
        assert_eq!(row.0[0], Value::BigInt(seq.0.cast_signed()));
    }
}

#[test]
fn no_flipped_bit_produces_a_wrong_row() {
    // The small file is fetched whole, and the large one block by block.
    for (rows, flips) in [
        (200, short_or_long(200, 1_800)),
        (40_000, short_or_long(12, 200)),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let sample = Sample::numbered(on_disk(&directory), rows, 0);
        let path = path_of(&directory, &sample.flush(1, 40_000));
        let intact = fs::read(&path).unwrap();
        assert_eq!(intact.len() > 256 << 10, rows > 200, "{}", intact.len());
        for flip in 0..flips {
            let mut bytes = intact.clone();
            bytes[flip * (intact.len() - 1) / (flips - 1)] ^= 1 << (flip % 8);
            fs::write(&path, bytes).unwrap();
            assert_eq!(
                sample.rows().err().map(|error| error.code()),
                Some(ErrorCode::DataCorrupt),
                "{flip}"
            );
        }
        fs::write(&path, &intact[..intact.len() / 2]).unwrap();
        assert!(
            sample
                .rows()
                .unwrap_err()
                .to_string()
                .contains("shorter than")
        );
    }
}

#[test]
fn i15_a_stale_index_entry_does_not_revive_a_cached_row() {
    let sample = Sample::numbered(Store::open_in_memory().unwrap(), 2, 0);
    let segment = sample.flush(1, 2);
    let live_rows = || {
        let rows = block_on(
            sample
                .reader()
                .rows_of_entries(&[SeqId(1), SeqId(2)], usize::MAX),
        );
        rows.unwrap().unwrap().iter().flatten().count()
    };
    assert_eq!([live_rows(), live_rows()], [2, 2]);
    assert_eq!(sample.store.statistics().row_cache.hits, 2);
    commit(&sample.store, |batch| {
        mark_dead(batch, &sample.slice, segment.name, SeqId(1));
        let sweep = system_records::Sweep {
            deferred: None,
            table: sample.slice.table(),
            scope: user("ann"),
            until: SeqId(4),
        };
        system_records::SWEEPS.put(batch, &sample.slice, &sweep);
    });
    assert_eq!(live_rows(), 1);
}

#[test]
fn the_row_cache_is_bounded_and_emptied_by_an_erasure() {
    let (dir, row_cache_bytes) = (TempDir::new().unwrap(), 50_000);
    let options = StoreOptions {
        row_cache_bytes,
        ..StoreOptions::default()
    };
    let sample = Sample::numbered(Store::open(dir.path(), &options).unwrap(), 1_000, 100);
    let seqs = Vec::from_iter((1..=1_000).map(SeqId));
    block_on(sample.reader().rows_of_entries(&seqs, usize::MAX)).unwrap();
    let bytes = || sample.store.statistics().row_cache.bytes as usize;
    assert!((row_cache_bytes / 2..=row_cache_bytes).contains(&bytes()));
    sample
        .store
        .erase_deleted(
            &BTreeSet::new(),
            &[kalam_model::Slot(0)].into(),
            Timestamp(0),
        )
        .unwrap();
    assert_eq!(bytes(), 0);
}
