//! Runs one round of a job, in which a few slices each get one new segment. Their commands share commits, and their
//! files are uploaded concurrently.
//!
//! | Crash after | State left behind | Recovery at the next start |
//! |---|---|---|
//! | `BeginSegment` | a pending segment | The segment is abandoned. |
//! | storing the file | a file that no segment refers to | Abandoning the segment moves the file away. |
//! | `AddSegment` | replaced files and an old manifest | The recorded file work reconciles the directory. |
//!
//! In a cluster, the next leader does the recovery, and a file in a directory counts as stored once a majority of the
//! voters has synced it.

use std::sync::Arc;

use kalam_model::{
    ApplyResult, Command, PendingSegment, RaftGroup, Rejection, Segment, SeqId, SeqRange,
    SliceDirectory, Timestamp,
};
use kalam_segment::{Storage, block_on, block_on_all};
use kalam_state::{Error, unexpected};
use kalam_store::cold_tier::file_records::Maintainer;
use kalam_store::cold_tier::{self, BuiltSegment, SegmentBuilder, directories};
use kalam_store::{Slice, Snapshot, system_records};

use super::disk_room::{self, FilePurpose};
use super::handles::ColdTierHandles;
use super::job_progress::{RunningJob, Task, TaskKind};
use super::segment_plan::{SegmentPlan, SegmentPlanner, SliceGoal};
use super::{reconcile, refill};
use crate::registry::Job;

/// The limits of one round. It takes no further slice once either is reached.
const ROUND_SLICES: usize = 16;
const ROUND_BYTES: u64 = 64 << 20;

/// The number of rejected commands after which a job fails. A drop or purge can occur between planning and the command,
/// but not repeatedly.
const REJECTIONS_MAX: u32 = 8;

/// Once a requested job has flushed this many rows of a slice, their disk space in RocksDB is reclaimed immediately.
/// For fewer rows, this is left to RocksDB's own compactions.
const COMPACTED_ROWS_MIN: u64 = 65_536;

/// A segment that is about to be written, with its destination.
struct PlannedSegment {
    plan: SegmentPlan,
    directory: SliceDirectory,
    storage: Arc<Storage>,
}

impl PlannedSegment {
    /// Fails unless the storage has room for `bytes`.
    fn check_room(&self, handles: &ColdTierHandles, bytes: u64) -> Result<(), Error> {
        let purpose = match self.plan.hot_rows {
            0 => FilePurpose::Upkeep,
            _ => FilePurpose::Flush,
        };
        let place = &self.directory.place;
        disk_room::check(&handles.store, &self.storage, place, bytes, purpose)
    }
}

/// The next step of a task.
enum NextStep {
    Write(PlannedSegment),
    Continue,
    Done,
}

/// Runs one round of a job. Returns the tasks that have reached their goal.
pub(super) fn run(handles: &mut ColdTierHandles, run: &mut RunningJob) -> Result<Vec<Task>, Error> {
    run.fill_queue(&handles.store.snapshot())?;
    let (mut planned, mut reached, mut bytes) =
        (Vec::<(Task, PlannedSegment)>::new(), Vec::new(), 0);
    for _ in 0..ROUND_SLICES {
        handles.check_open()?;
        let is_planned = |task: &Task| {
            planned
                .iter()
                .any(|(other, _)| other.table == task.table && other.scope == task.scope)
        };
        let Some(mut task) = run
            .queue
            .pop_front_if(|task| bytes < ROUND_BYTES && !is_planned(task))
        else {
            break;
        };
        if handles.state.catalog().is_locked(task.table) {
            run.postpone(task);
            continue;
        }
        match next_step(handles, &run.job, &mut task) {
            Ok(NextStep::Write(planned_segment)) => {
                bytes += planned_segment.plan.bytes();
                planned.push((task, planned_segment));
            }
            Ok(NextStep::Continue) => run.queue.push_back(task),
            Ok(NextStep::Done) => reached.push(task),
            Err(error) => run.handle_task_error(task, error)?,
        }
    }
    if !planned.is_empty() {
        let built = write_planned(handles, run, planned);
        abandon_all(handles, run.group)?;
        built?;
    }
    finish(handles, run, reached)
}

/// Abandons every segment of a group that was started but not added.
pub(super) fn abandon_all(handles: &ColdTierHandles, group: RaftGroup) -> Result<(), Error> {
    let abandon = |PendingSegment {
                       folder: directory, ..
                   }| Command::AbandonSegment {
        table: directory.table,
        scope: directory.scope,
    };
    let mut pending = system_records::PENDING_SEGMENTS.all(&handles.store.snapshot())?;
    pending.retain(|pending| handles.layout.group_of(&pending.folder.scope) == group);
    handles
        .proposer
        .propose_all(pending.into_iter().map(abandon).collect())
        .map(drop)
}

