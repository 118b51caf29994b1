//! Runs one round of a job, in which a few slices each get one new segment. Their commands share commits, and their
//! files are uploaded concurrently.
//!
//! | Crash after | State left behind | Recovery at the next start |
//! |---|---|---|
//! | `BeginSegment` | a pending segment | The segment is abandoned. |
//! | storing the file | a file that no segment refers to | Abandoning the segment moves the file away. |
//! | `AddSegment` | replaced files and an old manifest | The recorded file work reconciles the directory. |

use std::sync::Arc;

use kalam_model::{Applied, Begun, Command, Segment, SeqId, SeqRange, SliceFolder, Timestamp};
use kalam_segment::{Storage, wait, wait_all};
use kalam_store::cold::{self, Made, Maker, directories};
use kalam_store::{Slice, Snapshot, meta};

use super::file_maintenance;
use super::handles::Tools;
use super::running_job::{Aim, Run, Task};
use super::segment_plan::{Goal, Plan, Subject};
use crate::error::Error;
use crate::job::registry::Job;
use crate::propose::unexpected;

/// The limits of one round. It takes no further slice once either is reached.
const ROUND_SLICES: usize = 16;
const ROUND_BYTES: u64 = 64 << 20;

/// The number of rejected commands after which a job fails. A drop or purge can occur between planning and the command,
/// but not repeatedly.
const REJECTIONS_MAX: u32 = 8;

/// The number of rows flushed from a slice by a statement at which their disk space is reclaimed immediately. Below it,
/// RocksDB reclaims the space in its own compactions.
const COMPACTED_ROWS_MIN: u64 = 65_536;

/// A segment that is about to be written, with its destination.
struct Planned {
    plan: Plan,
    folder: SliceFolder,
    storage: Arc<Storage>,
}

/// The next step of a task.
enum Next {
    Make(Planned),
    Again,
    Nothing,
}

/// Runs one round of a job. Returns the tasks that have reached their goal.
pub(super) fn run(tools: &mut Tools, run: &mut Run) -> Result<Vec<Task>, Error> {
    run.fill_queue(&tools.store.snapshot())?;
    let (mut planned, mut reached, mut bytes) = (Vec::<(Task, Planned)>::new(), Vec::new(), 0);
    for _ in 0..ROUND_SLICES {
        tools.check_open()?;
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
        match next(tools, &run.job, &mut task) {
            Ok(Next::Make(one)) => {
                bytes += one.plan.bytes();
                planned.push((task, one));
            }
            Ok(Next::Again) => run.queue.push_back(task),
            Ok(Next::Nothing) => reached.push(task),
            Err(error) => run.set_back(task, error)?,
        }
    }
    if !planned.is_empty() {
        let made = make_segments(tools, run, planned);
        abandon_all(tools)?;
        made?;
    }
    finish(tools, run, reached)
}

/// Abandons every segment that was started but not added.
pub(super) fn abandon_all(tools: &Tools) -> Result<(), Error> {
    let abandon = |Begun { folder, .. }| Command::AbandonSegment {
        table: folder.table,
        scope: folder.scope,
    };
    let begun = meta::BEGUN.all(&tools.store.snapshot())?;
    tools
        .proposer
        .propose_all(begun.into_iter().map(abandon).collect())
        .map(drop)
}

fn next(tools: &mut Tools, job: &Job, task: &mut Task) -> Result<Next, Error> {
    let snapshot = tools.store.snapshot();
    let catalog = tools.published.catalog();
    let Some(table) = catalog.table_by_number(task.table) else {
        return Ok(Next::Nothing);
    };
    let is_damaged = |segment: &Segment| job.read(|info| info.damaged.contains_key(&segment.name));
    match &mut task.aim {
        Aim::Reach(goal) => {
            let folder = directories::choose(&snapshot, &table.def, &task.scope)?;
            let subject = Subject {
                snapshot: &snapshot,
                layouts: &table.layouts,
                folder: &folder,
                is_damaged: &is_damaged,
            };
            let Some(plan) = subject.plan(*goal)? else {
                return Ok(Next::Nothing);
            };
            let storage = tools.writable(&folder.place.storage)?;
            let folder = wait(directories::avoid_others(&snapshot, &storage, folder))?;
            Ok(Next::Make(Planned {
                plan,
                folder,
                storage,
            }))
        }
        Aim::Verify { storage, after } => {
            let segments = cold::segments(
                &snapshot,
                &Slice::new(task.table, &task.scope),
                SeqRange::ALL.after(*after),
            )?;
            let Some(segment) = segments
                .iter()
                .find(|segment| segment.place.storage == *storage && !is_damaged(segment))
            else {
                return Ok(Next::Nothing);
            };
            wait(kalam_segment::verify(&*tools.storage(storage)?, segment))?;
            *after = segment.seqs.last;
            count(job, Some(segment.bytes), 0);
            Ok(Next::Again)
        }
    }
}

