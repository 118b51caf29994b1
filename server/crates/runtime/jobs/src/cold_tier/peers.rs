//! The calls that a member's cold tier makes to other members: reading their files, having them store new files, and
//! having them do their part of a statement.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use kalam_model::{MemberId, MemberState, RaftGroup, Segment, Timestamp, UploadPlace};
use kalam_segment::{Replicas, file_names};
use kalam_state::cluster::{BoxFuture, Call, Cluster, RaftRole, Target};
use kalam_state::{Error, NodeState, Proposer};
use kalam_store::Store;
use kalam_store::cluster_records::MEMBERS;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Sleep;

use super::member_calls::{CopyFiles, NodePart, ReadFile};
use super::refill::RefillQueue;
use super::requests::Requests;
use super::upload_copies::UploadCopies;
use crate::registry::{Job, JobStatus, NodeProgress};

/// The size of one read from another member. It is small, because the thread that transfers it also sends heartbeats.
const READ_BYTES_MAX: u64 = 1 << 20;

/// How long a member may be silent before it counts as unreachable.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// How often a call that takes long checks that this node still leads and the other member still responds.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A member's access to the other members' cold tiers.
pub(super) struct Peers {
    pub store: Store,
    pub runtime: Handle,
    pub requests: Requests,
    pub refill: Mutex<RefillQueue>,
    pub upload_copies: UploadCopies,
    pub state: Arc<NodeState>,
    pub proposer: Arc<dyn Proposer>,
    /// The id of the member that is asked for a file first.
    preferred: AtomicU32,
}

impl Peers {
    /// Connects the storages of a cluster member to the other members. Returns `None` on a single node.
    pub fn connect(
        store: &Store,
        proposer: &Arc<dyn Proposer>,
        state: &Arc<NodeState>,
        requests: &Requests,
    ) -> Result<Option<Arc<Self>>, Error> {
        if proposer.cluster().is_none() {
            return Ok(None);
        }
        let files = store.files()?;
        let no_runtime =
            || kalam_segment::Error::definition("this server cannot access other nodes");
        let peers = Arc::new(Self {
            store: store.clone(),
            runtime: files.runtime().ok_or_else(no_runtime)?.clone(),
            requests: requests.clone(),
            refill: Mutex::new(RefillQueue::new()),
            upload_copies: UploadCopies::new(),
            proposer: Arc::clone(proposer),
            state: Arc::clone(state),
            preferred: AtomicU32::new(0),
        });
        let replicas: Arc<dyn Replicas> = peers.clone();
        files.set_replicas(Arc::downgrade(&replicas));
        Ok(Some(peers))
    }

    pub fn cluster(&self) -> &dyn Cluster {
        self.proposer
            .cluster()
            .expect("only a cluster member has peers")
    }

    pub fn group_of(&self, place: &UploadPlace) -> RaftGroup {
        self.cluster().layout().group_of(&place.directory.scope)
    }

    pub fn prefer(&self, member: MemberId) {
        self.preferred.store(member.0, Ordering::Relaxed);
    }

    /// Has the voters copy files that this node has stored. Returns for each file whether a majority has synced it.
    pub async fn store_on_majority(
        &self,
        group: RaftGroup,
        segments: Vec<Segment>,
    ) -> Vec<Result<(), kalam_segment::Error>> {
        let (own, sets) = (self.cluster().member(), self.cluster().voter_sets(group));
        let is_majority = |holders: &BTreeSet<MemberId>| is_majority_of_each(holders, &sets);
        let mut holders = vec![BTreeSet::from([own]); segments.len()];
        let mut causes = vec![Vec::<String>::new(); segments.len()];
        let request = &CopyFiles { segments, group };
        let others =
            BTreeSet::from_iter(sets.iter().flatten().copied().filter(|voter| *voter != own));
        let ask = |voter: MemberId| async move { (voter, self.ask(voter, request).await) };
        let mut responses = FuturesUnordered::from_iter(others.into_iter().map(ask));
        while !holders.iter().all(is_majority)
            && let Some((voter, response)) = responses.next().await
        {
            let results = response.unwrap_or_else(|cause| vec![Some(cause); holders.len()]);
            for ((holders, causes), failure) in holders.iter_mut().zip(&mut causes).zip(results) {
                match failure {
                    None => drop(holders.insert(voter)),
                    Some(cause) => causes.push(format!("node {voter}: {cause}")),
                }
            }
        }
        let mut results = Vec::new();
        for ((segment, holders), causes) in request.segments.iter().zip(&holders).zip(causes) {
            results.push(is_majority(holders).then_some(()).ok_or_else(|| {
                kalam_segment::Error::Unavailable {
                    storage: segment.place.storage.clone(),
                    path: file_names::path(&segment.place, segment.name),
                    cause: format!(
                        "a majority of the voters could not store it: {}",
                        causes.join("; ")
                    ),
                }
            }));
        }
        results
    }

    /// Has a group's leader work on the file `path` of a storage.
    pub async fn ask_leader(
        &self,
        group: RaftGroup,
        part: &NodePart,
        storage: &str,
        path: &str,
    ) -> Result<(), Error> {
        let done = self.cluster().call(Target::LeaderOf(group), part).await?;
        Ok(done.map_err(|cause| kalam_segment::Error::Unavailable {
            storage: storage.to_owned(),
            path: path.to_owned(),
            cause,
        })?)
    }

    /// Has every other member do its part of a statement. Returns a description of each failure.
    pub async fn ask_others(&self, part: &NodePart) -> Result<Vec<String>, Error> {
        let mut responses = self.ask_each(self.other_members()?, part);
        let mut failures = Vec::new();
        while let Some((member, result)) = responses.next().await {
            failures.extend(result.err().map(|cause| format!("node {member}: {cause}")));
        }
        failures.sort();
        Ok(failures)
    }