fn next_step(handles: &mut ColdTierHandles, job: &Job, task: &mut Task) -> Result<NextStep, Error> {
    let snapshot = handles.store.snapshot();
    let catalog = handles.state.catalog();
    let Some(table) = catalog.table_by_number(task.table) else {
        return Ok(NextStep::Done);
    };
    let is_damaged = |segment: &Segment| job.read(|info| info.damaged.contains_key(&segment.name));
    match &mut task.kind {
        TaskKind::WriteSegments(goal) => {
            let directory = directories::choose(&snapshot, &table.def, &task.scope)?;
            let planner = SegmentPlanner {
                snapshot: &snapshot,
                layouts: &table.layouts,
                directory: &directory,
                is_damaged: &is_damaged,
            };
            let Some(plan) = planner.plan(*goal)? else {
                return Ok(NextStep::Done);
            };
            let storage = handles.writable_for_segments(&directory.place.storage)?;
            if plan.hot_rows > 0 {
                // The size is known only after encoding, which is wasted work at the reserve.
                disk_room::check(
                    &handles.store,
                    &storage,
                    &directory.place,
                    0,
                    FilePurpose::Flush,
                )?;
            }
            // A member's copy of a released directory keeps its manifest until it is reconciled, and would count as taken.
            if handles.peers.is_some()
                && system_records::DIRECTORIES
                    .get(&snapshot, &directory.place)?
                    .is_none()
            {
                reconcile::reconcile_slices_as(
                    handles,
                    Maintainer::Member,
                    &[(task.table, task.scope.clone())].into(),
                )?;
            }
            let directory = block_on(directories::avoid_collision(&snapshot, &storage, directory))?;
            Ok(NextStep::Write(PlannedSegment {
                plan,
                directory,
                storage,
            }))
        }
        TaskKind::Verify { storage, after } => {
            let segments = cold_tier::segments(
                &snapshot,
                &Slice::new(task.table, &task.scope),
                SeqRange::ALL.after(*after),
            )?;
            let Some(segment) = segments
                .iter()
                .find(|segment| segment.place.storage == *storage && !is_damaged(segment))
            else {
                return Ok(NextStep::Done);
            };
            refill::verify_or_restore(handles, segment)?;
            *after = segment.seqs.last;
            record_progress(job, Some(segment.bytes), 0);
            Ok(NextStep::Continue)
        }
    }
}

fn write_planned(
    handles: &mut ColdTierHandles,
    run: &mut RunningJob,
    planned: Vec<(Task, PlannedSegment)>,
) -> Result<(), Error> {
    let begin = |(_, planned_segment): &(Task, PlannedSegment)| Command::BeginSegment {
        folder: planned_segment.directory.clone(),
        seqs: planned_segment.plan.seqs,
    };
    let results = handles
        .proposer
        .propose_pinned(planned.iter().map(begin).collect())?;
    // Sync first, so that a crash cannot leave a file that the database has no record of.
    handles.proposer.sync()?;

    let (mut storing, mut has_bucket, mut round_bytes) = (Vec::new(), false, 0);
    for ((task, planned_segment), (result, snapshot)) in planned.into_iter().zip(results) {
        let ApplyResult::Begun(pending) = result else {
            try_again(run, task, result)?;
            continue;
        };
        has_bucket |= planned_segment.storage.is_bucket();
        let built = encode_segment(handles, &run.job, &snapshot, &pending).and_then(|built| {
            if let Some(built) = &built {
                planned_segment.check_room(handles, round_bytes + built.file_bytes())?;
                round_bytes += built.file_bytes();
            }
            Ok(built)
        });
        match built {
            Ok(mut built) => storing.push(async move {
                let row_sizes = built
                    .as_mut()
                    .map(|built| std::mem::take(&mut built.row_sizes));
                let stored = match built {
                    Some(built) => built.store(&planned_segment.storage).await.map(Some),
                    None => Ok(None),
                };
                (task, planned_segment.plan, pending, row_sizes, stored)
            }),
            Err(error) => run.handle_task_error(task, error)?,
        }
    }

    // Encoding takes long. The next leader may have abandoned the segments and cleared their directories meanwhile.
    if has_bucket {
        handles.proposer.confirm_term(run.group)?;
    }
    let mut stored = block_on_all(storing);
    copy_to_voters(
        handles,
        run.group,
        stored.iter_mut().map(|(.., result)| result),
    )?;

    let (mut adding, mut commands) = (Vec::new(), Vec::new());
    for (task, plan, pending, row_sizes, stored) in stored {
        match stored {
            Ok(segment) => {
                adding.push((task, plan, segment.as_ref().map(|segment| segment.bytes)));
                commands.push(Command::AddSegment {
                    begun: pending,
                    segment: segment.map(Box::new),
                    row_sizes: row_sizes.unwrap_or_default(),
                });
            }
            Err(error) => run.handle_task_error(task, error.into())?,
        }
    }
    for ((mut task, plan, bytes), result) in adding
        .into_iter()
        .zip(handles.proposer.propose_all(commands)?)
    {
        if result != ApplyResult::Done {
            try_again(run, task, result)?;
            continue;
        }
        record_progress(&run.job, bytes, plan.hot_rows);
        task.flushed_rows += plan.hot_rows;
        run.queue.push_back(task);
    }
    Ok(())
}

