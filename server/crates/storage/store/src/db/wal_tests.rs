//! Tests that opening a store detects a damaged write-ahead log.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::wal::inspect::{BLOCK_BYTES, LogCorruption, inspect};
use crate::wal::preallocation::SMALL_COMMITS_MIN;
use tempfile::TempDir;

use crate::system_records::{self, AtRisk, EmptyKey};
use crate::{Error, Family, Reader as _, Store, StoreOptions, Sync};

/// A value longer than a block, so that some commits have several records.
const LONG: usize = 50_000;

fn open(directory: &TempDir) -> Result<Store, Error> {
    Store::open(directory.path(), &StoreOptions::default())
}

fn damage(dir: &Path) -> io::Result<Option<LogCorruption>> {
    inspect(dir, 0, 0).map(|findings| findings.damage)
}

/// Simulates a crash before the last fsync completed, or before its entry in `SYNCED` reached the disk.
fn lose_synced_mark(directory: &TempDir) {
    fs::remove_file(directory.path().join(crate::wal::sync_marker::FILE_NAME)).unwrap();
}

fn log(directory: &TempDir) -> PathBuf {
    let files = fs::read_dir(directory.path()).unwrap();
    let mut logs: Vec<PathBuf> = files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    logs.sort();
    logs.pop().unwrap()
}

/// Writes one synced commit for each number, and returns their byte ranges in the log.
fn write(directory: &TempDir, numbers: Range<u32>) -> Vec<Range<u64>> {
    let store = open(directory).unwrap();
    numbers
        .map(|number| commit(directory, &store, number, (Family::Rows, Sync::Yes)))
        .collect()
}

/// Writes one commit, and returns its byte range in the log.
fn commit(
    directory: &TempDir,
    store: &Store,
    number: u32,
    (family, sync): (Family, Sync),
) -> Range<u64> {
    let length = || fs::metadata(log(directory)).unwrap().len();
    let begin = length();
    let mut batch = store.batch();
    let value = vec![number as u8; if number.is_multiple_of(5) { LONG } else { 100 }];
    batch.put(family, number.to_be_bytes().to_vec(), value);
    batch.commit(sync).unwrap();
    begin..length()
}

/// Records which commits a machine crash may lose.
fn put_at_risk(store: &Store, at_risk: AtRisk) {
    let mut batch = store.batch();
    system_records::AT_RISK.put(&mut batch, &EmptyKey, &at_risk);
    batch.commit(Sync::Yes).unwrap();
}

