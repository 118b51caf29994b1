//! Lets the writers of a contended row share an fsync.
//!
//! A writer that follows an uncommitted write of its row asks for a *preview* of the open batch, and evaluates its
//! statement on that. The writer thread keeps the batch open meanwhile, so that the new command can join it. All other
//! readers, and all results, wait for the fsync as usual (I12).

use std::convert::Infallible;
use std::sync::{Arc, Weak, mpsc as sync_mpsc};
use std::time::{Duration, Instant};

use kalam_model::Command;
use kalam_state::{Catalog, Error};
use kalam_store::Snapshot;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, mpsc, oneshot};

use super::health::Health;
use super::{OpenCommit, Proposal, QUEUE_COMMANDS_MAX, Writer};

/// The time for which a batch stays open for the readers of its previews. All of its commands wait that much longer.
const OPEN_TIME_MAX: Duration = Duration::from_millis(2);

/// A snapshot that includes writes which are applied but not yet durable.
pub struct Preview {
    pub snapshot: Snapshot,
    pub catalog: Arc<Catalog>,
    pub(crate) hold: Option<BatchHold>,
    is_durable: Arc<DurableFlag>,
    health: Health,
}

/// A token that keeps a batch open, up to the time limit.
pub(crate) type BatchHold = sync_mpsc::Sender<Infallible>;

/// Whether a batch is durable. The writer thread keeps it locked until the commit has succeeded or failed.
type DurableFlag = AsyncMutex<bool>;

impl Preview {
    /// Waits until the preview's writes are durable. Nothing that depends on them may be reported before.
    pub async fn wait_until_durable(mut self) -> Result<(), Error> {
        self.hold = None;
        if *self.is_durable.lock().await {
            return Ok(());
        }
        Err(self.health.stopped_error())
    }
}

/// The requests that the writer thread has not seen yet.
type Requests = Arc<Mutex<Vec<oneshot::Sender<Preview>>>>;

/// The handle through which writers ask for previews.
#[derive(Clone)]
pub(crate) struct Previews {
    requests: Requests,
    queue: mpsc::WeakSender<Option<Proposal>>,
}

impl Previews {
    /// Asks for a preview that includes all queued commands. The channel is closed if the open batch has none.
    pub fn request(&self) -> oneshot::Receiver<Preview> {
        let (sender, preview) = oneshot::channel();
        if let Some(queue) = self.queue.upgrade() {
            self.requests.lock().push(sender);
            // A full queue means that the writer thread is already awake.
            if queue.try_send(None).is_err() && queue.is_closed() {
                self.requests.lock().clear();
            }
        }
        preview
    }
}

/// The writer thread's end of the command queue and of the requests for previews.
pub(super) struct Inbox {
    pub proposals: mpsc::Receiver<Option<Proposal>>,
    /// A received command that could not join a batch with previews.
    pub deferred: Option<Proposal>,
    requests: Requests,
}

impl Inbox {
    pub fn new() -> (mpsc::Sender<Option<Proposal>>, Previews, Self) {
        let (queue, proposals) = mpsc::channel(QUEUE_COMMANDS_MAX);
        let previews = Previews {
            requests: Requests::default(),
            queue: queue.downgrade(),
        };
        let inbox = Self {
            proposals,
            deferred: None,
            requests: Arc::clone(&previews.requests),
        };
        (queue, previews, inbox)
    }

    pub fn has_requests(&self) -> bool {
        !self.requests.lock().is_empty()
    }

    fn next_small_write(&mut self) -> Option<Proposal> {
        while self.deferred.is_none() {
            match self.proposals.try_recv().ok()? {
                Some(proposal) if proposal.is_small_write() => return Some(proposal),
                other => self.deferred = other,
            }
        }
        None
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.proposals.close();
        self.requests.lock().clear();
    }
}

impl Proposal {
    /// Returns whether the command changes only rows, and is not drafted. Other commands can change the catalog.
    pub(super) fn is_small_write(&self) -> bool {
        matches!(*self.command, Command::Write(_)) && self.budget.is_none() && self.pin.is_none()
    }
}

/// The link from the writer to the previews of its latest batch that had any.
#[derive(Default)]
pub(super) struct LastPreviews(Weak<DurableFlag>);

impl LastPreviews {
    /// Returns whether a command may still arrive that depends on that batch, and must fail if the batch has failed.
    pub fn are_in_use(&self) -> bool {
        self.0.strong_count() > 0
    }
}

impl Writer {
    /// Answers the requests for previews, and adds the commands of their readers to the batch. Returns the lock on the
    /// flag that those readers wait for.
    pub(super) fn serve_previews(
        &mut self,
        commit: &mut OpenCommit<'_>,
        inbox: &mut Inbox,
    ) -> Option<OwnedMutexGuard<bool>> {
        if !inbox.has_requests() {
            return None;
        }
        let is_durable = Arc::new(DurableFlag::new(false));
        let deadline = Instant::now() + OPEN_TIME_MAX;
        let guard = Arc::clone(&is_durable).try_lock_owned().ok();
        loop {
            // The requests are taken first, so that their previews include the commands that were queued before them.
            let requests = std::mem::take(&mut *inbox.requests.lock());
            let Some(preview) = self.join_and_preview(commit, inbox, !requests.is_empty()) else {
                return guard;
            };
            let (hold, released) = sync_mpsc::channel();
            for request in requests {
                let _ = request.send(Preview {
                    snapshot: preview.clone(),
                    catalog: self.live.state.catalog(),
                    hold: Some(hold.clone()),
                    is_durable: Arc::clone(&is_durable),
                    health: self.health.clone(),
                });
            }
            drop((hold, preview));
            self.last_previews = LastPreviews(Arc::downgrade(&is_durable));
            let _ = released.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            if Instant::now() >= deadline {
                // The remaining requests get a preview of the next batch.
                self.join_and_preview(commit, inbox, false);
                return guard;
            }
        }
    }

    /// Adds the queued writes to the batch. Then returns its preview, if one is wanted and can include all queued commands.
    fn join_and_preview(
        &mut self,
        commit: &mut OpenCommit<'_>,
        inbox: &mut Inbox,
        is_wanted: bool,
    ) -> Option<Snapshot> {
        if !commit.has_only_small_writes || !self.large_writes.is_empty() {
            return None;
        }
        while !commit.is_full()
            && let Some(proposal) = inbox.next_small_write()
        {
            self.add(commit, proposal);
        }
        let is_complete = !commit.is_full() && inbox.deferred.is_none();
        if !is_wanted || !is_complete || self.health.check().is_err() {
            return None;
        }
        self.applier.store_last_seq(&mut commit.batch);
        commit.batch.preview()
    }
}
