//! The single-node proposer: a queue and the writer thread, which applies commands with group commit. The thread
//! takes all queued commands, applies each in its own savepoint of one batch, commits the batch with a single fsync and
//! then returns all results. A lone client skips the queue: see [`inline_commit`]. Writers of the same row share a
//! batch through [`previews`].

mod health;
mod inline_commit;
mod large_writes;
mod previews;
mod sync_timer;
pub(crate) mod unclean_shutdown;

use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use kalam_live::{Live, Routing};
use kalam_model::{ApplyResult, Command, GroupId};
use kalam_state::cluster::{BoxFuture, Cluster, JobResult, Term};
use kalam_state::{
    APPLY_STACK_BYTES, Applier, Durability, Effects, Error, PinSnapshots, Proposer, Proposing,
};
use kalam_store::{Batch, Snapshot, Store, Sync};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use health::Health;
use inline_commit::{Concurrency, QueueTicket};
use large_writes::LargeWrites;
use previews::{Inbox, LastPreviews};
use sync_timer::SyncTimer;

pub use previews::Preview;
pub(crate) use previews::{BatchHold, Previews};

/// The capacity of the command queue. When it is full, callers wait.
const QUEUE_COMMANDS_MAX: usize = 1_024;

/// The maximum number of commands in one commit.
const COMMIT_COMMANDS_MAX: usize = 1_024;

/// The size at which a commit takes no further command.
const COMMIT_BYTES_MAX: usize = 32 << 20;

/// The size from which a command counts towards `LARGE_WAITING_BYTES_MAX`.
const LARGE_BYTES: usize = 64 << 10;

/// The maximum total size of the large commands in the queue.
const LARGE_WAITING_BYTES_MAX: usize = 128 << 20;

/// The channel on which a command's result is returned.
type ReplySender = oneshot::Sender<Result<ApplyResult, Error>>;

/// A queued command.
struct Proposal {
    /// Boxed, because a proposal is moved many times on its way through the queue.
    command: Box<Command>,
    bytes: usize,
    reply: ReplySender,
    /// A channel for a snapshot taken right after the command. Only commands that change no rows may request one,
    /// because several commands share a snapshot.
    pin: Option<oneshot::Sender<Snapshot>>,
    /// The command's share of the budget for large commands, released when it is applied.
    budget: Option<OwnedSemaphorePermit>,
    /// Keeps later commands from overtaking this one with an inline commit.
    _ticket: Option<QueueTicket>,
}

/// A reply that is sent after the commit.
type Reply = (ReplySender, Result<ApplyResult, Error>);

/// A batch that takes commands, and those who wait for its commit.
struct OpenCommit<'a> {
    batch: Batch,
    bytes: usize,
    has_only_small_writes: bool,
    pins: Vec<oneshot::Sender<Snapshot>>,
    replies: &'a mut Vec<Reply>,
}

impl OpenCommit<'_> {
    const fn is_full(&self) -> bool {
        self.bytes >= COMMIT_BYTES_MAX || self.replies.len() >= COMMIT_COMMANDS_MAX
    }
}

