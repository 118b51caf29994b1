//! The calls that a member's cold tier serves, and their handlers.
//!
//! A handler that changes files passes its work to the cold tier thread in small steps, so that the copies which a flush
//! waits for are made in between. Reads need no such turn, so two threads that read from each other cannot deadlock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use kalam_model::{MemberId, RaftGroup, Segment, SeqId, UploadPlace};
use kalam_segment::{block_on, storage_lease};
use kalam_state::Error;
use kalam_state::cluster::{Call, PrepareVoters, UserRows};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::system_records::LEASES;
use kalam_store::{Store, cold_tier};
use serde::{Deserialize, Serialize};

use super::file_maintenance::{Buckets, MaintenancePass};
use super::lease_check::LeaseCheck;
use super::peers::Peers;
use super::requests::Requests;
use super::{erase_groups, group_jobs, refill, storage_admin, upload_copies, write_segments};

/// A request for a byte range of the receiver's copy of a file. The response is `None` if it has no copy.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadFile {
    pub storage: String,
    pub path: String,
    pub start: u64,
    pub end: u64,
}

impl Call for ReadFile {
    const NAME: &'static str = "read_file";

    type Response = Result<Option<Bytes>, String>;
}

/// A request to fetch, verify and sync the files of pending segments. The response has the failure of each, if any.
#[derive(Serialize, Deserialize)]
pub(super) struct CopyFiles {
    pub segments: Vec<Segment>,
    pub group: RaftGroup,
}

impl Call for CopyFiles {
    const NAME: &'static str = "copy_files";

    type Response = Result<Vec<Option<String>>, String>;
}

/// One member's part of a statement or job.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum NodePart {
    /// Does the queued file work, and fetches the files that it finds missing.
    UpdateFiles,
    /// Verifies the checksums of the member's copies, and restores those that are missing or corrupt.
    VerifyFiles {
        storage: String,
    },
    /// Succeeds if the member has the files of all uploads, and of all segments whose name is at most `until`.
    FindFiles {
        until: SeqId,
        group: RaftGroup,
    },
    Probe {
        storage: String,
    },
    /// Removes the member's files and lease from a storage that is about to be dropped.
    ClearStorage {
        storage: String,
    },
    TakeLease {
        storage: String,
    },
    RequireLease {
        storage: String,
    },
    /// Has a majority of the voters copy an uploaded file. Only the leader of its group serves it.
    ReplicateUpload {
        place: UploadPlace,
        holder: MemberId,
    },
    CopyUpload {
        place: UploadPlace,
        holder: MemberId,
    },
}

impl Call for NodePart {
    const NAME: &'static str = "cold_tier_part";

    type Response = Result<(), String>;
}

/// Registers the handlers.
pub(super) fn serve(peers: &Arc<Peers>, leases: &LeaseCheck) {
    let (cluster, runtime) = (peers.cluster(), &peers.runtime);
    let store = peers.store.clone();
    cluster.serve(runtime.clone(), move |_, request: ReadFile| {
        let store = store.clone();
        async move {
            let read = tokio::task::spawn_blocking(move || read_file(&store, &request)).await;
            described(read.unwrap_or(Err(Error::JobPanicked)))
        }
    });
    let member = Member {
        peers: Arc::clone(peers),
        requests: peers.requests.clone(),
        leases: leases.clone(),
    };
    let (copier, worker) = (member.clone(), member.clone());
    cluster.serve(runtime.clone(), move |caller, request: CopyFiles| {
        let member = copier.clone();
        async move { described(member.copy_files(caller, request).await) }
    });
    cluster.serve(runtime.clone(), move |_, part: NodePart| {
        let member = worker.clone();
        async move { described(member.do_part(part).await) }
    });
    cluster.serve(runtime.clone(), move |_, request: PrepareVoters| {
        let member = member.clone();
        async move { member.prepare_voters(request).await }
    });
    group_jobs::serve(peers);
    erase_groups::serve(peers);
}

pub(super) fn described<T>(result: Result<T, Error>) -> Result<T, String> {
    result.map_err(|error| error.for_administrators())
}

fn read_file(store: &Store, request: &ReadFile) -> Result<Option<Bytes>, Error> {
    let (snapshot, id) = (store.snapshot(), request.storage.as_str());
    let storage = cold_tier::storage(&snapshot, id)?;
    let found = block_on(kalam_segment::read_stored(
        &storage,
        &request.path,
        request.start..request.end,
    ))?;
    // An unmounted disk lacks every file, including the lease, and may still hold the only intact copy.
    if found.is_none()
        && LEASES
            .get(&snapshot, id)?
            .is_some_and(|tokens| tokens.seen.is_some())
        && block_on(storage.get(storage_lease::FILE))?.is_none()
    {
        let (storage, reason) = (id.to_owned(), storage_lease::MISSING);
        return Err(kalam_segment::Error::NoLease { storage, reason }.into());
    }
    Ok(found)
}

/// The state of the handlers.
#[derive(Clone)]
struct Member {
    peers: Arc<Peers>,
    requests: Requests,
    leases: LeaseCheck,
}

impl Member {
    async fn copy_files(
        &self,
        leader: MemberId,
        CopyFiles { segments, group }: CopyFiles,
    ) -> Result<Vec<Option<String>>, Error> {
        self.peers.cluster().catch_up_in(group).await?;
        self.peers.prefer(leader);
        let results = self
            .requests
            .run_urgently(move |handles| refill::copy_files(handles, &segments))
            .await?;
        let failure = |result: Result<bool, Error>| match result {
            Ok(true) => None,
            Ok(false) => Some("the segment was abandoned".to_owned()),
            Err(error) => Some(error.for_administrators()),
        };
        Ok(results.into_iter().map(failure).collect())
    }

