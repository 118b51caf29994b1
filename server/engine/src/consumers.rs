//! What is in memory of the topics that have consumers: who waits, and who has which message.

mod assignment;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use kalam_model::TableId;
use kalam_model::topic::{GroupName, Incarnation, Message, TopicDef, TopicNumber};
use kalam_sql::topic::ReportTarget;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

pub(crate) use assignment::{Holder, Lanes};

use crate::catalog::Catalog;
use crate::error::Error;

/// CONSUMEs of one socket that wait at a time: well below the statements that it runs at once, so that others find room.
const WAITS_MAX: usize = 64;

/// A message on its way to a consumer.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub partition: u16,
    pub message: Message,
    /// How often the group has got it in this run, this time included.
    pub attempt: u32,
    /// Of the consumer group; `None` for a reader without a group.
    pub incarnation: Option<Incarnation>,
}

/// The desks of all topics.
#[derive(Default)]
pub(crate) struct Dispatch {
    desks: Mutex<BTreeMap<TopicNumber, Arc<Desk>>>,
    waits_have_ended: AtomicBool,
    /// The number of the last worker.
    workers: AtomicU64,
}

/// Where the consumers of one topic meet.
#[derive(Default)]
pub(crate) struct Desk {
    /// Rings whenever somebody may get a message that they could not get before.
    pub(crate) changed: Notify,
    /// By group and partition. The writer never takes this lock, so messages may be read under it.
    pub(crate) lanes: Mutex<BTreeMap<(GroupName, u16), Lanes>>,
    /// Counts the CONSUMEs, which begin with another partition each.
    pub(crate) turns: AtomicUsize,
}

impl Dispatch {
    pub(crate) fn desk(&self, topic: TopicNumber) -> Arc<Desk> {
        Arc::clone(self.desks.lock().entry(topic).or_default())
    }

    /// After a commit that has changed these topics.
    pub(crate) fn wake(&self, topics: &BTreeSet<TopicNumber>) {
        for topic in topics {
            if let Some(desk) = self.desks.lock().get(topic) {
                desk.changed.notify_waiters();
            }
        }
    }

    /// Forgets the topics that were dropped. After [`wake`](Self::wake), by which their consumers learn of it.
    pub(crate) fn retain(&self, catalog: &Catalog) {
        let mut desks = self.desks.lock();
        if !desks.is_empty() {
            let topics = BTreeSet::from_iter(catalog.topics().all().map(|def| def.number));
            desks.retain(|topic, _| topics.contains(topic));
        }
    }

    pub(crate) fn end_waits(&self) {
        self.waits_have_ended.store(true, Ordering::SeqCst);
        for desk in self.desks.lock().values() {
            desk.changed.notify_waiters();
        }
    }

    pub(crate) fn waits_have_ended(&self) -> bool {
        self.waits_have_ended.load(Ordering::SeqCst)
    }

    pub(crate) fn new_worker(&self) -> Worker {
        Worker {
            number: self.workers.fetch_add(1, Ordering::Relaxed),
            desks: Mutex::default(),
            first_incarnations: Mutex::default(),
            waits: Semaphore::new(WAITS_MAX),
        }
    }
}

impl Desk {
    /// Changes the lanes of a group in a partition, if it has any, and wakes who waits.
    pub(crate) fn change<T>(
        &self,
        target: &ReportTarget,
        change: impl FnOnce(&mut Lanes) -> T,
    ) -> Option<T> {
        let mut all_lanes = self.lanes.lock();
        let lanes = all_lanes.get_mut(&(target.group.clone(), target.partition));
        let outcome = lanes
            .filter(|lanes| {
                target
                    .incarnation
                    .is_none_or(|named| named == lanes.incarnation)
            })
            .map(|lanes| {
                lanes.time_out(Instant::now());
                change(lanes)
            });
        drop(all_lanes);
        self.changed.notify_waiters();
        outcome
    }

    pub(crate) fn in_flight(&self, group: &GroupName, partition: u16) -> usize {
        let lanes = self.lanes.lock();
        let lanes = lanes.get(&(group.clone(), partition));
        lanes.map_or(0, |lanes| lanes.in_flight(Instant::now()))
    }
}

/// A socket as a consumer. What it has taken goes to others when it is dropped.
pub struct Worker {
    number: u64,
    /// Where it may have messages.
    desks: Mutex<BTreeMap<TopicNumber, Arc<Desk>>>,
    /// The first incarnation from which it received messages, by topic name, group and partition.
    first_incarnations: Mutex<BTreeMap<(TableId, GroupName, u16), Incarnation>>,
    waits: Semaphore,
}

impl Worker {
    /// `None` is the worker that all HTTP requests are.
    pub(crate) fn holder(worker: Option<&Self>) -> Holder {
        worker.map_or(Holder::Http, |worker| Holder::Socket(worker.number))
    }

    /// Before it takes messages there.
    pub(crate) fn come_to(&self, topic: TopicNumber, desk: &Arc<Desk>) {
        self.desks.lock().insert(topic, Arc::clone(desk));
    }

    pub(crate) fn note_deliveries(&self, def: &TopicDef, group: &GroupName, all: &[Delivery]) {
        let mut first = self.first_incarnations.lock();
        for of_partition in all.chunk_by(|one, next| one.partition == next.partition) {
            if let Some(incarnation) = of_partition[0].incarnation {
                let key = (def.id.clone(), group.clone(), of_partition[0].partition);
                first.entry(key).or_insert(incarnation);
            }
        }
    }

    /// Whether it has received messages under these names from another incarnation than `current`.
    pub(crate) fn used_other_group(
        &self,
        def: &TopicDef,
        target: &ReportTarget,
        current: Option<Incarnation>,
    ) -> bool {
        let key = (def.id.clone(), target.group.clone(), target.partition);
        let first = self.first_incarnations.lock().get(&key).copied();
        first.is_some() && first != current
    }

    /// To be held by a CONSUME that waits.
    pub(crate) fn begin_wait(&self) -> Result<SemaphorePermit<'_>, Error> {
        let permit = self.waits.try_acquire();
        permit.map_err(|_| Error::TooManyWaits { max: WAITS_MAX })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        for desk in self.desks.get_mut().values() {
            for lanes in desk.lanes.lock().values_mut() {
                lanes.leave(Holder::Socket(self.number));
            }
            desk.changed.notify_waiters();
        }
    }
}
