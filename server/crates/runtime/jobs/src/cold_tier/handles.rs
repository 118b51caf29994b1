//! The handles that all parts of the cold tier thread share, and this node's role in maintaining each storage.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures::future::{Either, select};
use kalam_model::{
    Command, FileRecordChange, GroupLayout, RaftGroup, Scope, TableNumber, Timestamp,
};
use kalam_segment::{Storage, block_on};
use kalam_state::{EngineOptions, Error, NodeState, expect_done};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::{self, storage_owner};
use kalam_store::worker::Signal;
use kalam_store::{LastSeqs, Snapshot, Store, Sync};
use tokio::sync::mpsc;

use super::leases::Leases;
use super::peers::Peers;
use super::requests::UrgentRequest;
use crate::job_proposer::{JobProposer, Terms};
use crate::retention::windows;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The number of changes to the leader's records per command. It is even, so that a pair of changes stays together.
const CHANGES_PER_COMMAND: usize = 1_024;

/// The cold tier thread's access to the database, the proposer, the storages and the other nodes.
pub(super) struct ColdTierHandles {
    pub store: Store,
    pub proposer: JobProposer,
    pub state: Arc<NodeState>,
    /// `None` on a single node.
    pub peers: Option<Arc<Peers>>,
    pub leases: Leases,
    /// The last sequence numbers as of at least an hour ago.
    pub hour_old_seqs: LastSeqs,
    /// The layout and the terms for which work is planned.
    pub layout: GroupLayout,
    terms: Terms,
    urgent: mpsc::Receiver<UrgentRequest>,
    keep_replaced_ms: u64,
    closing: Signal,
}

impl ColdTierHandles {
    pub fn new(
        store: Store,
        proposer: JobProposer,
        state: Arc<NodeState>,
        peers: Option<Arc<Peers>>,
        options: &EngineOptions,
        closing: Signal,
        urgent: mpsc::Receiver<UrgentRequest>,
    ) -> Result<Self, Error> {
        storage_owner::take_unowned(&store)?;
        Ok(Self {
            leases: Leases::new(&store)?,
            layout: proposer.layout(),
            terms: proposer.adopt_terms(),
            urgent,
            hour_old_seqs: LastSeqs::default(),
            keep_replaced_ms: u64::from(options.keep_replaced_hours) * HOUR_MS,
            store,
            proposer,
            state,
            peers,
            closing,
        })
    }

    pub fn check_open(&self) -> Result<(), Error> {
        if self.closing.is_stopped() {
            Err(Error::ShuttingDown)
        } else {
            Ok(())
        }
    }

    /// Adopts the current terms. Returns the groups that this node has started or stopped leading, or leads in another term.
    /// A split counts as a new term of the main group.
    pub fn adopt_terms(&mut self) -> BTreeSet<RaftGroup> {
        let terms = std::mem::replace(&mut self.terms, self.proposer.adopt_terms());
        let layout = std::mem::replace(&mut self.layout, self.proposer.layout());
        let groups = terms.keys().chain(self.terms.keys()).copied();
        groups
            .filter(|group| terms.get(group) != self.terms.get(group) || layout != self.layout)
            .collect()
    }

    /// Returns whether this node leads the main group.
    pub fn is_leader(&self) -> bool {
        self.terms.contains_key(&RaftGroup::MAIN)
    }

    pub fn led_groups(&self) -> impl ExactSizeIterator<Item = RaftGroup> {
        self.terms.keys().copied()
    }

    /// Returns whether this node writes the segments of a scope.
    pub fn leads(&self, scope: &Scope) -> bool {
        self.terms.contains_key(&self.layout.group_of(scope))
    }

    pub fn serve_urgent_requests(&mut self) {
        while let Ok(request) = self.urgent.try_recv() {
            request(self);
        }
    }

    /// Blocks on a call to other nodes, and serves the urgent requests meanwhile.
    pub fn wait_for_peers<T>(&mut self, call: impl Future<Output = T>) -> T {
        let mut call = pin!(call);
        loop {
            let request = match block_on(select(call.as_mut(), pin!(self.urgent.recv()))) {
                Either::Left((output, _)) => return output,
                Either::Right((request, _)) => request,
            };
            match request {
                Some(request) => request(self),
                None => return block_on(call),
            }
        }
    }

    /// Returns a snapshot of the slices that a maintainer is responsible for. Those of the leader can be on other nodes.
    pub fn snapshot_for(&self, maintainer: Maintainer) -> Snapshot {
        match maintainer {
            Maintainer::Leader => self.store.cluster_snapshot(),
            Maintainer::SingleNode | Maintainer::Member => self.store.snapshot(),
        }
    }

