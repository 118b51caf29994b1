//! Who subscribes to what, and the way of each committed change to them. Publishing never waits for a subscriber (I7):
//! the writer hands a commit to the router's thread, and what the router cannot take becomes a resume.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::vec::Drain;

use kalam_model::{Change, SeqId, TableNumber, Timestamp, UserId};
use kalam_store::Slice;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::feed::{Feed, FeedKey, Routed, Subscriber};
use super::feed_index::Index;
use super::outbound_queue::{ConnQueue, Connected, Event, Peer, Slot};
use crate::apply::Effects;
use crate::apply::membership_changes::MemberChange;
use crate::error::Error;
use crate::node_state::Published;

/// Commits that may wait for the router.
const COMMITS_MAX: usize = 4_096;

/// Bytes of rows that may wait for the router.
const WAITING_BYTES_MAX: usize = 32 << 20;

/// Forms of one change that are kept for further feeds. Each is compared with every feed that gets the change.
const SHARED_FORMS_MAX: usize = 8;

/// Membership of a subscription in its feed; ends when it is dropped.
pub(crate) struct Membership {
    hub: Arc<Hub>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) subscriber: Arc<Subscriber>,
}

impl Membership {
    /// Joins the feed of that key, which is made if there is none. Every change that is committed from here on reaches
    /// the subscriber. May wait for the commit under way.
    pub(crate) fn join(
        hub: &Arc<Hub>,
        key: &FeedKey,
        subscriber: Arc<Subscriber>,
        make: impl FnOnce(&mut Index) -> Feed,
    ) -> Self {
        Self {
            feed: hub.join(key, &subscriber, make),
            hub: Arc::clone(hub),
            subscriber,
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.hub.leave(&self.feed, &self.subscriber);
    }
}

/// What subscribers learn of one commit.
#[derive(Debug, Default)]
pub(crate) struct Committed {
    changes: Vec<Change>,
    /// Slices with changes that are not among those.
    untold: BTreeSet<Slice>,
    /// Changes of the rows that policies read.
    members: Vec<MemberChange>,
    /// Whether tables were altered or dropped.
    altered: bool,
    bytes: usize,
}

impl Committed {
    /// Takes what concerns subscribers out of the effects; `None` if nothing does.
    pub(crate) fn take(effects: &mut Effects) -> Option<Self> {
        let member_bytes = effects.members.iter().map(MemberChange::memory_bytes);
        let committed = Self {
            bytes: effects
                .changes
                .iter()
                .map(Change::memory_bytes)
                .chain(member_bytes)
                .sum(),
            members: std::mem::take(&mut effects.members),
            changes: std::mem::take(&mut effects.changes),
            untold: std::mem::take(&mut effects.untold),
            altered: effects.catalog.is_some(),
        };
        (!committed.changes.is_empty() || !committed.untold.is_empty() || committed.altered)
            .then_some(committed)
    }
}

fn tables_of(changes: &[Change]) -> BTreeSet<TableNumber> {
    changes.iter().map(|change| change.table.number).collect()
}

/// Subscriptions and connections of a node.
pub(crate) struct Hub {
    /// Tables whose changes the writer collects. The writer holds it from the first command of a commit until the commit
    /// is handed over: whoever adds a table therefore knows that each commit after that collects its changes.
    watched: RwLock<Arc<BTreeSet<TableNumber>>>,
    /// Feeds a table has. Locked before `watched`, and never while somebody waits for the writer.
    feeds_of: Mutex<BTreeMap<TableNumber, usize>>,
    /// Locked before the subscribers of a feed. Tasks of sockets take it: no filter is evaluated and no change handed
    /// over while it is held.
    index: Mutex<Index>,
    subscriptions: AtomicUsize,
    connections: Mutex<BTreeMap<u64, Connected>>,
    next_connection: AtomicU64,
    /// Bytes that wait for the router.
    waiting_bytes: AtomicUsize,
    /// What the router could not take as it came.
    lost: Mutex<Lost>,
    published: Arc<Published>,
}

/// What is left of commits that did not fit: enough to make resumes of them.
#[derive(Default)]
struct Lost {
    /// Tables with changes that were left out.
    tables: BTreeSet<TableNumber>,
    /// Those of them in which memberships changed.
    member_tables: BTreeSet<TableNumber>,
    altered: bool,
}

impl Hub {
    pub(crate) fn new(published: Arc<Published>) -> Self {
        Self {
            published,
            watched: RwLock::default(),
            feeds_of: Mutex::default(),
            index: Mutex::default(),
            subscriptions: AtomicUsize::new(0),
            connections: Mutex::default(),
            next_connection: AtomicU64::new(1),
            waiting_bytes: AtomicUsize::new(0),
            lost: Mutex::default(),
        }
    }

