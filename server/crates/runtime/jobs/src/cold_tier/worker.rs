//! The main loop of the cold tier thread. Each iteration does a small part of every kind of work that is due.

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use kalam_model::{ErrorCode, RaftGroup, Segment, SeqId, Timestamp};
use kalam_segment::Probe;
use kalam_state::{Error, SliceName};
use kalam_store::cold_tier::directories;
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{LastSeqs, system_records};
use serde_json::json;

use super::file_maintenance::{self, Buckets, MaintenancePass};
use super::flush_policy::FlushScheduler;
use super::group_jobs::GroupJob;
use super::handles::ColdTierHandles;
use super::job_progress::{RunningJob, TaskKind};
use super::requests::{Request, Requests};
use super::segment_plan::{SegmentPlanner, SliceGoal};
use super::{refill, storage_admin, upload_tasks, write_segments};
use crate::registry::{Job, JobKind, Jobs, table_job_parameters};

/// How long commit notifications accumulate before they are processed.
const TICK: Duration = Duration::from_millis(400);

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// The delay after a failure of the database itself, which is unlikely to clear soon.
const DELAY_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// The pause after a maintenance pass, as a multiple of its duration. It keeps a manifest with many dead rows from
/// being rewritten continuously.
const PAUSE_PER_PASS: u32 = 4;

/// The number of flush candidates that are checked in one iteration.
const CANDIDATES_PER_STEP: usize = 256;

/// The number of queued slices at which the search for more is paused.
const QUEUED_MAX: usize = 4_096;

/// The time allowed for writing pending manifests at shutdown.
const SHUTDOWN_TIME: Duration = Duration::from_secs(1);

/// Converts a panic into an error, so that a bug fails one job instead of the thread.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(Error::JobPanicked))
}

/// The state of the cold tier thread.
pub(super) struct ColdTierWorker {
    pub handles: ColdTierHandles,
    jobs: Arc<Jobs>,
    /// The thread's own queue, for work that continues after a wait in the background.
    requests: Requests,
    runs: VecDeque<RunningJob>,
    flush_scheduler: FlushScheduler,
    /// The version of the catalog from which the flush policies were loaded.
    catalog_version: u64,
    /// The tables that are being searched for segments that keep dead rows too long.
    cleaning: Vec<SliceLister>,
    /// The segments that jobs failed to read during the current hour.
    damaged: BTreeSet<SeqId>,
    /// The maintenance pass in progress, with the time spent on it. `next_pass` is the pass requested after it.
    pass: Option<(MaintenancePass, Duration)>,
    next_pass: Option<Buckets>,
    /// The position of a member's search for the uploaded files that it lacks.
    upload_scan: Option<Vec<u8>>,
    not_before: Schedule,
    /// The last sequence numbers at the time of the latest hourly work.
    seqs_at_last_hour: LastSeqs,
}

/// The earliest time for each kind of periodic work.
struct Schedule {
    upkeep: Instant,
    inbox: Instant,
    sweep: Instant,
    pass: Instant,
    minute: Instant,
    hour: Instant,
}

impl ColdTierWorker {
    pub fn new(handles: ColdTierHandles, jobs: Arc<Jobs>, requests: Requests) -> Self {
        let now = Instant::now();
        // An initial notification makes the loop load the flush policies from the catalog.
        handles.state.cold_tier_inbox.notify(Vec::new(), false);
        Self {
            upload_scan: handles.peers.is_some().then(Vec::new),
            handles,
            jobs,
            requests,
            runs: VecDeque::new(),
            flush_scheduler: FlushScheduler::default(),
            catalog_version: 0,
            cleaning: Vec::new(),
            damaged: BTreeSet::new(),
            pass: None,
            next_pass: None,
            seqs_at_last_hour: LastSeqs::default(),
            not_before: Schedule {
                upkeep: now,
                inbox: now + TICK,
                sweep: now,
                pass: now,
                minute: now,
                hour: now + MINUTE,
            },
        }
    }

    pub fn run(&mut self, requests: &Receiver<Request>) {
        while self.handles.check_open().is_ok() {
            self.follow_leadership();
            self.handles.serve_urgent_requests();
            if self.not_before.upkeep <= Instant::now()
                && let Err(error) = catch_panic(|| self.run_upkeep())
            {
                tracing::warn!(%error, "cold tier maintenance failed and will be retried");
                self.not_before.upkeep = Instant::now() + DELAY_AFTER_FAILURE;
            }
            self.run_one_round();
            let pause = self.next_step().saturating_duration_since(Instant::now());
            if self.handles.check_open().is_ok()
                && let Ok(request) = requests.recv_timeout(pause)
            {
                self.follow_leadership();
                request(self);
            }
        }
        self.write_last_manifests();
        self.handles.release_leases();
    }

