use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use kalam_link_core::ErrorCode;
use kalam_testkit::short_or_long;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The keys and values of all column families.
type Contents = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

fn contents(store: &Store) -> Contents {
    let snapshot = store.snapshot();
    let mut found = Contents::new();
    for family in Family::ALL {
        let mut visit = |key: &[u8], value: &[u8]| {
            found.insert((family, key.to_vec()), value.to_vec());
            Ok(ControlFlow::Continue(()))
        };
        snapshot.scan(family, &[]..&[0xff], &mut visit).unwrap();
    }
    found
}

/// Copies the files of a database, and retries if background work changed them in the meantime.
fn copy_directory(from: &Path, to: &Path) {
    loop {
        let before = listing(from);
        let _ = fs::remove_dir_all(to);
        fs::create_dir_all(to).unwrap();
        let copied = before
            .iter()
            .all(|(name, _)| fs::copy(from.join(name), to.join(name)).is_ok());
        if copied && listing(from) == before {
            return;
        }
    }
}

fn listing(dir: &Path) -> BTreeMap<String, u64> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    entries
        .filter_map(|entry| {
            Some((
                entry.file_name().into_string().unwrap(),
                entry.metadata().ok()?.len(),
            ))
        })
        .collect()
}

/// Returns the active log, which has the highest number.
fn newest_log(dir: &Path) -> PathBuf {
    let name = listing(dir)
        .into_keys()
        .filter(|name| name.ends_with(".log"))
        .max()
        .unwrap();
    dir.join(name)
}

#[derive(Clone, Debug)]
struct Commit {
    /// The keys to write in each of three column families. A value of `None` deletes the key.
    writes: Vec<(u8, Option<u16>)>,
    sync: bool,
    flush: bool,
    /// The point at which the log of a copy taken after this commit is truncated.
    cut: Option<u16>,
}

fn commit() -> impl Strategy<Value = Commit> {
    let write = (any::<u8>(), proptest::option::of(any::<u16>()));
    (
        vec(write, 1..20),
        any::<bool>(),
        proptest::bool::weighted(0.1),
        proptest::option::of(any::<u16>()),
    )
        .prop_map(|(writes, sync, flush, cut)| Commit {
            writes,
            sync,
            flush,
            cut,
        })
}

fn apply(store: &Store, commit: &Commit, number: usize) {
    let mut batch = store.batch();
    for (key, value) in &commit.writes {
        for family in [Family::Rows, Family::Keys, Family::Tombstones] {
            match value {
                Some(value) => batch.put(
                    family,
                    vec![*key],
                    vec![*value as u8; usize::from(*value) % 900],
                ),
                None => batch.delete_range(family, vec![*key]..vec![key.saturating_add(3)]),
            }
        }
    }
    batch.put(Family::Meta, vec![200], number.to_be_bytes().to_vec());
    batch
        .commit(if commit.sync { Sync::Yes } else { Sync::No })
        .unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(short_or_long(3, 12)))]

    #[test]
    fn i3_a_crash_leaves_a_whole_number_of_commits(commits in vec(commit(), 1..25)) {
        let home = tempfile::tempdir().unwrap();
        let (dir, copy) = (home.path().join("data"), home.path().join("copy"));
        let options = StoreOptions::default();
        let store = Store::open(&dir, &options).unwrap();
        let mut states = vec![contents(&store)];
        let mut in_files = 0;
        for (index, commit) in commits.iter().enumerate() {
            apply(&store, commit, index + 1);
            states.push(contents(&store));
            if commit.flush {
                store.flush().unwrap();
                in_files = index + 1;
            }
            let Some(cut) = commit.cut else { continue };
            copy_directory(&dir, &copy);
            let log = fs::OpenOptions::new().write(true).open(newest_log(&copy)).unwrap();
            let length = log.metadata().unwrap().len();
            log.set_len(length * u64::from(cut) / u64::from(u16::MAX)).unwrap();
            // The machine may crash at any point in the log, even before the first fsync was recorded.
            fs::remove_file(copy.join(crate::wal::sync_marker::FILE_NAME)).unwrap();
            let survived = contents(&Store::open(&copy, &options).unwrap());
            let number = states.iter().rposition(|state| *state == survived);
            let number = number.expect("the state after some commit");
            prop_assert!(number >= in_files || states[in_files] == survived);
            if cut == u16::MAX {
                prop_assert_eq!(&survived, &states[index + 1]);
            }
        }
    }
}

