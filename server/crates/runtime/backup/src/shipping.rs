//! Ships commits to the commit log at a fixed interval. In a cluster, only the leader does.
//!
//! Commits wait in memory only. After a restart, a change of leader or a long outage of the destination, shipping therefore
//! starts a new timeline, and wakes the schedule to create that timeline's first backup. So it does after a step of the clock,
//! because the times of a timeline never decrease, and after the destination has lost a file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::cluster::Leader;
use kalam_model::{BackupLocation, SeqId, Timestamp};
use kalam_store::worker::{Signal, Worker};
use kalam_store::{CapturedCommits, CommitCapture, LastSeqs};

use crate::commit_log::{LOG, LogFile, LogName, LogSummary};
use crate::error::Error;
use crate::jobs::{Backups, LeaseCheck};
use crate::merge_logs::LogMerger;
use crate::repository::Repository;
use crate::{check_log, create, manifest};

/// The outage after which a timeline is given up. Until then, its commits delay erasures and the deletion of replaced files.
const OUTAGE_MAX: Duration = Duration::from_secs(300);

/// The time after which the destination is opened again, which checks its lease.
const OPEN_MAX: Duration = Duration::from_secs(60);

/// The pause after a failure, unless the interval is longer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts the thread that ships to `destination`. Once stopped, it ships the remaining commits and exits.
pub(crate) fn start(
    backups: Arc<Backups>,
    destination: BackupLocation,
    interval: Duration,
    schedule: Signal,
) -> std::io::Result<Worker> {
    let workers = backups.engine.store().workers().clone();
    let signal = backups.shipping.signal.clone();
    workers.spawn("shipping", signal, move |_| {
        let shipper = Shipper {
            backups: &backups,
            destination: &destination,
            schedule: &schedule,
        };
        let checks = StopOnDrop(Signal::default());
        let signal = checks.0.clone();
        std::thread::scope(|scope| {
            scope.spawn(|| check_log::run(&backups, &destination, &signal));
            let _checks = checks;
            shipper.run(interval);
        });
    })
}

/// A guard that stops a thread even after a panic.
struct StopOnDrop(Signal);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The parts of the server that shipping uses.
struct Shipper<'a> {
    backups: &'a Backups,
    destination: &'a BackupLocation,
    /// The schedule's signal. It is stopped as soon as the server begins to shut down.
    schedule: &'a Signal,
}

/// The timeline that is being shipped.
struct Timeline {
    id: String,
    history: String,
    /// This node and its term, in a cluster.
    leader: Option<Leader>,
    first_seq: SeqId,
    capture: CommitCapture,
    /// The commits of the last attempt, if it has failed.
    unshipped: Option<Shipment>,
    /// The destination, and the time when it was opened. A failure closes it, because its credentials may have changed.
    open: Option<(Repository, Instant)>,
    merger: LogMerger,
}

/// The commits of one log file.
struct Shipment {
    commits: CapturedCommits,
    last_seq: SeqId,
    taken_at: Instant,
}

/// The state of a timeline after an attempt to ship.
enum Outcome {
    Continues,
    /// The next timeline starts at this time.
    Ended(Timestamp),
}

