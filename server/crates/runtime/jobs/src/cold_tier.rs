//! The cold tier of a node: the `kalam-cold` thread, which maintains the files in storages, and the handle through which
//! statements request work from it.
//!
//! ```text
//! commits ─> inbox ─> flush_policy ─┐
//!                                   ├─> running_job ─> segment_plan ─> write_segments
//! STORAGE FLUSH, COMPACT, CHECK ────┘                                        │
//! DROP, ALTER, UPDATE, DELETE ────────> file_maintenance <───────────────────┘
//! ```
//!
//! There is only one thread, so that no file is written while its directory is being reconciled. The thread sleeps
//! while nothing is due.
//!
//! In a cluster, each group's leader writes that group's segments, and the main group's leader maintains the buckets.
//! Every member maintains its own copy of the directory
//! storages: `peers` calls the other members, `member_calls` serves their calls, and `refill` fetches missing files.

mod disk_room;
mod erase_groups;
mod file_maintenance;
mod flush_policy;
mod group_jobs;
mod handles;
mod job_progress;
mod lease_check;
mod leases;
mod member_calls;
mod peers;
mod purged_user_files;
mod reconcile;
mod refill;
mod requests;
mod segment_plan;
mod storage_admin;
mod upload_copies;
mod upload_tasks;
mod worker;
mod write_segments;

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{
    FileRecordChange, FileTask, RaftGroup, Scope, SeqId, TableNumber, UploadPlace, clock,
};
use kalam_segment::{Probe, Storage, file_names, storage_lease};
use kalam_state::concurrency::supervise;
use kalam_state::{EngineOptions, Error, NodeState, Proposer};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::{self, storage_owner};
use kalam_store::worker::{Signal, Worker};
use kalam_store::{Store, Sync};

pub use job_progress::JobRequest;

use self::handles::ColdTierHandles;
use self::lease_check::LeaseCheck;
use self::member_calls::NodePart;
use self::peers::Peers;
use self::requests::Requests;
use self::worker::ColdTierWorker;
use crate::job_proposer::JobProposer;
use crate::registry::{Job, Jobs};

/// The handle of a node's cold tier thread.
pub struct ColdTier {
    store: Store,
    jobs: Arc<Jobs>,
    leases: LeaseCheck,
    requests: Requests,
    /// `None` on a single node.
    peers: Option<Arc<Peers>>,
    upload_copier: Option<tokio::task::JoinHandle<()>>,
    thread: Worker,
}

impl ColdTier {
    pub fn start(
        store: Store,
        proposer: &Arc<dyn Proposer>,
        state: Arc<NodeState>,
        options: &EngineOptions,
    ) -> Result<Self, Error> {
        // The node that forms a cluster has already run, and closed, a single node's engine on this store.
        if let Ok(files) = store.files() {
            files.reopen();
        }
        let (requests, received, urgent) = Requests::new();
        let member = proposer.cluster().map(|cluster| cluster.member());
        let (jobs, closing) = (Arc::new(Jobs::new(member)), Signal::default());
        let waker = requests.clone();
        state.cold_tier_inbox.listen(move || waker.wake());
        let peers = Peers::connect(&store, proposer, &state, &requests)?;
        let proposer = JobProposer::new(Arc::clone(proposer));
        let handles = ColdTierHandles::new(
            store.clone(),
            proposer,
            state,
            peers.clone(),
            options,
            closing.clone(),
            urgent,
        )?;
        let leases = LeaseCheck {
            store: store.clone(),
            states: handles.leases.states.clone(),
            requests: requests.clone(),
        };
        if let Some(peers) = &peers {
            member_calls::serve(peers, &leases);
        }
        let mut worker = ColdTierWorker::new(handles, Arc::clone(&jobs), requests.clone());
        let thread = store
            .workers()
            .spawn("cold", closing, move |_| worker.run(&received))
            .map_err(Error::Thread)?;
        let upload_copier = peers.as_ref().map(|peers| {
            let (own, leases) = (Arc::clone(peers), leases.clone());
            let copy = move || upload_copies::copy_requested(Arc::clone(&own), leases.clone());
            peers
                .runtime
                .spawn(supervise(store.workers(), "upload-copies", copy))
        });
        Ok(Self {
            store,
            jobs,
            leases,
            requests,
            peers,
            upload_copier,
            thread,
        })
    }

