//! Tracks connections and subscriptions, and routes each committed change to its subscribers.
//!
//! Publishing never waits for a subscriber (I7). The writer thread hands each commit to the router thread. If the
//! router's queue is full, the affected subscriptions catch up from storage. So do the subscriptions of an account whose
//! filters have used up its share of the router's time.

mod bulk_inserts;
pub(crate) mod derived;
pub(crate) mod feed_index;
pub(crate) mod router;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::vec::Drain;

use kalam_model::{Change, GroupId, RaftGroup, SeqId, TableNumber, Timestamp, UserId};
use kalam_state::membership_changes::MembershipChange;
use kalam_state::{BulkInsert, Effects, NodeState};
use kalam_store::Slice;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::feed::outbound_queue::{ConnQueue, ConnectionEntry, Event, Peer, Slot};
use crate::feed::row_security::without_hidden_version;
use crate::feed::{Feed, FeedKey, RoutedChange, Subscriber};
use derived::{Commit, DerivedFeeds};
use feed_index::FeedIndex;

/// The number of encodings of one change that are kept for reuse by other feeds. Each is compared with every feed that
/// receives the change.
const SHARED_ENCODINGS_MAX: usize = 8;

/// The registration of a subscription with its feed. Dropping it leaves the feed.
pub(crate) struct FeedRegistration {
    registry: Arc<SubscriptionRegistry>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) subscriber: Arc<Subscriber>,
}

impl FeedRegistration {
    /// Joins the feed with this key, and creates the feed if needed. Every change that is committed afterwards reaches
    /// the subscriber. This may wait for the commit in progress.
    pub(crate) fn join(
        registry: &Arc<SubscriptionRegistry>,
        key: &FeedKey,
        subscriber: Arc<Subscriber>,
        create_feed: impl FnOnce(&mut FeedIndex) -> Feed,
    ) -> Self {
        Self {
            feed: registry.join(key, &subscriber, create_feed),
            registry: Arc::clone(registry),
            subscriber,
        }
    }
}

impl Drop for FeedRegistration {
    fn drop(&mut self) {
        self.registry.leave(&self.feed, &self.subscriber);
    }
}

/// The part of a commit's effects that concerns subscribers.
#[derive(Default)]
pub(crate) struct CommitChanges {
    group: RaftGroup,
    changes: Vec<Change>,
    bulk_inserts: Vec<BulkInsert>,
    /// The slices whose changes are missing from `changes`.
    incomplete_slices: BTreeSet<Slice>,
    /// Changes to the membership rows that policies read.
    membership_changes: Vec<MembershipChange>,
    /// Whether tables were altered or dropped.
    altered: bool,
    bytes: usize,
    /// The connection and the id of a `sync`, if this is its marker.
    marker: Option<(Arc<ConnQueue>, u64)>,
}

impl CommitChanges {
    pub(crate) fn marker(queue: &Arc<ConnQueue>, id: u64) -> Self {
        Self {
            marker: Some((Arc::clone(queue), id)),
            ..Self::default()
        }
    }

    /// Takes the part that concerns subscribers out of `effects`. Returns `None` if there is none.
    pub(crate) fn take(effects: &mut Effects) -> Option<Self> {
        let member_bytes = effects
            .membership_changes
            .iter()
            .map(MembershipChange::memory_bytes);
        let committed = Self {
            bytes: effects
                .changes
                .iter()
                .map(Change::memory_bytes)
                .chain(member_bytes)
                .chain(effects.bulk_inserts.iter().map(|bulk| bulk.rows.bytes()))
                .sum(),
            membership_changes: std::mem::take(&mut effects.membership_changes),
            changes: std::mem::take(&mut effects.changes),
            bulk_inserts: std::mem::take(&mut effects.bulk_inserts),
            incomplete_slices: std::mem::take(&mut effects.incomplete_slices),
            altered: effects.catalog.is_some(),
            group: effects.group,
            marker: None,
        };
        (!committed.changes.is_empty()
            || !committed.bulk_inserts.is_empty()
            || !committed.incomplete_slices.is_empty()
            || committed.altered)
            .then_some(committed)
    }
}

fn tables_of(changes: &[Change]) -> BTreeSet<TableNumber> {
    changes.iter().map(|change| change.table.number).collect()
}

