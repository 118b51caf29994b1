//! The progress of a flush, compaction or check job: its remaining slices, and those that wait for an unavailable
//! storage or a locked table.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_model::{ErrorCode, RaftGroup, SLOTS, Scope, SeqId, TableNumber, Timestamp};
use kalam_segment::file_names;
use kalam_state::Error;
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{LastSeqs, Snapshot};
use serde::{Deserialize, Serialize};

use super::group_jobs::{ClusterWork, GroupJob};
use super::handles::ColdTierHandles;
use super::peers::Peers;
use super::segment_plan::SliceGoal;
use crate::registry::{Job, JobKind, JobStatus};

/// The first retry delay. It doubles with each retry, up to `RETRY_DELAY_MAX`.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The number of damaged files above which a job fails.
const DAMAGED_MAX: usize = 10_000;

/// A cold tier job that a statement requests.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum JobRequest {
    Flush,
    Compact,
    /// Reads every file of the storage.
    Check {
        storage: String,
    },
}

impl JobRequest {
    pub(super) fn kind(&self) -> JobKind {
        match self {
            Self::Flush => JobKind::Flush,
            Self::Compact => JobKind::Compact,
            Self::Check { .. } => JobKind::Check,
        }
    }

    fn task_kind(&self, until: SeqId) -> TaskKind {
        match self {
            Self::Flush => TaskKind::WriteSegments(SliceGoal::Export { until }),
            Self::Compact => TaskKind::WriteSegments(SliceGoal::Compact { until }),
            Self::Check { storage } => TaskKind::Verify {
                storage: storage.clone(),
                after: SeqId::ZERO,
            },
        }
    }
}

/// The work that a job does on one slice.
#[derive(Clone)]
pub(super) enum TaskKind {
    WriteSegments(SliceGoal),
    /// Verifies the segments after a seq.
    Verify {
        storage: String,
        after: SeqId,
    },
}

/// A job's work on one slice.
pub(super) struct Task {
    pub table: TableNumber,
    pub scope: Scope,
    pub kind: TaskKind,
    /// The number of rows moved out of RocksDB.
    pub flushed_rows: u64,
    /// The number of rejected commands.
    pub rejections: u32,
}

impl Task {
    pub fn new(table: TableNumber, scope: Scope, kind: TaskKind) -> Self {
        Self {
            table,
            scope,
            kind,
            flushed_rows: 0,
            rejections: 0,
        }
    }
}

/// The origin of a job's slices.
enum TaskSource {
    /// All slices of the tables that a statement named.
    Requested {
        request: JobRequest,
        until: LastSeqs,
        listers: VecDeque<SliceLister>,
        lister_count: usize,
    },
    /// The slices of one table that became due automatically. `scopes` holds the unfinished ones.
    Due {
        table: TableNumber,
        scopes: HashSet<Scope>,
        added: usize,
    },
}

/// A job with its queue of tasks.
pub(super) struct RunningJob {
    pub job: Job,
    /// The group whose slices the job works on.
    pub group: RaftGroup,
    pub queue: VecDeque<Task>,
    source: TaskSource,
    postponed: Vec<Task>,
    retry_at: Instant,
    retry_delay: Duration,
    /// The work of a cluster's other members, which follows that of the leader. An automatic job does not wait for them.
    cluster_work: Option<ClusterWork>,
    is_waiting_for_nodes: bool,
}

