//! Builds the [`Draft`] of a large write on another thread, while the thread that applies commands commits others.
//!
//! A draft needs its sequence numbers in advance, and they must be the highest when it commits (I1). The write therefore
//! gets the time at which it is expected to commit, and other writes are kept to earlier times until it has committed.

use std::thread::JoinHandle;

use kalam_link_core::ids::SEQ_COUNTER_BITS;
use kalam_model::{SeqId, Timestamp, WriteCommand};
use kalam_store::{Batch, ReadSet, Sync, WrittenKeys};

use crate::apply::{Applier, Draft};
use crate::catalog::Catalog;

/// The number of rows from which a write is drafted. A smaller write blocks other writes for a few milliseconds.
const LARGE_ROWS: u64 = 4_096;

/// The number of packed STREAM rows that take as long to apply as one other row.
const PACKED_ROWS_PER_ROW: u64 = 16;

/// The expected speed of drafting. It only affects how close the times in sequence numbers are to the clock.
const ROWS_PER_MS: u64 = 512;

/// The sequence numbers that other writes may use during a draft, for each row of the draft.
const SPARE_SEQS_PER_ROW: u64 = 2;

/// The time that a draft may take from a concurrent STREAM row, for each second of its TTL.
const EARLY_MS_PER_TTL_SECOND: u64 = 10;

/// The stack size of a thread that applies commands. Topic source conditions are parsed and evaluated recursively. Only
/// the used part of a stack takes memory.
pub const APPLY_STACK_BYTES: usize = 8 << 20;

/// The times of a drafted write, and of the writes that overtake it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DraftTimes {
    pub write: Timestamp,
    /// The latest time that another write may have until the drafted write is committed.
    pub others_max: Timestamp,
}

impl DraftTimes {
    #[must_use]
    pub fn new(rows: u64, now: Timestamp, last_seq: SeqId) -> Self {
        let spare_ms = 1 + ((rows * SPARE_SEQS_PER_ROW) >> SEQ_COUNTER_BITS);
        let expected = now.plus_ms(rows / ROWS_PER_MS);
        let write = expected.max(Timestamp::from_unix_ms(last_seq.unix_ms() + 1 + spare_ms));
        Self {
            write,
            others_max: write.minus_ms(spare_ms),
        }
    }

    /// Returns the time of a write that overtakes the draft at `now`. A STREAM row expires by that time, so a write whose
    /// rows would lose more than 1% of their TTL keeps its time, which invalidates the draft.
    #[must_use]
    pub fn of_other(self, write: &WriteCommand, now: Timestamp, catalog: &Catalog) -> Timestamp {
        let expires_early = (write.writes.iter())
            .filter_map(|rows| catalog.table_by_number(rows.table)?.def.options.ttl_seconds)
            .any(|ttl| {
                now > self
                    .others_max
                    .plus_ms(u64::from(ttl) * EARLY_MS_PER_TTL_SECOND)
            });
        match expires_early {
            true => now,
            false => now.min(self.others_max),
        }
    }
}

/// The threads that build one draft at a time, and free the memory of the previous one.
#[derive(Default)]
pub struct Drafter {
    current: Option<Drafting>,
    cleanup: Option<JoinHandle<()>>,
}

/// A draft that is being built, or waits for its commit.
struct Drafting {
    /// The drafting thread, or `None` if it could not be started.
    thread: Option<JoinHandle<Option<(Draft, ReadSet)>>>,
    /// The keys of all commits since the draft was started.
    written: WrittenKeys,
    /// The number of those commits.
    commits: u64,
}

impl Drafter {
    /// Returns the number of rows of a write that is large enough for a draft. Packed rows count only as a fraction,
    /// unless they produce topic messages.
    #[must_use]
    pub fn rows_if_large(command: &WriteCommand) -> Option<u64> {
        let mut rows = command.row_count();
        if command.packs_rows && command.writes.iter().all(|write| write.authors.is_empty()) {
            rows /= PACKED_ROWS_PER_ROW;
        }
        (rows >= LARGE_ROWS).then_some(rows)
    }

