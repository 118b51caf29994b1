//! [`Live`], through which a node publishes its commits, and lists and closes connections and subscriptions.

mod system_table_rows;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kalam_link_core::UserId;
use kalam_link_core::message::LiveErrorCode;
use kalam_model::object_name::NameError;
use kalam_model::{Caller, GroupLayout, RaftGroup, TableId};
use kalam_state::{Applier, Catalog, Effects, Error, NodeState, Table};
use kalam_store::Store;

pub use system_table_rows::{LiveInfo, SessionInfo};

use crate::feed::outbound_queue::{ConnQueue, Event};
use crate::feed::{Feed, Subscriber};
use crate::parse_cache::ParseCache;
use crate::routing::derived::PrepareDerived;
use crate::routing::router::{Router, Routing};
use crate::routing::{CommitChanges, SubscriptionRegistry};
use crate::system_table_subscriptions::{LiveSystemTable, ReadRows, SystemTablePoller};

/// The transport of PostgreSQL connections, which have no subscriptions.
pub(crate) const POSTGRES_TRANSPORT: &str = "postgres";

/// The live query service of a node.
pub struct Live {
    pub(crate) registry: Arc<SubscriptionRegistry>,
    pub(crate) store: Store,
    pub state: Arc<NodeState>,
    /// The routing thread. Without one, commits are routed on the thread that publishes them.
    router: Option<Router>,
    pub(crate) system_tables: OnceLock<Arc<SystemTablePoller>>,
    pub(crate) prepare_derived: OnceLock<PrepareDerived>,
    pub(crate) parse_cache: ParseCache,
}

impl Live {
    /// Starts the routing thread.
    pub fn start(store: Store, state: Arc<NodeState>) -> Result<Arc<Self>, Error> {
        let mut live = Self::new(store, state);
        live.router = Some(Router::start(&live.registry, live.store.workers())?);
        Ok(Arc::new(live))
    }

    /// Creates a service without a thread or an engine, for recovery and simulations. The code that applies commands must
    /// call [`committed`](Self::committed) after each commit.
    #[must_use]
    pub fn detached(store: Store, applier: &Applier) -> Arc<Self> {
        let state = NodeState::new(applier.catalog(), applier.last_seq());
        Arc::new(Self::new(store, Arc::new(state)))
    }

    fn new(store: Store, state: Arc<NodeState>) -> Self {
        Self {
            registry: Arc::new(SubscriptionRegistry::new(Arc::clone(&state))),
            store,
            state,
            router: None,
            system_tables: OnceLock::new(),
            prepare_derived: OnceLock::new(),
            parse_cache: ParseCache::new(),
        }
    }

    /// Registers the `system.*` tables that administrators can subscribe to. Only the first call has an effect.
    pub fn register_system_tables(
        &self,
        tables: impl IntoIterator<Item = LiveSystemTable>,
        read: ReadRows,
    ) -> Result<(), NameError> {
        let poller = SystemTablePoller::new(&self.registry, self.store.workers(), tables, read)?;
        self.system_tables.get_or_init(|| poller);
        Ok(())
    }

    /// Enables the live queries that are re-executed. Only the first call has an effect.
    pub fn register_derived_queries(&self, prepare: PrepareDerived) {
        self.prepare_derived.get_or_init(|| prepare);
    }

    /// Returns how often such queries have been executed.
    #[must_use]
    pub fn derived_runs(&self) -> u64 {
        self.registry.derived.runs()
    }

    /// Returns the system table with this name, if it supports subscriptions.
    #[must_use]
    pub fn system_table(&self, name: &str) -> Option<Arc<Table>> {
        self.system_tables.get()?.table(name).map(Arc::clone)
    }

