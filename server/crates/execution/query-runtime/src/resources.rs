//! Divides the memory, threads and temporary disk space of queries between users, so that one user's queries cannot
//! make another's fail.
//!
//! Inside EXECUTE AS USER, the impersonated user is charged. The users behind one backend service are then isolated
//! from each other too. Request memory is reserved before a statement is parsed, so the authenticated user pays for it.

mod eviction;
pub mod fair_budget;
pub mod memory_shares;
pub mod request_memory;
mod request_size;
pub mod spill_directory;
pub(crate) mod thread_shares;

use std::sync::Arc;

use kalam_model::UserId;
use kalam_store::Store;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::limits::Limits;
use memory_shares::{QueryMemory, SharedMemory};
use spill_directory::{QuerySpill, SpillDirectory};
use thread_shares::ThreadShares;

/// How one run of a query trades speed for memory. A query that runs out of memory restarts in a slower mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunMode {
    Parallel,
    /// One partition. With several, the state of an aggregate exists twice while the partitions are merged.
    Serial,
    /// One partition, whose sorts and aggregates may write to the spill directory. A merge takes all the memory that it
    /// can get, so a second partition would starve.
    Spilling,
}

/// The resource usage of a server's queries, for its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResourceUsage {
    pub memory_bytes: u64,
    /// The number of queries that were evicted since startup.
    pub evictions: u64,
    pub spill_bytes: u64,
    /// The bytes written to spill files since startup.
    pub spill_written_bytes: u64,
}

/// The resources that all queries of a server share.
pub(crate) struct SharedResources {
    pub memory: Arc<SharedMemory>,
    /// The account for memory that cannot be attributed to a query.
    pub unattributed: Arc<QueryMemory>,
    pub threads: ThreadShares,
    /// `None` if spilling is turned off.
    spill: Option<Arc<SpillDirectory>>,
}

impl SharedResources {
    pub fn new(limits: &Limits, store: &Store) -> Self {
        let directory = |path| SpillDirectory::new(path, limits.spill_bytes_max, store.clone());
        let path = limits.spill_dir.clone();
        let memory = Arc::new(SharedMemory::new(limits.query_memory_bytes));
        Self {
            unattributed: memory.open(None, CancellationToken::new(), RunMode::Parallel),
            memory,
            threads: ThreadShares::default(),
            spill: path
                .filter(|_| limits.spill_bytes_max > 0)
                .map(directory)
                .map(Arc::new),
        }
    }

    pub const fn has_spill_directory(&self) -> bool {
        self.spill.is_some()
    }

    /// Opens the accounts for one run of a query. `killed` is the token that KILL QUERY cancels.
    pub fn for_query(
        &self,
        user: &UserId,
        killed: &CancellationToken,
        mode: RunMode,
    ) -> QueryResources {
        let token = killed.child_token();
        let directory = self.spill.as_ref().filter(|_| mode == RunMode::Spilling);
        QueryResources {
            memory: self.memory.open(Some(user.clone()), token.clone(), mode),
            spill: directory.map(|directory| directory.for_query(user, token.clone())),
            token,
            mode,
        }
    }

    pub fn usage(&self) -> ResourceUsage {
        let (memory_bytes, evictions) = self.memory.usage();
        let spill = self.spill.as_ref().map(|directory| directory.usage());
        let (spill_bytes, spill_written_bytes) = spill.unwrap_or_default();
        ResourceUsage {
            memory_bytes,
            evictions,
            spill_bytes,
            spill_written_bytes,
        }
    }
}

/// The resources of one run of a query.
#[derive(Clone)]
pub struct QueryResources {
    /// The token that stops this run.
    pub token: CancellationToken,
    pub mode: RunMode,
    pub memory: Arc<QueryMemory>,
    /// `None` if this run does not spill.
    pub spill: Option<QuerySpill>,
}

impl QueryResources {
    /// Returns the cause of a failed run. After an eviction or a failed write to a spill file, the operators report
    /// only that they were cancelled or had an I/O error.
    pub(crate) fn cause_of(&self, error: Error) -> Error {
        if self.memory.is_evicted() {
            return Error::Evicted;
        }
        let failure = self.spill.as_ref().and_then(QuerySpill::take_failure);
        // An error that several partitions share has lost its variant.
        let is_killed = self.token.is_cancelled() && error.code() == Error::Killed.code();
        failure.unwrap_or(if is_killed { Error::Killed } else { error })
    }
}