impl RunningJob {
    /// Creates the part of a requested job that concerns one group. The main group's part has the others run afterwards.
    pub fn requested(
        handles: &ColdTierHandles,
        job: Job,
        GroupJob {
            group,
            request,
            mut tables,
        }: GroupJob,
    ) -> Result<Self, Error> {
        let (layout, catalog, until) = (
            handles.layout,
            handles.state.catalog(),
            handles.last_seqs()?,
        );
        let is_per_user = |table: &mut TableNumber| {
            layout.is_split()
                && catalog
                    .table_by_number(*table)
                    .is_some_and(|table| !table.def.has_one_scope())
        };
        let cluster_work = group.is_main().then(|| ClusterWork {
            request: request.clone(),
            user_tables: tables.extract_if(.., is_per_user).collect(),
        });
        let slots = &if group.is_main() {
            0..SLOTS
        } else {
            layout.slots_of(group)
        };
        let having: &[SlicesWith] = match request {
            JobRequest::Flush => &[SlicesWith::HotRows, SlicesWith::Segments],
            JobRequest::Compact | JobRequest::Check { .. } => &[SlicesWith::Segments],
        };
        let listers: VecDeque<_> = tables
            .iter()
            .flat_map(|table| {
                having
                    .iter()
                    .map(|having| SliceLister::new(*table, *having).within(slots))
            })
            .collect();
        Ok(Self::new(
            job,
            group,
            TaskSource::Requested {
                request,
                until,
                lister_count: listers.len(),
                listers,
            },
            cluster_work,
        ))
    }

    pub fn automatic(job: Job, group: RaftGroup, table: TableNumber) -> Self {
        Self::new(
            job,
            group,
            TaskSource::Due {
                table,
                scopes: HashSet::new(),
                added: 0,
            },
            None,
        )
    }

    fn new(
        job: Job,
        group: RaftGroup,
        source: TaskSource,
        cluster_work: Option<ClusterWork>,
    ) -> Self {
        Self {
            job,
            group,
            queue: VecDeque::new(),
            source,
            postponed: Vec::new(),
            retry_at: Instant::now(),
            retry_delay: RETRY_DELAY_FIRST,
            cluster_work,
            is_waiting_for_nodes: false,
        }
    }

    pub fn is_requested(&self) -> bool {
        matches!(self.source, TaskSource::Requested { .. })
    }

    pub fn accepts_due_slices(&self, kind: JobKind, group: RaftGroup, of: TableNumber) -> bool {
        self.group == group
            && matches!(self.source, TaskSource::Due { table, .. } if table == of)
            && self
                .job
                .read(|info| info.kind == kind && info.finished_at.is_none())
    }

    pub fn has_due(&self, scope: &Scope) -> bool {
        matches!(&self.source, TaskSource::Due { scopes, .. } if scopes.contains(scope))
    }

    /// Returns the job's table if some of its due slices are unfinished.
    pub fn table_left_due(&self) -> Option<TableNumber> {
        match &self.source {
            TaskSource::Due { table, scopes, .. } if !scopes.is_empty() => Some(*table),
            _ => None,
        }
    }

    pub fn add_due(&mut self, scope: Scope, goal: SliceGoal) {
        if let TaskSource::Due {
            table,
            scopes,
            added,
        } = &mut self.source
            && scopes.insert(scope.clone())
        {
            *added += 1;
            self.queue
                .push_back(Task::new(*table, scope, TaskKind::WriteSegments(goal)));
        }
    }

    /// Returns when the job next has work to do.
    pub fn due_at(&self, now: Instant) -> Instant {
        if self.is_waiting_for_nodes {
            now + RETRY_DELAY_MAX
        } else if self.has_only_postponed() && !self.postponed.is_empty() {
            self.retry_at
        } else {
            now
        }
    }

    pub fn retry_now(&mut self) {
        self.retry_at = Instant::now();
    }

    /// Fills the queue before a round, with the next slices or with postponed slices whose retry delay has elapsed.
    pub fn fill_queue(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        if self.has_only_postponed() || !self.is_requested() {
            self.take_postponed();
        }
        if let TaskSource::Requested {
            request,
            until,
            listers,
            ..
        } = &mut self.source
        {
            while self.queue.is_empty()
                && let Some(lister) = listers.front_mut()
            {
                let (page, table) = (lister.next_page(snapshot)?, lister.table());
                if page.is_empty() {
                    listers.pop_front();
                }
                self.queue.extend(page.into_iter().map(|found| {
                    let kind = request.task_kind(until.of(&found.scope));
                    Task::new(table, found.scope, kind)
                }));
            }
        }
        self.job.update(|info| {
            info.status = JobStatus::Running;
            info.started_at.get_or_insert_with(Timestamp::now);
        });
        Ok(())
    }

