//! Runs the part of a requested job that follows the main group's own slices: first on the leader of each user group, and then on
//! every member's copies of the files.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kalam_model::{ErrorCode, RaftGroup, SeqId, TableNumber};
use kalam_state::Error;
use kalam_state::cluster::{Call, Target};
use kalam_store::cold_tier::file_records::Maintainer;
use serde::{Deserialize, Serialize};

use super::file_maintenance::{Buckets, MaintenancePass};
use super::job_progress::JobRequest;
use super::member_calls::NodePart;
use super::peers::Peers;
use crate::registry::{Job, JobKind, JobStatus, Jobs};

/// The number of groups that work concurrently.
const CONCURRENT_GROUPS: usize = 32;

/// The number of changes of a group's leader after which the job fails.
const INTERRUPTIONS_MAX: u32 = 4;

/// The pauses before a group's part is repeated.
const INTERRUPTION_PAUSE: Duration = Duration::from_millis(200);
const STORAGE_PAUSE: Duration = Duration::from_secs(5);

/// A request to a group's leader to do a job on that group's slices.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupJob {
    pub group: RaftGroup,
    pub request: JobRequest,
    pub tables: Vec<TableNumber>,
}

impl Call for GroupJob {
    const NAME: &'static str = "group_job";
    type Response = GroupOutcome;
}

/// The state of a group's part once it has finished, or waits for a storage.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct GroupOutcome {
    error: Option<(ErrorCode, String)>,
    awaits_storage: bool,
    flushed_rows: u64,
    files: u64,
    bytes: u64,
    damaged: Vec<(SeqId, (String, String))>,
}

impl GroupOutcome {
    fn failed(error: &Error) -> Self {
        Self {
            error: Some((error.code(), error.for_administrators())),
            ..Self::default()
        }
    }
}

/// The work that the main group's leader has other leaders and members do.
pub(super) struct ClusterWork {
    pub request: JobRequest,
    /// The tables whose slices are in user groups.
    pub user_tables: Vec<TableNumber>,
}

impl ClusterWork {
    /// Does the work, unless the job is killed first.
    pub async fn run(&self, peers: &Peers, job: &Job) -> Result<(), Error> {
        let part = match &self.request {
            JobRequest::Flush | JobRequest::Compact => NodePart::UpdateFiles,
            JobRequest::Check { storage } => NodePart::VerifyFiles {
                storage: storage.clone(),
            },
        };
        if !self.user_tables.is_empty() {
            tokio::select! {
                () = job.finished() => return Ok(()),
                result = self.run_in_user_groups(peers, job, &part) => result?,
            }
        }
        peers.run_job_on_others(job, &part).await
    }

    async fn run_in_user_groups(
        &self,
        peers: &Peers,
        job: &Job,
        part: &NodePart,
    ) -> Result<(), Error> {
        let groups = Vec::from_iter(peers.cluster().layout().user_groups());
        let share = 1.0 / groups.len() as f64;
        job.update(|info| info.progress = 0.0);
        let mut parts = stream::iter(groups)
            .map(|group| self.run_in(peers, job, group))
            .buffer_unordered(CONCURRENT_GROUPS);
        while parts.try_next().await?.is_some() {
            job.update(|info| info.progress += share);
        }
        job.update(|info| (info.status, info.error) = (JobStatus::Running, None));
        // This node has copies of files that other leaders wrote, and it writes the manifests in buckets.
        if let Err(cause) = peers.ask(peers.cluster().member(), part).await {
            tracing::warn!(cause, "this node will update its files later");
        }
        peers
            .requests
            .run_pass(MaintenancePass::new(
                Buckets::Included,
                &[Maintainer::Leader],
            ))
            .await
            .map(drop)
    }

    async fn run_in(&self, peers: &Peers, job: &Job, group: RaftGroup) -> Result<(), Error> {
        let (call, mut interruptions) = (
            GroupJob {
                group,
                request: self.request.clone(),
                tables: self.user_tables.clone(),
            },
            0,
        );
        loop {
            let outcome = peers
                .cluster()
                .call(Target::LeaderOf(group), &call)
                .await
                .unwrap_or_else(|error| GroupOutcome::failed(&error));
            let has_damage = !outcome.damaged.is_empty();
            // A check that is repeated reads the same files again.
            if outcome.error.is_none() || self.request.kind() != JobKind::Check {
                job.update(|info| {
                    info.flushed_rows += outcome.flushed_rows;
                    info.files += outcome.files;
                    info.bytes += outcome.bytes;
                    info.damaged.extend(outcome.damaged);
                });
            }
            let pause = match outcome.error {
                None => return Ok(()),
                error if outcome.awaits_storage => {
                    job.update(|info| (info.status, info.error) = (JobStatus::Retrying, error));
                    STORAGE_PAUSE
                }
                // The job fails at its end, so that the other groups still do their work.
                Some((ErrorCode::DataCorrupt, _)) if has_damage => return Ok(()),
                Some((
                    ErrorCode::ClusterUnavailable
                    | ErrorCode::LeaderNotAvailable
                    | ErrorCode::ShuttingDown,
                    _,
                )) if interruptions < INTERRUPTIONS_MAX => {
                    interruptions += 1;
                    INTERRUPTION_PAUSE
                }
                Some((code, message)) => return Err(Error::OnLeader { code, message }),
            };
            tokio::time::sleep(pause).await;
        }
    }
}

pub(super) fn serve(peers: &Arc<Peers>) {
    let serving = Arc::clone(peers);
    peers
        .cluster()
        .serve(peers.runtime.clone(), move |_, call: GroupJob| {
            let peers = Arc::clone(&serving);
            async move {
                run_here(&peers, call)
                    .await
                    .unwrap_or_else(|error| GroupOutcome::failed(&error))
            }
        });
}

/// A job that `system.jobs` does not list, and that is cancelled when its caller stops waiting.
struct UnlistedJob(Job);

impl Drop for UnlistedJob {
    fn drop(&mut self) {
        self.0.finish(JobStatus::Cancelled, None);
    }
}

async fn run_here(peers: &Peers, call: GroupJob) -> Result<GroupOutcome, Error> {
    peers.cluster().catch_up_in(call.group).await?;
    let job = Jobs::new(None).add(call.request.kind(), serde_json::Value::Null)?;
    let unlisted = UnlistedJob(job.clone());
    peers
        .requests
        .send(Box::new(move |worker| worker.begin(job, call)))?;
    let info = unlisted.0.settled().await;
    Ok(GroupOutcome {
        error: info.error,
        awaits_storage: info.status == JobStatus::Retrying,
        flushed_rows: info.flushed_rows,
        files: info.files,
        bytes: info.bytes,
        damaged: info.damaged.into_iter().collect(),
    })
}