/// Has a majority of the voters copy the files that were stored in directories. A file that too few of them have gets an
/// error as its result.
fn copy_to_voters<'a>(
    handles: &mut ColdTierHandles,
    group: RaftGroup,
    stored: impl Iterator<Item = &'a mut Result<Option<Segment>, kalam_store::Error>>,
) -> Result<(), Error> {
    let Some(peers) = handles.peers.clone() else {
        return Ok(());
    };
    let (mut segments, mut results) = (Vec::new(), Vec::new());
    for result in stored {
        if let Ok(Some(segment)) = &*result
            && handles.require_maintainer(&segment.place.storage)? == Maintainer::Member
        {
            segments.push(segment.clone());
            results.push(result);
        }
    }
    for (result, copied) in results
        .into_iter()
        .zip(handles.wait_for_peers(peers.store_on_majority(group, segments)))
    {
        if let Err(error) = copied {
            // The storage is not to blame if this node has been deposed.
            handles.proposer.confirm_term(group)?;
            *result = Err(error.into());
        }
    }
    Ok(())
}

fn encode_segment(
    handles: &ColdTierHandles,
    job: &Job,
    snapshot: &Snapshot,
    pending: &PendingSegment,
) -> Result<Option<BuiltSegment>, Error> {
    // In a split cluster, a table is dropped before its user groups learn of that.
    let Some(layouts) = cold_tier::layouts(snapshot, pending.folder.table)? else {
        return Ok(None);
    };
    if !has_live_rows(snapshot, pending)? {
        return Ok(None);
    }
    let mut builder = SegmentBuilder::new(snapshot, &layouts, pending.clone())?;
    while block_on(builder.step())? {
        handles.check_open()?;
        if job.is_finished() {
            return Err(Error::JobFinished(job.info().id));
        }
    }
    Ok(builder.finish(Timestamp::now())?)
}

/// Returns whether the range of a segment has live rows, without opening a file.
fn has_live_rows(snapshot: &Snapshot, pending: &PendingSegment) -> Result<bool, Error> {
    let slice = Slice::of(&pending.folder);
    let segments = cold_tier::segments(snapshot, &slice, pending.seqs)?;
    for segment in &segments {
        if cold_tier::dead_rows(snapshot, &slice, segment)? < segment.rows {
            return Ok(true);
        }
    }
    let hot = cold_tier::hot_part(pending.seqs, &segments);
    Ok(cold_tier::hot_rows(snapshot, &slice, hot, |_| true)?.is_some())
}

fn try_again(run: &mut RunningJob, mut task: Task, result: ApplyResult) -> Result<(), Error> {
    if let ApplyResult::Rejected(Rejection::Locked { .. }) = result {
        run.postpone(task);
        return Ok(());
    }
    task.rejections += 1;
    if task.rejections > REJECTIONS_MAX {
        return Err(unexpected(result));
    }
    run.queue.push_back(task);
    Ok(())
}

fn record_progress(job: &Job, file_bytes: Option<u64>, flushed_rows: u64) {
    job.update(|info| {
        info.files += u64::from(file_bytes.is_some());
        info.bytes += file_bytes.unwrap_or(0);
        info.flushed_rows += flushed_rows;
    });
}

/// Finishes the tasks that have reached their goal. For a requested flush or compaction, the directories are reconciled
/// first, because the caller may read them as soon as the job completes.
fn finish(
    handles: &mut ColdTierHandles,
    run: &mut RunningJob,
    reached: Vec<Task>,
) -> Result<Vec<Task>, Error> {
    let slice_of = |task: &Task| Slice::new(task.table, &task.scope);
    let requested = reached
        .iter()
        .filter(|task| requested_until(task).is_some());
    let mut failures = reconcile::reconcile_slices(
        handles,
        &requested
            .map(|task| (task.table, task.scope.clone()))
            .collect(),
    )?;
    let mut finished = Vec::new();
    for task in reached {
        if let Some(error) = failures.remove(&slice_of(&task)) {
            run.handle_task_error(task, error)?;
            continue;
        }
        if let Some(until) =
            requested_until(&task).filter(|_| task.flushed_rows >= COMPACTED_ROWS_MIN)
        {
            handles.store.compact_rows(&slice_of(&task), until);
        }
        run.finish(&task);
        finished.push(task);
    }
    Ok(finished)
}

fn requested_until(task: &Task) -> Option<SeqId> {
    match task.kind {
        TaskKind::WriteSegments(SliceGoal::Export { until } | SliceGoal::Compact { until }) => {
            Some(until)
        }
        _ => None,
    }
}