    /// Starts over if a term has changed. Jobs and plans are valid only in their term, and a new leader finds its work
    /// in the database, as after a restart.
    fn follow_leadership(&mut self) {
        let changed = self.handles.adopt_terms();
        if changed.is_empty() {
            return;
        }
        for run in self.runs.iter().filter(|run| changed.contains(&run.group)) {
            run.job.fail(&Error::NotLeader);
        }
        self.remove_finished_jobs();
        (self.flush_scheduler, self.catalog_version) = (FlushScheduler::default(), 0);
        if changed.contains(&RaftGroup::MAIN) {
            self.cleaning.clear();
            self.pass = None;
            self.handles.leases.invalidate_all();
        }
        let now = Instant::now();
        (
            self.not_before.upkeep,
            self.not_before.minute,
            self.not_before.pass,
        ) = (now, now, now);
        self.handles.state.cold_tier_inbox.notify(Vec::new(), false);
    }

    pub fn begin(&mut self, job: Job, work: GroupJob) {
        if !self.handles.proposer.leads(work.group) {
            return job.fail(&Error::NotLeader);
        }
        match RunningJob::requested(&self.handles, job.clone(), work) {
            Ok(run) => self.runs.push_back(run),
            Err(error) => job.fail(&error),
        }
    }

    pub fn probe(&mut self, storage: &str) -> Result<Probe, Error> {
        let probe = storage_admin::probe(&mut self.handles, storage)?;
        if probe.error.is_none() {
            self.retry_now();
        }
        Ok(probe)
    }

    pub fn take_lease(&mut self, storage: &str) -> Result<(), Error> {
        self.handles.take_lease(storage)?;
        self.retry_now();
        Ok(())
    }

    /// Retries postponed work immediately, because a storage is available again.
    fn retry_now(&mut self) {
        if let Some(peers) = &self.handles.peers {
            let mut refill = peers.refill.lock();
            refill.retry_now();
            refill.rescan();
            self.upload_scan = Some(Vec::new());
        }
        self.runs.iter_mut().for_each(RunningJob::retry_now);
        self.next_pass = Some(Buckets::Included);
    }

    fn next_step(&self) -> Instant {
        let (now, not_before) = (Instant::now(), &self.not_before);
        let timer = |at_ms: u64| {
            now + Duration::from_millis(at_ms.saturating_sub(Timestamp::now().unix_ms()))
                .min(MINUTE)
        };
        let upkeep = [
            self.handles
                .state
                .cold_tier_inbox
                .has_updates()
                .then_some(not_before.inbox),
            self.flush_scheduler.next_ms().map(timer),
            (self.flush_scheduler.is_sweeping() || !self.cleaning.is_empty())
                .then_some(not_before.sweep),
            self.pass.as_ref().map(|_| now),
            self.upload_scan.as_ref().map(|_| now),
            self.next_pass.map(|_| not_before.pass),
            self.handles
                .peers
                .as_ref()
                .and_then(|peers| peers.refill.lock().due_at(now)),
        ];
        let upkeep = upkeep
            .into_iter()
            .flatten()
            .fold(not_before.minute, Instant::min)
            .max(not_before.upkeep);
        self.runs
            .iter()
            .map(|run| run.due_at(now))
            .fold(upkeep, Instant::min)
    }

    /// Runs one round of the next job. Jobs are scheduled round-robin.
    fn run_one_round(&mut self) {
        self.remove_finished_jobs();
        let now = Instant::now();
        let Some(mut run) = self
            .runs
            .iter()
            .position(|run| run.due_at(now) <= now)
            .and_then(|index| self.runs.remove(index))
        else {
            return;
        };
        let round = || {
            let may_run =
                !run.group.is_main() || file_maintenance::clear_dropped_tables(&mut self.handles)?;
            may_run
                .then(|| write_segments::run(&mut self.handles, &mut run))
                .transpose()
        };
        match catch_panic(round) {
            Ok(None) => {}
            Ok(Some(finished)) => {
                // A flushed slice may have become due again meanwhile, and needs a new timer.
                let moved = finished.into_iter().filter(|task| {
                    matches!(task.kind, TaskKind::WriteSegments(SliceGoal::Flush { .. }))
                });
                let moved: Vec<_> = moved.map(|task| ((task.table, task.scope), 0)).collect();
                if !moved.is_empty() {
                    self.handles.state.cold_tier_inbox.notify(moved, false);
                }
                run.update_status(self.handles.peers.as_ref());
            }
            Err(error @ (Error::JobFinished(_) | Error::ShuttingDown)) => run.job.fail(&error),
            Err(error)
                if matches!(
                    error.code(),
                    ErrorCode::ClusterUnavailable | ErrorCode::LeaderNotAvailable
                ) =>
            {
                run.job.fail(&error)
            }
            Err(error) => {
                tracing::error!(error = error.for_administrators(), "a job failed");
                run.job.fail(&error);
            }
        }
        self.runs.push_back(run);
        self.remove_finished_jobs();
    }

