//! The handles that all parts of the cold tier thread share, and the write leases that it holds on storages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kalam_model::{TableOptions, Timestamp};
use kalam_segment::storage_lease::{self, Claim, Renewal};
use kalam_segment::{Storage, block_on};
use kalam_store::cold_tier::{self, storage_owner};
use kalam_store::{Snapshot, Store, Sync, system_records};

use crate::error::Error;
use crate::node_state::NodeState;
use crate::propose::JobProposer;

/// How long a failure to get a lease is cached. Otherwise every slice of a job would query the storage again.
const LEASE_FAILURE_CACHE_MS: u64 = 1_000;

/// The cold tier thread's access to the database, the proposer and the storages.
pub(super) struct ColdTierHandles {
    pub store: Store,
    pub proposer: JobProposer,
    pub state: Arc<NodeState>,
    closing: Arc<AtomicBool>,
    /// The random id that identifies this server process in lease files.
    holder: u64,
    /// The last known lease state of each storage. It is timed by the wall clock, which keeps running while the machine
    /// sleeps.
    leases: BTreeMap<String, (Timestamp, LeaseState)>,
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
    pub fn new(
        store: Store,
        proposer: JobProposer,
        state: Arc<NodeState>,
        closing: Arc<AtomicBool>,
    ) -> Result<Self, Error> {
        storage_owner::take_unowned(&store)?;
        Ok(Self {
            store,
            proposer,
            state,
            closing,
            holder: storage_lease::random_token()?,
            leases: BTreeMap::new(),
        })
    }

    pub fn check_open(&self) -> Result<(), Error> {
        if self.closing.load(Ordering::Acquire) {
            Err(Error::ShuttingDown)
        } else {
            Ok(())
        }
    }

    /// Returns a snapshot that no crash can roll back. Files may be changed only on the basis of such a snapshot.
    pub fn durable_snapshot(&self) -> Result<Snapshot, Error> {
        let snapshot = self.store.snapshot();
        self.proposer.sync()?;
        Ok(snapshot)
    }

    pub fn storage(&self, id: &str) -> Result<Arc<Storage>, Error> {
        Ok(cold_tier::storage(&self.store.snapshot(), id)?)
    }

    /// Returns the storage if this server holds its lease. For `local`, the lock on the data directory serves as the
    /// lease.
    pub fn writable(&mut self, id: &str) -> Result<Arc<Storage>, Error> {
        let (storage, now) = (self.storage(id)?, Timestamp::now());
        storage.check_ready()?;
        let is_within = |since: Timestamp, ms| (since..since.plus_ms(ms)).contains(&now);
        // The disk may have been unmounted since, and files would then be written to the mount point.
        let is_mounted = || {
            storage.is_bucket() || matches!(block_on(storage.get(storage_lease::FILE)), Ok(Some(_)))
        };
        match self.leases.get(id).cloned() {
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

    pub fn take_lease(&mut self, id: &str) -> Result<(), Error> {
        self.storage(id)?.reset_circuit_breakers();
        self.renew(id, Claim::Forced, storage_lease::DURATION_MS)?;
        Ok(storage_owner::take(&self.store, id)?)
    }

    /// Drops the cached lease state, so that the next use queries the storage again.
    pub fn invalidate_lease(&mut self, id: &str) {
        self.leases.remove(id);
    }

    /// Renews the lease of each storage that this database has written to, so that no copy of the database can take it.
    pub fn renew_leases(&mut self) -> Result<(), Error> {
        for def in system_records::STORAGES.all(&self.store.snapshot())? {
            if let Claim::Known(Some(_)) = self.claim(&def.id)?
                && let Err(error) = self.writable(&def.id)
            {
                tracing::warn!(
                    error = error.for_administrators(),
                    "could not renew a storage lease"
                );
            }
        }
        Ok(())
    }

    /// Releases all leases, so that the next start does not have to wait for them to expire.
    pub fn release_leases(&mut self) {
        for (id, (_, lease)) in std::mem::take(&mut self.leases) {
            if matches!(lease, LeaseState::Held | LeaseState::Unavailable(_))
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
        if storage_owner::is_copy(&self.store, id)? {
            return Ok(Claim::Copied);
        }
        Ok(Claim::Known(
            system_records::LEASES.get(&self.store.snapshot(), id)?,
        ))
    }

    fn renew(&mut self, id: &str, claim: Claim, duration_ms: u64) -> Result<(), Error> {
        let (storage, now) = (self.storage(id)?, Timestamp::now());
        let renewal = block_on(Renewal::prepare(&storage, self.holder, claim, now))
            .inspect_err(|error| self.record_failure(id, now, error))?;
        let numbers = renewal.tokens;
        self.store_lease_tokens(id, numbers)?;
        block_on(renewal.write(&storage, now.plus_ms(duration_ms)))
            .inspect_err(|error| self.record_failure(id, now, error))?;
        self.store_lease_tokens(
            id,
            storage_lease::LeaseTokens {
                seen: Some(numbers.next),
                ..numbers
            },
        )?;
        self.leases.insert(id.to_owned(), (now, LeaseState::Held));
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
        self.leases.insert(id.to_owned(), (now, lease));
    }

    fn store_lease_tokens(
        &self,
        id: &str,
        numbers: storage_lease::LeaseTokens,
    ) -> Result<(), Error> {
        let mut batch = self.store.batch();
        system_records::LEASES.put(&mut batch, id, &numbers);
        Ok(batch.commit(Sync::Yes)?)
    }
}