    async fn catch_up_for(&self, part: &NodePart) -> Result<(), Error> {
        let cluster = self.peers.cluster();
        match part {
            NodePart::ReplicateUpload { place, .. } | NodePart::CopyUpload { place, .. } => {
                let group = self.peers.group_of(place);
                cluster.catch_up_in(group).await?;
                // Catching up may have applied the split.
                if self.peers.group_of(place) != group {
                    cluster.catch_up_in(self.peers.group_of(place)).await?;
                }
                Ok(())
            }
            NodePart::FindFiles { group, .. } => cluster.catch_up_in(*group).await,
            NodePart::RequireLease { .. } => cluster.catch_up_in(RaftGroup::MAIN).await,
            _ => cluster
                .catch_up_with(UserRows::All, Duration::ZERO)
                .await
                .map(drop),
        }
    }

    async fn do_part(&self, part: NodePart) -> Result<(), Error> {
        self.catch_up_for(&part).await?;
        let requests = &self.requests;
        match part {
            NodePart::UpdateFiles => self.update_files().await,
            NodePart::VerifyFiles { storage } => self.verify_files(storage).await,
            NodePart::FindFiles { until, .. } => self.find_files(until).await,
            NodePart::RequireLease { storage } => self.leases.require(&storage).await,
            NodePart::ReplicateUpload { place, holder } => {
                upload_copies::copy_to_majority(&self.peers, holder, place).await
            }
            NodePart::CopyUpload { place, holder } => {
                self.peers.prefer(holder);
                upload_copies::copy(&self.peers, &self.leases, place).await
            }
            NodePart::Probe { storage } => {
                requests
                    .run(move |worker| storage_admin::probe_as_follower(worker, &storage))
                    .await
            }
            NodePart::ClearStorage { storage } => {
                requests
                    .run(move |worker| {
                        storage_admin::clear_as_follower(&mut worker.handles, &storage)
                    })
                    .await
            }
            NodePart::TakeLease { storage } => {
                requests
                    .run(move |worker| worker.take_lease(&storage))
                    .await
            }
        }
    }

    async fn update_files(&self) -> Result<(), Error> {
        let pass = self
            .requests
            .run_pass(MaintenancePass::new(
                Buckets::Skipped,
                &[Maintainer::Member],
            ))
            .await?;
        self.peers.refill.lock().retry_now();
        while self
            .requests
            .run(|worker| refill::copy_next(&mut worker.handles))
            .await?
        {}
        pass.failure.map_or(Ok(()), Err)
    }

    /// Returns the first failure after all files have been tried.
    async fn verify_files(&self, storage: String) -> Result<(), Error> {
        let (mut cursor, mut first_failure) = (Some(Vec::new()), None);
        while let Some(from) = cursor {
            let storage = storage.clone();
            let verifying = self
                .requests
                .run(move |worker| refill::verify_next(&mut worker.handles, &storage, from));
            let (next, failure) = verifying.await?;
            (cursor, first_failure) = (next, first_failure.or(failure));
        }
        first_failure.map_or(Ok(()), Err)
    }

    async fn find_files(&self, until: SeqId) -> Result<(), Error> {
        let mut cursor = Some(Vec::new());
        while let Some(from) = cursor {
            let finding = self
                .requests
                .run(move |worker| refill::find_missing(&worker.handles, from));
            let (next, missing) = finding.await?;
            let is_complete = missing.iter().all(|segment| segment.name > until);
            missing
                .iter()
                .for_each(|segment| kalam_segment::Replicas::request_copy(&*self.peers, segment));
            if !is_complete {
                let reason = "it lacks segment files".to_owned();
                return Err(Error::CallFailed { reason });
            }
            cursor = next;
        }
        upload_copies::require_all(&self.peers, &self.leases).await
    }

    /// Checks that a majority of `voters` has the files of all segments that were started before they were announced.
    /// Later segments are stored on that majority before they are added.
    async fn prepare_voters(
        &self,
        PrepareVoters { group, voters }: PrepareVoters,
    ) -> Result<(), String> {
        // The thread is between two rounds of a job, so only a failed round or an earlier leader can have left a segment
        // pending. Its `AddSegment` may still be in the log, but then precedes the command that abandons it.
        let finishing = self.requests.run(move |worker| {
            write_segments::abandon_all(&worker.handles, group)?;
            Ok(worker.handles.last_seqs()?.highest())
        });
        let part = NodePart::FindFiles {
            until: described(finishing.await)?,
            group,
        };
        let (mut lacking, mut complete) = (BTreeMap::new(), 0);
        let mut responses = self.peers.ask_each(voters.clone(), &part);
        while let Some((voter, result)) = responses.next().await {
            match result {
                Ok(()) => complete += 1,
                Err(cause) => drop(lacking.insert(voter.0, cause)),
            }
            if complete > voters.len() / 2 {
                return Ok(());
            }
        }
        let (nodes, causes): (BTreeSet<_>, Vec<_>) = lacking.into_iter().unzip();
        Err(format!(
            "the nodes {nodes:?} lack segment files or uploaded files, or do not respond: {}",
            causes.join("; ")
        ))
    }
}