impl Shipper<'_> {
    fn run(&self, interval: Duration) {
        let (status, mut timeline) = (&self.backups.shipping, None);
        loop {
            let (began, is_last) = (Instant::now(), status.signal.is_stopped());
            status.signal.take_wake_up();
            if let Err(error) = self.step(&mut timeline, is_last)
                && status.record_failure(error.to_string())
            {
                tracing::error!(%error, "cannot ship commits to the backup destination");
            }
            if is_last {
                return;
            }
            let pause = match (&timeline, status.error()) {
                (Some(_), None) => interval,
                (Some(_), Some(_)) => interval.max(RETRY_DELAY),
                (None, _) => RETRY_DELAY,
            };
            status.signal.wait(pause.saturating_sub(began.elapsed()));
        }
    }

    /// Ships the waiting commits, and ends or begins a timeline if that is due.
    fn step(&self, timeline: &mut Option<Timeline>, is_last: bool) -> Result<(), Error> {
        // A leader that shuts down hands over first. Its successor may stop before it has a backup, so it keeps shipping.
        let (is_stopping, leader) = (self.schedule.is_stopped(), self.backups.leader());
        if !is_stopping && !self.backups.leads() {
            *timeline = None;
            self.backups.shipping.stand_by();
            return Ok(());
        }
        if self.backups.engine.layout().is_split() {
            *timeline = None;
            return Err(Error::SplitCluster);
        }
        timeline.take_if(|timeline| !is_stopping && timeline.leader != leader);
        let start = match timeline {
            Some(current) => match self.advance(current, is_last)? {
                Outcome::Continues => return Ok(()),
                Outcome::Ended(start) => start,
            },
            None => Timestamp::now(),
        };
        *timeline = None;
        if !is_stopping {
            *timeline = Some(self.begin(start, leader)?);
        }
        Ok(())
    }

    fn begin(&self, start: Timestamp, leader: Option<Leader>) -> Result<Timeline, Error> {
        let (store, status) = (self.backups.engine.store(), &self.backups.shipping);
        let timeline = Timeline {
            id: manifest::new_id(start)?,
            history: self.backups.history()?.id,
            leader,
            first_seq: self.last_seq()?,
            capture: store.capture_commits(status.signal.clone()),
            unshipped: None,
            open: None,
            merger: LogMerger::default(),
        };
        status.begin_timeline(&timeline.id);
        self.schedule.wake();
        Ok(timeline)
    }

    /// Ships the waiting commits. The final file is written even without commits, because it extends the covered period.
    fn advance(&self, timeline: &mut Timeline, is_last: bool) -> Result<Outcome, Error> {
        let give_up = |reason: &str| {
            tracing::warn!("the commit log has a gap, because {reason}");
            Ok(Outcome::Ended(Timestamp::now()))
        };
        if self.backups.shipping.is_broken() {
            return give_up("the backup destination has lost files");
        }
        let is_retry = timeline.unshipped.is_some();
        let shipment = match timeline.unshipped.take() {
            Some(shipment) => Some(shipment),
            None => self.take(&timeline.capture)?,
        };
        let Some(shipment) = shipment.filter(|own| own.taken_at.elapsed() < OUTAGE_MAX) else {
            return give_up("commits were not shipped in time");
        };
        let (until, clock_step) = (shipment.commits.until, shipment.commits.clock_step);
        let is_final = clock_step.is_some() || (is_last && !is_retry);
        if is_final || !shipment.commits.bytes.is_empty() {
            match self.ship(timeline, &shipment, is_final) {
                Ok(()) => {}
                Err(Error::SourceDeleted) => {
                    return give_up("a new file was deleted before it was shipped");
                }
                Err(error) => {
                    timeline.unshipped = Some(shipment);
                    return Err(error);
                }
            }
        }
        drop(shipment);
        self.backups.shipping.record_shipped(until);
        if let Some(start) = clock_step {
            tracing::warn!("the clock has stepped, so the commit log restarts with a new backup");
            self.backups.shipping.stand_by();
            return Ok(Outcome::Ended(start));
        }
        if is_retry {
            return self.advance(timeline, is_last);
        }
        Ok(Outcome::Continues)
    }

    /// Returns the commits since the last call, or `None` if the capture was interrupted.
    fn take(&self, capture: &CommitCapture) -> Result<Option<Shipment>, Error> {
        let (last_seq, taken_at) = (self.last_seq()?, Instant::now());
        Ok(capture.take().map(|commits| Shipment {
            commits,
            last_seq,
            taken_at,
        }))
    }

    fn ship(
        &self,
        timeline: &mut Timeline,
        shipment: &Shipment,
        is_final: bool,
    ) -> Result<(), Error> {
        // A deposed leader may lack acknowledged writes of this period.
        if !self.schedule.is_stopped() && !self.backups.confirms_leadership() {
            return Err(Error::NotLeader);
        }
        let was_open = timeline.open.is_some();
        let (repository, opened_at) = self.open(timeline)?;
        let (commits, engine) = (&shipment.commits, &self.backups.engine);
        let name = LogName {
            timeline: timeline.id.clone(),
            until: commits.until,
            after: commits.after,
            last: commits.last,
        };
        let log = LogFile {
            summary: LogSummary {
                files: create::copy_new_files(
                    &repository,
                    &name.new_part_prefix()?,
                    commits,
                    engine,
                )?,
                history: Some(timeline.history.clone()),
                last_seq: Some(shipment.last_seq).filter(|seq| *seq > timeline.first_seq),
                purged_users: commits.purged_users()?,
            },
            commits: commits.bytes.clone(),
        };
        let mut entry = log.entry(name);
        entry.is_final = is_final;
        repository.check_room(engine.store(), commits.bytes.len() as u64)?;
        repository.write_log(&entry, log)?;
        self.backups.shipping.record_written(commits.until);
        if let Some(shipped) = self.backups.shipping.shipped() {
            timeline.merger.skip_before(&shipped.backup);
        }
        if !is_final && let Err(error) = timeline.merger.add(&repository, entry) {
            tracing::warn!(%error, "cannot merge log files");
        }
        timeline.open = Some((repository, opened_at));
        if !was_open {
            // The timeline's first backup may have failed while the destination was missing or unreachable.
            self.schedule.wake();
        }
        Ok(())
    }

    fn open(&self, timeline: &mut Timeline) -> Result<(Repository, Instant), Error> {
        let (repository, opened_at) = match timeline.open.take() {
            Some(open) if open.1.elapsed() < OPEN_MAX => open,
            // After the handover, only the new leader can renew the cluster's lease.
            _ if !self.backups.leads() => {
                (self.backups.destination(self.destination)?, Instant::now())
            }
            _ => {
                let repository =
                    (self.backups).writable_destination(self.destination, LeaseCheck::Cached)?;
                (repository, Instant::now())
            }
        };
        // If the directory has been moved or unmounted, a new one would split the log.
        if !self.backups.shipping.needs_backup() {
            repository.check_present()?;
        }
        repository.create_directory(LOG)?;
        Ok((repository, opened_at))
    }

    fn last_seq(&self) -> Result<SeqId, Error> {
        Ok(LastSeqs::read(&self.backups.engine.snapshot())?.highest())
    }
}