    /// Tables to collect changes of. To be held until the commit is handed over.
    pub(crate) fn begin_commit(&self) -> RwLockReadGuard<'_, Arc<BTreeSet<TableNumber>>> {
        self.watched.read()
    }

    /// Number of a connection to come; never used twice.
    pub(crate) fn next_connection(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn connect(&self, queue: &Arc<ConnQueue>, peer: Peer, now: Timestamp) {
        let connected = Connected {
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

    pub(crate) fn disconnect(&self, connection: u64) {
        let connected = self.connections.lock().remove(&connection);
        if let Some(connected) = connected {
            self.note_seen(&connected);
        }
    }

    pub(crate) fn note_seen(&self, connected: &Connected) {
        if let Some(user) = &connected.user {
            let heard_at = Timestamp::from_unix_ms(connected.queue.heard_ms());
            self.published.seen.note(user, heard_at);
        }
    }

    /// Shows every connection.
    pub(crate) fn visit_connections(&self, mut visit: impl FnMut(u64, &Connected)) {
        for (number, connected) in &*self.connections.lock() {
            visit(*number, connected);
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.lock().len()
    }

    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions.load(Ordering::Relaxed)
    }

    fn join(
        &self,
        key: &FeedKey,
        subscriber: &Arc<Subscriber>,
        make: impl FnOnce(&mut Index) -> Feed,
    ) -> Arc<Feed> {
        self.subscriptions.fetch_add(1, Ordering::Relaxed);
        {
            let index = self.index.lock();
            if let Some(feed) = index.get(key) {
                feed.subscribers.lock().add(subscriber);
                return Arc::clone(feed);
            }
        }
        // The table first: a feed in the index promises its changes.
        self.watch(key.slice.table());
        let mut index = self.index.lock();
        if let Some(feed) = index.get(key).map(Arc::clone) {
            feed.subscribers.lock().add(subscriber);
            drop(index);
            self.unwatch(key.slice.table());
            return feed;
        }
        let feed = Arc::new(make(&mut index));
        feed.subscribers.lock().add(subscriber);
        index.insert(&feed);
        feed
    }

    /// Takes a subscriber out of its feed, which ends with its last one.
    fn leave(&self, feed: &Arc<Feed>, subscriber: &Arc<Subscriber>) {
        self.subscriptions.fetch_sub(1, Ordering::Relaxed);
        if !feed.subscribers.lock().remove(subscriber) {
            return;
        }
        let mut index = self.index.lock();
        // Somebody may have joined meanwhile; and a feed of an altered table has left the index already.
        let is_over = feed.subscribers.lock().is_empty()
            && index
                .get(&feed.key)
                .is_some_and(|known| Arc::ptr_eq(known, feed));
        if is_over {
            index.remove(feed);
            drop(index);
            self.unwatch(feed.key.slice.table());
        }
    }

    /// Returns when every later commit collects the table's changes: may wait for the commit under way.
    fn watch(&self, table: TableNumber) {
        *self.feeds_of.lock().entry(table).or_default() += 1;
        // Whoever counts, looks: the one who counted first may still wait.
        let is_watched = self.watched.read().contains(&table);
        if !is_watched {
            Arc::make_mut(&mut self.watched.write()).insert(table);
        }
    }

    /// Does not wait for the writer: a table that stays watched costs the reading of old rows, until its next feed ends.
    fn unwatch(&self, table: TableNumber) {
        let mut feeds_of = self.feeds_of.lock();
        let Some(feeds) = feeds_of.get_mut(&table) else {
            return;
        };
        *feeds -= 1;
        if *feeds == 0 {
            feeds_of.remove(&table);
            if let Some(mut watched) = self.watched.try_write() {
                Arc::make_mut(&mut watched).remove(&table);
            }
        }
    }

    /// What one commit means to each subscriber, in commit order.
    pub(crate) fn route(&self, mut committed: Committed) {
        let lost = std::mem::take(&mut *self.lost.lock());
        let of_anybody = |table: &TableNumber| MemberChange::of_anybody(*table, SeqId(u64::MAX));
        committed
            .members
            .extend(lost.member_tables.iter().map(of_anybody));
        // Before any change: who has left a room gets nothing that was written there afterwards (I16).
        if !committed.members.is_empty() {
            let outdated = self.index.lock().take_outdated(&committed.members);
            self.end_feeds(&outdated, |slot| Event::RightsChanged { slot });
        }
        if !lost.tables.is_empty() {
            self.overflow_tables(&lost.tables);
        }
        if !committed.untold.is_empty() {
            self.feeds(|feed| committed.untold.contains(&*feed.key.slice))
                .iter()
                .for_each(|feed| feed.overflow());
        }
        let tables = tables_of(&committed.changes);
        self.guard(&tables, || self.route_changes(committed.changes));
        if lost.altered || committed.altered {
            self.end_older_feeds();
        }
    }

    /// A panic while changes of these tables are routed costs their subscribers a resume, not everybody what follows.
    fn guard(&self, tables: &BTreeSet<TableNumber>, route: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(route)).is_err() {
            tracing::error!("routing a commit panicked: its subscribers read it from storage");
            self.overflow_tables(tables);
        }
    }

    fn route_changes(&self, changes: Vec<Change>) {
        let changes: Vec<_> = changes.into_iter().map(Arc::new).collect();
        let mut feeds = Vec::new();
        let mut forms = Vec::new();
        if let [change] = &changes[..] {
            return self
                .candidates(change, &mut feeds)
                .for_each(|feed| deliver(&feed, change, change.seq, &mut forms));
        }
        // From behind, for the last change that means something to each feed. The feed is kept so that no other gets its address.
        let mut lasts = BTreeMap::new();
        for change in changes.iter().rev() {
            for feed in self.candidates(change, &mut feeds) {
                if let Entry::Vacant(entry) = lasts.entry(Arc::as_ptr(&feed))
                    && !matches!(feed.judge(change), Ok(None))
                {
                    entry.insert((change.seq, feed));
                }
            }
        }
        for change in &changes {
            forms.clear();
            for feed in self.candidates(change, &mut feeds) {
                if let Some(&(last, _)) = lasts.get(&Arc::as_ptr(&feed))
                    && change.seq <= last
                {
                    deliver(&feed, change, last, &mut forms);
                }
            }
        }
    }

    /// The feeds that a change may concern, gathered in `room`. Whoever joins after this has the change in its snapshot (I6).
    fn candidates<'a>(
        &self,
        change: &Change,
        room: &'a mut Vec<Arc<Feed>>,
    ) -> Drain<'a, Arc<Feed>> {
        self.index
            .lock()
            .candidates(change, |feed| room.push(Arc::clone(feed)));
        room.drain(..)
    }

