//! [`Ledger`], which adds up what all connections of one account hold and use on this node. Other limits apply to one
//! request, socket or subscription, so an account could multiply them. The engine's admission counts the account's disk space.

pub(crate) mod cpu_share;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kalam_model::{Role, UserId, UserRecord};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use cpu_share::{Activity, CpuDebt, CpuShare, Stopwatch};

/// The limits of a service, as a multiple of those of a user.
const USERS_PER_SERVICE: usize = 4;

/// The period for which an account can use its filter time in advance.
const BURST: Duration = Duration::from_secs(1);

/// The weight of an expensive evaluation of a filter, because the changes of all other accounts wait for it.
const LONG_FILTER_WEIGHT: u32 = 25;

/// The interval at which a load checks whether the account's clients have read their frames.
const UNSENT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The limits on the totals of one account's connections to a node. 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountLimits {
    pub connections: usize,
    /// The memory of the subscriptions. The send queues can take as much again.
    pub live_memory_bytes: usize,
    /// The time per second in which the expressions of live queries are evaluated on changes.
    pub live_time_ms: usize,
    /// The percentage of all cores for expensive work, while other accounts are active.
    pub cpu_percent: usize,
}

impl AccountLimits {
    const NONE: Self = Self {
        connections: 0,
        live_memory_bytes: 0,
        live_time_ms: 0,
        cpu_percent: 0,
    };
    pub const USER: Self = Self {
        connections: 1_000,
        live_memory_bytes: 256 << 20,
        live_time_ms: 100,
        cpu_percent: 10,
    };
    pub const GUEST: Self = Self {
        connections: 64,
        live_memory_bytes: 32 << 20,
        live_time_ms: 20,
        cpu_percent: 2,
    };

    const fn times(self, factor: usize) -> Self {
        Self {
            connections: self.connections.saturating_mul(factor),
            live_memory_bytes: self.live_memory_bytes.saturating_mul(factor),
            live_time_ms: self.live_time_ms.saturating_mul(factor),
            // A service works for many users, whose requests must not take turns.
            cpu_percent: 0,
        }
    }
}

/// The ledgers of a node. There are no limits until the server sets them.
#[derive(Default)]
pub struct Ledgers {
    /// The limits of a user and of a guest.
    limits: OnceLock<(AccountLimits, AccountLimits)>,
    /// The node's limit on the connections of all protocols.
    connections_max: OnceLock<usize>,
    /// The connections of all accounts except administrators.
    connections: Arc<AtomicUsize>,
    activity: Arc<Activity>,
    memory: Arc<NodeMemory>,
    by_user: Mutex<HashMap<UserId, Arc<Ledger>>>,
}

/// The memory of all accounts that have a limit on it.
#[derive(Default)]
struct NodeMemory {
    /// The bytes of each kind of [`Memory`].
    bytes: [AtomicUsize; 3],
    /// The limit on the subscriptions. Unread frames can take half as much.
    bytes_max: OnceLock<usize>,
}

/// The kind of an account, which determines its limits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tier {
    Guest,
    User,
    Service,
    Administrator,
}

/// The totals of one account.
pub(crate) struct Ledger {
    tier: Tier,
    limits: AccountLimits,
    connections: AtomicUsize,
    /// The HTTP requests in flight.
    requests: AtomicUsize,
    /// The bytes of each kind of [`Memory`].
    memory: [AtomicUsize; 3],
    node_memory: Option<Arc<NodeMemory>>,
    /// The loads that may run concurrently. Each can hold tens of megabytes and a thread.
    loads: Arc<Semaphore>,
    opened_at: Instant,
    filter_ns: AtomicU64,
    /// The time since `opened_at` at which the account will have earned the filter time that it has used.
    earned_at_ns: AtomicU64,
    cpu: CpuDebt,
}

/// A kind of memory. They have separate totals, because each has another remedy.
#[derive(Clone, Copy, Default)]
pub(crate) enum Memory {
    /// Queries, windows and results. At the limit, a subscription fails.
    #[default]
    Subscriptions,
    /// Queued changes. At the limit, they are dropped and later read from storage.
    Changes,
    /// Encoded frames that clients have not read. At the limit, loads wait.
    Frames,
}

/// The totals of an account, as `system.storage_usage` shows them.
#[derive(Clone, Copy, Debug, Default)]
pub struct LedgerUsage {
    pub connections: usize,
    pub subscription_bytes: usize,
    pub queued_bytes: usize,
    pub filter_time: Duration,
}