    /// Tells the applier which tables' changes to collect in its next commit. Hold the guard until
    /// [`committed`](Self::committed) has returned.
    #[inline]
    pub fn begin_commit<'a>(&'a self, applier: &mut Applier) -> CommitGuard<'a> {
        let watched = self.registry.begin_commit();
        applier.watch(Arc::clone(&watched));
        CommitGuard { _watched: watched }
    }

    /// Publishes a commit. Call it only after the commit has succeeded. It never blocks (I7).
    #[inline]
    pub fn committed(&self, effects: Effects) {
        self.publish(effects, Routing::Queued);
    }

    /// Like [`committed`](Self::committed), with a choice of the thread that routes the changes.
    pub fn publish(&self, mut effects: Effects, routing: Routing) {
        if !effects.group.is_main() {
            effects.mark_outdated_changes(&self.catalog());
        }
        let committed = CommitChanges::take(&mut effects);
        let users = effects.users.clone();
        let odds = if effects.catalog.is_some() { 1 } else { 100 };
        kalam_state::failpoint::pause(odds);
        self.state.publish(effects);
        kalam_state::failpoint::pause(odds);
        self.registry.notify_users(&users);
        let Some(committed) = committed else { return };
        match &self.router {
            Some(router) => router.send(committed, routing),
            None => self.registry.route(committed),
        }
    }

    /// Sends the marker of a connection's `sync` behind all commits that have been published.
    pub async fn send_marker(&self, queue: &Arc<ConnQueue>, id: u64) {
        const FULL_QUEUE_PAUSE: Duration = Duration::from_millis(1);
        let Some(router) = &self.router else {
            return self.registry.route(CommitChanges::marker(queue, id));
        };
        while !router.send_marker(CommitChanges::marker(queue, id)) {
            tokio::time::sleep(FULL_QUEUE_PAUSE).await;
        }
    }

    /// Publishes that a Raft snapshot has replaced a group's contents. Subscribers have missed the changes that
    /// the snapshot covers, so their connections are closed. They resume from storage when they reconnect.
    pub fn snapshot_installed(&self, layout: GroupLayout, group: RaftGroup) {
        self.state.users.clear();
        self.state.usage.clear();
        // The snapshot may cover the purge of any user.
        self.state.statement_log.recheck_users();
        self.state.consumers.wake_all();
        self.state.wake_jobs();
        // A recovered group may have lost its last commits.
        self.registry.routed.lock().remove(&group.data());
        self.registry.derived.run_all();
        self.ask_group_to_reconnect(layout, group, "this node had fallen behind its cluster");
    }

    /// Publishes that this node has started or stopped leading or serving a Raft group.
    pub fn leadership_changed(&self) {
        self.state.wake_jobs();
    }

    /// Closes every connection with the code 1013 (try again later).
    pub fn ask_to_reconnect(&self, reason: &'static str) {
        self.ask_group_to_reconnect(GroupLayout::default(), RaftGroup::MAIN, reason);
    }

    /// Works like [`ask_to_reconnect`](Self::ask_to_reconnect), for the connections that can subscribe to the group's rows.
    pub fn ask_group_to_reconnect(
        &self,
        layout: GroupLayout,
        group: RaftGroup,
        reason: &'static str,
    ) {
        self.registry.visit_connections(|_, connected| {
            let subscriber = connected
                .user
                .as_ref()
                .filter(|_| connected.peer.transport != POSTGRES_TRANSPORT);
            if group.is_main() || subscriber.is_some_and(|user| layout.group_of_user(user) == group)
            {
                connected.queue.push(Event::Reconnect { reason });
            }
        });
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.state.catalog()
    }

    /// Returns the error for a subscriber whose table was dropped or renamed, or is no longer readable after a change.
    pub(crate) fn access_error(
        &self,
        feed: &Feed,
        caller: Option<&Caller>,
    ) -> Option<(LiveErrorCode, String)> {
        let id = &feed.table().def.id;
        let catalog = self.catalog();
        // A rewrite gives the table another number, but keeps its creation time.
        let Some(table) = catalog
            .table(id)
            .filter(|table| table.def.created_at == feed.table().def.created_at)
        else {
            return Some((LiveErrorCode::NotFound, format!("table not found: `{id}`")));
        };
        let readable = caller.is_some_and(|caller| caller.may_read(&table.def).is_ok());
        (!readable).then(|| {
            (
                LiveErrorCode::Unauthorized,
                format!("permission to read `{id}` was revoked"),
            )
        })
    }

    /// Returns all subscriptions. The caller must check permissions.
    #[must_use]
    pub fn list(&self) -> Vec<LiveInfo> {
        self.listed(|_| true)
    }

    /// Returns the subscriptions of one user.
    #[must_use]
    pub fn list_of(&self, user: &UserId) -> Vec<LiveInfo> {
        self.listed(|subscriber| subscriber == user)
    }

    fn listed(&self, wanted: impl Fn(&UserId) -> bool) -> Vec<LiveInfo> {
        let subscribers = self.registry.all_subscribers();
        let mut connections = std::collections::BTreeMap::new();
        self.registry.visit_connections(|number, connected| {
            if let Some(user) = connected.user.as_ref().filter(|user| wanted(user)) {
                connections.insert(number, (user.clone(), Arc::clone(&connected.queue)));
            }
        });
        let info = |table: Option<&TableId>, sql: &str, subscriber: &Subscriber| {
            let (user, queue) = connections.get(&subscriber.queue.connection())?;
            Some(live_info(table, sql, subscriber, user, queue))
        };
        let mut found = Vec::new();
        for (feed, subscriber) in &subscribers {
            found.extend(info(Some(&feed.table().def.id), feed.sql(), subscriber));
        }
        for (feed, subscriber) in &self.registry.derived.all_subscribers() {
            let first = feed.sources.tables.first().map(|table| &table.id);
            found.extend(info(first, feed.sql(), subscriber));
        }
        found
    }

    /// Returns all connections.
    #[must_use]
    pub fn sessions(&self) -> Vec<SessionInfo> {
        let mut found = Vec::new();
        self.registry.visit_connections(|number, connected| {
            found.push(SessionInfo {
                session_id: number.to_string(),
                user_id: connected.user.clone(),
                state: if connected.user.is_some() {
                    "active"
                } else {
                    "authenticating"
                },
                client_addr: connected.peer.client_addr.as_deref().map(str::to_owned),
                transport: connected.peer.transport,
                opened_at_ms: connected.opened_at.unix_ms(),
                last_seen_at_ms: connected.queue.received_ms(),
            });
        });
        found
    }

    /// Records each connected user as last seen when their connection last received a frame.
    pub fn record_last_seen(&self) {
        self.registry
            .visit_connections(|_, connected| self.registry.record_last_seen(connected));
    }

    /// Terminates a subscription. Returns false if there is none with this id.
    #[must_use]
    pub fn kill(&self, live_id: &str) -> bool {
        self.registry.kill(live_id)
    }

    /// Returns the id of the connection that has this queue.
    #[must_use]
    pub fn session_id(&self, queue: &ConnQueue) -> Option<String> {
        let mut found = None;
        self.registry.visit_connections(|number, connected| {
            if std::ptr::eq(Arc::as_ptr(&connected.queue), queue) {
                found = Some(number.to_string());
            }
        });
        found
    }

    /// Closes a connection, if it still exists.
    pub fn kill_session(&self, session_id: &str) {
        let wanted = session_id.parse().ok();
        self.registry.visit_connections(|number, connected| {
            if Some(number) == wanted {
                connected.queue.push(Event::SessionKilled);
            }
        });
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.registry.connections()
    }

    /// Returns the number of subscriptions on all connections.
    #[must_use]
    pub fn subscriptions(&self) -> usize {
        self.registry.subscriptions()
    }

    /// Stops and joins the threads.
    pub fn close(&self) {
        if let Some(poller) = self.system_tables.get() {
            poller.close();
        }
        if let Some(router) = &self.router {
            router.close();
        }
    }
}

