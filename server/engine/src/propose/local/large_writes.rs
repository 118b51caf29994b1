//! Keeps large writes from blocking the writer thread. Another thread applies each as a [`Draft`], one at a time, while
//! the writer thread commits other commands. The writer thread then only has to validate and commit the draft.
//!
//! A draft needs its sequence numbers in advance, and they must be the highest when it commits (I1). The write therefore
//! gets the time at which it is expected to commit, and other writes are kept to earlier times until it has committed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use kalam_link_core::ids::SEQ_COUNTER_BITS;
use kalam_model::{Command, SeqId, Timestamp, WriteCommand};
use kalam_store::{Batch, ReadSet, Sync, WrittenKeys};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::{Proposal, ReplySender, STACK_BYTES, Writer};
use crate::apply::Draft;
use crate::error::Error;

/// The number of rows from which a write is drafted. A smaller write blocks the writer thread for a few milliseconds.
const LARGE_ROWS: u64 = 4_096;

/// The expected speed of drafting. It only affects how close the times in sequence numbers are to the clock.
const ROWS_PER_MS: u64 = 512;

/// The sequence numbers that other writes may use during a draft, for each row of the draft.
const SPARE_SEQS_PER_ROW: u64 = 2;

/// The large writes that the writer thread has received and not yet committed.
pub(super) struct LargeWrites {
    waiting: VecDeque<LargeWrite>,
    drafting: Option<Drafting>,
    /// The thread that frees the memory of the previous write.
    cleanup: Option<JoinHandle<()>>,
    queue: mpsc::WeakSender<Option<Proposal>>,
}

/// A queued command that is drafted.
struct LargeWrite {
    command: Arc<WriteCommand>,
    reply: ReplySender,
    budget: Option<OwnedSemaphorePermit>,
}

/// A write whose draft is being built.
struct Drafting {
    write: LargeWrite,
    /// The drafting thread, or `None` if it could not be started.
    thread: Option<JoinHandle<Result<(Draft, ReadSet), Error>>>,
    is_finished: Arc<AtomicBool>,
    /// The latest time that another write may have.
    time_max: Timestamp,
    /// The keys of all commits since the draft was started.
    written: WrittenKeys,
    /// The number of those commits.
    commits: u64,
}

/// A guard that tells the writer thread that the drafting thread has finished, even after a panic.
struct FinishedGuard {
    is_finished: Arc<AtomicBool>,
    queue: mpsc::WeakSender<Option<Proposal>>,
}

impl Drop for FinishedGuard {
    fn drop(&mut self) {
        self.is_finished.store(true, Ordering::Release);
        if let Some(queue) = self.queue.upgrade() {
            // A full or closed queue means that the writer thread is already awake.
            let _ = queue.try_send(None);
        }
    }
}

impl LargeWrites {
    pub(super) fn new(queue: &mpsc::Sender<Option<Proposal>>) -> Self {
        Self {
            waiting: VecDeque::new(),
            drafting: None,
            cleanup: None,
            queue: queue.downgrade(),
        }
    }

    /// Takes the large writes out of the received commands, and keeps the times of the other writes below the draft's.
    pub(super) fn take_from(&mut self, received: &mut [Option<Proposal>]) {
        for slot in received {
            // Jobs rely on the order of their commands. Their commands have no budget, so none is drafted.
            let Some(Proposal {
                command: Command::Write(write),
                budget,
                ..
            }) = slot
            else {
                continue;
            };
            if budget.is_some() && rows_of(write) >= LARGE_ROWS {
                let command = Arc::new(std::mem::take(write));
                self.waiting.extend(slot.take().map(|proposal| LargeWrite {
                    command,
                    reply: proposal.reply,
                    budget: proposal.budget,
                }));
            } else if let Some(drafting) = &self.drafting {
                write.time = write.time.min(drafting.time_max);
            }
        }
    }

    /// Records the keys of a batch that is about to be committed.
    pub(super) fn record_commit(&mut self, batch: &Batch) {
        if let Some(drafting) = &mut self.drafting {
            drafting.written.add(batch);
            drafting.commits += 1;
        }
    }

    /// Drops a value on another thread. Freeing the rows of a large write takes about as long as committing them.
    fn drop_in_background(&mut self, value: impl Send + 'static) {
        self.join_cleanup();
        let thread = std::thread::Builder::new().name("kalam-draft".to_owned());
        self.cleanup = thread.spawn(move || drop(value)).ok();
    }

    fn join_cleanup(&mut self) {
        if let Some(thread) = self.cleanup.take()
            && thread.join().is_err()
        {
            tracing::error!("freeing a large write panicked");
        }
    }
}

impl Writer {
    /// Commits the draft if it is finished, and starts the next one. Call it between commits.
    pub(super) fn advance_large_writes(&mut self) {
        let is_finished = |drafting: &mut Drafting| drafting.is_finished.load(Ordering::Acquire);
        if let Some(drafting) = self.large_writes.drafting.take_if(is_finished) {
            self.commit_large_write(drafting);
        }
        if self.large_writes.drafting.is_none()
            && let Some(write) = self.large_writes.waiting.pop_front()
        {
            self.large_writes.drafting = Some(self.start_draft(write));
        }
    }