    /// Starts drafting the write that `command` returns, in place of any earlier draft. Call it between commits. `guard`
    /// is dropped when the drafting thread has finished, even after a panic.
    pub fn start(
        &mut self,
        applier: &Applier,
        (batch, sync): (Batch, Sync),
        command: impl FnOnce() -> Option<WriteCommand> + Send + 'static,
        guard: impl Send + 'static,
    ) {
        self.discard();
        let copy = applier.clone();
        let thread = std::thread::Builder::new()
            .name("kalam-draft".to_owned())
            .stack_size(APPLY_STACK_BYTES)
            .spawn(move || {
                let _guard = guard;
                // Applying the write without a draft reproduces an error, and reports it.
                copy.into_draft(batch, command()?, sync).ok()
            })
            .inspect_err(
                |error| tracing::warn!(%error, "could not start a thread for a large write"),
            );
        self.current = Some(Drafting {
            thread: thread.ok(),
            written: WrittenKeys::default(),
            commits: 0,
        });
    }

    /// Records the keys of a batch that is about to be committed.
    pub fn record_commit(&mut self, batch: &Batch) {
        if let Some(drafting) = &mut self.current {
            drafting.written.add(batch);
            drafting.commits += 1;
        }
    }

    /// Waits for the draft, and returns it if `applier` can adopt it. Otherwise the caller must apply the write like any
    /// other command.
    pub fn finish(&mut self, applier: &Applier) -> Option<Draft> {
        let Drafting {
            thread,
            written,
            commits,
        } = self.current.take()?;
        match thread.map(JoinHandle::join) {
            Some(Ok(Some((draft, reads)))) if applier.can_adopt(&draft, &reads, &written) => {
                tracing::debug!(
                    "committing the draft of a large write after {commits} other commits"
                );
                self.drop_in_background((reads, written));
                Some(draft)
            }
            invalid => {
                tracing::debug!("a large write has no valid draft, so it is applied again");
                self.drop_in_background((invalid, written));
                None
            }
        }
    }

    /// Gives up the current draft, if there is one.
    pub fn discard(&mut self) {
        if let Some(drafting) = self.current.take() {
            self.in_background(move || drop(drafting.thread.map(JoinHandle::join)));
        }
    }

    /// Drops a value on another thread. Freeing the rows of a large write takes about as long as committing them.
    pub fn drop_in_background(&mut self, value: impl Send + 'static) {
        self.in_background(move || drop(value));
    }

    fn in_background(&mut self, free: impl FnOnce() + Send + 'static) {
        let previous = self.cleanup.take();
        let thread = std::thread::Builder::new().name("kalam-draft".to_owned());
        let spawned = thread.spawn(move || {
            free();
            join_cleanup(previous);
        });
        self.cleanup = spawned.ok();
    }
}

impl Drop for Drafter {
    fn drop(&mut self) {
        self.discard();
        join_cleanup(self.cleanup.take());
    }
}

fn join_cleanup(thread: Option<JoinHandle<()>>) {
    if thread.is_some_and(|thread| thread.join().is_err()) {
        tracing::error!("freeing a large write panicked");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i1_other_writes_have_room_below_the_draft() {
        let (rows, now) = (100_000, Timestamp::now());
        let ahead_of_clock = SeqId(SeqId::at_time(now.unix_ms() + 60_000).0 + 4_000);
        for last_seq in [SeqId::ZERO, SeqId::at_time(now.unix_ms()), ahead_of_clock] {
            let DraftTimes { write, others_max } = DraftTimes::new(rows, now, last_seq);
            let room = last_seq.next(write.unix_ms()).0 - last_seq.next(others_max.unix_ms()).0;
            assert!(others_max >= now && room >= rows * SPARE_SEQS_PER_ROW);
        }
    }
}