/// The reason why a connection or a request is rejected. It fits into a close frame.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionLimit {
    #[error("too many connections: the account can have {max} (`{setting}`)")]
    OfAccount { max: usize, setting: &'static str },
    #[error("too many connections: the rest of `server.connections_max` is reserved")]
    OfServer,
    #[error("too many concurrent requests: the account can have {max} (`{setting}`)")]
    OfRequests { max: usize, setting: &'static str },
}

impl Ledgers {
    pub fn set_limits(&self, (user, guest): (AccountLimits, AccountLimits)) {
        self.limits.get_or_init(|| (user, guest));
    }

    pub fn set_connections_max(&self, max: usize) {
        self.connections_max.get_or_init(|| max);
    }

    pub fn set_memory_max(&self, bytes: usize) {
        self.memory.bytes_max.get_or_init(|| bytes);
    }

    /// Counts an HTTP request in flight. Each holds a connection, so an account can have as many as it can have sockets.
    pub fn admit_request(&self, account: &UserRecord) -> Result<RequestCharge, ConnectionLimit> {
        let charge = RequestCharge(self.ledger_of(account));
        let (max, setting) = charge.0.connections_max(self.connections_max());
        if charge.0.requests.fetch_add(1, Ordering::Relaxed) >= max {
            return Err(ConnectionLimit::OfRequests { max, setting });
        }
        Ok(charge)
    }

    /// Counts a WebSocket or a PostgreSQL connection. An eighth of the node's connections is left for HTTP requests and
    /// administrators.
    pub fn admit(&self, account: &UserRecord) -> Result<ConnectionCharge, ConnectionLimit> {
        let ledger = self.ledger_of(account);
        let own = ledger.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let mut charge = ConnectionCharge {
            ledger,
            node_connections: None,
        };
        let node_max = self.connections_max();
        if !charge.ledger.has_limits() {
            return Ok(charge);
        }
        let (max, setting) = charge.ledger.connections_max(node_max);
        if own > max {
            return Err(ConnectionLimit::OfAccount { max, setting });
        }
        charge.node_connections = Some(Arc::clone(&self.connections));
        if self.connections.fetch_add(1, Ordering::Relaxed) >= node_max - node_max / 8 {
            return Err(ConnectionLimit::OfServer);
        }
        Ok(charge)
    }

    #[must_use]
    pub fn cpu_share(&self, account: &UserRecord) -> CpuShare {
        CpuShare(Some(self.ledger_of(account)))
    }

    #[must_use]
    pub fn usage_of(&self, user: &UserId) -> LedgerUsage {
        let by_user = self.by_user.lock();
        let ledger = by_user.get(user).filter(|ledger| ledger.is_in_use());
        ledger.map_or_else(LedgerUsage::default, |ledger| LedgerUsage {
            connections: ledger.connections.load(Ordering::Relaxed),
            subscription_bytes: ledger.bytes(Memory::Subscriptions),
            queued_bytes: ledger.bytes(Memory::Changes) + ledger.bytes(Memory::Frames),
            filter_time: Duration::from_nanos(ledger.filter_ns.load(Ordering::Relaxed)),
        })
    }

    fn connections_max(&self) -> usize {
        self.connections_max.get().copied().unwrap_or(usize::MAX)
    }

    fn ledger_of(&self, account: &UserRecord) -> Arc<Ledger> {
        let none = (AccountLimits::NONE, AccountLimits::NONE);
        let (user, guest) = self.limits.get().copied().unwrap_or(none);
        let (tier, limits, loads) = match account.role {
            role if role.is_admin() => (
                Tier::Administrator,
                AccountLimits::NONE,
                Semaphore::MAX_PERMITS,
            ),
            Role::User if account.is_guest() => (Tier::Guest, guest, 2),
            Role::User => (Tier::User, user, 3),
            _ => (
                Tier::Service,
                user.times(USERS_PER_SERVICE),
                3 * USERS_PER_SERVICE,
            ),
        };
        let mut by_user = self.by_user.lock();
        let known = by_user.get(&account.id);
        if let Some(ledger) = known.filter(|ledger| ledger.tier == tier && ledger.limits == limits)
        {
            return Arc::clone(ledger);
        }
        if by_user.len() == by_user.capacity() {
            by_user.retain(|_, ledger| ledger.is_in_use());
            // Leave as much free space as is used, so that the cleanup takes constant time per account.
            let used = by_user.len();
            by_user.reserve(used);
        }
        let ledger = Arc::new(Ledger {
            tier,
            limits,
            connections: AtomicUsize::new(0),
            requests: AtomicUsize::new(0),
            memory: Default::default(),
            node_memory: (limits.live_memory_bytes > 0).then(|| Arc::clone(&self.memory)),
            loads: Arc::new(Semaphore::new(loads)),
            opened_at: Instant::now(),
            filter_ns: AtomicU64::new(0),
            earned_at_ns: AtomicU64::new(0),
            cpu: CpuDebt::new(limits.cpu_percent, &self.activity),
        });
        by_user.insert(account.id.clone(), Arc::clone(&ledger));
        ledger
    }
}

impl Ledger {
    pub(crate) fn has_limits(&self) -> bool {
        self.tier != Tier::Administrator
    }

    /// Returns whether a change of this size may be queued.
    pub(crate) fn has_room_for_change(&self, bytes: usize) -> bool {
        self.bytes(Memory::Changes) + self.bytes(Memory::Frames) + bytes <= self.bytes_max()
    }

    /// Returns whether the unsent frames keep growing although changes are dropped and loads wait.
    pub(crate) fn is_flooded(&self) -> bool {
        self.bytes(Memory::Frames) / 2 > self.bytes_max()
    }

    /// Waits until a load may start. The load holds the permit.
    pub(crate) async fn load_turn(&self) -> OwnedSemaphorePermit {
        let turn = Arc::clone(&self.loads).acquire_owned().await;
        // Anyone can create more guests, so a guest waits for a full node even without unread frames.
        let least = usize::from(self.tier == Tier::Guest);
        let bytes_max = || self.bytes_max().min(self.node_free_bytes(Memory::Frames));
        while self.bytes(Memory::Frames).max(least) > bytes_max() {
            tokio::time::sleep(UNSENT_POLL_INTERVAL).await;
        }
        turn.expect("the semaphore is never closed")
    }

    /// Returns how long it takes until the account has filter time again.
    pub(crate) fn time_behind(&self, now: Instant) -> Duration {
        let earned_at = Duration::from_nanos(self.earned_at_ns.load(Ordering::Relaxed));
        earned_at.saturating_sub(now.duration_since(self.opened_at) + BURST)
    }

    fn spend_time(&self, watch: Stopwatch) {
        let started = watch.started;
        let spent_ns = started.elapsed().as_nanos() as u64;
        self.filter_ns.fetch_add(spent_ns, Ordering::Relaxed);
        let long_time = self.cpu.long_time(watch).unwrap_or_default();
        let spent_ns = spent_ns.max((long_time * LONG_FILTER_WEIGHT).as_nanos() as u64);
        let ms_per_second = self.limits.live_time_ms as u64;
        if let Some(earning_ns) = (spent_ns * 1_000).checked_div(ms_per_second) {
            let started_ns = started.duration_since(self.opened_at).as_nanos() as u64;
            self.earned_at_ns.fetch_max(started_ns, Ordering::Relaxed);
            self.earned_at_ns.fetch_add(earning_ns, Ordering::Relaxed);
        }
    }

    /// Returns whether the ledger must be kept. Reconnecting must not clear the time that the account owes.
    fn is_in_use(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) > 1
            || !self.cpu.debt_at(Instant::now()).is_zero()
            || Duration::from_nanos(self.earned_at_ns.load(Ordering::Relaxed))
                > self.opened_at.elapsed()
    }

    fn bytes(&self, kind: Memory) -> usize {
        self.memory[kind as usize].load(Ordering::Relaxed)
    }

    /// Returns the node's free memory of this kind. An account may hold no more than that, so some is always left for the next.
    fn node_free_bytes(&self, kind: Memory) -> usize {
        self.node_memory.as_ref().map_or(usize::MAX, |node| {
            let bytes_max = node.bytes_max.get().copied().unwrap_or(usize::MAX);
            let bytes_max = match kind {
                Memory::Subscriptions => bytes_max,
                Memory::Changes | Memory::Frames => bytes_max / 2,
            };
            bytes_max.saturating_sub(node.bytes[kind as usize].load(Ordering::Relaxed))
        })
    }

    /// Returns the limit on the account's connections, and the setting that determines it.
    fn connections_max(&self, node_max: usize) -> (usize, &'static str) {
        let (share, setting) = match self.tier {
            Tier::Guest => (node_max.div_ceil(4), "accounts.guest_connections"),
            Tier::User => (node_max.div_ceil(4), "limits.connections_per_user"),
            _ => (node_max.div_ceil(2), "limits.connections_per_user"),
        };
        match self.limits.connections {
            0 => (usize::MAX, setting),
            max if max > share => (share, "server.connections_max"),
            max => (max, setting),
        }
    }

    const fn bytes_max(&self) -> usize {
        match self.limits.live_memory_bytes {
            0 => usize::MAX,
            bytes => bytes,
        }
    }
}

