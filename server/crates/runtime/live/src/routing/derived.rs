//! Derived feeds: live queries that cannot be evaluated one row at a time, such as joins and aggregates. The query is
//! re-executed when something that it has read changes, and subscribers receive the difference (decision 16).
//!
//! ```text
//! router ─ commit ─> TriggerIndex ─> DerivedFeed ─ wakes ─> FeedTask ─ turn ─> DerivedQuery
//!                         ^                                  │    │
//!                         └────────── what was read ─────────┘    └─ result ─> mailbox of each subscriber ─> Conn
//! ```
//!
//! Each feed has a task, which waits without a timer while nothing changes. `kalam-query` supplies the queries.

mod dependencies;
mod encode;
mod feed;
mod memberships;
mod query;
mod result;
mod task;
mod triggers;
mod turns;

use std::collections::{BTreeSet, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use kalam_model::{Caller, Role, TableNumber, UserId};
use kalam_state::Catalog;
use kalam_store::Store;
use parking_lot::Mutex;

pub(crate) use encode::ResultEncoder;
pub(crate) use feed::{Delivery, DerivedFeed};
pub(crate) use memberships::MembershipReads;
pub use query::{
    DerivedFailure, DerivedQuery, FailureCause, PrepareDerived, QueryRows, QuerySources,
    RESULT_BYTES_MAX, RESULT_ROWS_MAX, ResultLayout,
};
pub(crate) use result::{DerivedResult, ResultRow};
pub(crate) use triggers::Commit;

use super::SubscriptionRegistry;
use crate::feed::Subscriber;
use feed::DerivedSubscriber;
use task::FeedTask;
use triggers::TriggerIndex;
use turns::Turns;

/// The identity of a derived feed. Subscriptions with equal keys have the same result.
#[derive(Clone, PartialEq, Eq, Hash)]
struct DerivedKey {
    sql: Arc<str>,
    /// The parameters as JSON.
    params: Arc<str>,
    role: Role,
    /// The subscriber, if the result depends on who runs the query (I8, I16).
    user: Option<UserId>,
}

/// The derived feeds of a node.
#[derive(Default)]
pub(crate) struct DerivedFeeds {
    /// Lock it before the state of a feed.
    feeds: Mutex<HashMap<DerivedKey, Arc<DerivedFeed>>>,
    triggers: Arc<TriggerIndex>,
    turns: Turns,
    subscriptions: AtomicUsize,
    runs: AtomicU64,
}

impl DerivedFeeds {
    /// Notifies the feeds that a commit may affect. Call it in commit order.
    pub(crate) fn route(&self, commit: &Commit<'_>) {
        if catch_unwind(AssertUnwindSafe(|| self.triggers.route(commit))).is_err() {
            tracing::error!("routing a commit panicked, so all derived feeds are re-executed");
            self.run_all();
        }
    }

    /// Returns whether a feed may read the table. A feed that is created later executes its query afterwards.
    pub(crate) fn reads_table(&self, table: kalam_model::TableNumber) -> bool {
        let feeds = self.feeds.lock();
        let mut tables = feeds.values().flat_map(|feed| &feed.sources.tables);
        tables.any(|def| def.number == table)
    }

    /// Closes the feeds whose tables or views have changed, so that their subscribers resync.
    pub(crate) fn close_outdated(&self, catalog: impl FnOnce() -> Arc<Catalog>) {
        // The catalog is read afterwards, so that no feed is newer than it.
        let feeds = self.all();
        let catalog = catalog();
        for feed in feeds {
            if !feed.sources.are_current(&catalog) {
                feed.close(&Delivery::Outdated);
            }
        }
    }

    /// Re-executes every feed, because commits were not routed.
    pub(crate) fn run_all(&self) {
        self.all().iter().for_each(|feed| feed.request_run());
    }

    /// Returns every subscription with its feed.
    pub(crate) fn all_subscribers(&self) -> Vec<(Arc<DerivedFeed>, Arc<Subscriber>)> {
        let mut found = Vec::new();
        for feed in self.all() {
            let subscribers = feed.subscribers().into_iter();
            found.extend(subscribers.map(|subscriber| (Arc::clone(&feed), subscriber)));
        }
        found
    }

    pub(crate) fn subscriptions(&self) -> usize {
        self.subscriptions.load(Ordering::Relaxed)
    }

    /// Returns the number of executions since startup.
    pub(crate) fn runs(&self) -> u64 {
        self.runs.load(Ordering::Relaxed)
    }

    fn all(&self) -> Vec<Arc<DerivedFeed>> {
        self.feeds.lock().values().cloned().collect()
    }
}

/// The registration of a subscription with its derived feed. Dropping it leaves the feed.
pub(crate) struct DerivedRegistration {
    registry: Arc<SubscriptionRegistry>,
    feed: Arc<DerivedFeed>,
    member: Arc<DerivedSubscriber>,
    /// The subscriber's number in the feed.
    number: u64,
}

impl DerivedRegistration {
    /// Joins the feed of a request, and starts the feed if needed. The subscriber's first result comes from an
    /// execution that starts afterwards. This may wait for the commit in progress, and must run within a Tokio runtime.
    pub(crate) fn join(
        registry: &Arc<SubscriptionRegistry>,
        store: &Store,
        (sql, params): (&str, &[serde_json::Value]),
        (sources, query): (QuerySources, Box<dyn DerivedQuery>),
        caller: &Caller,
        subscriber: Arc<Subscriber>,
    ) -> Self {
        let derived = &registry.derived;
        let key = DerivedKey {
            sql: Arc::from(sql),
            params: serde_json::Value::from(params.to_vec()).to_string().into(),
            role: caller.role,
            user: sources.depend_on_user(caller).then(|| caller.user.clone()),
        };
        let share = derived.turns.share_of(&caller.user);
        let member = Arc::new(DerivedSubscriber::new(subscriber, caller.clone(), share));
        // Watch the tables first, because the task must learn of every commit after its first snapshot.
        let watched = WatchedTables::new(registry, &sources);
        let mut feeds = derived.feeds.lock();
        let catalog = registry.state.catalog();
        let known = feeds.get(&key);
        if let Some(outdated) = known.filter(|feed| !feed.sources.are_current(&catalog)) {
            outdated.close(&Delivery::Outdated);
        }
        let joined = known.and_then(|feed| Some((Arc::clone(feed), feed.join(&member)?)));
        let (feed, number) = joined.unwrap_or_else(|| {
            let feed = Arc::new(DerivedFeed::new(key.clone(), sources));
            let number = feed.join(&member).expect("a new feed is open");
            let task = FeedTask::new(registry, store, &feed, caller, query, watched);
            feed.own(tokio::spawn(task.run()).abort_handle());
            feeds.insert(key, Arc::clone(&feed));
            (feed, number)
        });
        derived.subscriptions.fetch_add(1, Ordering::Relaxed);
        Self {
            registry: Arc::clone(registry),
            feed,
            member,
            number,
        }
    }

    pub(crate) fn subscriber(&self) -> &Subscriber {
        &self.member.subscriber
    }

    /// Returns the number of the feed's latest work. The subscriber is notified when that work is done.
    pub(crate) fn await_work(&self) -> u64 {
        self.feed.await_work(self.number)
    }

    /// Returns whether the feed has done the work with this number, and the subscriber has taken its result.
    pub(crate) fn has_taken(&self, work: u64) -> bool {
        self.feed.has_done(work) && !self.member.has_delivery()
    }

    /// Takes what the feed has delivered since the last call. With `defers_result`, a result stays in the mailbox.
    pub(crate) fn take_delivery(&self, defers_result: bool) -> Option<Delivery> {
        self.member.take(defers_result)
    }
}

impl Drop for DerivedRegistration {
    fn drop(&mut self) {
        let derived = &self.registry.derived;
        derived.subscriptions.fetch_sub(1, Ordering::Relaxed);
        if !self.feed.leave(self.number) {
            return;
        }
        // A closed feed may already have been replaced.
        let mut feeds = derived.feeds.lock();
        let known = feeds.get(&self.feed.key);
        if known.is_some_and(|known| Arc::ptr_eq(known, &self.feed)) {
            feeds.remove(&self.feed.key);
        }
    }
}

/// A guard that makes the writer thread collect the changes of a feed's tables.
struct WatchedTables {
    registry: Arc<SubscriptionRegistry>,
    tables: BTreeSet<TableNumber>,
}

impl WatchedTables {
    fn new(registry: &Arc<SubscriptionRegistry>, sources: &QuerySources) -> Self {
        let tables = BTreeSet::from_iter(sources.tables.iter().map(|table| table.number));
        tables.iter().for_each(|table| registry.watch(*table));
        Self {
            registry: Arc::clone(registry),
            tables,
        }
    }
}

impl Drop for WatchedTables {
    fn drop(&mut self) {
        for table in &self.tables {
            self.registry.unwatch(*table);
        }
    }
}
