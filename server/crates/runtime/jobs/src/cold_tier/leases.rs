//! The write leases that this node holds on storages.
//!
//! Each member of a cluster has its own lease on its copy of a directory, which rejects a mount that two nodes share. A
//! bucket has one lease for the whole cluster. Its tokens are replicated, so a new leader renews it without waiting.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{FileRecordChange, LeaseTokens, RaftGroup, TableOptions, Timestamp, clock};
use kalam_segment::storage_lease::{self, Claim, Renewal};
use kalam_segment::{Storage, block_on};
use kalam_state::Error;
use kalam_store::cluster_records::Identity;
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::storage_owner;
use kalam_store::{Store, system_records};
use parking_lot::Mutex;

use super::handles::ColdTierHandles;
use super::member_calls::NodePart;
use super::requests::Requests;
use super::worker::ColdTierWorker;

/// How long a failure to get a lease is cached. Otherwise every slice of a job would query the storage again.
const LEASE_FAILURE_CACHE_MS: u64 = 1_000;

/// The ids under which this node takes leases, and what it knows about them.
pub(super) struct Leases {
    /// The id of this node in lease files. A single node draws one for each run. A member keeps its id, because a copy
    /// of its data directory cannot start.
    node_holder: u64,
    cluster_holder: u64,
    pub states: LeaseStates,
}

/// The last known lease state of each storage. It is timed by the wall clock, which keeps running while the machine
/// sleeps. Clones share the states.
#[derive(Clone, Default)]
pub(super) struct LeaseStates(Arc<Mutex<BTreeMap<String, (Timestamp, LeaseState)>>>);

impl LeaseStates {
    /// Returns whether each lease is held: its last renewal succeeded and has not expired.
    pub fn held(&self, now: Timestamp) -> BTreeMap<String, bool> {
        let mut held = BTreeMap::new();
        for (id, (since, state)) in self.0.lock().iter() {
            let is_current = now < since.plus_ms(storage_lease::DURATION_MS);
            held.insert(id.clone(), is_current && matches!(state, LeaseState::Held));
        }
        held
    }

    fn get(&self, id: &str) -> Option<(Timestamp, LeaseState)> {
        self.0.lock().get(id).cloned()
    }

    fn set(&self, id: &str, now: Timestamp, state: LeaseState) {
        self.0.lock().insert(id.to_owned(), (now, state));
    }

    fn remove(&self, id: &str) {
        self.0.lock().remove(id);
    }

    fn take_all(&self) -> BTreeMap<String, (Timestamp, LeaseState)> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl Leases {
    pub fn new(store: &Store) -> Result<Self, Error> {
        let (node_holder, cluster_holder) = match Identity::read(&store.snapshot())? {
            Some(Identity {
                cluster, member, ..
            }) => (cluster.0.wrapping_add(member.0.into()), cluster.0),
            None => (storage_lease::random_token()?, 0),
        };
        Ok(Self {
            node_holder,
            cluster_holder,
            states: LeaseStates::default(),
        })
    }

    /// Drops all cached lease states, so that the next use queries each storage again.
    pub fn invalidate_all(&mut self) {
        self.states.take_all();
    }
}

/// The result of the last attempt to take or renew a lease.
#[derive(Clone)]
enum LeaseState {
    Held,
    Denied(&'static str),
    /// The storage failed, with this cause. It is cached here because an error such as a 403 does not pause requests to
    /// a bucket.
    Unavailable(String),
}

impl ColdTierHandles {
    /// Returns the storage if this server holds its lease. For `local`, the lock on the data directory serves as the
    /// lease.
    pub fn writable(&mut self, id: &str) -> Result<Arc<Storage>, Error> {
        let (storage, now) = (self.storage(id)?, clock::system_time());
        storage.check_ready()?;
        let is_within = |since: Timestamp, ms| (since..since.plus_ms(ms)).contains(&now);
        // The disk may have been unmounted since, and files would then be written to the mount point.
        let is_mounted = || {
            storage.is_bucket() || matches!(block_on(storage.get(storage_lease::FILE)), Ok(Some(_)))
        };
        match self.leases.states.get(id) {
            _ if id == TableOptions::LOCAL_STORAGE => {}
            Some((since, LeaseState::Held))
                if is_within(since, storage_lease::RENEWAL_MS) && is_mounted() => {}
            Some((since, LeaseState::Denied(reason)))
                if is_within(since, LEASE_FAILURE_CACHE_MS) =>
            {
                return Err(kalam_segment::Error::NoLease {
                    storage: id.to_owned(),
                    reason,
                }
                .into());
            }
            Some((since, LeaseState::Unavailable(cause)))
                if is_within(since, LEASE_FAILURE_CACHE_MS) =>
            {
                return Err(kalam_segment::Error::Unavailable {
                    storage: id.to_owned(),
                    path: storage_lease::FILE.to_owned(),
                    cause,
                }
                .into());
            }
            _ => self.renew(id, self.claim(id)?, storage_lease::DURATION_MS)?,
        }
        Ok(storage)
    }

    /// Works like [`writable`](Self::writable). For a bucket, a user group's leader relies on the lease of the main group's.
    pub fn writable_for_segments(&mut self, id: &str) -> Result<Arc<Storage>, Error> {
        match self.peers.clone() {
            Some(peers)
                if !self.is_leader() && self.require_maintainer(id)? == Maintainer::Leader =>
            {
                let (storage, part) = (
                    self.storage(id)?,
                    NodePart::RequireLease {
                        storage: id.to_owned(),
                    },
                );
                storage.check_ready()?;
                self.wait_for_peers(peers.ask_leader(
                    RaftGroup::MAIN,
                    &part,
                    id,
                    storage_lease::FILE,
                ))?;
                Ok(storage)
            }
            _ => self.writable(id),
        }
    }