/// A guard that counts an open connection.
pub struct ConnectionCharge {
    pub(crate) ledger: Arc<Ledger>,
    node_connections: Option<Arc<AtomicUsize>>,
}

impl Drop for ConnectionCharge {
    fn drop(&mut self) {
        self.ledger.connections.fetch_sub(1, Ordering::Relaxed);
        if let Some(connections) = &self.node_connections {
            connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A guard that counts an HTTP request in flight.
pub struct RequestCharge(Arc<Ledger>);

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A guard that counts memory in a ledger. Without a ledger, it counts nothing.
#[derive(Default)]
pub(crate) struct MemoryCharge {
    ledger: Option<Arc<Ledger>>,
    kind: Memory,
    bytes: usize,
}

/// The error of a subscription that does not fit into its account's memory.
#[derive(Debug, thiserror::Error)]
#[error(
    "the account's live queries need more than {bytes_max} bytes of memory (`{setting}`): close some of them, or select fewer rows"
)]
pub(crate) struct MemoryLimit {
    bytes_max: usize,
    setting: &'static str,
}

impl MemoryCharge {
    pub(crate) fn new(ledger: Option<&Arc<Ledger>>, kind: Memory) -> Self {
        Self {
            ledger: ledger.cloned(),
            kind,
            bytes: 0,
        }
    }

