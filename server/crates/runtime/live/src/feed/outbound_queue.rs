//! The bounded queue of events for one connection. When a change does not fit, its subscription catches up from storage
//! instead (I7).
//!
//! One append to a large row would fill a queue, because its change has both versions of the row. *Large* changes therefore have
//! a separate budget, which all connections of the node share. All changes also count in the ledger of the connection's account.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::RoutedChange;
use crate::ledger::{ConnectionCharge, Ledger, Memory, MemoryCharge};

/// The limits on the changes that are queued for one receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    pub changes: usize,
    pub bytes: usize,
    /// The node's budget for large changes. One receiver can hold a quarter of it.
    pub large_bytes: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            changes: 4_096,
            bytes: 1 << 20,
            large_bytes: 256 << 20,
        }
    }
}

/// The size above which a change is large.
const LARGE_CHANGE_BYTES: usize = 64 << 10;

/// The share of one large change in the node's budget, however many receivers have queued it.
#[derive(Debug)]
pub(crate) struct LargeChangeCharge {
    node_bytes: Arc<AtomicUsize>,
    bytes: usize,
    /// The size of all large changes when this one was added.
    total: usize,
}

impl LargeChangeCharge {
    /// Returns `None` for a change that is not large.
    pub(crate) fn new(node_bytes: &Arc<AtomicUsize>, bytes: usize) -> Option<Box<Self>> {
        (bytes > LARGE_CHANGE_BYTES).then(|| {
            Box::new(Self {
                node_bytes: Arc::clone(node_bytes),
                bytes,
                total: node_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes,
            })
        })
    }
}

impl Drop for LargeChangeCharge {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The size of the changes that wait for one receiver.
#[derive(Clone, Copy, Default)]
pub(crate) struct QueuedBytes {
    ordinary: usize,
    large: usize,
}

impl QueuedBytes {
    /// Returns the sizes with a further change. A large change counts as an ordinary one if the node's budget is used up.
    fn with(mut self, change: &RoutedChange, limits: QueueLimits) -> Self {
        match &change.large_charge {
            Some(charge) if charge.total <= limits.large_bytes => self.large += change.bytes(),
            _ => self.ordinary += change.bytes(),
        }
        self
    }

    fn with_event(self, event: &Event, limits: QueueLimits) -> Self {
        match event {
            Event::Change { change, .. } => self.with(change, limits),
            _ => self,
        }
    }

    pub(crate) const fn total(self) -> usize {
        self.ordinary + self.large
    }

    const fn exceeds(self, limits: QueueLimits) -> bool {
        self.ordinary > limits.bytes || self.large > limits.large_bytes / 4
    }
}

/// The capacity that an empty queue retains.
const KEPT_CAPACITY: usize = 16;

/// The number of a subscription within its connection. It is never reused.
pub(crate) type Slot = u32;

/// A notification for a connection.
#[derive(Debug)]
pub(crate) enum Event {
    Change {
        slot: Slot,
        change: Arc<RoutedChange>,
    },
    /// Changes were dropped and must be read from storage.
    Overflow {
        slot: Slot,
    },
    /// The table was altered or dropped.
    TableChanged {
        slot: Slot,
    },
    /// The user's memberships have changed.
    PermissionsChanged {
        slot: Slot,
    },
    /// A derived feed has put a delivery into the subscription's mailbox.
    Derived {
        slot: Slot,
    },
    Killed {
        slot: Slot,
    },
    SessionKilled,
    /// A suspended subscription may fit the schema again.
    CatalogChanged,
    /// The router has routed every commit from before the `sync` with this id.
    Marker {
        id: u64,
    },
    /// This node cannot serve the connection without a gap, but another node or a later connection can.
    Reconnect {
        reason: &'static str,
    },
    /// The account may have changed.
    UserChanged,
}

/// The contents of a connection's queue.
#[derive(Default)]
struct QueuedEvents {
    events: VecDeque<Event>,
    bytes: QueuedBytes,
    charge: MemoryCharge,
    /// The subscriptions whose changes are dropped until the connection takes their overflow event.
    overflowed: BTreeSet<Slot>,
}

/// The queue from the router to one connection's task.
pub struct ConnQueue {
    connection: u64,
    limits: QueueLimits,
    queued: Mutex<QueuedEvents>,
    notify: Notify,
    /// The time of the last frame from the client, in Unix milliseconds.
    received_ms: AtomicU64,
    /// Whether an [`Event::UserChanged`] has arrived since the flag was last taken.
    has_user_changed: AtomicBool,
    account: OnceLock<ConnectionCharge>,
}

impl ConnQueue {
    pub(crate) fn new(connection: u64, limits: QueueLimits, now: Timestamp) -> Self {
        Self {
            connection,
            limits,
            queued: Mutex::default(),
            notify: Notify::new(),
            received_ms: AtomicU64::new(now.unix_ms()),
            has_user_changed: AtomicBool::new(false),
            account: OnceLock::new(),
        }
    }

    /// Counts the connection in an account's ledger. Only the first call has an effect.
    pub fn charge_to(&self, charge: ConnectionCharge) {
        if self.account.set(charge).is_ok() {
            self.queued.lock().charge = self.charge(Memory::Changes);
        }
    }

    pub(crate) fn ledger(&self) -> Option<&Arc<Ledger>> {
        self.account.get().map(|charge| &charge.ledger)
    }

    /// Returns an empty charge to the connection's account.
    pub(crate) fn charge(&self, kind: Memory) -> MemoryCharge {
        MemoryCharge::new(self.ledger(), kind)
    }