#[test]
fn i12_a_commit_without_sync_survives_a_crash_of_the_process() {
    let home = tempfile::tempdir().unwrap();
    let (dir, copy) = (home.path().join("data"), home.path().join("copy"));
    let store = Store::open(&dir, &StoreOptions::default()).unwrap();
    for number in 0..50 {
        let writes = vec![(number, Some(u16::from(number)))];
        apply(
            &store,
            &Commit {
                writes,
                sync: false,
                flush: false,
                cut: None,
            },
            usize::from(number),
        );
    }
    copy_directory(&dir, &copy);
    let again = Store::open(&copy, &StoreOptions::default()).unwrap();
    assert_eq!(contents(&again), contents(&store));
}

#[test]
fn a_store_survives_a_restart() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("some/where");
    let before = {
        let store = Store::open(&dir, &StoreOptions::default()).unwrap();
        apply(
            &store,
            &Commit {
                writes: vec![(1, Some(5))],
                sync: true,
                flush: false,
                cut: None,
            },
            1,
        );
        store.sync_wal().unwrap();
        contents(&store)
    };
    let store = Store::open(&dir, &StoreOptions::default()).unwrap();
    assert_eq!(contents(&store), before);
    assert!(store.statistics().rows > 0);
}

#[test]
fn a_directory_can_be_opened_only_once() {
    let home = tempfile::tempdir().unwrap();
    let _store = Store::open(home.path(), &StoreOptions::default()).unwrap();
    let second = Store::open(home.path(), &StoreOptions::default());
    assert!(matches!(second.err(), Some(Error::InUse { .. })));
}

#[test]
fn a_store_is_closed_when_its_last_snapshot_is_dropped() {
    use futures::FutureExt as _;
    let home = tempfile::tempdir().unwrap();
    let store = Store::open(home.path(), &StoreOptions::default()).unwrap();
    let (snapshot, mut closed) = (store.snapshot(), Box::pin(store.closed()));
    drop(store);
    assert_eq!((&mut closed).now_or_never(), None);
    drop(snapshot);
    assert_eq!(closed.now_or_never(), Some(()));
    Store::open(home.path(), &StoreOptions::default()).unwrap();
}

#[test]
fn failing_to_create_the_lock_is_not_reported_as_in_use() {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("LOCK")).unwrap();
    let error = Store::open(home.path(), &StoreOptions::default()).err();
    assert!(matches!(error, Some(Error::Open { .. })), "{error:?}");
}

/// RocksDB would treat the directory as empty, and delete the remaining files on the second start.
#[test]
fn an_incomplete_copy_is_rejected_and_left_unchanged() {
    let home = tempfile::tempdir().unwrap();
    let (dir, options) = (home.path(), StoreOptions::default());
    let store = Store::open(dir, &options).unwrap();
    insert(&store, 0..5);
    store.flush().unwrap();
    insert(&store, 5..9);
    drop(store);
    fs::remove_file(dir.join("CURRENT")).unwrap();
    let before = listing(dir);
    for open in [Store::open, Store::recover] {
        let error = open(dir, &options).err();
        assert!(matches!(error, Some(Error::Incomplete { .. })), "{error:?}");
        assert_eq!(listing(dir), before);
    }
}

