//! Advisory locks, with which migration tools exclude each other.
//!
//! The leader keeps the locks in memory as leases. A connection sends its whole set of locks with every change and every
//! renewal. If the leader does not confirm that set, the connection is closed. After an election, the holders claim their locks again
//! before any other lock is taken.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kalam_engine::Engine;
use kalam_engine::cluster::{Call, Cluster, Leader, Target};
use kalam_engine::live::ConnQueue;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::internal_error;
use crate::catalog::LockKey;
use crate::protocol::Error;
use crate::protocol::error::sqlstate;
use crate::protocol::settings::Scope;

const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a connection waits for the leader. It gives up well before its lease expires.
const CALL_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long after its last confirmation a connection may claim its locks from a new leader, and how long that leader accepts claims.
const RECLAIM_MAX: Duration = Duration::from_secs(5);
/// The age of a leader from which connections take new locks.
const GRACE_PERIOD: Duration = Duration::from_secs(6);
const LEASE: Duration = Duration::from_secs(15);
/// The number of locks that a connection can hold.
const LOCKS_MAX: usize = 1_000;
const LOST: &str = "the leader has not confirmed the advisory locks of this connection";

/// A request to hold exactly these locks.
#[derive(Serialize, Deserialize)]
struct HoldLocks {
    owner: u64,
    /// `None` on a single node.
    leader: Option<Leader>,
    /// Whether the owner relies on a lease that it already has.
    is_renewal: bool,
    keys: BTreeSet<(i64, Option<i32>)>,
}

impl Call for HoldLocks {
    const NAME: &'static str = "hold_advisory_locks";
    /// Whether the locks were free, or `None` if the lease is lost.
    type Response = Option<bool>;
}

/// The leases that this node has granted, each with the time of its last renewal.
pub(super) struct AdvisoryLocks {
    engine: Arc<Engine>,
    leases: Mutex<HashMap<u64, (Instant, HoldLocks)>>,
}

impl AdvisoryLocks {
    pub fn start(engine: &Arc<Engine>) -> Arc<Self> {
        let locks = Arc::new(Self {
            engine: Arc::clone(engine),
            leases: Mutex::default(),
        });
        if let Some(cluster) = engine.cluster() {
            let locks = Arc::clone(&locks);
            cluster.serve(Handle::current(), move |_, request: HoldLocks| {
                let locks = Arc::clone(&locks);
                async move {
                    // A leader that has lost its majority cannot catch up.
                    locks.engine.catch_up(Duration::ZERO).await.ok()?;
                    locks.grant(request)
                }
            });
        }
        locks
    }

    fn leader(&self) -> Option<Leader> {
        self.engine.cluster().and_then(Cluster::leader)
    }

    fn leader_age(&self) -> Duration {
        self.engine
            .cluster()
            .map_or(Duration::MAX, Cluster::leader_age)
    }

    /// Returns the leader once its grace period has ended.
    async fn settled_leader(&self) -> Option<Leader> {
        loop {
            let (leader, age) = (self.leader(), self.leader_age());
            if age >= GRACE_PERIOD {
                return leader;
            }
            tokio::time::sleep(GRACE_PERIOD - age).await;
        }
    }

    /// Returns whether the leader is other than `known` before the deadline.
    async fn is_replaced(&self, known: Option<Leader>, deadline: Instant) -> bool {
        let Some(cluster) = self.engine.cluster() else {
            return false;
        };
        timeout_at(deadline, cluster.leader_changed(known))
            .await
            .is_ok()
            && Instant::now() < deadline
    }

    fn grant(&self, request: HoldLocks) -> Option<bool> {
        let (mut leases, leader) = (self.leases.lock(), self.leader());
        leases.retain(|_, (renewed_at, lease)| {
            lease.leader == leader && renewed_at.elapsed() < LEASE
        });
        let is_lost = request.is_renewal
            && !leases.contains_key(&request.owner)
            && self.leader_age() >= RECLAIM_MAX;
        if request.leader != leader || is_lost {
            return None;
        }
        let is_free = leases.values().all(|(_, lease)| {
            lease.owner == request.owner || lease.keys.is_disjoint(&request.keys)
        });
        if request.keys.is_empty() {
            leases.remove(&request.owner);
        } else if is_free {
            leases.insert(request.owner, (Instant::now(), request));
        }
        Some(is_free)
    }

    async fn ask_leader(&self, request: HoldLocks) -> Option<bool> {
        let Some(cluster) = self.engine.cluster() else {
            return self.grant(request);
        };
        let call = cluster.call(Target::Member(request.leader?.member), &request);
        tokio::select! {
            response = tokio::time::timeout(CALL_WAIT_MAX, call) => response.ok()?.ok()?,
            () = cluster.leader_changed(request.leader) => None,
        }
    }
}

