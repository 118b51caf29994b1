//! [`DiskReserve`], which rejects new data once this node or any voter has only its disk reserve left.
//!
//! A measurement grants *credit*: the bytes that may be written before the next measurement. The credit is a fraction of
//! the space above the reserve, so an ordinary write costs one atomic subtraction, and measurements become more frequent
//! as a disk fills up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use kalam_model::{MemberId, RaftGroup};
use kalam_store::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::cluster::{Call, Cluster, Target};
use crate::error::Error;

/// The credit is this fraction of the available space, because a write is stored several times over: in the Raft log,
/// the write-ahead log and a data file. Other nodes spend their own credit meanwhile.
const ROOM_PER_CREDIT: u64 = 8;

/// The least credit, which keeps group commit effective close to the reserve.
const CREDIT_BYTES_MIN: u64 = 256 << 10;

/// How long a measurement waits for another voter.
const RESPONSE_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long a voter that has stopped responding still counts as full. After that, writes continue without it, as they do
/// without any other node that is down.
const FULL_REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// The request for the space that a member has above its reserve, in bytes.
#[derive(Serialize, Deserialize)]
struct DiskRoom {}

impl Call for DiskRoom {
    const NAME: &'static str = "disk_room";
    type Response = u64;
}

/// The permission to write. Keep it until the write is applied: if the write exceeds the credit, it holds back other
/// writes until the disk can be measured again.
pub type DiskPermit<'a> = Option<tokio::sync::MutexGuard<'a, ()>>;

/// The admission control for disk space.
#[derive(Default)]
pub struct DiskReserve {
    credit_bytes: AtomicI64,
    measuring: tokio::sync::Mutex<()>,
    /// The other voters that are at their reserve, each with the time of its last report.
    full_voters: Mutex<BTreeMap<MemberId, Instant>>,
    /// The runtime for the time limits of calls. Other voters are asked only once it is set.
    runtime: OnceLock<Handle>,
}

impl DiskReserve {
    /// Starts exchanging measurements with the other members, on the current runtime.
    pub fn join_cluster(&self, store: &Store, cluster: &dyn Cluster) {
        let (runtime, store) = (self.runtime.get_or_init(Handle::current), store.clone());
        cluster.serve(runtime.clone(), move |_, _: DiskRoom| {
            std::future::ready(room_bytes(&store))
        });
    }

    /// Admits a write that adds about `bytes`. The future needs no async runtime.
    #[inline]
    pub async fn admit(
        &self,
        store: &Store,
        cluster: Option<&dyn Cluster>,
        bytes: usize,
    ) -> Result<DiskPermit<'_>, Error> {
        if self.spend(bytes) {
            return Ok(None);
        }
        self.check(store)?;
        let measuring = self.measuring.lock().await;
        if self.spend(bytes) {
            return Ok(None);
        }
        Box::pin(self.grant_credit(store, cluster)).await;
        self.check(store)?;
        Ok((!self.spend(bytes)).then_some(measuring))
    }

    /// Fails if this node is at its reserve, or if another voter was at its last report.
    pub fn check(&self, store: &Store) -> Result<(), Error> {
        if room_bytes(store) == 0 {
            self.credit_bytes.store(0, Ordering::Relaxed);
            return Err(Error::ReserveReached);
        }
        match self.full_voters.lock().keys().next() {
            Some(member) => Err(Error::ReserveReachedOn(*member)),
            None => Ok(()),
        }
    }

    /// Measures all disks again. Call it periodically, because other processes and nodes use disk space too.
    pub async fn refresh(&self, store: &Store, cluster: Option<&dyn Cluster>) {
        let _measuring = self.measuring.lock().await;
        self.grant_credit(store, cluster).await;
    }

    #[inline]
    fn spend(&self, bytes: usize) -> bool {
        let bytes = bytes.max(1) as i64;
        self.credit_bytes.fetch_sub(bytes, Ordering::Relaxed) >= bytes
    }

    async fn grant_credit(&self, store: &Store, cluster: Option<&dyn Cluster>) {
        let of_voters = match cluster.zip(self.runtime.get()) {
            Some((cluster, runtime)) => self.least_room_of_voters(cluster, runtime).await,
            None => u64::MAX,
        };
        let credit_bytes = match room_bytes(store).min(of_voters) {
            0 => 0,
            room => (room / ROOM_PER_CREDIT).max(CREDIT_BYTES_MIN),
        };
        self.credit_bytes
            .store(credit_bytes as i64, Ordering::Relaxed);
    }

    /// Asks the other voters for their space. A voter that is down, or runs a release without a reserve, has no say.
    async fn least_room_of_voters(&self, cluster: &dyn Cluster, runtime: &Handle) -> u64 {
        let mut voters =
            BTreeSet::from_iter(cluster.voter_sets(RaftGroup::MAIN).into_iter().flatten());
        if cluster.layout().is_split() {
            // The main group's learners are voters of user groups.
            voters.extend(cluster.status().learners);
        }
        voters.remove(&cluster.member());
        let mut calls = Vec::new();
        for voter in &voters {
            let _entered = runtime.enter();
            let call = cluster.call(Target::Member(*voter), &DiskRoom {});
            calls.push(tokio::time::timeout(RESPONSE_WAIT_MAX, call));
        }
        let responses = join_all(calls).await;
        let (mut full_voters, mut least) = (self.full_voters.lock(), u64::MAX);
        for (voter, response) in voters.iter().zip(responses) {
            let Ok(Ok(room)) = response else { continue };
            least = least.min(room);
            if room == 0 {
                full_voters.insert(*voter, Instant::now());
            } else {
                full_voters.remove(voter);
            }
        }
        full_voters
            .retain(|voter, at| voters.contains(voter) && at.elapsed() < FULL_REPORT_AGE_MAX);
        if full_voters.is_empty() { least } else { 0 }
    }
}

/// Returns the space that this node has above its reserve.
pub fn room_bytes(store: &Store) -> u64 {
    store
        .disk_space()
        .map_or(u64::MAX, |space| space.room_bytes())
}