/// A proposer that orders the commands of all groups of this node.
pub(crate) struct LocalProposer {
    store: Store,
    /// The command queue. `None` wakes the writer thread so that it sees `closing` or a finished draft.
    queue: mpsc::Sender<Option<Proposal>>,
    /// `None` with relaxed durability, where no write waits for an fsync.
    previews: Option<Previews>,
    closing: Arc<AtomicBool>,
    large: Arc<Semaphore>,
    health: Health,
    /// The writer, or `None` once its thread has stopped.
    writer: Arc<Mutex<Option<Writer>>>,
    concurrency: Concurrency,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl LocalProposer {
    pub(crate) fn start(
        store: Store,
        applier: Applier,
        live: Arc<Live>,
        durability: Durability,
    ) -> Result<Self, Error> {
        let (queue, previews, inbox) = Inbox::new();
        let (health, closing) = (Health::default(), Arc::new(AtomicBool::new(false)));
        let timer = match durability {
            Durability::Sync => None,
            Durability::Relaxed { window_ms } => {
                Some(SyncTimer::start(store.clone(), health.clone(), window_ms)?)
            }
        };
        let previews = timer.is_none().then_some(previews);
        let writer = Writer {
            store: store.clone(),
            applier,
            live,
            health: health.clone(),
            closing: Arc::clone(&closing),
            timer,
            streams_at_risk: false,
            large_writes: LargeWrites::new(&queue),
            last_previews: LastPreviews::default(),
        };
        let writer = Arc::new(Mutex::new(Some(writer)));
        let (shared, panic_guard) = (Arc::clone(&writer), PanicGuard(health.clone()));
        let thread = std::thread::Builder::new()
            .name("kalam-writer".to_owned())
            .stack_size(APPLY_STACK_BYTES)
            .spawn(move || run_writer(&shared, inbox, panic_guard))
            .map_err(Error::Thread)?;
        Ok(Self {
            store,
            queue,
            previews,
            closing,
            large: Arc::new(Semaphore::new(LARGE_WAITING_BYTES_MAX)),
            health,
            writer,
            concurrency: Concurrency::default(),
            thread: Mutex::new(Some(thread)),
        })
    }

    pub(crate) fn previews(&self) -> Option<Previews> {
        self.previews.clone()
    }

    /// Queues all commands before it waits for their results, so that they can share a commit.
    async fn send_all(
        &self,
        commands: Vec<Command>,
        pin: PinSnapshots,
    ) -> Result<Vec<JobResult>, Error> {
        let mut waiting = Vec::with_capacity(commands.len());
        for command in commands {
            let (reply, result) = oneshot::channel();
            let (pin, snapshot) = (pin == PinSnapshots::Yes).then(oneshot::channel).unzip();
            self.enqueue(Proposal {
                bytes: bytes_of(&command),
                command: Box::new(command),
                reply,
                pin,
                budget: None,
                _ticket: Some(self.concurrency.ticket()),
            })
            .await?;
            waiting.push((result, snapshot));
        }
        let stopped = |_| self.health.stopped_error();
        let mut results = Vec::with_capacity(waiting.len());
        for (result, snapshot) in waiting {
            let result = result.await.map_err(stopped)??;
            let snapshot = match snapshot {
                Some(snapshot) => Some(snapshot.await.map_err(stopped)?),
                None => None,
            };
            results.push((result, snapshot));
        }
        Ok(results)
    }

    #[inline]
    async fn enqueue(&self, proposal: Proposal) -> Result<(), Error> {
        match self.health.check() {
            // The writer thread tries to resume before it rejects the command.
            Ok(()) | Err(Error::OutOfSpace) => {}
            Err(error) => return Err(error),
        }
        self.queue
            .send(Some(proposal))
            .await
            .map_err(|_| self.health.stopped_error())
    }

    #[inline]
    async fn send(&self, group: GroupId, command: Command) -> Result<ApplyResult, Error> {
        if command.is_meta() != (group == GroupId::Meta) {
            return Err(Error::WrongGroup(group));
        }
        let bytes = bytes_of(&command);
        let budget = if bytes >= LARGE_BYTES {
            let wanted = u32::try_from(bytes.min(LARGE_WAITING_BYTES_MAX))
                .expect("the budget fits into 32 bits");
            Some(
                Arc::clone(&self.large)
                    .acquire_many_owned(wanted)
                    .await
                    .map_err(|_| Error::ShuttingDown)?,
            )
        } else {
            None
        };
        let (reply, reply_receiver) = oneshot::channel();
        let proposal = Proposal {
            command: Box::new(command),
            bytes,
            reply,
            pin: None,
            budget,
            _ticket: Some(self.concurrency.ticket()),
        };
        if let Some(proposal) = self.try_commit_inline(proposal) {
            self.enqueue(proposal).await?;
        }
        reply_receiver
            .await
            .map_err(|_| self.health.stopped_error())?
    }
}

impl Proposer for LocalProposer {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_> {
        Box::pin(self.send(group, command))
    }

    fn leading_term(&self) -> Option<Term> {
        Some(Term::default())
    }

    fn propose_as_leader(
        &self,
        _: Term,
        commands: Vec<Command>,
        pin: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        Box::pin(self.send_all(commands, pin))
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        None
    }

    fn sync(&self) -> Result<(), Error> {
        self.health.check_failure()?;
        Ok(self
            .store
            .sync_wal()
            .inspect_err(|error| self.health.fail(error))?)
    }