    /// Changes of tables that nobody writes to, found by reading them. Calls for one table follow each other.
    pub(crate) fn route_read(&self, changes: Vec<Change>) {
        let tables = tables_of(&changes);
        self.guard(&tables, || self.route_changes(changes));
    }

    /// Whether somebody subscribes to the table.
    pub(crate) fn has_feeds(&self, table: TableNumber) -> bool {
        self.feeds_of.lock().contains_key(&table)
    }

    /// Has the connections of these users look at their account again. Goes ahead of all changes that wait for the
    /// router: whoever has lost a right has lost it at once.
    pub(crate) fn tell_users(&self, users: &BTreeSet<UserId>) {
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

    fn lose(&self, committed: Committed) {
        let mut lost = self.lost.lock();
        lost.tables.extend(tables_of(&committed.changes));
        lost.tables
            .extend(committed.untold.iter().map(Slice::table));
        lost.member_tables
            .extend(committed.members.iter().map(|change| change.table));
        lost.altered |= committed.altered;
    }

    /// Subscribers of these tables read what they missed from where it is.
    pub(crate) fn overflow_tables(&self, tables: &BTreeSet<TableNumber>) {
        for feed in self.feeds(|feed| tables.contains(&feed.key.slice.table())) {
            feed.overflow();
        }
    }

    /// Feeds of tables that are gone or have another schema: their subscribers begin anew.
    fn end_older_feeds(&self) {
        let older = {
            let mut index = self.index.lock();
            // As it is by this time: no feed in the index is of a younger table.
            let catalog = self.published.catalog();
            let older: Vec<Arc<Feed>> = index
                .feeds()
                .filter(|feed| !feed.is_current(&catalog))
                .map(Arc::clone)
                .collect();
            for feed in &older {
                index.remove(feed);
            }
            // Those of `older` are still in use; they go the next time.
            index.forget_shapes();
            older
        };
        self.end_feeds(&older, |slot| Event::TableChanged { slot });
    }

    /// Tells the subscribers of feeds that have left the index.
    fn end_feeds(&self, feeds: &[Arc<Feed>], event: fn(Slot) -> Event) {
        for feed in feeds {
            for subscriber in feed.subscribers.lock().iter() {
                subscriber.queue.push(event(subscriber.slot));
            }
            self.unwatch(feed.key.slice.table());
        }
    }

    /// Ends a subscription; false if there is none of that id.
    pub(crate) fn kill(&self, live_id: &str) -> bool {
        let all = self.members();
        let Some((_, found)) = all.iter().find(|(_, member)| member.live_id() == live_id) else {
            return false;
        };
        found.queue.push(Event::Killed { slot: found.slot });
        true
    }

    /// Every subscription with its feed, to be looked at without a lock.
    pub(crate) fn members(&self) -> Vec<(Arc<Feed>, Arc<Subscriber>)> {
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

/// Tells the subscribers of a feed what the change means to it. `last` is the last one of the commit that they are told.
/// `forms` are those in which other feeds got the change: each member of a room has a feed, and all share the bytes.
fn deliver(feed: &Feed, change: &Arc<Change>, last: SeqId, forms: &mut Vec<Arc<Routed>>) {
    match feed.judge(change) {
        Ok(None) => {}
        Ok(Some(effect)) => {
            let (shape, more) = (&feed.shape, change.seq < last);
            let known = forms.iter().position(|form| form.fits(shape, effect, more));
            let at = known.unwrap_or_else(|| {
                forms.truncate(SHARED_FORMS_MAX - 1);
                let routed = Routed::new(Arc::clone(change), Arc::clone(shape), effect, more);
                forms.push(Arc::new(routed));
                forms.len() - 1
            });
            for subscriber in feed.subscribers.lock().iter() {
                subscriber.queue.push_change(subscriber.slot, &forms[at]);
            }
        }
        // The query itself fails now: reading it again finds out how, and ends the subscription.
        Err(_) => feed.overflow(),
    }
}

/// The thread that routes commits.
pub(crate) struct Router {
    hub: Arc<Hub>,
    sender: Mutex<Option<SyncSender<Committed>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Router {
    pub(crate) fn start(hub: &Arc<Hub>) -> Result<Self, Error> {
        let (sender, receiver) = sync_channel(COMMITS_MAX);
        let theirs = Arc::clone(hub);
        let thread = std::thread::Builder::new()
            .name("kalam-router".to_owned())
            .spawn(move || run(&theirs, &receiver))
            .map_err(Error::Thread)?;
        Ok(Self {
            hub: Arc::clone(hub),
            sender: Mutex::new(Some(sender)),
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Does not block (I7). Of what does not fit, the router learns only which tables it concerns.
    pub(crate) fn send(&self, committed: Committed) {
        let sender = self.sender.lock();
        let Some(sender) = &*sender else { return };
        let bytes = committed.bytes;
        let waiting = self.hub.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let refused = if waiting + bytes > WAITING_BYTES_MAX && bytes > 0 {
            Some(committed)
        } else {
            match sender.try_send(committed) {
                Ok(()) | Err(TrySendError::Disconnected(_)) => None,
                Err(TrySendError::Full(committed)) => Some(committed),
            }
        };
        if let Some(committed) = refused {
            self.hub.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.hub.lose(committed);
            // Wakes the router if nothing else does.
            let _ = sender.try_send(Committed::default());
        }
    }

    /// Routes what waits, then ends the thread.
    pub(crate) fn close(&self) {
        self.sender.lock().take();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the router thread panicked");
        }
    }
}

fn run(hub: &Hub, receiver: &Receiver<Committed>) {
    while let Ok(committed) = receiver.recv() {
        hub.waiting_bytes
            .fetch_sub(committed.bytes, Ordering::Relaxed);
        hub.route(committed);
    }
}

#[cfg(test)]
mod tests;