/// The locks of one connection.
pub(super) struct HeldLocks {
    locks: Arc<AdvisoryLocks>,
    owner: u64,
    connection: Arc<ConnQueue>,
    /// Locked during a call, so that a renewal cannot overtake a change.
    state: tokio::sync::Mutex<Option<Lease>>,
}

/// The state of a connection that holds at least one lock.
struct Lease {
    leader: Option<Leader>,
    /// The time at which the last confirmed request was sent.
    confirmed_at: Instant,
    held: Vec<(LockKey, Scope)>,
    _renewal: AbortOnDropHandle<()>,
}

impl HeldLocks {
    pub fn new(
        locks: &Arc<AdvisoryLocks>,
        connection: &Arc<ConnQueue>,
    ) -> Result<Arc<Self>, Error> {
        let owner = getrandom::u64().map_err(internal_error)?;
        Ok(Arc::new(Self {
            locks: Arc::clone(locks),
            owner,
            connection: Arc::clone(connection),
            state: tokio::sync::Mutex::default(),
        }))
    }

    /// Takes a lock if it is free, unless the statement is cancelled in the meantime.
    pub async fn try_lock(
        self: &Arc<Self>,
        key: LockKey,
        scope: Scope,
        cancelled: &CancellationToken,
    ) -> Result<bool, Error> {
        loop {
            let Some(leader) = cancelled
                .run_until_cancelled(self.locks.settled_leader())
                .await
            else {
                return Ok(false);
            };
            let mut state = self.state.lock().await;
            let mut held = state
                .as_ref()
                .map_or(Vec::new(), |lease| lease.held.clone());
            if held.len() == LOCKS_MAX {
                return Err(Error::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    format!("a connection can hold at most {LOCKS_MAX} advisory locks"),
                ));
            }
            held.push((key, scope));
            let sent_at = Instant::now();
            match self
                .locks
                .ask_leader(self.request(leader, state.is_some(), &held))
                .await
            {
                Some(false) => return Ok(false),
                Some(true) => {
                    let start = || Lease {
                        leader,
                        confirmed_at: sent_at,
                        held: Vec::new(),
                        _renewal: AbortOnDropHandle::new(tokio::spawn(renew(Arc::downgrade(self)))),
                    };
                    let lease = state.get_or_insert_with(start);
                    if !cancelled.is_cancelled() {
                        lease.held = held;
                        return Ok(true);
                    }
                    self.confirm(lease).await;
                    state.take_if(|lease| lease.held.is_empty());
                    return Ok(false);
                }
                None => drop(state),
            }
            // The same leader may still grant the request, so only a new leader is asked again.
            if !self
                .locks
                .is_replaced(leader, sent_at + CALL_WAIT_MAX)
                .await
            {
                self.connection.ask_to_reconnect(LOST);
                return Err(Error::new(sqlstate::CANNOT_CONNECT_NOW, LOST));
            }
        }
    }

    /// Releases the selected locks, and returns whether there were any.
    pub async fn release(&self, mut is_selected: impl FnMut(LockKey, Scope) -> bool) -> bool {
        let mut state = self.state.lock().await;
        let Some(lease) = &mut *state else {
            return false;
        };
        let released = lease
            .held
            .extract_if(.., |(key, scope)| is_selected(*key, *scope))
            .count();
        if released > 0 {
            self.confirm(lease).await;
        }
        state.take_if(|lease| lease.held.is_empty());
        released > 0
    }

    fn request(
        &self,
        leader: Option<Leader>,
        is_renewal: bool,
        held: &[(LockKey, Scope)],
    ) -> HoldLocks {
        let keys = held.iter().map(|(key, _)| match *key {
            LockKey::Single(number) => (number, None),
            LockKey::Pair(first, second) => (first.into(), Some(second)),
        });
        HoldLocks {
            owner: self.owner,
            leader,
            is_renewal,
            keys: keys.collect(),
        }
    }

    /// Has the current leader confirm the held locks. Closes the connection and returns false if it does not.
    async fn confirm(&self, lease: &mut Lease) -> bool {
        loop {
            let sent_at = Instant::now();
            match self
                .locks
                .ask_leader(self.request(lease.leader, true, &lease.held))
                .await
            {
                Some(true) => {
                    lease.confirmed_at = sent_at;
                    return true;
                }
                None if self
                    .locks
                    .is_replaced(lease.leader, lease.confirmed_at + RECLAIM_MAX)
                    .await =>
                {
                    lease.leader = self.locks.leader()
                }
                _ => {
                    self.connection.ask_to_reconnect(LOST);
                    return false;
                }
            }
        }
    }
}

async fn renew(locks: Weak<HeldLocks>) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let Some(locks) = locks.upgrade() else {
            return;
        };
        let mut state = locks.state.lock().await;
        let Some(lease) = &mut *state else {
            return;
        };
        if !locks.confirm(lease).await {
            return;
        }
    }
}