    fn is_accepting(&self) -> bool {
        self.health.check().is_ok()
    }

    fn is_out_of_space(&self) -> bool {
        self.health.is_out_of_space()
    }

    /// Completes the queued commands before it returns.
    fn close(&self) {
        self.health.close();
        self.closing.store(true, Ordering::Release);
        // A full queue means that the writer thread is already awake.
        let _ = self.queue.try_send(None);
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the writer thread panicked");
        }
    }
}

fn bytes_of(command: &Command) -> usize {
    match command {
        Command::Write(write) => write.encoded_bytes(),
        _ => 0,
    }
}

/// A guard that marks the proposer as failed if a thread panics while it writes.
struct PanicGuard(Health);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail_because("the writer thread panicked");
        }
    }
}

/// The state for applying and committing commands. The writer thread locks it for each batch.
struct Writer {
    store: Store,
    applier: Applier,
    live: Arc<Live>,
    health: Health,
    closing: Arc<AtomicBool>,
    /// The background fsync of relaxed durability. Without it, each commit is fsynced itself.
    timer: Option<SyncTimer>,
    /// Whether the marker for unsynced STREAM rows has been written since startup.
    streams_at_risk: bool,
    large_writes: LargeWrites,
    last_previews: LastPreviews,
}

/// Runs the writer thread until the queue is closed and empty.
fn run_writer(shared: &Mutex<Option<Writer>>, mut inbox: Inbox, _panic_guard: PanicGuard) {
    let mut waiting = Vec::with_capacity(COMMIT_COMMANDS_MAX);
    let mut replies = Vec::with_capacity(COMMIT_COMMANDS_MAX);
    loop {
        waiting.extend(inbox.deferred.take().map(Some));
        // The last batch may have consumed the message that announced a request.
        if waiting.is_empty()
            && !(inbox.proposals.is_empty() && inbox.has_requests())
            && (inbox.proposals).blocking_recv_many(&mut waiting, COMMIT_COMMANDS_MAX) == 0
        {
            break;
        }
        let mut slot = shared.lock();
        // The writer is taken out, so that a panic drops it and nothing builds on its state.
        let Some(mut writer) = slot.take() else {
            return;
        };
        writer.queue_large_writes(&mut waiting);
        let mut waiting = waiting.drain(..).flatten().peekable();
        if waiting.peek().is_some() || inbox.has_requests() {
            writer.commit_some(
                &mut waiting,
                &mut replies,
                Routing::Queued,
                Some(&mut inbox),
            );
        }
        while waiting.peek().is_some() {
            writer.commit_some(&mut waiting, &mut replies, Routing::Queued, None);
        }
        writer.advance_large_writes();
        if writer.closing.load(Ordering::Acquire) {
            // Callers that wait for space in the queue are rejected. Commands that are already queued are still applied.
            inbox.proposals.close();
        }
        *slot = Some(writer);
    }
    if let Some(writer) = shared.lock().take() {
        writer.close();
    }
}

impl Writer {
    fn close(mut self) {
        self.complete_large_writes();
        let is_at_risk = self.streams_at_risk || self.timer.is_some();
        if let Some(mut timer) = self.timer.take() {
            timer.close();
        }
        if is_at_risk {
            self.record_clean_shutdown();
        }
    }

    /// Accepts writes again if the disk was out of space and RocksDB has recovered.
    ///
    /// This does not retry the failed write or fsync, which I12 forbids. RocksDB rejects all writes until it has flushed
    /// its memtables to new files and abandoned the log. The memtables have every acknowledged commit, and no commit that
    /// failed. The applier does have the failed commit, so it is reloaded.
    fn resume_if_possible(&mut self) {
        if self.health.is_out_of_space()
            && !self.closing.load(Ordering::Acquire)
            && !self.last_previews.are_in_use()
        {
            let outcome = self.reload();
            self.health.resume(outcome);
        }
    }

    fn reload(&mut self) -> Result<(), Error> {
        self.streams_at_risk = unclean_shutdown::rewrite_marker(&self.store)?;
        let effects = self.applier.reload(&self.store.snapshot())?;
        self.live.committed(effects);
        Ok(())
    }