/// Builds a row of `system.live`. `table` is the first table that the query reads.
fn live_info(
    table: Option<&TableId>,
    sql: &str,
    subscriber: &Subscriber,
    user: &UserId,
    queue: &ConnQueue,
) -> LiveInfo {
    LiveInfo {
        live_id: subscriber.live_id(),
        connection_id: queue.connection().to_string(),
        subscription_id: subscriber.id.to_string(),
        namespace_id: table.map_or_else(String::new, |table| table.namespace.to_string()),
        table_name: table.map_or_else(String::new, |table| table.name.to_string()),
        user_id: user.clone(),
        query: sql.to_owned(),
        options: serde_json::to_string(&subscriber.options).expect("options are plain data"),
        status: subscriber.status().as_str(),
        created_at_ms: subscriber.created_at.unix_ms(),
        last_update_ms: subscriber.updated_ms(),
        changes: subscriber.changes(),
        last_ping_at_ms: Some(queue.received_ms()).filter(|ms| *ms > 0),
        queue_depth: queue.len() as u64,
        last_seq: subscriber.last_seq(),
    }
}

/// A guard that is held during a commit. See [`Live::begin_commit`].
pub struct CommitGuard<'a> {
    _watched:
        parking_lot::RwLockReadGuard<'a, Arc<std::collections::BTreeSet<kalam_model::TableNumber>>>,
}