/// The subscriptions and connections of a node.
pub(crate) struct SubscriptionRegistry {
    /// The tables whose changes the writer thread collects. The writer holds the read lock from the first command of a
    /// commit until it hands the commit over. Once a table is added, every later commit therefore collects its changes.
    watched: RwLock<Arc<BTreeSet<TableNumber>>>,
    /// The number of feeds per table. Lock it before `watched`, and never hold it while waiting for the writer thread.
    feed_counts: Mutex<BTreeMap<TableNumber, usize>>,
    /// The feed index. Lock it before a feed's subscribers. Connection tasks take this lock, so no filter is evaluated
    /// and no change is delivered while it is held.
    index: Mutex<FeedIndex>,
    subscriptions: AtomicUsize,
    /// The feeds whose queries are re-executed.
    pub(crate) derived: DerivedFeeds,
    connections: Mutex<BTreeMap<u64, ConnectionEntry>>,
    /// The connections that are notified of the next catalog change.
    awaiting_catalog: Mutex<BTreeSet<u64>>,
    next_connection: AtomicU64,
    /// The size of the rows in the router's queue.
    waiting_bytes: AtomicUsize,
    /// The size of the large changes that subscribers have queued.
    large_bytes: Arc<AtomicUsize>,
    /// The number of commits that are in the router's queue or being routed by its thread.
    unrouted_commits: AtomicUsize,
    /// The commits that did not fit into the router's queue.
    dropped: Mutex<DroppedCommits>,
    /// The seq of each group's last routed change. Every change up to it has reached its subscribers' queues, as itself
    /// or as an overflow.
    pub(crate) routed: Mutex<BTreeMap<GroupId, SeqId>>,
    state: Arc<NodeState>,
}

/// A summary of dropped commits, which is enough to make their subscribers catch up from storage.
#[derive(Default)]
struct DroppedCommits {
    /// The tables whose changes were dropped.
    tables: BTreeSet<TableNumber>,
    /// Those of the tables in which memberships changed.
    member_tables: BTreeSet<TableNumber>,
    altered: bool,
}

impl SubscriptionRegistry {
    pub(crate) fn new(state: Arc<NodeState>) -> Self {
        Self {
            large_bytes: Arc::default(),
            state,
            watched: RwLock::default(),
            feed_counts: Mutex::default(),
            index: Mutex::default(),
            subscriptions: AtomicUsize::new(0),
            derived: DerivedFeeds::default(),
            connections: Mutex::default(),
            awaiting_catalog: Mutex::default(),
            next_connection: AtomicU64::new(1),
            waiting_bytes: AtomicUsize::new(0),
            unrouted_commits: AtomicUsize::new(0),
            dropped: Mutex::default(),
            routed: Mutex::default(),
        }
    }