    /// Returns the size of `count` waiting changes with a further one, or `None` if that exceeds a limit.
    pub(crate) fn admit_change(
        &self,
        count: usize,
        bytes: QueuedBytes,
        change: &RoutedChange,
    ) -> Option<QueuedBytes> {
        let bytes = bytes.with(change, self.limits);
        let fits = count < self.limits.changes
            && !bytes.exceeds(self.limits)
            && (self.ledger()).is_none_or(|ledger| ledger.has_room_for_change(change.bytes()));
        fits.then_some(bytes)
    }

    /// Returns the number of the connection.
    pub(crate) fn connection(&self) -> u64 {
        self.connection
    }

    /// Closes the connection with the code 1013 (try again later).
    pub fn ask_to_reconnect(&self, reason: &'static str) {
        self.push(Event::Reconnect { reason });
    }

    pub(crate) fn frame_received(&self, now: Timestamp) {
        self.received_ms.store(now.unix_ms(), Ordering::Relaxed);
    }

    pub(crate) fn received_ms(&self) -> u64 {
        self.received_ms.load(Ordering::Relaxed)
    }

    /// Waits until an event may have been queued. Cancel-safe.
    pub async fn notified(&self) {
        self.notify.notified().await;
    }

    /// Returns the number of queued events.
    pub(crate) fn len(&self) -> usize {
        self.queued.lock().events.len()
    }

    /// Queues a change, or records an overflow. It never waits for the receiver (I7).
    pub(crate) fn push_change(&self, slot: Slot, change: &Arc<RoutedChange>) {
        let mut queued = self.queued.lock();
        if queued.overflowed.contains(&slot) {
            return;
        }
        if let Some(bytes) = self.admit_change(queued.events.len(), queued.bytes, change) {
            queued.set_bytes(bytes);
            queued.events.push_back(Event::Change {
                slot,
                change: Arc::clone(change),
            });
        } else {
            queued.overflow(slot, self.limits);
        }
        drop(queued);
        self.notify.notify_one();
    }

    /// Drops a subscription's changes until the connection takes its overflow event.
    pub(crate) fn overflow(&self, slot: Slot) {
        self.queued.lock().overflow(slot, self.limits);
        self.notify.notify_one();
    }

    /// Queues a rare event that must not be lost, regardless of the limits.
    pub(crate) fn push(&self, event: Event) {
        self.queued.lock().events.push_back(event);
        self.notify.notify_one();
    }

    pub(crate) fn push_user_changed(&self) {
        self.has_user_changed.store(true, Ordering::Release);
        self.push(Event::UserChanged);
    }

    /// Returns whether an [`Event::UserChanged`] has arrived since the last call, without taking any event.
    pub(crate) fn take_user_changed(&self) -> bool {
        self.has_user_changed.swap(false, Ordering::AcqRel)
    }

    /// Takes the queued events in order, and returns whether they were all. A subscription receives changes again once its
    /// overflow event is taken.
    ///
    /// Each connection copies what it takes into its own frames, so large changes are taken only a few at a time.
    pub(crate) fn take(&self) -> (VecDeque<Event>, bool) {
        let mut queued = self.queued.lock();
        if let Some(count) = queued.portion(self.limits) {
            let events = VecDeque::from_iter(queued.events.drain(..count));
            for event in &events {
                if let Event::Overflow { slot } = event {
                    queued.overflowed.remove(slot);
                }
            }
            queued.count_bytes(self.limits);
            self.notify.notify_one();
            return (events, false);
        }
        queued.set_bytes(QueuedBytes::default());
        queued.overflowed.clear();
        if queued.events.capacity() <= KEPT_CAPACITY && queued.events.is_empty() {
            return (VecDeque::new(), true);
        }
        (std::mem::take(&mut queued.events), true)
    }
}

impl QueuedEvents {
    fn overflow(&mut self, slot: Slot, limits: QueueLimits) {
        if !self.overflowed.insert(slot) {
            return;
        }
        self.events
            .retain(|event| !matches!(event, Event::Change { slot: other, .. } if *other == slot));
        self.count_bytes(limits);
        self.events.push_back(Event::Overflow { slot });
    }

    fn count_bytes(&mut self, limits: QueueLimits) {
        let events = self.events.iter();
        let bytes = events.fold(QueuedBytes::default(), |bytes, event| {
            bytes.with_event(event, limits)
        });
        self.set_bytes(bytes);
    }

    fn set_bytes(&mut self, bytes: QueuedBytes) {
        self.bytes = bytes;
        self.charge.resize(bytes.total());
    }

    /// Returns the number of events to take, unless all can be taken.
    fn portion(&self, limits: QueueLimits) -> Option<usize> {
        if self.bytes.large <= limits.bytes {
            return None;
        }
        let mut bytes = QueuedBytes::default();
        self.events.iter().position(|event| {
            let is_full = bytes.large > limits.bytes;
            bytes = bytes.with_event(event, limits);
            is_full
        })
    }
}

/// The registry's record of a connection.
pub(crate) struct ConnectionEntry {
    pub(crate) queue: Arc<ConnQueue>,
    /// The user, or `None` before authentication.
    pub(crate) user: Option<UserId>,
    /// Another account that the connection's credentials depend on.
    pub(crate) sponsor: Option<UserId>,
    pub(crate) peer: Peer,
    pub(crate) opened_at: Timestamp,
}

/// The client side of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub client_addr: Option<Box<str>>,
    /// The transport of the connection: `websocket` or `postgres`.
    pub transport: &'static str,
}