/// The first start creates a manifest, `CURRENT` and the first log, in this order.
#[test]
fn an_interrupted_first_start_can_be_repeated() {
    let home = tempfile::tempdir().unwrap();
    let (whole, options) = (home.path().join("whole"), StoreOptions::default());
    drop(Store::open(&whole, &options).unwrap());
    let manifest = fs::read_to_string(whole.join("CURRENT")).unwrap();
    for has_current in [false, true] {
        let dir = home.path().join(format!("killed {has_current}"));
        fs::create_dir(&dir).unwrap();
        fs::copy(whole.join(manifest.trim()), dir.join("MANIFEST-000001")).unwrap();
        if has_current {
            fs::write(dir.join("CURRENT"), FIRST_MANIFEST).unwrap();
        }
        insert(&Store::open(&dir, &options).unwrap(), 0..2);
        assert_eq!(inserted(&Store::open(&dir, &options).unwrap()), 2);
    }
}

/// Returns options with a write buffer so small that rows fill it long before their keys do.
fn small() -> StoreOptions {
    StoreOptions {
        write_buffer_bytes: 1 << 20,
        ..StoreOptions::default()
    }
}

/// Writes more than fits into the memtables, so that the first rows end up in SST files and the rest in the log.
fn fill(dir: &Path) {
    let store = Store::open(dir, &small()).unwrap();
    insert(&store, 0..60);
    while store.statistics().live_file_bytes == 0 {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Inserts a long row and its key for each number, with one commit per number.
fn insert(store: &Store, numbers: Range<u8>) {
    for number in numbers {
        let mut batch = store.batch();
        batch.put(Family::Rows, vec![number], vec![number; 10_000]);
        batch.put(Family::Keys, vec![number], vec![number]);
        batch.commit(Sync::Yes).unwrap();
    }
}

/// Counts the inserted rows from the first one, and checks that none lacks its row or its key.
fn inserted(store: &Store) -> u8 {
    let contents = contents(store);
    let numbers = |wanted: Family| -> Vec<u8> {
        let keys = contents.keys().filter(|(family, _)| *family == wanted);
        keys.map(|(_, key)| key[0]).collect()
    };
    let rows = numbers(Family::Rows);
    let count = u8::try_from(rows.len()).unwrap();
    assert_eq!(rows, (0..count).collect::<Vec<_>>());
    assert_eq!(rows, numbers(Family::Keys));
    count
}

fn logs(dir: &Path) -> Vec<PathBuf> {
    let names = listing(dir).into_keys();
    let logs = names.filter(|name| name.ends_with(".log"));
    logs.map(|name| dir.join(name)).collect()
}

#[test]
fn i12_a_missing_log_is_not_treated_as_empty() {
    let home = tempfile::tempdir().unwrap();
    let (dir, options) = (home.path(), StoreOptions::default());
    fill(dir);
    for log in logs(dir) {
        fs::remove_file(log).unwrap();
    }
    for _ in 0..2 {
        let error = Store::open(dir, &options).err();
        assert!(matches!(error, Some(Error::MissingLog { .. })), "{error:?}");
    }
    let in_files = inserted(&Store::recover(dir, &options).unwrap());
    assert!((1..60).contains(&in_files), "{in_files}");
    assert_eq!(inserted(&Store::open(dir, &options).unwrap()), in_files);
}

/// Returns a directory as it is left when the process is killed during its first flush.
fn killed_in_first_flush(home: &Path) -> PathBuf {
    let mut settings = database_options(&small());
    // Limit the bytes per second, so that a flush usually takes longer than a copy.
    settings.set_ratelimiter(4_000, 100_000, 10);
    for attempt in 0.. {
        let [dir, killed] = ["data", "killed"].map(|name| home.join(format!("{name}-{attempt}")));
        let store = Store::open_in(&dir, &small(), &settings).unwrap();
        insert(&store, 0..60);
        while !listing(&dir).keys().any(|name| name.ends_with(".sst")) {
            std::thread::sleep(Duration::from_millis(1));
        }
        copy_directory(&dir, &killed);
        if logs(&killed).len() == 2 {
            return killed;
        }
    }
    unreachable!("there is always another attempt")
}

#[test]
fn i12_losing_the_older_of_two_logs_is_detected() {
    let home = tempfile::tempdir().unwrap();
    let killed = killed_in_first_flush(home.path());
    let copy = home.path().join("copy");
    for is_truncated in [false, true] {
        copy_directory(&killed, &copy);
        let older = logs(&copy).remove(0);
        fs::remove_file(&older).unwrap();
        if is_truncated {
            fs::write(&older, "").unwrap();
        }
        let error = Store::open(&copy, &small()).err();
        assert!(matches!(error, Some(Error::MissingLog { .. })), "{error:?}");
        // The newer log cannot be replayed without the older one.
        let store = Store::recover(&copy, &small()).unwrap();
        assert_eq!(inserted(&store), 0);
    }
}

/// The process was killed during a flush other than the first.
#[test]
fn i12_the_older_of_two_logs_is_replayed_up_to_its_corruption() {
    let home = tempfile::tempdir().unwrap();
    let (dir, copy) = (home.path().join("data"), home.path().join("copy"));
    let options = StoreOptions::default();
    fill(&dir);
    copy_directory(&dir, &copy);
    insert(&Store::open(&dir, &options).unwrap(), 60..70);
    let newer = newest_log(&dir);
    fs::copy(&newer, copy.join(newer.file_name().unwrap())).unwrap();
    let older = logs(&copy).remove(0);
    let mut bytes = fs::read(&older).unwrap();
    // Corrupt the second-to-last row. Each row consists of its number, repeated.
    let offset = bytes.len() - 15_000;
    let damaged = bytes[offset];
    bytes[offset] ^= 1;
    fs::write(&older, bytes).unwrap();
    for _ in 0..2 {
        let error = Store::open(&copy, &options).err();
        assert!(matches!(error, Some(Error::CorruptLog { .. })), "{error:?}");
    }
    let store = Store::recover(&copy, &options).unwrap();
    assert_eq!(inserted(&store), damaged);
}

#[test]
fn i11_a_directory_of_a_newer_version_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    {
        let store = Store::open(home.path(), &StoreOptions::default()).unwrap();
        let mut batch = store.batch();
        system_records::put_format_version(&mut batch, FORMAT_VERSION + 1);
        batch.commit(Sync::Yes).unwrap();
    }
    let again = Store::open(home.path(), &StoreOptions::default());
    assert!(matches!(again.err(), Some(Error::NewerVersion { .. })));
}

#[test]
fn i11_a_directory_with_newer_column_families_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    {
        let mut settings = Options::default();
        settings.create_if_missing(true);
        settings.create_missing_column_families(true);
        Database::open_cf(&settings, home.path(), ["rows", "later"]).unwrap();
    }
    let error = Store::open(home.path(), &StoreOptions::default())
        .err()
        .unwrap();
    assert!(matches!(error, Error::NewerVersion { .. }), "{error:?}");
    assert_eq!(error.code(), ErrorCode::StorageUnavailable);
}