    fn take_postponed(&mut self) {
        if !self.postponed.is_empty() && self.retry_at <= Instant::now() {
            self.queue.extend(self.postponed.drain(..));
            self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
        }
    }

    pub fn finish(&mut self, task: &Task) {
        if let TaskSource::Due { scopes, .. } = &mut self.source {
            scopes.remove(&task.scope);
        }
    }

    /// Handles a task's error. The task continues without a damaged file, and is postponed if its storage is
    /// unavailable. Any other error is returned and fails the job.
    pub fn handle_task_error(&mut self, task: Task, error: Error) -> Result<(), Error> {
        let lost = error.file_error().and_then(kalam_segment::Error::lost_file);
        if let Some((path, name)) = lost.zip(lost.and_then(file_names::segment_of)) {
            if self.job.read(|info| info.damaged.len()) == DAMAGED_MAX {
                return Err(error);
            }
            tracing::error!(%error, "a segment cannot be read");
            self.job.update(|info| {
                drop(
                    info.damaged
                        .insert(name, (path.to_owned(), error.to_string())),
                )
            });
            self.queue.push_back(task);
            return Ok(());
        }
        if error.file_error().is_none()
            || !matches!(
                error.code(),
                ErrorCode::StorageUnavailable | ErrorCode::DiskFull
            )
        {
            return Err(error);
        }
        if self.postponed.is_empty() {
            tracing::warn!(
                error = error.for_administrators(),
                "a job is waiting for an unavailable storage"
            );
            self.job
                .update(|info| info.error = Some((error.code(), error.for_administrators())));
        }
        self.postpone(task);
        Ok(())
    }

    /// Puts a task aside until the retry delay has elapsed.
    pub fn postpone(&mut self, task: Task) {
        if self.postponed.is_empty() {
            self.retry_at = Instant::now() + self.retry_delay;
        }
        self.postponed.push(task);
    }

    /// Updates the job's status and progress after a round.
    pub fn update_status(&mut self, peers: Option<&Arc<Peers>>) {
        if !self.has_only_postponed() {
            self.job.update(|info| info.progress = self.progress());
        } else if !self.postponed.is_empty() {
            // A job that waits only for a locked table has no error. It stays running, so that its statement waits too.
            if self.job.read(|info| info.error.is_some()) {
                self.job.update(|info| info.status = JobStatus::Retrying);
            }
        } else if let Some((peers, work)) = peers.zip(self.cluster_work.take()) {
            self.is_waiting_for_nodes = true;
            let (job, task_peers) = (self.job.clone(), Arc::clone(peers));
            peers.runtime.spawn(async move {
                match work.run(&task_peers, &job).await {
                    Ok(()) => complete(&job),
                    Err(error) => job.fail(&error),
                }
            });
        } else {
            complete(&self.job);
        }
    }

    fn has_only_postponed(&self) -> bool {
        self.queue.is_empty()
            && !matches!(&self.source, TaskSource::Requested { listers: walks, .. } if !walks.is_empty())
    }

    fn progress(&self) -> f64 {
        let (left, all) = match &self.source {
            TaskSource::Requested {
                listers,
                lister_count,
                ..
            } => (
                listers.len() as f64 - listers.front().map_or(0.0, SliceLister::progress),
                *lister_count,
            ),
            TaskSource::Due { scopes, added, .. } => (scopes.len() as f64, *added),
        };
        1.0 - left / all.max(1) as f64
    }
}

/// Finishes a job that has no work left. Finding damage is the purpose of a check, but it keeps other jobs from reaching
/// their goal.
fn complete(job: &Job) {
    let damage = job.read(|info| {
        info.damaged
            .values()
            .next()
            .filter(|_| info.kind != JobKind::Check)
            .cloned()
    });
    match damage {
        Some((_, finding)) => {
            job.finish(JobStatus::Failed, Some((ErrorCode::DataCorrupt, finding)))
        }
        None => job.finish(JobStatus::Completed, None),
    };
}