    #[must_use]
    pub fn jobs(&self) -> &Arc<Jobs> {
        &self.jobs
    }

    /// Returns whether this node holds the write lease of each storage for which it has requested one.
    #[must_use]
    pub fn leases(&self) -> BTreeMap<String, bool> {
        self.leases.states.held(clock::system_time())
    }

    /// Starts a job over all slices of `tables`. `parameters` is shown in `system.jobs`.
    pub fn start_job(
        &self,
        request: JobRequest,
        tables: Vec<TableNumber>,
        parameters: serde_json::Value,
    ) -> Result<Job, Error> {
        self.jobs.check_capacity()?;
        let job = self.jobs.add(request.kind(), parameters)?;
        let thread_job = job.clone();
        self.requests
            .send(Box::new(move |worker| {
                worker.begin(
                    thread_job,
                    group_jobs::GroupJob {
                        group: RaftGroup::MAIN,
                        request,
                        tables,
                    },
                )
            }))
            .inspect_err(|error| job.fail(error))?;
        Ok(job)
    }

    /// Tests whether this server can write, read, list and delete files in a storage.
    pub async fn probe(&self, storage: String) -> Result<Probe, Error> {
        self.requests
            .run(move |worker| worker.probe(&storage))
            .await
    }

    /// Tests the access of a cluster's other members to a storage. Returns a description of each failure.
    pub async fn probe_other_nodes(&self, storage: String) -> Result<Vec<String>, Error> {
        self.ask_others(NodePart::Probe { storage }).await
    }

    /// Records that this data directory owns a new storage, so that a copy of the directory cannot take the lease
    /// before the first flush.
    pub async fn own_storage(&self, storage: String) -> Result<(), Error> {
        let store = self.store.clone();
        let owned = tokio::task::spawn_blocking(move || storage_owner::take(&store, &storage));
        Ok(owned.await.map_err(|_| Error::ShuttingDown)??)
    }

    /// Takes over the write lease of a storage, regardless of its current holder. In a cluster, this node takes the lease
    /// on its own copy of a directory, and the leader takes the lease on a bucket.
    pub async fn take_lease(&self, storage: String) -> Result<(), Error> {
        let Some(peers) = self.peers_if(&storage, Maintainer::Leader)? else {
            return self
                .requests
                .run(move |worker| worker.take_lease(&storage))
                .await;
        };
        let part = NodePart::TakeLease {
            storage: storage.clone(),
        };
        peers
            .ask_leader(RaftGroup::MAIN, &part, &storage, storage_lease::FILE)
            .await
    }

    /// Fails unless this node holds the lease of a storage or can take it. A lease that is held is not read again.
    pub async fn require_lease(&self, id: &str) -> Result<(), Error> {
        self.leases.require(id).await
    }

    /// Returns a storage for an upload, if this server or its cluster holds the lease.
    pub async fn writable(&self, id: &str) -> Result<Arc<Storage>, Error> {
        let storage = cold_tier::storage(&self.store.snapshot(), id)?;
        storage.check_ready()?;
        match self.peers_if(id, Maintainer::Leader)? {
            Some(peers) => {
                peers
                    .ask_leader(
                        RaftGroup::MAIN,
                        &NodePart::RequireLease {
                            storage: id.to_owned(),
                        },
                        id,
                        storage_lease::FILE,
                    )
                    .await?
            }
            None => self.leases.require(id).await?,
        }
        Ok(storage)
    }

    /// Keeps this node's copy of a new upload until [`end_upload`](Self::end_upload) or a restart, even if its group is on
    /// other nodes or moves there. Blocks.
    pub fn begin_upload(&self, place: &UploadPlace) -> Result<(), Error> {
        let (Scope::User(user), Some(peers)) = (
            &place.directory.scope,
            self.peers_if(&place.directory.place.storage, Maintainer::Member)?,
        ) else {
            return Ok(());
        };
        peers.upload_copies.in_transit.lock().insert(place.id);
        if self.store.remote_group_of(user).is_some() {
            let mut batch = self.store.batch();
            Maintainer::Member.write(
                &mut batch,
                &FileRecordChange::PutTask((FileTask::Upload(place.clone()), SeqId::ZERO)),
            )?;
            batch.commit(Sync::Yes)?;
        }
        Ok(())
    }