fn make_segments(tools: &Tools, run: &mut Run, planned: Vec<(Task, Planned)>) -> Result<(), Error> {
    let begin = |(_, one): &(Task, Planned)| Command::BeginSegment {
        folder: one.folder.clone(),
        seqs: one.plan.seqs,
    };
    let answers = tools
        .proposer
        .propose_pinned(planned.iter().map(begin).collect())?;
    // Sync first, so that a crash cannot leave a file that the database has no record of.
    tools.proposer.sync(&tools.store)?;

    let mut storing = Vec::new();
    for ((task, one), (answer, snapshot)) in planned.into_iter().zip(answers) {
        let Applied::Begun(begun) = answer else {
            try_again(run, task, answer)?;
            continue;
        };
        match make_file(tools, &run.job, &snapshot, &begun) {
            Ok(made) => storing.push(async move {
                let stored = match made {
                    Some(made) => made.store(&one.storage).await.map(Some),
                    None => Ok(None),
                };
                (task, one.plan, begun, stored)
            }),
            Err(error) => run.set_back(task, error)?,
        }
    }

    let (mut adding, mut commands) = (Vec::new(), Vec::new());
    for (task, plan, begun, stored) in wait_all(storing) {
        match stored {
            Ok(segment) => {
                adding.push((task, plan, segment.as_ref().map(|segment| segment.bytes)));
                commands.push(Command::AddSegment {
                    begun,
                    segment: segment.map(Box::new),
                });
            }
            Err(error) => run.set_back(task, error.into())?,
        }
    }
    for ((mut task, plan, bytes), answer) in adding
        .into_iter()
        .zip(tools.proposer.propose_all(commands)?)
    {
        if answer != Applied::Done {
            try_again(run, task, answer)?;
            continue;
        }
        count(&run.job, bytes, plan.hot_rows);
        task.flushed_rows += plan.hot_rows;
        run.queue.push_back(task);
    }
    Ok(())
}

fn make_file(
    tools: &Tools,
    job: &Job,
    snapshot: &Snapshot,
    begun: &Begun,
) -> Result<Option<Made>, Error> {
    let layouts = cold::layouts(snapshot, begun.folder.table)?
        .expect("a pending segment belongs to an existing table");
    let mut maker = Maker::new(snapshot, &layouts, begun.clone())?;
    while wait(maker.step())? {
        tools.check_open()?;
        if job.has_ended() {
            return Err(Error::JobEnded(job.info().id));
        }
    }
    Ok(maker.finish(Timestamp::now())?)
}

fn try_again(run: &mut Run, mut task: Task, answer: Applied) -> Result<(), Error> {
    task.rejections += 1;
    if task.rejections > REJECTIONS_MAX {
        return Err(unexpected(answer));
    }
    run.queue.push_back(task);
    Ok(())
}

fn count(job: &Job, file_bytes: Option<u64>, flushed_rows: u64) {
    job.update(|info| {
        info.files += u64::from(file_bytes.is_some());
        info.bytes += file_bytes.unwrap_or(0);
        info.flushed_rows += flushed_rows;
    });
}

/// Finishes the tasks that have reached their goal. For a requested flush or compaction, the directories are reconciled
/// first, because the caller may read them as soon as the job completes.
fn finish(tools: &mut Tools, run: &mut Run, reached: Vec<Task>) -> Result<Vec<Task>, Error> {
    let slice_of = |task: &Task| Slice::new(task.table, &task.scope);
    let ordered = reached.iter().filter(|task| ordered_until(task).is_some());
    let mut failures = file_maintenance::of_slices(
        tools,
        &ordered
            .map(|task| (task.table, task.scope.clone()))
            .collect(),
    )?;
    let mut finished = Vec::new();
    for task in reached {
        if let Some(error) = failures.remove(&slice_of(&task)) {
            run.set_back(task, error)?;
            continue;
        }
        if let Some(until) =
            ordered_until(&task).filter(|_| task.flushed_rows >= COMPACTED_ROWS_MIN)
        {
            tools.store.compact_rows(&slice_of(&task), until);
        }
        run.finish(&task);
        finished.push(task);
    }
    Ok(finished)
}

fn ordered_until(task: &Task) -> Option<SeqId> {
    match task.aim {
        Aim::Reach(Goal::Export { until } | Goal::Compact { until }) => Some(until),
        _ => None,
    }
}