    /// Sets the size, regardless of the limit.
    pub(crate) fn resize(&mut self, bytes: usize) {
        if let Some(ledger) = &self.ledger
            && bytes != self.bytes
        {
            let growth = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
            ledger.memory[self.kind as usize].fetch_add(growth, Ordering::Relaxed);
            if let Some(node) = &ledger.node_memory {
                node.bytes[self.kind as usize].fetch_add(growth, Ordering::Relaxed);
            }
        }
    }

    /// Sets the size, unless it grows beyond the account's limit.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> Result<(), MemoryLimit> {
        let before = self.bytes;
        self.resize(bytes);
        let Some(ledger) = self.ledger.as_deref().filter(|_| bytes > before) else {
            return Ok(());
        };
        let (own, node) = (ledger.bytes_max(), ledger.node_free_bytes(self.kind));
        if ledger.bytes(self.kind) <= own.min(node) {
            return Ok(());
        }
        let (bytes_max, setting) = match ledger.tier {
            _ if ledger.bytes(self.kind) <= own => (node, "limits.memory_bytes"),
            Tier::Guest => (own, "accounts.guest_live_memory_bytes"),
            _ => (own, "limits.live_memory_per_user_bytes"),
        };
        let limit = MemoryLimit { bytes_max, setting };
        self.resize(before);
        Err(limit)
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A guard that charges the time until it is dropped to an account.
#[derive(Default)]
pub(crate) struct TimeCharge(Option<(Arc<Ledger>, Stopwatch)>);

impl TimeCharge {
    /// Charges the first of a feed's subscribers that has time left. Returns `None` if all have used up their time.
    pub(crate) fn start<'a>(
        mut subscribers: impl Iterator<Item = Option<&'a Arc<Ledger>>>,
    ) -> Option<Self> {
        let now = Instant::now();
        let payer =
            subscribers.find(|ledger| ledger.is_none_or(|own| own.time_behind(now).is_zero()))?;
        Some(Self(
            payer.map(|ledger| (Arc::clone(ledger), ledger.cpu.start())),
        ))
    }
}

impl Drop for TimeCharge {
    fn drop(&mut self) {
        if let Some((ledger, watch)) = &self.0 {
            ledger.spend_time(*watch);
        }
    }
}