    fn remove_finished_jobs(&mut self) {
        self.runs.retain(|run| {
            if !run.job.is_finished() {
                return true;
            }
            run.job
                .read(|info| self.damaged.extend(info.damaged.keys()));
            if let Some(table) = run.table_left_due() {
                self.flush_scheduler
                    .sweep_at(table, Timestamp::now().unix_ms() + 1_000 * MINUTE.as_secs());
            }
            false
        });
    }

    /// Does the automatic work, which no statement has requested.
    fn run_upkeep(&mut self) -> Result<(), Error> {
        let now = Instant::now();
        if self.not_before.minute <= now {
            self.each_minute()?;
        }
        if self.not_before.inbox <= now && self.handles.state.cold_tier_inbox.has_updates() {
            self.read_inbox();
        }
        refill::step(&mut self.handles)?;
        if let Some(cursor) = &mut self.upload_scan
            && !upload_tasks::queue_missing(&self.handles, cursor)?
        {
            self.upload_scan = None;
        }
        if self.runs.iter().map(|run| run.queue.len()).sum::<usize>() < QUEUED_MAX {
            self.sweep()?;
            self.start_due()?;
        }
        match self.maintain_files() {
            // A pass can need a user group that is unavailable, which must not delay the flushes of other groups.
            Err(error) if error.code() == ErrorCode::ClusterUnavailable => {
                tracing::warn!(%error, "file maintenance failed and will be retried");
                self.not_before.pass = now + DELAY_AFTER_FAILURE;
                self.next_pass.get_or_insert(Buckets::Skipped);
                Ok(())
            }
            maintained => maintained,
        }
    }

    fn each_minute(&mut self) -> Result<(), Error> {
        self.handles
            .led_groups()
            .try_for_each(|group| write_segments::abandon_all(&self.handles, group))?;
        self.handles.renew_leases(&self.requests)?;
        self.next_pass = Some(Buckets::Included);
        let now = Instant::now();
        self.not_before.minute = now + MINUTE;
        if self.not_before.hour <= now {
            self.not_before.hour = now + HOUR;
            self.flush_scheduler.clear_estimates();
            self.damaged.clear();
            if self.handles.led_groups().len() > 0 && self.cleaning.is_empty() {
                let catalog = self.handles.state.catalog();
                self.cleaning.extend(
                    catalog
                        .tables()
                        .map(|table| SliceLister::new(table.def.number, SlicesWith::DeadRows)),
                );
            }
            let last_seqs = LastSeqs::read(&self.handles.store.cluster_snapshot())?;
            self.handles.hour_old_seqs = std::mem::replace(&mut self.seqs_at_last_hour, last_seqs);
        }
        Ok(())
    }

    fn read_inbox(&mut self) {
        self.not_before.inbox = Instant::now() + TICK;
        let (updates, catalog) = (
            self.handles.state.cold_tier_inbox.take(),
            self.handles.state.catalog(),
        );
        if updates.has_file_work {
            self.next_pass.get_or_insert(Buckets::Skipped);
        }
        if self.handles.led_groups().len() == 0 {
            return;
        }
        if std::mem::replace(&mut self.catalog_version, catalog.version()) != catalog.version() {
            self.flush_scheduler.update_policies(&catalog);
            // A table may have been unlocked.
            self.runs.iter_mut().for_each(RunningJob::retry_now);
        }
        updates
            .uncounted
            .into_iter()
            .for_each(|table| self.flush_scheduler.sweep(table));
        updates
            .added_hot_rows
            .into_iter()
            .filter(|((_, scope), _)| self.handles.leads(scope))
            .for_each(|(slice, rows)| self.flush_scheduler.record_growth(slice, rows));
    }

    /// Scans the next page of slices for flush or cleanup candidates. Uses at most half of one CPU core.
    fn sweep(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        if started < self.not_before.sweep {
            return Ok(());
        }
        if self.flush_scheduler.is_sweeping() {
            self.flush_scheduler
                .continue_sweep(&self.handles.store.snapshot())?;
        } else if let Some(mut lister) = self.cleaning.pop() {
            let (page, table) = (
                lister.next_page(&self.handles.store.snapshot())?,
                lister.table(),
            );
            self.cleaning.extend((!page.is_empty()).then_some(lister));
            page.into_iter()
                .try_for_each(|found| self.clean((table, found.scope)))?;
        }
        self.not_before.sweep = Instant::now() + started.elapsed();
        Ok(())
    }