#[test]
fn a_file_in_place_of_the_directory_is_an_error() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    fs::write(&file, "x").unwrap();
    let error = Store::open(&file, &StoreOptions::default()).err().unwrap();
    assert!(matches!(error, Error::Directory { .. }));
}

#[test]
fn a_compacted_slot_keeps_nothing_that_was_deleted() {
    let store = Store::open_in_memory().unwrap();
    let prefix = [3_u8, 0xff];
    let mut batch = store.batch();
    for number in 0..100_u8 {
        // Bytes that do not compress.
        let row = (0..10_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8 ^ number);
        batch.put(
            Family::Rows,
            [&prefix[..], &[number]].concat(),
            row.collect(),
        );
    }
    batch.commit(Sync::No).unwrap();
    store.flush().unwrap();
    let before = store.statistics().live_file_bytes;
    let mut batch = store.batch();
    batch.delete_range(Family::Rows, crate::key_encoding::prefix_range(&prefix));
    batch.commit(Sync::No).unwrap();
    store
        .erase_deleted(
            &[].into(),
            &[kalam_model::Slot(0x3ff)].into(),
            kalam_model::Timestamp(0),
        )
        .unwrap();
    let after = store.statistics().live_file_bytes;
    assert!(after < before / 10, "{after} of {before} bytes are left");
}