    /// Has every other member do its part of a job, and records their progress in the job. Stops if the job is killed.
    pub async fn run_job_on_others(&self, job: &Job, part: &NodePart) -> Result<(), Error> {
        let members = self.other_members()?;
        let started = NodeProgress {
            status: JobStatus::Running,
            error: None,
            started_at: Timestamp::now(),
            finished_at: None,
        };
        job.update(|info| {
            info.nodes
                .extend(members.iter().map(|member| (*member, started.clone())))
        });
        let mut responses = self.ask_each(members, part);
        loop {
            let response = tokio::select! {
                response = responses.next() => response,
                _ = job.settled() => None,
            };
            let Some((member, result)) = response else {
                return Ok(());
            };
            let finished = NodeProgress {
                status: if result.is_ok() {
                    JobStatus::Completed
                } else {
                    JobStatus::Failed
                },
                error: result.err(),
                started_at: started.started_at,
                finished_at: Some(Timestamp::now()),
            };
            job.update(|info| drop(info.nodes.insert(member, finished)));
        }
    }

    /// Returns the members' results in the order in which they arrive.
    pub fn ask_each<'a>(
        &'a self,
        members: impl IntoIterator<Item = MemberId>,
        part: &'a NodePart,
    ) -> FuturesUnordered<BoxFuture<'a, (MemberId, Result<(), String>)>> {
        let responses = FuturesUnordered::<BoxFuture<'a, (MemberId, Result<(), String>)>>::new();
        for member in members {
            responses.push(Box::pin(
                async move { (member, self.ask(member, part).await) },
            ));
        }
        responses
    }

    /// Makes a call that may take long. It is abandoned when the member stops responding, or when this node cannot tell that any
    /// more because it has stopped leading.
    pub async fn ask<T, C: Call<Response = Result<T, String>>>(
        &self,
        member: MemberId,
        request: &C,
    ) -> Result<T, String> {
        let (cluster, started) = (self.cluster(), Instant::now());
        let abandoned = async {
            loop {
                self.sleep(POLL_INTERVAL).await;
                if !cluster.layout().is_split() && cluster.status().role != RaftRole::Leader {
                    return Error::NotLeader.to_string();
                }

                if member != cluster.member()
                    && cluster
                        .silence_of(member)
                        .unwrap_or_else(|| started.elapsed())
                        > SILENCE_MAX
                {
                    return "it does not respond".to_owned();
                }
            }
        };
        tokio::select! {
            biased;
            response = cluster.call(Target::Member(member), request) => response.unwrap_or_else(|error| Err(error.to_string())),
            reason = abandoned => Err(reason),
        }
    }

    /// Returns a timer that any thread can poll.
    fn sleep(&self, duration: Duration) -> Sleep {
        let _context = self.runtime.enter();
        tokio::time::sleep(duration)
    }

    fn other_members(&self) -> Result<Vec<MemberId>, Error> {
        let (own, mut members) = (
            self.cluster().member(),
            MEMBERS.all(&self.store.snapshot())?,
        );
        members.retain(|member| member.is_joined() && member.id != own);
        Ok(members.into_iter().map(|member| member.id).collect())
    }

    async fn read_range(
        &self,
        member: MemberId,
        storage: &str,
        path: &str,
        range: Range<u64>,
    ) -> Result<Option<Bytes>, String> {
        let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
        for start in range.clone().step_by(READ_BYTES_MAX as usize) {
            let request = ReadFile {
                storage: storage.to_owned(),
                path: path.to_owned(),
                start,
                end: range.end.min(start + READ_BYTES_MAX),
            };
            let response = tokio::select! {
                biased;
                response = self.cluster().call(Target::Member(member), &request) => response.unwrap_or_else(|error| Err(error.to_string())),
                () = self.sleep(SILENCE_MAX) => Err("it does not respond".to_owned()),
            };
            match response? {
                Some(part) => bytes.extend_from_slice(&part),
                None => return Ok(None),
            }
        }
        self.prefer(member);
        Ok(Some(bytes.into()))
    }

    fn has_left(&self, member: MemberId) -> bool {
        matches!(MEMBERS.get(&self.store.snapshot(), &member), Ok(Some(record)) if record.state == MemberState::Left)
    }
}

pub(super) fn is_majority_of_each(
    members: &BTreeSet<MemberId>,
    sets: &[BTreeSet<MemberId>],
) -> bool {
    sets.iter()
        .all(|set| set.intersection(members).count() > set.len() / 2)
}

impl Replicas for Peers {
    fn members(&self) -> Vec<MemberId> {
        let (status, own) = (self.cluster().status(), self.cluster().member());
        let preferred = MemberId(self.preferred.load(Ordering::Relaxed));
        let mut members = Vec::from_iter(status.voters.iter().chain(&status.learners).copied());
        members.retain(|member| *member != own);
        let is_silent = |member: MemberId| self.cluster().silence_of(member) > Some(SILENCE_MAX);
        members.sort_by_cached_key(|member| {
            (
                is_silent(*member),
                *member != preferred,
                Some(*member) != status.leader,
            )
        });
        members
    }

    fn read<'a>(
        &'a self,
        member: MemberId,
        storage: &'a str,
        path: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, String>> {
        Box::pin(async move {
            match self.read_range(member, storage, path, range).await {
                // A voter that has left stays in the membership until it is replaced, and may never respond again.
                Err(_) if self.has_left(member) => Ok(None),
                result => result.map_err(|cause| format!("node {member}: {cause}")),
            }
        })
    }

    fn request_copy(&self, segment: &Segment) {
        self.refill.lock().extend([segment.clone()]);
        self.state.cold_tier_inbox.notify(Vec::new(), false);
    }
}
