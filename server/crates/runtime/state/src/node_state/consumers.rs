//! The in-memory state of topic consumers: the consumers that wait for messages, and the messages that each has leased.

mod assignment;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use kalam_model::TableId;
use kalam_model::topic::{GroupName, Incarnation, Message, Partition, TopicDef, TopicNumber};
use kalam_sql::parse::topic::ReportTarget;
use kalam_store::Snapshot;
use kalam_store::topic::consumer_progress;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock, RwLockReadGuard, Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, timeout_at};

pub use assignment::{Assignment, LeaseHolder};

use crate::catalog::Catalog;
use crate::error::Error;

/// The maximum number of waiting CONSUME statements per connection. It is well below the connection's limit on
/// concurrent statements, so that other statements can still run.
const WAITS_MAX: usize = 64;

/// A message that is delivered to a consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub partition: u16,
    pub message: Message,
    /// The number of deliveries to this consumer group since the server started or the leader changed, including this
    /// one.
    pub attempt: u32,
    /// The incarnation of the consumer group, or `None` for a consumer without a group.
    pub incarnation: Option<Incarnation>,
    /// The attempt limit of the consumer group.
    #[serde(default)]
    pub attempts_max: Option<u32>,
}

/// The number of leased messages by topic and consumer group.
pub type InFlight = BTreeMap<(TopicNumber, GroupName), usize>;

/// The leases that this node has granted to consumers. In a cluster, only the leader grants them.
pub struct LeaseStatistics {
    pub in_flight: InFlight,
    /// The number of messages that were leased since startup.
    pub deliveries: u64,
    /// The number of those deliveries that were not the message's first attempt.
    pub redeliveries: u64,
}

/// The consumer state of all topics.
#[derive(Default)]
pub struct ConsumerRegistry {
    topics: Mutex<BTreeMap<TopicNumber, Arc<TopicConsumers>>>,
    is_shutting_down: AtomicBool,
    /// The number that the next worker gets.
    next_worker: AtomicU64,
    deliveries: AtomicU64,
    redeliveries: AtomicU64,
    acks_paused_until: watch::Sender<Option<Instant>>,
    /// Each acknowledgement holds it for reading until its commit, so that a pause can wait for those in flight.
    acks_in_flight: RwLock<()>,
}

/// The state that all consumers of one topic share.
#[derive(Default)]
pub struct TopicConsumers {
    /// A signal that a message may have become available.
    pub changed: Notify,
    /// The assignments by consumer group and partition. The writer thread never takes this lock, so it may be held
    /// while messages are read.
    pub assignments: Mutex<BTreeMap<(GroupName, u16), Assignment>>,
    /// A count of CONSUME statements, used to rotate the partition that each starts with.
    pub consume_count: AtomicUsize,
}

impl ConsumerRegistry {
    pub fn topic(&self, topic: TopicNumber) -> Arc<TopicConsumers> {
        Arc::clone(self.topics.lock().entry(topic).or_default())
    }

    /// Wakes the waiting consumers of the topics that a commit changed.
    pub fn wake(&self, topics: &BTreeSet<TopicNumber>) {
        for topic in topics {
            if let Some(consumers) = self.topics.lock().get(topic) {
                consumers.changed.notify_waiters();
            }
        }
    }

    pub fn wake_all(&self) {
        for consumers in self.topics.lock().values() {
            consumers.changed.notify_waiters();
        }
    }

    /// Removes the state of dropped topics, and wakes their consumers.
    pub fn retain(&self, catalog: &Catalog) {
        let mut by_topic = self.topics.lock();
        if !by_topic.is_empty() {
            let topics = BTreeSet::from_iter(catalog.topics().all().map(|def| def.number));
            for (_, consumers) in by_topic.extract_if(.., |topic, _| !topics.contains(topic)) {
                consumers.changed.notify_waiters();
            }
        }
    }

    /// Delays new acknowledgements, and waits for those in flight. It replaces an earlier pause.
    pub async fn pause_acks(&self, until: Instant) {
        self.acks_paused_until.send_replace(Some(until));
        drop(timeout_at(until, self.acks_in_flight.write()).await);
    }