    fn start_due(&mut self) -> Result<(), Error> {
        let now = Timestamp::now();
        for _ in 0..CANDIDATES_PER_STEP {
            let Some(slice) = self
                .flush_scheduler
                .take_candidate(now)
                .filter(|_| self.handles.check_open().is_ok())
            else {
                break;
            };
            let group = self.handles.layout.group_of(&slice.1);
            let is_in_progress = self.runs.iter().any(|run| {
                run.accepts_due_slices(JobKind::Flush, group, slice.0) && run.has_due(&slice.1)
            });
            if !is_in_progress
                && self.handles.leads(&slice.1)
                && let Some(until) =
                    self.flush_scheduler
                        .flush_limit(&self.handles.store.snapshot(), &slice, now)?
            {
                self.add_due(JobKind::Flush, slice, SliceGoal::Flush { until })?;
            }
        }
        Ok(())
    }

    /// Schedules a rewrite of the slice's segments that have too many dead rows, or have kept them too long.
    fn clean(&mut self, slice: SliceName) -> Result<(), Error> {
        if !self.handles.leads(&slice.1) {
            return Ok(());
        }
        let goal = SliceGoal::Clean {
            until: self.handles.last_seqs()?.of(&slice.1),
            now: Timestamp::now(),
        };
        let (snapshot, catalog) = (self.handles.store.snapshot(), self.handles.state.catalog());
        let Some(table) = catalog.table_by_number(slice.0) else {
            return Ok(());
        };
        let directory = directories::choose(&snapshot, &table.def, &slice.1)?;
        // Damaged segments are skipped. Each failed attempt records directory work, which would lead back here.
        let is_damaged = |segment: &Segment| self.damaged.contains(&segment.name);
        if (SegmentPlanner {
            snapshot: &snapshot,
            layouts: &table.layouts,
            directory: &directory,
            is_damaged: &is_damaged,
        })
        .plan(goal)?
        .is_some()
        {
            self.add_due(JobKind::Compact, slice, goal)?;
        }
        Ok(())
    }

    /// Adds a due slice to its table's automatic job, and creates that job if needed.
    fn add_due(
        &mut self,
        kind: JobKind,
        (table, scope): SliceName,
        goal: SliceGoal,
    ) -> Result<(), Error> {
        let group = self.handles.layout.group_of(&scope);
        if let Some(run) = self
            .runs
            .iter_mut()
            .find(|run| run.accepts_due_slices(kind, group, table))
        {
            run.add_due(scope, goal);
        } else if let Some(named) = self.handles.state.catalog().table_by_number(table) {
            let job = self.jobs.add(
                kind,
                table_job_parameters(&named.def.id, json!({"automatic": true})),
            )?;
            let mut run = RunningJob::automatic(job, group, table);
            run.add_due(scope, goal);
            self.runs.push_back(run);
        }
        Ok(())
    }

    fn maintain_files(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        let (wanted, maintainers) = (&mut self.next_pass, self.handles.maintainers());
        let begin = || {
            wanted
                .take_if(|_| self.not_before.pass <= started)
                .map(|buckets| (MaintenancePass::new(buckets, maintainers), Duration::ZERO))
        };
        let Some((mut pass, elapsed)) = self.pass.take().or_else(begin) else {
            return Ok(());
        };
        pass.step(&mut self.handles)?
            .into_iter()
            .try_for_each(|slice| self.clean(slice))?;
        let elapsed = elapsed + started.elapsed();
        if !pass.is_done() {
            self.pass = Some((pass, elapsed));
            return Ok(());
        }
        self.not_before.pass = Instant::now() + (elapsed * PAUSE_PER_PASS).clamp(TICK, MINUTE);
        if pass.has_files_in_use {
            self.next_pass.get_or_insert(Buckets::Skipped);
        }
        Ok(())
    }

    /// Writes pending manifests at shutdown. Unfinished work stays recorded in the database for the next start.
    fn write_last_manifests(&mut self) {
        self.handles.adopt_terms();
        let (mut pass, deadline) = (
            MaintenancePass::new(Buckets::Included, self.handles.maintainers()),
            Instant::now() + SHUTDOWN_TIME,
        );
        while !pass.is_done() && Instant::now() < deadline && pass.step(&mut self.handles).is_ok() {
        }
        let left = system_records::FILE_TASKS.page(&self.handles.store.snapshot(), None, 1);
        if left.is_ok_and(|left| !left.is_empty()) {
            tracing::warn!(
                "some manifests are out of date and will be rewritten at the next start"
            );
        }
    }
}