/// Zeroes a range of the log, as if it had never reached the disk.
fn lose(directory: &TempDir, range: &Range<u64>) {
    change(&log(directory), |bytes| {
        bytes[range.start as usize..range.end as usize].fill(0);
    });
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn numbers(store: &Store) -> Vec<u32> {
    let snapshot = store.snapshot();
    (0..100)
        .filter(|number: &u32| {
            let found = snapshot.get(Family::Rows, &number.to_be_bytes());
            found.unwrap().is_some()
        })
        .collect()
}

#[test]
fn i12_a_corrupt_commit_followed_by_others_is_detected() {
    let directory = TempDir::new().unwrap();
    let ranges = write(&directory, 0..20);
    let path = log(&directory);
    assert_eq!(damage(directory.path()).unwrap(), None);
    let whole = fs::read(&path).unwrap();
    for (number, range) in ranges.iter().enumerate() {
        let middle = (range.start + range.end) / 2;
        change(&path, |bytes| bytes[middle as usize] ^= 1);
        let found = damage(directory.path()).unwrap();
        if number + 1 == ranges.len() {
            // This is indistinguishable from a commit that was being written during a crash.
            assert_eq!(found, None);
        } else {
            let found =
                found.unwrap_or_else(|| panic!("commit {number} is not reported as corrupt"));
            assert_eq!(found.path, path);
            assert!(range.start <= found.offset && found.offset <= middle);
        }
        fs::write(&path, &whole).unwrap();
    }
}

#[test]
fn i12_a_hole_in_the_last_block_is_detected_without_the_sync_marker() {
    for at_risk in [AtRisk::Nothing, AtRisk::Streams] {
        let directory = TempDir::new().unwrap();
        let store = open(&directory).unwrap();
        put_at_risk(&store, at_risk);
        let ranges = [1; 40].map(|n| commit(&directory, &store, n, (Family::Rows, Sync::Yes)));
        drop(store);
        lose_synced_mark(&directory);
        let whole = fs::read(log(&directory)).unwrap();
        assert!(whole.len() < BLOCK_BYTES);
        let sectors = (512..ranges[37].end - 512).step_by(512);
        let length = ranges[20].start + 5..ranges[20].start + 7;
        for lost in sectors.map(|start| start..start + 512).chain([length]) {
            fs::write(log(&directory), &whole).unwrap();
            lose(&directory, &lost);
            let error = open(&directory).err();
            assert!(
                matches!(error, Some(Error::CorruptLog { .. })),
                "{lost:?}: {error:?}"
            );
        }
    }
}

#[test]
fn i12_a_log_may_end_anywhere() {
    let directory = TempDir::new().unwrap();
    write(&directory, 0..12);
    let path = log(&directory);
    let whole = fs::read(&path).unwrap();
    for length in (0..whole.len()).step_by(997) {
        change(&path, |bytes| bytes.truncate(length));
        assert_eq!(damage(directory.path()).unwrap(), None, "at {length}");
        // Space that the file system allocated but that was never written.
        change(&path, |bytes| bytes.resize(length + 100_000, 0));
        assert_eq!(damage(directory.path()).unwrap(), None, "at {length}");
        fs::write(&path, &whole).unwrap();
    }
}

#[test]
fn i12_the_next_run_continues_after_a_torn_write() {
    let directory = TempDir::new().unwrap();
    write(&directory, 0..4);
    change(&log(&directory), |bytes| bytes.truncate(bytes.len() - 1));
    lose_synced_mark(&directory);
    write(&directory, 4..8);
    assert_eq!(damage(directory.path()).unwrap(), None);
    assert_eq!(numbers(&open(&directory).unwrap()), [0, 1, 2, 4, 5, 6, 7]);
}

#[test]
fn i12_a_truncated_log_opens_only_with_recover() {
    let directory = TempDir::new().unwrap();
    let ranges = write(&directory, 0..40);
    let path = log(&directory);
    let whole = fs::read(&path).unwrap();
    for length in [0, ranges[39].end - 1, ranges[38].end, ranges[22].start + 9] {
        fs::write(&path, &whole[..length as usize]).unwrap();
        let error = open(&directory).err();
        assert!(
            matches!(error, Some(Error::ShortLog { .. })),
            "{length}: {error:?}"
        );
    }
    drop(Store::recover(directory.path(), &StoreOptions::default()).unwrap());
    assert_eq!(numbers(&open(&directory).unwrap()), Vec::from_iter(0..22));
}

#[test]
fn i12_a_log_may_lose_only_what_follows_its_last_fsync() {
    let directory = TempDir::new().unwrap();
    let store = open(&directory).unwrap();
    let synced = commit(&directory, &store, 1, (Family::Rows, Sync::No));
    store.sync_wal().unwrap();
    commit(&directory, &store, 2, (Family::Rows, Sync::No));
    drop(store);
    let path = log(&directory);
    let whole = fs::read(&path).unwrap();
    fs::write(&path, &whole[..synced.start as usize]).unwrap();
    assert!(matches!(open(&directory), Err(Error::ShortLog { .. })));
    fs::write(&path, &whole[..synced.end as usize]).unwrap();
    assert_eq!(numbers(&open(&directory).unwrap()), [1]);
}

#[test]
fn i12_a_corrupt_log_opens_only_with_recover() {
    let directory = TempDir::new().unwrap();
    let ranges = write(&directory, 0..8);
    change(&log(&directory), |bytes| {
        bytes[ranges[3].end as usize - 1] ^= 1
    });
    for _ in 0..2 {
        assert!(matches!(open(&directory), Err(Error::CorruptLog { .. })));
    }
    let store = Store::recover(directory.path(), &StoreOptions::default()).unwrap();
    assert_eq!(numbers(&store), [0, 1, 2]);
    drop(store);
    let store = open(&directory).unwrap();
    assert_eq!(numbers(&store), [0, 1, 2]);
    let at_risk = system_records::AT_RISK
        .get(&store.snapshot(), &EmptyKey)
        .unwrap();
    assert_eq!(at_risk, Some(AtRisk::Everything));
}

#[test]
fn unsynced_commits_may_reach_the_disk_with_holes() {
    let directory = TempDir::new().unwrap();
    let store = open(&directory).unwrap();
    put_at_risk(&store, AtRisk::Everything);
    let ranges: Vec<Range<u64>> = (0..12)
        .map(|number| commit(&directory, &store, number, (Family::Rows, Sync::No)))
        .collect();
    drop(store);
    lose(&directory, &ranges[5]);
    assert!(damage(directory.path()).unwrap().is_some());
    assert_eq!(numbers(&open(&directory).unwrap()), [0, 1, 2, 3, 4]);
}

/// RocksDB skips zeros up to the end of their block, and reports nothing if the next block starts with a commit.
#[test]
fn i12_no_commit_that_follows_a_hole_is_applied() {
    for recovers in [false, true] {
        let directory = TempDir::new().unwrap();
        let store = open(&directory).unwrap();
        put_at_risk(&store, AtRisk::Everything);
        let first = commit(&directory, &store, 1, (Family::Rows, Sync::No));
        let mut batch = store.batch();
        // The length of this value takes two more bytes than that of the first.
        let overhead = (first.end - first.start) as usize - 100 + 2;
        let filling = vec![2; BLOCK_BYTES - first.end as usize - overhead];
        batch.put(Family::Rows, 2_u32.to_be_bytes().to_vec(), filling);
        batch.commit(Sync::No).unwrap();
        let third = commit(&directory, &store, 3, (Family::Rows, Sync::No));
        assert_eq!(third.start, BLOCK_BYTES as u64);
        drop(store);
        lose(&directory, &(first.end..third.start));
        if recovers {
            drop(Store::recover(directory.path(), &StoreOptions::default()).unwrap());
        }
        assert_eq!(numbers(&open(&directory).unwrap()), [1]);
    }
}

#[test]
fn i12_no_commit_that_follows_a_truncated_log_is_applied() {
    let directory = TempDir::new().unwrap();
    let store = open(&directory).unwrap();
    put_at_risk(&store, AtRisk::Everything);
    let ranges = [1, 2, 3].map(|n| commit(&directory, &store, n, (Family::Rows, Sync::No)));
    drop(store);
    let (path, whole) = (log(&directory), fs::read(log(&directory)).unwrap());
    fs::write(&path, &whole[..ranges[0].end as usize]).unwrap();
    let next_log = directory.path().join("000099.log");
    fs::write(next_log, &whole[ranges[2].start as usize..]).unwrap();
    assert_eq!(numbers(&open(&directory).unwrap()), [1]);
}

/// Writes enough small synced commits for the log to be preallocated, and returns the log as a crash would leave it.
fn preallocated_log(directory: &TempDir, store: &Store) -> Vec<u8> {
    for _ in 0..SMALL_COMMITS_MIN {
        commit(directory, store, 1, (Family::Rows, Sync::Yes));
    }
    let later = [2, 3, 4].map(|n| commit(directory, store, n, (Family::Rows, Sync::Yes)));
    assert!(later.iter().all(Range::is_empty), "the log has grown");
    fs::read(log(directory)).unwrap()
}

#[test]
fn i12_preallocated_zeros_hide_no_lost_commit() {
    let directory = TempDir::new().unwrap();
    let whole = preallocated_log(&directory, &open(&directory).unwrap());
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    for lost in [0..512, end - 1_024..end - 512, end - 50..end] {
        fs::write(log(&directory), &whole).unwrap();
        lose(&directory, &lost);
        let error = open(&directory).err();
        let is_reported = matches!(
            error,
            Some(Error::CorruptLog { .. } | Error::ShortLog { .. })
        );
        assert!(is_reported, "{lost:?}: {error:?}");
    }
    fs::write(log(&directory), &whole).unwrap();
    assert_eq!(numbers(&open(&directory).unwrap()), [1, 2, 3, 4]);
}

#[test]
fn a_checkpoint_has_no_preallocated_zeros() {
    let directory = TempDir::new().unwrap();
    let store = open(&directory).unwrap();
    let whole = preallocated_log(&directory, &store);
    let checkpoint = store.checkpoint_after(&store.snapshot()).unwrap();
    let mut files = checkpoint.files.iter();
    let listed = files.find(|file| file.name.ends_with(".log")).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
    assert_eq!(listed.bytes, end);
    checkpoint.verify(crate::SstFiles::Read).unwrap();
}

/// Flushes a store, and zeroes a sector of what the flush has added to the MANIFEST. Returns the log that the flush has deleted.
fn flush_with_a_hole(directory: &TempDir) -> (PathBuf, Vec<u8>) {
    let store = open(directory).unwrap();
    for (number, family) in (1..).zip(Family::ALL) {
        commit(directory, &store, number, (family, Sync::Yes));
    }
    let current = fs::read_to_string(directory.path().join("CURRENT")).unwrap();
    let manifest = directory.path().join(current.trim_end());
    let before = fs::metadata(&manifest).unwrap().len() as usize;
    let deleted = (log(directory), fs::read(log(directory)).unwrap());
    store.flush().unwrap();
    commit(directory, &store, 7, (Family::Rows, Sync::Yes));
    drop(store);
    change(&manifest, |bytes| {
        bytes[before.next_multiple_of(512)..][..512].fill(0);
        let rest = &bytes[before.next_multiple_of(512) + 512..];
        assert!(rest.iter().any(|byte| *byte != 0));
    });
    deleted
}

#[test]
fn i12_a_hole_in_the_manifest_is_repaired_only_if_no_file_is_missing() {
    let directory = TempDir::new().unwrap();
    let (path, deleted) = flush_with_a_hole(&directory);
    assert!(matches!(open(&directory), Err(Error::CorruptFile { .. })));
    fs::write(path, deleted).unwrap();
    assert_eq!(numbers(&open(&directory).unwrap()), [1, 7]);
}

/// Returns whether the store opens when its log has a hole among unsynced commits and ends with the commits in `last`.
fn opens_with_a_hole(at_risk: AtRisk, last: &[(Family, Sync)]) -> bool {
    let directory = TempDir::new().unwrap();
    let store = open(&directory).unwrap();
    put_at_risk(&store, at_risk);
    let streams = [(Family::Stream, Sync::No); 12];
    let ranges: Vec<Range<u64>> = (0..)
        .zip(streams.iter().chain(last))
        .map(|(number, written)| commit(&directory, &store, number, *written))
        .collect();
    drop(store);
    lose(&directory, &ranges[5]);
    assert!(damage(directory.path()).unwrap().is_some());
    lose_synced_mark(&directory);
    match open(&directory) {
        Ok(_) => true,
        Err(Error::CorruptLog { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn i12_at_risk_commits_may_be_missing_unless_a_later_fsync_completed() {
    let event = (Family::Stream, Sync::No);
    for at_risk in [AtRisk::Streams, AtRisk::Everything] {
        assert!(opens_with_a_hole(at_risk, &[]));
        // With a request id, rows of a STREAM table are synced too.
        for family in [Family::Rows, Family::Stream] {
            let synced = (family, Sync::Yes);
            // The machine may have crashed during this fsync.
            assert!(opens_with_a_hole(at_risk, &[synced]));
            assert!(!opens_with_a_hole(at_risk, &[synced, event]));
        }
    }
}

/// A second server may inspect the logs while the first is removing those that it no longer needs.
#[cfg(unix)]
#[test]
fn a_log_that_vanishes_is_skipped() {
    let directory = TempDir::new().unwrap();
    write(&directory, 0..4);
    std::os::unix::fs::symlink("nowhere", directory.path().join("000001.log")).unwrap();
    assert_eq!(damage(directory.path()).unwrap(), None);
}