    /// Lets this node's replicas catch up with the leader's tasks, which reach the main group independently of them.
    pub fn catch_up_with_tasks(&self, maintainer: Maintainer) -> Result<(), Error> {
        if maintainer == Maintainer::Leader && self.proposer.layout().is_split() {
            self.proposer.confirm_term(RaftGroup::MAIN)?;
        }
        Ok(())
    }

    /// Returns the roles in which this node currently changes files.
    pub fn maintainers(&self) -> &'static [Maintainer] {
        match (self.peers.is_some(), self.is_leader()) {
            (false, _) => &[Maintainer::SingleNode],
            (true, false) => &[Maintainer::Member],
            (true, true) => &[Maintainer::Member, Maintainer::Leader],
        }
    }

    /// Returns who does the tasks that change the records of a whole table.
    pub const fn table_maintainer(&self) -> Maintainer {
        match self.peers {
            Some(_) => Maintainer::Leader,
            None => Maintainer::SingleNode,
        }
    }

    /// Returns who changes the files of a storage. Returns `None` if a cluster has no such storage.
    pub fn maintainer_of(&self, storage: &str) -> Result<Option<Maintainer>, Error> {
        if self.peers.is_none() {
            return Ok(Some(Maintainer::SingleNode));
        }
        Ok(Maintainer::in_cluster(&self.store.snapshot(), storage)?)
    }

    /// Works like [`maintainer_of`](Self::maintainer_of), but fails for a storage that does not exist.
    pub fn require_maintainer(&self, storage: &str) -> Result<Maintainer, Error> {
        let missing = || kalam_segment::Error::NoStorage {
            storage: storage.to_owned(),
        };
        Ok(self.maintainer_of(storage)?.ok_or_else(missing)?)
    }

    /// Returns how long a replaced file is kept.
    pub fn keep_replaced_ms(&self, maintainer: Maintainer) -> u64 {
        self.keep_replaced_ms.max(keep_replaced_ms_min(maintainer))
    }

    /// Returns the value of `ReplacedFile::at` for a file that is replaced now. It is backdated so that the file is not kept
    /// for longer than the table's RETENTION_SECONDS. In an older copy of the database, all its rows have expired.
    pub fn replaced_at(&self, maintainer: Maintainer, table: TableNumber) -> Timestamp {
        let catalog = self.state.catalog();
        let period_ms = catalog
            .table_by_number(table)
            .and_then(|table| windows::period_ms(&table.def.options));
        let kept_ms = period_ms
            .unwrap_or(u64::MAX)
            .max(keep_replaced_ms_min(maintainer));
        Timestamp::now().minus_ms(self.keep_replaced_ms(maintainer).saturating_sub(kept_ms))
    }

    /// Returns the value of `ReplacedFile::sequence` for a file that is replaced now.
    pub fn replaced_sequence(&self, maintainer: Maintainer) -> u64 {
        match maintainer {
            Maintainer::SingleNode | Maintainer::Member => self.store.sequence(),
            Maintainer::Leader => 0,
        }
    }

    /// Changes a maintainer's records durably. Blocks, so it must not be called from a future.
    pub fn commit(
        &self,
        maintainer: Maintainer,
        changes: &[FileRecordChange],
    ) -> Result<(), Error> {
        if maintainer == Maintainer::Leader {
            return changes.chunks(CHANGES_PER_COMMAND).try_for_each(|chunk| {
                let changes = chunk.to_vec();
                expect_done(
                    self.proposer
                        .propose_blocking(Command::ChangeFileRecords { changes })?,
                )
            });
        }
        let mut batch = self.store.batch();
        for change in changes {
            maintainer.write(&mut batch, change)?;
        }
        Ok(batch.commit(Sync::Yes)?)
    }

    /// Returns a snapshot that no crash can roll back. Files may be changed only on the basis of such a snapshot.
    pub fn durable_snapshot(&self, maintainer: Maintainer) -> Result<Snapshot, Error> {
        let snapshot = self.snapshot_for(maintainer);
        self.proposer.sync()?;
        Ok(snapshot)
    }

    pub fn storage(&self, id: &str) -> Result<Arc<Storage>, Error> {
        Ok(cold_tier::storage(&self.store.snapshot(), id)?)
    }

    pub fn last_seqs(&self) -> Result<LastSeqs, Error> {
        Ok(LastSeqs::read(&self.store.snapshot())?)
    }
}

/// Returns how long a replaced file is kept even on a full disk. A cluster has a minimum, because a node cannot know
/// which files the statements on other nodes still read.
pub(super) const fn keep_replaced_ms_min(maintainer: Maintainer) -> u64 {
    match maintainer {
        Maintainer::SingleNode => 0,
        Maintainer::Member => MINUTE_MS,
        Maintainer::Leader => HOUR_MS,
    }
}