    pub fn end_upload(&self, place: &UploadPlace) {
        if let Some(peers) = &self.peers
            && peers.upload_copies.in_transit.lock().remove(&place.id)
        {
            peers.state.cold_tier_inbox.notify(Vec::new(), true);
        }
    }

    /// Waits until a majority of the voters has a file that this node has received, if each member needs a copy.
    pub async fn replicate_upload(&self, place: &UploadPlace) -> Result<(), Error> {
        let location = &place.directory.place;
        let Some(peers) = self.peers_if(&location.storage, Maintainer::Member)? else {
            return Ok(());
        };
        let part = NodePart::ReplicateUpload {
            place: place.clone(),
            holder: peers.cluster().member(),
        };
        let replicated = peers
            .ask_leader(
                peers.group_of(place),
                &part,
                &location.storage,
                &file_names::upload(location, place.id),
            )
            .await;
        replicated.inspect_err(|error| {
            tracing::warn!(
                error = error.for_administrators(),
                "a majority of the voters could not store an upload"
            )
        })
    }

    /// Drops a storage that nothing refers to. Returns the reasons why files had to be left in it, if there are any.
    pub async fn drop_storage(&self, storage: String) -> Result<Vec<String>, Error> {
        let is_search = |task: &FileTask| matches!(task, FileTask::OrphanedUploads { .. });
        let release_orphans = move |worker: &mut ColdTierWorker| {
            let maintainer = worker.handles.table_maintainer();
            upload_tasks::step_all(&mut worker.handles, maintainer, is_search)
        };
        while !self.requests.run(release_orphans).await? {}
        let mut failures = Vec::new();
        if self.peers.is_some() {
            // The other members go first, because they need the storage's definition.
            let id = storage.clone();
            self.requests
                .run(move |worker| storage_admin::check_unused(&worker.handles, &id))
                .await?;
            // A dropped table would give them new work in the storage afterwards.
            while !self
                .requests
                .run(|worker| file_maintenance::clear_dropped_tables(&mut worker.handles))
                .await?
            {}
            failures = self
                .ask_others(NodePart::ClearStorage {
                    storage: storage.clone(),
                })
                .await?;
        }
        let removing = self
            .requests
            .run(move |worker| storage_admin::remove(&mut worker.handles, &storage));
        failures.extend(removing.await?.map(|error| error.for_administrators()));
        Ok(failures)
    }

    /// Deletes the rows of a damaged or missing segment file, and returns their number.
    pub async fn discard(&self, storage: String, path: String) -> Result<u64, Error> {
        let discarding = self
            .requests
            .run(move |worker| storage_admin::discard(&mut worker.handles, storage, &path));
        let rows = discarding.await?;
        for failure in self.ask_others(NodePart::UpdateFiles).await? {
            tracing::warn!(failure, "a node will remove a discarded file later");
        }
        Ok(rows)
    }

    /// Fails the unfinished jobs and joins the thread.
    pub fn close(&self) {
        if self.thread.signal().is_stopped() {
            return;
        }
        self.thread.signal().stop();
        if let Ok(files) = self.store.files() {
            files.close();
        }
        if let Some(copier) = &self.upload_copier {
            copier.abort();
        }
        self.requests.wake();
        self.thread.close();
        self.jobs.fail_unfinished(&Error::ShuttingDown);
    }

    /// Returns the peers if this is a cluster in which the storage has this maintainer.
    fn peers_if(&self, storage: &str, maintainer: Maintainer) -> Result<Option<&Peers>, Error> {
        let matches = Maintainer::in_cluster(&self.store.snapshot(), storage)? == Some(maintainer);
        Ok(self.peers.as_deref().filter(|_| matches))
    }

    async fn ask_others(&self, part: NodePart) -> Result<Vec<String>, Error> {
        match &self.peers {
            Some(peers) => peers.ask_others(&part).await,
            None => Ok(Vec::new()),
        }
    }
}