    /// Returns the tables whose changes must be collected. Hold the guard until the commit is handed over.
    pub(crate) fn begin_commit(&self) -> RwLockReadGuard<'_, Arc<BTreeSet<TableNumber>>> {
        self.watched.read()
    }

    /// Returns the number for a new connection. Numbers are never reused.
    pub(crate) fn next_connection(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn connect(&self, queue: &Arc<ConnQueue>, peer: Peer, now: Timestamp) {
        let connected = ConnectionEntry {
            queue: Arc::clone(queue),
            user: None,
            sponsor: None,
            peer,
            opened_at: now,
        };
        self.connections
            .lock()
            .insert(queue.connection(), connected);
    }

    pub(crate) fn identify(&self, connection: u64, user: &UserId) {
        if let Some(connected) = self.connections.lock().get_mut(&connection) {
            connected.user = Some(user.clone());
        }
    }

    pub(crate) fn set_sponsor(&self, connection: u64, sponsor: Option<UserId>) {
        if let Some(connected) = self.connections.lock().get_mut(&connection) {
            connected.sponsor = sponsor;
        }
    }

    pub(crate) fn await_catalog(&self, connection: u64) {
        self.awaiting_catalog.lock().insert(connection);
    }

    fn notify_catalog_changed(&self) {
        let awaiting = std::mem::take(&mut *self.awaiting_catalog.lock());
        let connections = self.connections.lock();
        for connected in awaiting.iter().filter_map(|number| connections.get(number)) {
            connected.queue.push(Event::CatalogChanged);
        }
    }

    pub(crate) fn disconnect(&self, connection: u64) {
        self.awaiting_catalog.lock().remove(&connection);
        let connected = self.connections.lock().remove(&connection);
        if let Some(connected) = connected {
            self.record_last_seen(&connected);
        }
    }

    pub(crate) fn record_last_seen(&self, connected: &ConnectionEntry) {
        if let Some(user) = &connected.user {
            let received_at = Timestamp::from_unix_ms(connected.queue.received_ms());
            self.state.last_seen.record(user, received_at);
        }
    }

    /// Calls `visit` for every connection.
    pub(crate) fn visit_connections(&self, mut visit: impl FnMut(u64, &ConnectionEntry)) {
        for (number, connected) in &*self.connections.lock() {
            visit(*number, connected);
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.lock().len()
    }

    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions.load(Ordering::Relaxed) + self.derived.subscriptions()
    }

    fn join(
        &self,
        key: &FeedKey,
        subscriber: &Arc<Subscriber>,
        create_feed: impl FnOnce(&mut FeedIndex) -> Feed,
    ) -> Arc<Feed> {
        self.subscriptions.fetch_add(1, Ordering::Relaxed);
        {
            let index = self.index.lock();
            if let Some(feed) = index.get(key) {
                feed.subscribers.lock().add(subscriber);
                return Arc::clone(feed);
            }
        }
        // Watch the table first, because a feed in the index must receive all changes.
        self.watch(key.slice.table());
        let mut index = self.index.lock();
        if let Some(feed) = index.get(key).map(Arc::clone) {
            feed.subscribers.lock().add(subscriber);
            drop(index);
            self.unwatch(key.slice.table());
            return feed;
        }
        let feed = Arc::new(create_feed(&mut index));
        feed.subscribers.lock().add(subscriber);
        index.insert(&feed);
        feed
    }

    /// Removes a subscriber from its feed, and removes the feed with its last subscriber.
    fn leave(&self, feed: &Arc<Feed>, subscriber: &Arc<Subscriber>) {
        self.subscriptions.fetch_sub(1, Ordering::Relaxed);
        if !feed.subscribers.lock().remove(subscriber) {
            return;
        }
        let mut index = self.index.lock();
        // Another subscriber may have joined meanwhile, and the feed of an altered table has already been removed.
        let is_unused = feed.subscribers.lock().is_empty()
            && index
                .get(&feed.key)
                .is_some_and(|known| Arc::ptr_eq(known, feed));
        if is_unused {
            index.remove(feed);
            drop(index);
            self.unwatch(feed.key.slice.table());
        }
    }

    /// Returns once every later commit collects the table's changes. This may wait for the commit in progress.
    pub(crate) fn watch(&self, table: TableNumber) {
        *self.feed_counts.lock().entry(table).or_default() += 1;
        // Every caller checks, because the first one may still be waiting for the lock.
        let is_watched = self.watched.read().contains(&table);
        if !is_watched {
            Arc::make_mut(&mut self.watched.write()).insert(table);
        }
    }

    /// Stops collecting a table's changes after its last feed, without waiting for the writer thread. If the lock is
    /// busy, the table stays watched until its next feed closes, which only costs reads of old rows.
    pub(crate) fn unwatch(&self, table: TableNumber) {
        let mut feed_counts = self.feed_counts.lock();
        let Some(feeds) = feed_counts.get_mut(&table) else {
            return;
        };
        *feeds -= 1;
        if *feeds == 0 {
            feed_counts.remove(&table);
            if let Some(mut watched) = self.watched.try_write() {
                Arc::make_mut(&mut watched).remove(&table);
            }
        }
    }

    /// Routes one commit to its subscribers. Call it in commit order.
    pub(crate) fn route(&self, mut committed: CommitChanges) {
        let dropped = std::mem::take(&mut *self.dropped.lock());
        let for_all_users =
            |table: &TableNumber| MembershipChange::for_all_users(*table, SeqId(u64::MAX));
        committed
            .membership_changes
            .extend(dropped.member_tables.iter().map(for_all_users));
        // Membership changes come first, so that a user who left a chat room receives nothing that was written there
        // afterwards (I16).
        if !committed.membership_changes.is_empty() {
            let outdated = self
                .index
                .lock()
                .take_outdated(&committed.membership_changes);
            self.close_feeds(&outdated, |slot| Event::PermissionsChanged { slot });
        }
        if !dropped.tables.is_empty() {
            self.overflow_tables(&dropped.tables);
        }
        let mut last_seq = committed.changes.last().map(|change| change.seq);
        for insert in &committed.bulk_inserts {
            last_seq = last_seq.max(Some(insert.last_seq()));
            // Reading from storage reproduces the error, and fails the subscription.
            if self.expand(insert, &mut committed.changes).is_err() {
                committed.incomplete_slices.insert(insert.slice());
            }
        }
        if !committed.bulk_inserts.is_empty() {
            committed.changes.sort_by_key(|change| change.seq);
        }
        if !committed.incomplete_slices.is_empty() {
            self.feeds(|feed| committed.incomplete_slices.contains(&*feed.key.slice))
                .iter()
                .for_each(|feed| feed.overflow());
        }
        let tables = tables_of(&committed.changes);
        let changes = Vec::from_iter(committed.changes.into_iter().map(Arc::new));
        self.catch_panic(&tables, || self.route_changes(&changes));
        if dropped.altered || committed.altered {
            self.close_outdated_feeds();
            self.notify_catalog_changed();
            self.derived.close_outdated(|| self.state.catalog());
        }
        self.derived.route(&Commit {
            changes: &changes,
            incomplete_slices: &committed.incomplete_slices,
            membership_changes: &committed.membership_changes,
            dropped_tables: &dropped.tables,
        });
        if let Some(last_seq) = last_seq {
            self.routed.lock().insert(committed.group.data(), last_seq);
        }
        if let Some((queue, id)) = committed.marker {
            queue.push(Event::Marker { id });
        }
    }

    /// Runs `route` and catches a panic. The subscribers of `tables` then catch up from storage, and later commits are
    /// still routed.
    fn catch_panic(&self, tables: &BTreeSet<TableNumber>, route: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(route)).is_err() {
            tracing::error!(
                "routing a commit panicked, so its subscribers will catch up from storage"
            );
            self.overflow_tables(tables);
        }
    }

    fn route_changes(&self, changes: &[Arc<Change>]) {
        let mut feeds = Vec::new();
        let mut encodings = Vec::new();
        if let [change] = changes {
            return self.candidates(change, &mut feeds).for_each(|feed| {
                deliver(&feed, change, change.seq, &mut encodings, &self.large_bytes)
            });
        }
        // Scan backwards to find the last change that affects each feed. The map keeps the feed alive, so that its
        // address is not reused.
        let mut lasts = BTreeMap::new();
        for change in changes.iter().rev() {
            for feed in self.candidates(change, &mut feeds) {
                if let Entry::Vacant(entry) = lasts.entry(Arc::as_ptr(&feed))
                    && may_affect(change, &feed)
                {
                    entry.insert((change.seq, feed));
                }
            }
        }
        for change in changes {
            encodings.clear();
            for feed in self.candidates(change, &mut feeds) {
                if let Some(&(last, _)) = lasts.get(&Arc::as_ptr(&feed))
                    && change.seq <= last
                {
                    deliver(&feed, change, last, &mut encodings, &self.large_bytes);
                }
            }
        }
    }

    /// Returns the feeds that a change may affect, using `buffer` for storage. A subscription that joins later has the
    /// change in its snapshot (I6).
    fn candidates<'a>(
        &self,
        change: &Change,
        buffer: &'a mut Vec<Arc<Feed>>,
    ) -> Drain<'a, Arc<Feed>> {
        self.index
            .lock()
            .candidates(change, |feed| buffer.push(Arc::clone(feed)));
        buffer.drain(..)
    }

    /// Routes changes to system tables, which are found by polling. Calls for one table must not overlap.
    pub(crate) fn route_polled(&self, changes: Vec<Change>) {
        let tables = tables_of(&changes);
        let changes = Vec::from_iter(changes.into_iter().map(Arc::new));
        self.catch_panic(&tables, || self.route_changes(&changes));
    }

    /// Returns whether the table has any subscriber.
    pub(crate) fn has_feeds(&self, table: TableNumber) -> bool {
        self.feed_counts.lock().contains_key(&table)
    }

    /// Makes the connections of these users check their account again. This bypasses the router's queue, so that a
    /// revocation takes effect immediately.
    pub(crate) fn notify_users(&self, users: &BTreeSet<UserId>) {
        if users.is_empty() {
            return;
        }
        for connected in self.connections.lock().values() {
            let mut accounts = connected.user.iter().chain(&connected.sponsor);
            if accounts.any(|user| users.contains(user)) {
                connected.queue.push_user_changed();
            }
        }
    }

    fn record_dropped(&self, committed: CommitChanges) {
        let mut dropped = self.dropped.lock();
        dropped.tables.extend(tables_of(&committed.changes));
        let bulk_tables = committed.bulk_inserts.iter().map(BulkInsert::table);
        dropped.tables.extend(bulk_tables);
        dropped
            .tables
            .extend(committed.incomplete_slices.iter().map(Slice::table));
        dropped.member_tables.extend(
            committed
                .membership_changes
                .iter()
                .map(|change| change.table),
        );
        dropped.altered |= committed.altered;
    }

    /// Makes the subscribers of these tables read their missed changes from storage.
    pub(crate) fn overflow_tables(&self, tables: &BTreeSet<TableNumber>) {
        for feed in self.feeds(|feed| tables.contains(&feed.key.slice.table())) {
            feed.overflow();
        }
    }

    /// Closes the feeds of dropped and altered tables, so that their subscribers resync.
    fn close_outdated_feeds(&self) {
        let outdated = {
            let mut index = self.index.lock();
            // The catalog is read under the lock, so that no feed in the index is newer than it.
            let catalog = self.state.catalog();
            let outdated: Vec<Arc<Feed>> = index
                .feeds()
                .filter(|feed| !feed.is_current(&catalog))
                .map(Arc::clone)
                .collect();
            for feed in &outdated {
                index.remove(feed);
            }
            // The shapes of these feeds are still in use, and are removed next time.
            index.remove_unused_shapes();
            outdated
        };
        self.close_feeds(&outdated, |slot| Event::TableChanged { slot });
    }

    /// Notifies the subscribers of feeds that were removed from the index.
    fn close_feeds(&self, feeds: &[Arc<Feed>], event: fn(Slot) -> Event) {
        for feed in feeds {
            for subscriber in feed.subscribers.lock().iter() {
                subscriber.queue.push(event(subscriber.slot));
            }
            self.unwatch(feed.key.slice.table());
        }
    }

    /// Terminates a subscription. Returns false if there is none with this id.
    pub(crate) fn kill(&self, live_id: &str) -> bool {
        let row_by_row = self.all_subscribers().into_iter().map(|found| found.1);
        let derived = self.derived.all_subscribers().into_iter();
        let mut all = row_by_row.chain(derived.map(|found| found.1));
        let Some(found) = all.find(|subscriber| subscriber.live_id() == live_id) else {
            return false;
        };
        found.queue.push(Event::Killed { slot: found.slot });
        true
    }

    /// Returns every subscription with its feed, for use without holding a lock.
    pub(crate) fn all_subscribers(&self) -> Vec<(Arc<Feed>, Arc<Subscriber>)> {
        let mut members = Vec::new();
        for feed in self.feeds(|_| true) {
            let subscribers = feed.subscribers.lock();
            members.extend(
                subscribers
                    .iter()
                    .map(|subscriber| (Arc::clone(&feed), Arc::clone(subscriber))),
            );
        }
        members
    }

    fn feeds(&self, wanted: impl Fn(&Feed) -> bool) -> Vec<Arc<Feed>> {
        let index = self.index.lock();
        index
            .feeds()
            .filter(|feed| wanted(feed))
            .map(Arc::clone)
            .collect()
    }
}

