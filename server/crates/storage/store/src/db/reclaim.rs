//! The background thread that removes deleted data from RocksDB's files.
//!
//! A delete only writes a marker. The deleted value keeps its disk space, and scans step over the marker, until a
//! compaction drops both. RocksDB compacts only as writes fill its levels, which can take arbitrarily long. This thread
//! compacts the ranges that [`garbage`] reports, as soon as [`plan`] finds that worth the cost.
//!
//! RocksDB's own triggers do not fit. `memtable_op_scan_flush_trigger` ignores reverse scans and waits for the next
//! write. The compact-on-deletion collector rewrites files after ordinary updates, even if no read is affected.

mod at_reserve;
mod compaction;
pub(crate) mod garbage;
mod plan;

use std::cmp::Reverse;
use std::io;
use std::time::{Duration, Instant};

use self::garbage::{DELETED_RANGES, DeletedRanges, KeySpan};
use self::plan::Candidate;
use super::Store;
use crate::error::Error;
use crate::worker::{Signal, Worker};
use crate::write_batch::Sync;

/// The pause after a pass, as a multiple of the time spent on planning it, and the limits of that pause.
const PAUSE_PER_PLANNING: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// How often to check whether the snapshots that can still read a deleted range have been released.
const SNAPSHOT_POLL: Duration = Duration::from_millis(250);

const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// The number of deleted ranges that wait for further deletes nearby. Smaller ones are left to RocksDB.
const WAITING_RANGES_MAX: usize = 4_096;

/// The handle of the thread. Dropping it stops the thread.
pub struct Reclaimer {
    store: Store,
    thread: Worker,
}

impl Reclaimer {
    /// Starts the thread, which first resumes the work of the previous run. Later commits record their range
    /// deletes.
    pub fn start(store: Store) -> io::Result<Self> {
        let signal = Signal::default();
        store.inner.garbage.attach(signal.clone());
        let job = ReclaimJob {
            store: store.clone(),
            signal: signal.clone(),
        };
        let thread = store
            .workers()
            .spawn("reclaim", signal, move |_| job.run())?;
        Ok(Self { store, thread })
    }

    /// Stops the thread. Blocks, and is idempotent.
    ///
    /// This cancels every running manual compaction of the store, so stop the erasure of purged users first.
    pub fn close(&self) {
        if !self.thread.signal().is_stopped() {
            self.thread.signal().stop();
            self.store
                .without_manual_compactions(|| self.thread.close());
        }
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        self.close();
    }
}

/// The state of the thread.
struct ReclaimJob {
    store: Store,
    signal: Signal,
}

/// The recorded range deletes that no snapshot predates.
#[derive(Default)]
struct Backlog {
    /// The keys of the records.
    sequences: Vec<u64>,
    /// The ranges that still occupy space, each with its size in bytes.
    spans: Vec<(KeySpan, u64)>,
    /// The number of ranges in the records.
    recorded_spans: usize,
    /// Whether later records wait for a snapshot to be released.
    is_blocked: bool,
}

impl ReclaimJob {
    fn run(&self) {
        while self.signal.wait(Duration::MAX) {
            self.signal.take_wake_up();
            let pause = self.run_pass().unwrap_or_else(|error| {
                tracing::warn!(%error, "reclaiming disk space failed and will be retried");
                self.signal.wake();
                DELAY_AFTER_FAILURE
            });
            self.signal.sleep(pause);
        }
    }

    /// Runs the compactions that are worth their cost, and returns the pause before the next pass.
    fn run_pass(&self) -> Result<Duration, Error> {
        let (store, garbage, started) = (&self.store, &self.store.inner.garbage, Instant::now());
        let mut backlog = self.load_backlog()?;
        let deleted = backlog.spans.iter().cloned().map(Candidate::deleted);
        let skipped = garbage.skipped_spans().into_iter().map(Candidate::skipped);
        let compactions = plan::choose(
            deleted.chain(skipped).collect(),
            store.data_file_bytes()?,
            |span| store.file_bytes_in(span),
        )?;
        let pause = (started.elapsed() * PAUSE_PER_PLANNING).clamp(PAUSE_MIN, PAUSE_MAX);

        for span in &compactions {
            store.compact_span(span)?;
            if self.signal.is_stopped() {
                // The compaction may have been cancelled, so the records stay for the next start.
                return Ok(pause);
            }
            backlog.spans.retain(|(other, _)| !span.covers(other));
            garbage.forget_skipped(span);
        }
        let is_blocked = backlog.is_blocked;
        self.store_backlog(backlog)?;
        if !compactions.is_empty() {
            store.merge_small_files()?;
        }
        // In a database that has shrunk, smaller ranges become worth compacting.
        if is_blocked || !compactions.is_empty() {
            garbage.wake();
        }
        Ok(if is_blocked {
            pause.max(SNAPSHOT_POLL)
        } else {
            pause
        })
    }

    fn load_backlog(&self) -> Result<Backlog, Error> {
        // A snapshot would postpone the erasure of purged users, so the records are read through a batch.
        let (store, reader) = (&self.store, self.store.batch());
        let (mut backlog, mut cursor) = (Backlog::default(), Vec::new());
        let mut spans = Vec::<KeySpan>::new();
        while let Some(record) = DELETED_RANGES.next_page(&reader, &mut cursor, 1)?.pop() {
            if store.has_snapshot_before(record.sequence)? {
                backlog.is_blocked = true;
                break;
            }
            backlog.sequences.push(record.sequence);
            spans.extend(record.spans);
        }
        backlog.recorded_spans = spans.len();
        // A range that was deleted repeatedly must be counted once.
        spans.sort();
        spans.dedup_by(|next, kept| {
            let overlaps = next.family == kept.family && next.start <= kept.end;
            if overlaps {
                kept.extend_to(next);
            }
            overlaps
        });
        for span in spans {
            let bytes = store.stored_bytes_in(&span)?;
            backlog.spans.extend((bytes > 0).then_some((span, bytes)));
        }
        Ok(backlog)
    }

    /// Replaces the loaded records with one that has the remaining ranges.
    fn store_backlog(&self, mut backlog: Backlog) -> Result<(), Error> {
        backlog.spans.sort_by_key(|(_, bytes)| Reverse(*bytes));
        backlog.spans.truncate(WAITING_RANGES_MAX);
        if backlog.spans.len() == backlog.recorded_spans {
            return Ok(());
        }
        let mut batch = self.store.batch();
        for sequence in &backlog.sequences {
            DELETED_RANGES.delete(&mut batch, sequence);
        }
        if !backlog.spans.is_empty() {
            let record = DeletedRanges {
                sequence: backlog.sequences[0],
                spans: backlog.spans.into_iter().map(|(span, _)| span).collect(),
            };
            DELETED_RANGES.put(&mut batch, &record.sequence, &record);
        }
        // After a power failure, an unsynced commit could look like a corrupt log.
        batch.commit(Sync::Yes)
    }
}