    /// Records a clean shutdown, unless a commit or fsync has failed.
    fn record_clean_shutdown(&self) {
        if self.health.check_failure().is_ok()
            && let Err(error) = unclean_shutdown::record_clean_shutdown(&self.store)
        {
            self.health.fail(&error);
        }
    }

    /// Commits as many commands as fit into one batch. The batch is closed after a run of commands that request a
    /// snapshot.
    fn commit_some(
        &mut self,
        waiting: &mut Peekable<impl Iterator<Item = Proposal>>,
        replies: &mut Vec<Reply>,
        routing: Routing,
        inbox: Option<&mut Inbox>,
    ) {
        self.resume_if_possible();
        let live = Arc::clone(&self.live);
        let _collecting = live.begin_commit(&mut self.applier);
        let mut commit = OpenCommit {
            batch: self.store.batch(),
            bytes: 0,
            has_only_small_writes: true,
            pins: Vec::new(),
            replies,
        };
        while !commit.is_full()
            && let Some(next) = waiting.next_if(|next| commit.pins.is_empty() || next.pin.is_some())
        {
            self.add(&mut commit, next);
        }
        let inbox = inbox.filter(|_| waiting.peek().is_none());
        let is_durable = inbox.and_then(|inbox| self.serve_previews(&mut commit, inbox));
        if let Err(error) = self.commit(commit.batch, routing) {
            self.health.fail(&error);
        }
        for pin in commit.pins {
            let _ = pin.send(self.store.snapshot());
        }
        // If the commit failed, its commands were applied in memory only. They all fail, including rejections that may
        // depend on that state.
        let failed = self.health.check_failure().is_err();
        if let Some(mut is_durable) = is_durable {
            *is_durable = !failed;
        }
        for (reply, applied) in commit.replies.drain(..) {
            let applied = if failed {
                self.health.check_failure().and(applied)
            } else {
                applied
            };
            // The caller may have gone away. The command remains applied.
            let _ = reply.send(applied);
        }
    }

    fn add(&mut self, commit: &mut OpenCommit<'_>, proposal: Proposal) {
        commit.has_only_small_writes &= proposal.is_small_write();
        commit.pins.extend(proposal.pin);
        commit.bytes += proposal.bytes;
        let applied = self.health.check_failure();
        let applied = applied.and_then(|()| self.apply(&mut commit.batch, *proposal.command));
        commit.replies.push((proposal.reply, applied));
    }

    fn apply(&mut self, batch: &mut Batch, command: Command) -> Result<ApplyResult, Error> {
        self.applier
            .apply_with_follow_up(batch, command)
            .map_err(|failure| {
                // A half-applied change must not be acknowledged or built upon.
                if let (true, Error::Store(error)) = (failure.is_half_applied, &failure.error) {
                    self.health.fail(error);
                }
                failure.error
            })
    }

    fn commit(&mut self, mut batch: Batch, routing: Routing) -> Result<(), kalam_store::Error> {
        if self.health.check_failure().is_err() {
            return Ok(());
        }
        let effects = self.applier.finish(&mut batch);
        self.large_writes.drafter.record_commit(&batch);
        self.live.state.before_commit(&self.store, &effects);
        if !batch.is_empty() {
            let sync = self.sync_mode(&mut batch, &effects);
            batch.commit(sync)?;
            if effects.needs_sync()
                && let Some(timer) = &self.timer
            {
                timer.mark_dirty();
            }
        }
        self.live.publish(effects, routing);
        Ok(())
    }

    /// Decides whether a commit is fsynced.
    ///
    /// Rows of STREAM and staging tables are not fsynced, but readers see them anyway. The first such commit after startup therefore
    /// writes a marker, and is fsynced. Without the marker, a hole in the log counts as corruption, so removals are
    /// fsynced too until it is written.
    fn sync_mode(&mut self, batch: &mut Batch, effects: &Effects) -> Sync {
        if self.timer.is_some() {
            return Sync::No;
        }
        if effects.needs_sync() {
            return Sync::Yes;
        }
        if self.streams_at_risk {
            return Sync::No;
        }
        if effects.has_temporary_rows() {
            unclean_shutdown::mark_streams(batch);
            self.streams_at_risk = true;
        }
        Sync::Yes
    }
}
