//! Captures commits in memory for continuous backups, and replays them onto a copy of an earlier checkpoint.
//!
//! The write-ahead log is not read instead, because RocksDB would have to keep its files, which hold erased data and can
//! fill the disk.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kalam_model::{Segment, Timestamp, Upload, UploadState, UserId, UserRecord, clock};
use kalam_segment::uploaded_file::UploadedFile;
use rocksdb::{WriteBatch, WriteOptions};

use super::{Entry, Family, Reader as _, Store, StoreState};
use crate::error::Error;
use crate::snapshot::Snapshot;
use crate::system_records::{self, SEGMENTS, USERS};
use crate::uploads::{self, UPLOADS};
use crate::worker::Signal;

/// The size at which the reader is woken early.
const WAKE_BYTES: usize = 4 << 20;

/// The size at which the capture is interrupted, so that a slow reader never delays writes.
const BYTES_MAX: usize = 64 << 20;

/// The largest step of the clock that counts as drift.
const STEP_MS_MAX: i64 = 1_000;

/// The commits that the reader has not taken yet. It is empty unless a [`CommitCapture`] is running.
#[derive(Default)]
pub(crate) struct CaptureBuffer(Mutex<Option<(CapturedCommits, Signal)>>);

/// The reader of a store's commits. A store has at most one. Dropping it ends the capture.
pub struct CommitCapture(Store);

/// Consecutive commits, without those that only change the Raft log.
pub struct CapturedCommits {
    /// RocksDB's sequence numbers before the first commit and after the last one.
    pub after: u64,
    pub last: u64,
    /// The end of the period. Every later commit has a later time.
    pub until: Timestamp,
    /// For each commit, its sequence number, its time, its length and RocksDB's write batch. Numbers have 8 bytes, big-endian.
    pub bytes: Vec<u8>,
    /// If the server's clock has stepped during the period, the start of the period by the new clock. The commits and `until` keep
    /// the old clock's times, so no further commits can follow them.
    pub clock_step: Option<Timestamp>,
    /// The server's clock and the monotonic clock at the start of the period.
    began: (Timestamp, Duration),
    /// The state before the first commit. It keeps the files of `noted_records` from being deleted.
    before: Option<Snapshot>,
    noted_records: Vec<Entry>,
}

impl Store {
    /// Starts to capture all further commits. `signal` is woken when many bytes are waiting. Blocks briefly.
    #[must_use]
    pub fn capture_commits(&self, signal: Signal) -> CommitCapture {
        let gate = &self.inner.commit_gate;
        let _paused = gate.write().unwrap_or_else(PoisonError::into_inner);
        let commits = CapturedCommits::starting_after(self.sequence(), Timestamp::now());
        *self.inner.capture.lock() = Some((commits, signal));
        CommitCapture(self.clone())
    }

    /// Applies the captured commits that follow the sequence number `after`, up to the time `until`. The store must be an
    /// unused copy of a checkpoint. The commits are durable only after a [`flush`](Self::flush).
    pub fn replay(&self, mut bytes: &[u8], after: u64, until: Timestamp) -> Result<(), Error> {
        let (database, mut options) = (&self.inner.database, WriteOptions::default());
        options.disable_wal(true);
        while !bytes.is_empty() {
            let (sequence, time, writes) = next_commit(&mut bytes)
                .ok_or(Error::corrupt("captured commit", "it is truncated"))?;
            if sequence > after && time <= until {
                let write = || database.write_opt(WriteBatch::from_data(writes), &options);
                (self.inner.record_cache.change(write)).map_err(Error::from_write)?;
            }
        }
        self.check_format(database.path())
    }
}

impl CommitCapture {
    /// Returns the commits since the last call, or `None` if the capture was interrupted.
    #[must_use]
    pub fn take(&self) -> Option<CapturedCommits> {
        let mut buffer = self.0.inner.capture.lock();
        let (commits, _) = buffer.as_mut()?;
        commits.until = commits.now().max(commits.until);
        let next = CapturedCommits::starting_after(commits.last, commits.until);
        Some(std::mem::replace(commits, next))
    }
}

impl Drop for CommitCapture {
    fn drop(&mut self) {
        self.0.inner.capture.interrupt();
    }
}

impl CapturedCommits {
    fn starting_after(sequence: u64, time: Timestamp) -> Self {
        Self {
            after: sequence,
            last: sequence,
            until: time,
            bytes: Vec::new(),
            clock_step: None,
            began: (Timestamp::now(), clock::monotonic()),
            before: None,
            noted_records: Vec::new(),
        }
    }

