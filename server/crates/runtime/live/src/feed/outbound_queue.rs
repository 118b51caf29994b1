//! The bounded queue of events for one connection. When a change does not fit, its subscription catches up from storage
//! instead (I7).

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kalam_model::{Timestamp, UserId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::RoutedChange;

/// The limits on the changes that are queued for one receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    pub changes: usize,
    pub bytes: usize,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            changes: 4_096,
            bytes: 1 << 20,
        }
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
    bytes: usize,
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
        }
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
        let bytes = queued.bytes + change.bytes();
        if queued.events.len() >= self.limits.changes || bytes > self.limits.bytes {
            queued.overflow(slot);
        } else {
            queued.bytes = bytes;
            queued.events.push_back(Event::Change {
                slot,
                change: Arc::clone(change),
            });
        }
        drop(queued);
        self.notify.notify_one();
    }

    /// Drops a subscription's changes until the connection takes its overflow event.
    pub(crate) fn overflow(&self, slot: Slot) {
        self.queued.lock().overflow(slot);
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

    /// Takes all queued events, in order. Subscriptions that had overflowed receive changes again from now on.
    pub(crate) fn take(&self) -> VecDeque<Event> {
        let mut queued = self.queued.lock();
        queued.bytes = 0;
        queued.overflowed.clear();
        let events = std::mem::take(&mut queued.events);
        if events.capacity() <= KEPT_CAPACITY && events.is_empty() {
            queued.events = events;
            return VecDeque::new();
        }
        events
    }
}

impl QueuedEvents {
    fn overflow(&mut self, slot: Slot) {
        if !self.overflowed.insert(slot) {
            return;
        }
        self.events
            .retain(|event| !matches!(event, Event::Change { slot: other, .. } if *other == slot));
        self.bytes = self
            .events
            .iter()
            .map(|event| match event {
                Event::Change { change, .. } => change.bytes(),
                _ => 0,
            })
            .sum();
        self.events.push_back(Event::Overflow { slot });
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
