//! Keeps large writes from blocking a single node's writer thread. They wait in a queue for the [`Drafter`], and the
//! writer thread only has to validate and commit each draft.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kalam_live::Routing;
use kalam_model::{Command, MetaCommand, Timestamp, WriteCommand};
use kalam_state::{Draft, DraftTimes, Drafter};
use kalam_store::Sync;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::{Proposal, ReplySender, Writer};

/// The large writes that the writer thread has received and not yet committed.
pub(super) struct LargeWrites {
    waiting: VecDeque<LargeWrite>,
    drafting: Option<Drafting>,
    /// The time at which the last large write was committed.
    committed_at: Timestamp,
    pub(super) drafter: Drafter,
    queue: mpsc::WeakSender<Option<Proposal>>,
}

/// A queued command that is drafted.
struct LargeWrite {
    command: Arc<WriteCommand>,
    rows: u64,
    reply: ReplySender,
    budget: Option<OwnedSemaphorePermit>,
}

/// The write whose draft is being built.
struct Drafting {
    write: LargeWrite,
    times: DraftTimes,
    is_finished: Arc<AtomicBool>,
}

/// A guard that tells the writer thread that the drafting thread has finished.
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
            committed_at: Timestamp::default(),
            drafter: Drafter::default(),
            queue: queue.downgrade(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.drafting.is_none()
    }
}

impl Writer {
    /// Takes the large writes out of the received commands, and keeps the times of the other writes below the draft's.
    pub(super) fn queue_large_writes(&mut self, received: &mut [Option<Proposal>]) {
        for slot in received {
            let Some(proposal) = slot else { continue };
            match &mut *proposal.command {
                // A purge that overtook a write of the same user would leave the write's rows behind.
                Command::Meta(MetaCommand::PurgeUser { .. }) => self.complete_large_writes(),
                Command::Write(write) => {
                    // Jobs rely on the order of their commands. Their commands have no budget, so none is drafted.
                    let rows = Drafter::rows_if_large(write).filter(|_| proposal.budget.is_some());
                    if let Some(rows) = rows {
                        let command = Arc::new(std::mem::take(write));
                        let write = slot.take().map(|proposal| LargeWrite {
                            command,
                            rows,
                            reply: proposal.reply,
                            budget: proposal.budget,
                        });
                        self.large_writes.waiting.extend(write);
                        continue;
                    }
                    // The wait for a large write's commit must not count towards the TTL of STREAM rows.
                    if write.time < self.large_writes.committed_at {
                        write.time = Timestamp::now();
                    }
                    if let Some(drafting) = &self.large_writes.drafting {
                        let catalog = self.applier.catalog();
                        write.time = drafting.times.of_other(write, write.time, &catalog);
                    }
                }
                _ => {}
            }
        }
    }

    /// Commits the draft if it is finished, and starts the next one. Call it between commits.
    pub(super) fn advance_large_writes(&mut self) {
        let is_finished = |drafting: &mut Drafting| drafting.is_finished.load(Ordering::Acquire);
        if let Some(drafting) = self.large_writes.drafting.take_if(is_finished) {
            self.commit_large_write(drafting.write);
        }
        if self.large_writes.drafting.is_none()
            && let Some(write) = self.large_writes.waiting.pop_front()
        {
            self.large_writes.drafting = Some(self.start_draft(write));
        }
    }

    /// Waits for all large writes and commits them.
    pub(super) fn complete_large_writes(&mut self) {
        self.advance_large_writes();
        while let Some(drafting) = self.large_writes.drafting.take() {
            self.commit_large_write(drafting.write);
            self.advance_large_writes();
        }
    }

    fn start_draft(&mut self, write: LargeWrite) -> Drafting {
        let times = DraftTimes::new(write.rows, Timestamp::now(), self.applier.last_seq());
        // This brings the applier's list of tables with subscribers up to date.
        drop(self.live.begin_commit(&mut self.applier));
        let sync = match self.timer {
            Some(_) => Sync::No,
            None => Sync::Yes,
        };
        let shared = Arc::clone(&write.command);
        let command = move || {
            let mut command = Arc::unwrap_or_clone(shared);
            command.time = times.write;
            Some(command)
        };
        let is_finished = Arc::new(AtomicBool::new(false));
        let guard = FinishedGuard {
            is_finished: Arc::clone(&is_finished),
            queue: self.large_writes.queue.clone(),
        };
        let (drafter, batch) = (&mut self.large_writes.drafter, self.store.batch());
        drafter.start(&self.applier, (batch, sync), command, guard);
        Drafting {
            write,
            times,
            is_finished,
        }
    }

    /// Commits a write from its draft. Without a valid draft, the write is applied like any other command.
    fn commit_large_write(&mut self, write: LargeWrite) {
        self.resume_if_possible();
        if let Some(draft) = self.large_writes.drafter.finish(&self.applier) {
            self.commit_draft(draft, write.reply);
            let unused = (write.command, write.budget);
            self.large_writes.drafter.drop_in_background(unused);
            self.large_writes.committed_at = Timestamp::now();
            return;
        }
        let mut command = Arc::unwrap_or_clone(write.command);
        command.time = Timestamp::now();
        let proposal = Proposal {
            command: Box::new(Command::Write(command)),
            bytes: 0,
            reply: write.reply,
            pin: None,
            budget: write.budget,
            _ticket: None,
        };
        self.commit_some(
            &mut std::iter::once(proposal).peekable(),
            &mut Vec::new(),
            Routing::Queued,
            None,
        );
        self.large_writes.committed_at = Timestamp::now();
    }

    fn commit_draft(&mut self, draft: Draft, reply: ReplySender) {
        let live = Arc::clone(&self.live);
        let _collecting = live.begin_commit(&mut self.applier);
        let applied = self.health.check_failure().and_then(|()| {
            let (result, batch) = self.applier.adopt(draft)?;
            if let Err(error) = self.commit(batch, Routing::Queued) {
                self.health.fail(&error);
            }
            self.health.check_failure().map(|()| result)
        });
        // The caller may have gone away. The command remains applied.
        let _ = reply.send(applied);
    }
}