    /// Waits for the end of a pause. The caller holds the result until its acknowledgement is committed.
    pub async fn begin_ack(&self) -> RwLockReadGuard<'_, ()> {
        let mut pause = self.acks_paused_until.subscribe();
        loop {
            let until = *pause.borrow_and_update();
            let Some(until) = until.filter(|until| *until > Instant::now()) else {
                return self.acks_in_flight.read().await;
            };
            let _ = timeout_at(until, pause.changed()).await;
        }
    }

    pub fn stop_waiting(&self) {
        self.is_shutting_down.store(true, Ordering::SeqCst);
        self.wake_all();
    }

    /// Discards all assignments and leases, so that every unacknowledged message is redelivered.
    pub fn forget_assignments(&self) {
        let topics = self.topics.lock().clone();
        for consumers in topics.values() {
            consumers.assignments.lock().clear();
        }
    }

    /// Counts the leases of pending messages. A lease outlives a message that was cleared, has expired or was acknowledged by
    /// another worker, because its holder may still be processing the message.
    pub fn in_flight(&self, snapshot: &Snapshot) -> Result<InFlight, Error> {
        let (mut counts, now) = (InFlight::new(), Instant::now());
        let topics = self.topics.lock().clone();
        for (topic, consumers) in topics {
            for ((group, index), assignment) in consumers.assignments.lock().iter() {
                let partition = Partition {
                    topic,
                    index: *index,
                };
                if let Some(position) = consumer_progress::position(snapshot, partition, group)? {
                    let count = counts.entry((topic, group.clone())).or_default();
                    for offset in assignment.leased(now) {
                        *count += usize::from(!position.has_acknowledged(snapshot, offset)?);
                    }
                }
            }
        }
        Ok(counts)
    }

    pub fn count_leases(&self, leased: &[Delivery]) {
        let repeated = leased.iter().filter(|one| one.attempt > 1).count();
        self.deliveries
            .fetch_add(leased.len() as u64, Ordering::Relaxed);
        self.redeliveries
            .fetch_add(repeated as u64, Ordering::Relaxed);
    }

    pub fn lease_statistics(&self, snapshot: &Snapshot) -> Result<LeaseStatistics, Error> {
        Ok(LeaseStatistics {
            in_flight: self.in_flight(snapshot)?,
            deliveries: self.deliveries.load(Ordering::Relaxed),
            redeliveries: self.redeliveries.load(Ordering::Relaxed),
        })
    }

    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::SeqCst)
    }

    pub fn new_worker(&self) -> Worker {
        Worker {
            number: self.next_worker.fetch_add(1, Ordering::Relaxed),
            topics: Mutex::default(),
            first_incarnations: Mutex::default(),
            waits: Semaphore::new(WAITS_MAX),
        }
    }
}

impl TopicConsumers {
    /// Returns each offset with its delivery count, which is at least 1.
    pub fn attempts(&self, target: &ReportTarget, offsets: &[u64]) -> Vec<(u64, u32)> {
        let assignments = self.assignments.lock();
        let assignment = assignments.get(&(target.group.clone(), target.partition));
        let count = |offset| assignment?.attempts(offset);
        Vec::from_iter((offsets.iter()).map(|&offset| (offset, count(offset).unwrap_or(1).max(1))))
    }

    /// Modifies the assignment of a consumer group in a partition, if it has one, and wakes the waiting consumers.
    pub fn update_assignment<T>(
        &self,
        target: &ReportTarget,
        change: impl FnOnce(&mut Assignment) -> T,
    ) -> Option<T> {
        let mut assignments = self.assignments.lock();
        let assignment = assignments.get_mut(&(target.group.clone(), target.partition));
        let outcome = assignment
            .filter(|assignment| {
                target
                    .incarnation
                    .is_none_or(|named| named == assignment.incarnation)
            })
            .map(|assignment| {
                assignment.expire_leases(Instant::now());
                change(assignment)
            });
        drop(assignments);
        self.changed.notify_waiters();
        outcome
    }
}

/// A WebSocket connection in its role as a consumer. Dropping it releases its leased messages to other consumers. In
/// a cluster, a second `Worker` on the leader represents the connection and holds its leases.
pub struct Worker {
    number: u64,
    /// The topics in which it may hold leases.
    topics: Mutex<BTreeMap<TopicNumber, Arc<TopicConsumers>>>,
    /// The first incarnation from which it received messages, by topic name, group and partition.
    first_incarnations: Mutex<BTreeMap<(TableId, GroupName, u16), Incarnation>>,
    waits: Semaphore,
}

impl Worker {
    /// Returns a number that no other worker has in this run of the node.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns the lease holder for a worker. `None` stands for all HTTP requests, which count as one worker.
    pub fn holder(worker: Option<&Self>) -> LeaseHolder {
        worker.map_or(LeaseHolder::Http, |worker| {
            LeaseHolder::Socket(worker.number)
        })
    }

    /// Registers a topic, so that its leases are released on drop. Call it before taking messages from the topic.
    pub fn register_topic(&self, topic: TopicNumber, consumers: &Arc<TopicConsumers>) {
        self.topics.lock().insert(topic, Arc::clone(consumers));
    }

    pub fn record_deliveries(&self, def: &TopicDef, group: &GroupName, all: &[Delivery]) {
        let mut first = self.first_incarnations.lock();
        for of_partition in all.chunk_by(|one, next| one.partition == next.partition) {
            if let Some(incarnation) = of_partition[0].incarnation {
                let key = (def.id.clone(), group.clone(), of_partition[0].partition);
                first.entry(key).or_insert(incarnation);
            }
        }
    }

    /// Returns whether the worker has received messages for this topic, group and partition from an incarnation other
    /// than `current`.
    pub fn used_other_group(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        current: Option<Incarnation>,
    ) -> bool {
        let key = (def.id.clone(), target.group.clone(), target.partition);
        let first = self.first_incarnations.lock().get(&key).copied();
        first.is_some() && first != current
    }

    /// Returns a semaphore permit that a waiting CONSUME must hold.
    pub fn begin_wait(&self) -> Result<SemaphorePermit<'_>, Error> {
        let permit = self.waits.try_acquire();
        permit.map_err(|_| Error::TooManyWaits { max: WAITS_MAX })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        for consumers in self.topics.get_mut().values() {
            for assignment in consumers.assignments.lock().values_mut() {
                assignment.release_all(LeaseHolder::Socket(self.number));
            }
            consumers.changed.notify_waiters();
        }
    }
}