    pub fn take_lease(&mut self, id: &str) -> Result<(), Error> {
        self.storage(id)?.reset_circuit_breakers();
        self.renew(id, Claim::Forced, storage_lease::DURATION_MS)?;
        Ok(storage_owner::take(&self.store, id)?)
    }

    /// Drops the cached lease state, so that the next use queries the storage again.
    pub fn invalidate_lease(&mut self, id: &str) {
        self.leases.states.remove(id);
    }

    /// Renews the lease of each storage that this database has written to, so that no copy of the database can take it.
    pub fn renew_leases(&mut self, requests: &Requests) -> Result<(), Error> {
        for def in system_records::STORAGES.all(&self.store.snapshot())? {
            if !self.has_lease_to_renew(&def.id)? {
                continue;
            }
            let storage = self.storage(&def.id).ok();
            let Some((runtime, storage)) = storage.and_then(|own| Some((own.runtime()?, own)))
            else {
                warn_unless_renewed(self.writable(&def.id).map(drop));
                continue;
            };
            // Waiting for a silent bucket on this thread would delay the flushes to every other storage.
            let requests = requests.clone();
            runtime.spawn(async move {
                let renew = move |worker: &mut ColdTierWorker| match worker
                    .handles
                    .has_lease_to_renew(&def.id)?
                {
                    true => worker.handles.writable(&def.id).map(drop),
                    false => Ok(()),
                };
                warn_unless_renewed(match storage.get(storage_lease::FILE).await {
                    Ok(_) => requests.run(renew).await,
                    Err(error) => Err(error.into()),
                });
            });
        }
        Ok(())
    }

    fn has_lease_to_renew(&self, id: &str) -> Result<bool, Error> {
        let is_maintained =
            (self.maintainer_of(id)?).is_some_and(|own| self.maintainers().contains(&own));
        Ok(is_maintained && matches!(self.claim(id)?, Claim::Known(Some(_))))
    }

    /// Releases all leases, so that the next start does not have to wait for them to expire. A cluster keeps its leases
    /// on buckets for the next leader.
    pub fn release_leases(&mut self) {
        for (id, (_, lease)) in self.leases.states.take_all() {
            if matches!(lease, LeaseState::Held | LeaseState::Unavailable(_))
                && matches!(
                    self.maintainer_of(&id),
                    Ok(Some(Maintainer::SingleNode | Maintainer::Member))
                )
                && let Err(error) = self.claim(&id).and_then(|claim| self.renew(&id, claim, 0))
            {
                tracing::warn!(
                    error = error.for_administrators(),
                    "could not release a storage lease"
                );
            }
        }
    }

    fn claim(&self, id: &str) -> Result<Claim, Error> {
        let maintainer = self.require_maintainer(id)?;
        if maintainer != Maintainer::Leader && storage_owner::is_copy(&self.store, id)? {
            return Ok(Claim::Copied);
        }
        Ok(Claim::Known(
            maintainer.leases().get(&self.store.snapshot(), id)?,
        ))
    }

    fn renew(&mut self, id: &str, claim: Claim, duration_ms: u64) -> Result<(), Error> {
        let (storage, now) = (self.storage(id)?, clock::system_time());
        let maintainer = self.require_maintainer(id)?;
        let holder = match maintainer {
            Maintainer::SingleNode | Maintainer::Member => self.leases.node_holder,
            Maintainer::Leader => self.leases.cluster_holder,
        };
        let mut renewal = block_on(Renewal::prepare(&storage, holder, claim, now))
            .inspect_err(|error| self.record_failure(id, now, error))?;
        // A deposed leader may still write the token that it has recorded. Reusing that token keeps it known.
        if maintainer == Maintainer::Leader
            && let Claim::Known(Some(recorded)) = claim
            && renewal.tokens.seen != Some(recorded.next)
        {
            renewal.tokens.next = recorded.next;
        }
        let tokens = renewal.tokens;
        self.store_lease_tokens(maintainer, id, tokens)?;
        block_on(renewal.write(&storage, now.plus_ms(duration_ms)))
            .inspect_err(|error| self.record_failure(id, now, error))?;
        self.store_lease_tokens(
            maintainer,
            id,
            LeaseTokens {
                seen: Some(tokens.next),
                ..tokens
            },
        )?;
        self.leases.states.set(id, now, LeaseState::Held);
        Ok(())
    }

    fn record_failure(&mut self, id: &str, now: Timestamp, error: &kalam_segment::Error) {
        let lease = match error {
            kalam_segment::Error::NoLease { reason, .. } => LeaseState::Denied(reason),
            kalam_segment::Error::Unavailable { cause, .. } => {
                LeaseState::Unavailable(cause.clone())
            }
            _ => return,
        };
        self.leases.states.set(id, now, lease);
    }

    fn store_lease_tokens(
        &self,
        maintainer: Maintainer,
        id: &str,
        tokens: LeaseTokens,
    ) -> Result<(), Error> {
        let storage = id.to_owned();
        self.commit(
            maintainer,
            &[FileRecordChange::PutLease { storage, tokens }],
        )
    }
}

fn warn_unless_renewed(renewed: Result<(), Error>) {
    if let Err(error) = renewed
        && !matches!(error, Error::ShuttingDown)
    {
        tracing::warn!(
            error = error.for_administrators(),
            "could not renew a storage lease"
        );
    }
}