    /// Waits for all large writes and commits them.
    pub(super) fn complete_large_writes(&mut self) {
        while let Some(drafting) = self.large_writes.drafting.take() {
            self.commit_large_write(drafting);
            self.advance_large_writes();
        }
        self.large_writes.join_cleanup();
    }

    fn start_draft(&mut self, write: LargeWrite) -> Drafting {
        let rows = rows_of(&write.command);
        let (time_max, time) = draft_times(rows, Timestamp::now(), self.applier.last_seq());
        // This brings the applier's list of tables with subscribers up to date.
        drop(self.live.begin_commit(&mut self.applier));
        let (copy, batch) = (self.applier.clone(), self.store.batch());
        let command = Arc::clone(&write.command);
        let sync = match self.timer {
            Some(_) => Sync::No,
            None => Sync::Yes,
        };
        let is_finished = Arc::new(AtomicBool::new(false));
        let guard = FinishedGuard {
            is_finished: Arc::clone(&is_finished),
            queue: self.large_writes.queue.clone(),
        };
        let thread = std::thread::Builder::new()
            .name("kalam-draft".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                let _guard = guard;
                let mut command = Arc::unwrap_or_clone(command);
                command.time = time;
                copy.into_draft(batch, command, sync)
            })
            .inspect_err(
                |error| tracing::warn!(%error, "could not start a thread for a large write"),
            );
        Drafting {
            write,
            thread: thread.ok(),
            is_finished,
            time_max,
            written: WrittenKeys::default(),
            commits: 0,
        }
    }

    /// Commits a write from its draft. Without a valid draft, the write is applied like any other command, which also
    /// reproduces an error that the drafting thread had.
    fn commit_large_write(&mut self, drafting: Drafting) {
        let Drafting {
            write,
            thread,
            written,
            commits,
            ..
        } = drafting;
        self.resume_if_possible();
        match thread.map(JoinHandle::join) {
            Some(Ok(Ok((draft, reads)))) if self.applier.can_adopt(&draft, &reads, &written) => {
                tracing::debug!(
                    "committing the draft of a large write after {commits} other commits"
                );
                self.commit_draft(draft, write.reply);
                let unused = (write.command, reads, written, write.budget);
                self.large_writes.drop_in_background(unused);
            }
            invalid => {
                tracing::debug!(
                    "a large write has no valid draft, so the writer thread applies it"
                );
                self.large_writes.drop_in_background((invalid, written));
                let mut command = Arc::unwrap_or_clone(write.command);
                command.time = Timestamp::now();
                let proposal = Proposal {
                    command: Command::Write(command),
                    bytes: 0,
                    reply: write.reply,
                    pin: None,
                    budget: write.budget,
                };
                self.commit_some(&mut std::iter::once(proposal).peekable(), &mut Vec::new());
            }
        }
    }

    fn commit_draft(&mut self, draft: Draft, reply: ReplySender) {
        let live = Arc::clone(&self.live);
        let _collecting = live.begin_commit(&mut self.applier);
        let applied = self.health.check_failure().and_then(|()| {
            let (result, batch) = self.applier.adopt(draft)?;
            if let Err(error) = self.commit(batch) {
                self.health.fail(&error);
            }
            self.health.check_failure().map(|()| result)
        });
        // The caller may have gone away. The command remains applied.
        let _ = reply.send(applied);
    }
}

fn rows_of(command: &WriteCommand) -> u64 {
    let writes = command.writes.iter();
    writes.map(|write| write.mutations.len() as u64).sum()
}

/// Returns the latest time of the other writes during a draft, and the time of the draft's own write.
fn draft_times(rows: u64, now: Timestamp, last_seq: SeqId) -> (Timestamp, Timestamp) {
    let spare_ms = 1 + ((rows * SPARE_SEQS_PER_ROW) >> SEQ_COUNTER_BITS);
    let expected = now.plus_ms(rows / ROWS_PER_MS);
    let time = expected.max(Timestamp::from_unix_ms(last_seq.unix_ms() + 1 + spare_ms));
    (time.minus_ms(spare_ms), time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i1_other_writes_have_room_below_the_draft() {
        let (rows, now) = (100_000, Timestamp::now());
        let ahead_of_clock = SeqId(SeqId::at_time(now.unix_ms() + 60_000).0 + 4_000);
        for last_seq in [SeqId::ZERO, SeqId::at_time(now.unix_ms()), ahead_of_clock] {
            let (time_max, time) = draft_times(rows, now, last_seq);
            let room = last_seq.next(time.unix_ms()).0 - last_seq.next(time_max.unix_ms()).0;
            assert!(time_max >= now && room >= rows * SPARE_SEQS_PER_ROW);
        }
    }
}
