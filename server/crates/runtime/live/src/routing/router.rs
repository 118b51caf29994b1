//! The thread that routes commits, so that no writer waits for subscribers' filters (I7).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use kalam_state::Error;
use kalam_store::worker::{Signal, Worker, Workers};
use parking_lot::Mutex;

use super::{CommitChanges, SubscriptionRegistry};

/// The maximum number of commits in the router's queue.
const COMMITS_MAX: usize = 4_096;

/// The maximum size of the rows in the router's queue.
const WAITING_BYTES_MAX: usize = 32 << 20;

/// The maximum number of subscriptions to which a change is routed inline.
const INLINE_SUBSCRIPTIONS_MAX: usize = 8;

/// The choice of the thread that routes a commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    Queued,
    /// The publishing thread routes the commit if that costs less than waking the router thread.
    InlineIfCheap,
}

/// The handle of the thread that routes commits.
pub(crate) struct Router {
    registry: Arc<SubscriptionRegistry>,
    sender: Mutex<Option<SyncSender<CommitChanges>>>,
    thread: Worker,
}

impl Router {
    pub(crate) fn start(
        registry: &Arc<SubscriptionRegistry>,
        workers: &Workers,
    ) -> Result<Self, Error> {
        let (sender, receiver) = sync_channel(COMMITS_MAX);
        let thread_registry = Arc::clone(registry);
        let thread = workers
            .spawn("router", Signal::default(), move |signal| {
                // Only a restart wakes this signal.
                if signal.take_wake_up() {
                    abandon_commit(&thread_registry);
                }
                run(&thread_registry, &receiver);
            })
            .map_err(Error::Thread)?;
        Ok(Self {
            registry: Arc::clone(registry),
            sender: Mutex::new(Some(sender)),
            thread,
        })
    }

    /// Queues a commit without blocking (I7). If it does not fit, the router learns only which tables it changed.
    pub(crate) fn send(&self, committed: CommitChanges, routing: Routing) {
        let sender = self.sender.lock();
        let Some(sender) = &*sender else { return };
        if routing == Routing::InlineIfCheap && self.can_route_inline(&committed) {
            return self.registry.route(committed);
        }
        let bytes = committed.bytes;
        let waiting = self
            .registry
            .waiting_bytes
            .fetch_add(bytes, Ordering::Relaxed);
        let overflow = if waiting + bytes > WAITING_BYTES_MAX && bytes > 0 {
            Some(committed)
        } else {
            self.enqueue(sender, committed)
        };
        if let Some(committed) = overflow {
            self.registry
                .waiting_bytes
                .fetch_sub(bytes, Ordering::Relaxed);
            self.registry.record_dropped(committed);
            // Wakes the router in case its queue is empty.
            self.enqueue(sender, CommitChanges::default());
        }
    }

    /// Queues a marker behind all commits so far. Returns false if the queue is full, because a marker is never dropped.
    pub(crate) fn send_marker(&self, marker: CommitChanges) -> bool {
        let sender = self.sender.lock();
        (sender.as_ref()).is_none_or(|sender| self.enqueue(sender, marker).is_none())
    }

    /// Queues a commit, or returns it if the queue is full.
    fn enqueue(
        &self,
        sender: &SyncSender<CommitChanges>,
        committed: CommitChanges,
    ) -> Option<CommitChanges> {
        let unrouted = &self.registry.unrouted_commits;
        unrouted.fetch_add(1, Ordering::Relaxed);
        let Err(TrySendError::Full(committed)) = sender.try_send(committed) else {
            return None;
        };
        unrouted.fetch_sub(1, Ordering::Relaxed);
        Some(committed)
    }

    /// Returns whether all earlier commits are routed (I6), and this one is a single change for a few cheap subscriptions.
    fn can_route_inline(&self, committed: &CommitChanges) -> bool {
        let registry = &self.registry;
        let [change] = &committed.changes[..] else {
            return false;
        };
        registry.unrouted_commits.load(Ordering::Acquire) == 0
            && committed.bulk_inserts.is_empty()
            && committed.incomplete_slices.is_empty()
            && committed.membership_changes.is_empty()
            && !committed.altered
            && registry.derived.subscriptions() <= INLINE_SUBSCRIPTIONS_MAX
            && registry
                .index
                .try_lock()
                .is_some_and(|index| index.is_cheap(change, INLINE_SUBSCRIPTIONS_MAX))
    }

    /// Routes the queued commits and stops the thread.
    pub(crate) fn close(&self) {
        self.sender.lock().take();
        self.thread.close();
    }
}

/// Gives up the commit whose routing has panicked. Any subscriber may have missed it, so all resume from storage (I6).
fn abandon_commit(registry: &SubscriptionRegistry) {
    registry.visit_connections(|_, connected| {
        connected
            .queue
            .ask_to_reconnect("the server failed to deliver a change");
    });
    registry.unrouted_commits.fetch_sub(1, Ordering::Release);
}

fn run(registry: &SubscriptionRegistry, receiver: &Receiver<CommitChanges>) {
    while let Ok(committed) = receiver.recv() {
        registry
            .waiting_bytes
            .fetch_sub(committed.bytes, Ordering::Relaxed);
        registry.route(committed);
        registry.unrouted_commits.fetch_sub(1, Ordering::Release);
    }
}