    /// Returns the time by the clock with which the period began, and notes a step of the clock.
    fn now(&mut self) -> Timestamp {
        let (now, elapsed) = (
            Timestamp::now(),
            clock::monotonic().saturating_sub(self.began.1),
        );
        let elapsed = i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX);
        let steady = Timestamp(self.began.0.0.saturating_add(elapsed));
        if self.clock_step.is_none() && now.ms_since(steady).abs() <= STEP_MS_MAX {
            return now;
        }
        self.clock_step = Some(Timestamp(now.0.saturating_sub(elapsed)));
        steady
    }

    /// Returns the users that the commits have purged.
    pub fn purged_users(&self) -> Result<Vec<UserId>, Error> {
        let mut purged = Vec::new();
        for (_, record) in (self.noted_records.iter()).filter(|(key, _)| key[0] == USERS.tag()) {
            let user: UserRecord = system_records::decode("user", record)?;
            purged.extend(user.purged_at.map(|_| user.id));
        }
        Ok(purged)
    }

    /// Returns the segments that the commits have added, and the uploads that they have attached to rows.
    pub fn new_files(&self, now: &Snapshot) -> Result<(Vec<Segment>, Vec<UploadedFile>), Error> {
        let (mut segments, mut files) = (Vec::new(), Vec::new());
        let is_attached = |upload: &Upload| matches!(upload.state, UploadState::Attached { .. });
        let decode = |record: &[u8]| system_records::decode::<Upload>("upload", record);
        let Some(before) = &self.before else {
            return Ok((segments, files));
        };
        for (key, record) in &self.noted_records {
            if key[0] == SEGMENTS.tag() {
                segments.push(system_records::decode("segment", record)?);
            }
            if key[0] != UPLOADS.tag() {
                continue;
            }
            let (upload, earlier) = (decode(record)?, before.read(Family::Meta, key, decode)?);
            if is_attached(&upload) && !earlier.as_ref().is_some_and(is_attached) {
                files.extend(uploads::open(now, upload)?);
            }
        }
        Ok((segments, files))
    }
}

impl CaptureBuffer {
    /// Discards the waiting commits, and captures no further ones.
    pub fn interrupt(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<(CapturedCommits, Signal)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a key is that of a segment, an upload or a user. A capture also keeps these records separately.
pub(crate) fn is_noted_record(family: Family, key: &[u8]) -> bool {
    let is_noted = |tag: &u8| [SEGMENTS.tag(), UPLOADS.tag(), USERS.tag()].contains(tag);
    family == Family::Meta && key.first().is_some_and(is_noted)
}

/// Runs `commit`, and captures its writes if a capture is running. Captured commits run one at a time, which keeps their order.
pub(crate) fn commit_and_capture(
    store: &Arc<StoreState>,
    writes: WriteBatch,
    noted_records: Vec<Entry>,
    commit: impl FnOnce(WriteBatch) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut buffer = store.capture.lock();
    buffer.take_if(|(commits, _)| commits.bytes.len() > BYTES_MAX);
    let Some((commits, signal)) = &mut *buffer else {
        drop(buffer);
        return commit(writes);
    };
    (commits.before).get_or_insert_with(|| Snapshot::new(Arc::clone(store)));
    let sequence = store.database.latest_sequence_number() + writes.len() as u64;
    let time = commits.now().max(Timestamp(commits.until.0 + 1));
    let (start, data) = (commits.bytes.len(), writes.data());
    for number in [sequence, time.0.cast_unsigned(), data.len() as u64] {
        commits.bytes.extend_from_slice(&number.to_be_bytes());
    }
    commits.bytes.extend_from_slice(data);
    commit(writes).inspect_err(|_| commits.bytes.truncate(start))?;
    (commits.last, commits.until) = (sequence, time);
    commits.noted_records.extend(noted_records);
    if commits.bytes.len() > WAKE_BYTES {
        signal.wake();
    }
    Ok(())
}

fn next_commit<'a>(bytes: &mut &'a [u8]) -> Option<(u64, Timestamp, &'a [u8])> {
    let mut number = || Some(u64::from_be_bytes(bytes.split_off(..8)?.try_into().ok()?));
    let (sequence, time, length) = (number()?, number()?, number()?);
    let writes = bytes.split_off(..usize::try_from(length).ok()?)?;
    Some((sequence, Timestamp(time.cast_signed()), writes))
}