/// Returns whether a change must be delivered to a feed. That is not the case if the feed's subscribers will read it from storage.
fn may_affect(change: &Change, feed: &Feed) -> bool {
    let Some(_time) = feed.charge_time() else {
        feed.postpone(change);
        return false;
    };
    !matches!(feed.evaluate(change), Ok(None))
}

/// Queues a change for the subscribers of a feed that it affects. `last` is the last seq of the commit that they
/// receive.
///
/// `encodings` holds the encodings that other feeds received. Each member of a chat room has a separate feed, and they
/// all share the encoded bytes.
fn deliver(
    feed: &Feed,
    change: &Arc<Change>,
    last: SeqId,
    encodings: &mut Vec<Arc<RoutedChange>>,
    large_bytes: &Arc<AtomicUsize>,
) {
    let Some(time) = feed.charge_time() else {
        return feed.postpone(change);
    };
    match feed.evaluate(change) {
        Ok(None) => {}
        Ok(Some(effect)) => {
            let (shape, more) = (&feed.shape, change.seq < last);
            let known = encodings
                .iter()
                .position(|encoding| encoding.has_same_encoding(shape, effect, more));
            let at = match known {
                Some(at) => at,
                None => {
                    let change = without_hidden_version(change, effect);
                    // Reading from storage fails the subscription if the client needs this version of the row.
                    let Ok(change) = shape.with_computed(&change, effect) else {
                        return feed.overflow();
                    };
                    encodings.truncate(SHARED_ENCODINGS_MAX - 1);
                    let routed =
                        RoutedChange::new(change, Arc::clone(shape), effect, more, large_bytes);
                    encodings.push(Arc::new(routed));
                    encodings.len() - 1
                }
            };
            drop(time);
            for subscriber in feed.subscribers.lock().iter() {
                subscriber
                    .queue
                    .push_change(subscriber.slot, &encodings[at]);
            }
        }
        // The query's filter failed on this row. Reading from storage reproduces the error and fails the subscription.
        Err(_) => feed.overflow(),
    }
}

#[cfg(test)]
mod tests;
