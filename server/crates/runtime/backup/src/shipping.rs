//! Ships commits to the commit log about every second. In a cluster, only the leader does.
//!
//! Commits wait in memory only. After a restart, a change of leader or a long outage of the destination, shipping therefore
//! starts a new timeline, and wakes the schedule to create that timeline's first backup.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_model::{BackupLocation, Timestamp};
use kalam_store::worker::{Signal, Worker};
use kalam_store::{CapturedCommits, CommitCapture};

use crate::commit_log::{LogHour, LogName};
use crate::error::Error;
use crate::jobs::Backups;
use crate::repository::Repository;
use crate::{create, manifest};

const INTERVAL: Duration = Duration::from_secs(1);

/// The outage after which a timeline is given up. Until then, its commits delay erasures and the deletion of replaced files.
const OUTAGE_MS_MAX: u64 = 300_000;

/// Starts the thread that ships to `destination`. Once stopped, it ships the remaining commits and exits.
pub(crate) fn start(
    backups: Arc<Backups>,
    destination: BackupLocation,
    schedule: Signal,
) -> std::io::Result<Worker> {
    let workers = backups.engine.store().workers().clone();
    workers.spawn("shipping", Signal::default(), move |signal| {
        let shipper = Shipper {
            backups: &backups,
            destination: &destination,
            signal,
            schedule: &schedule,
        };
        shipper.run();
    })
}

/// The parts of the server that shipping uses.
struct Shipper<'a> {
    backups: &'a Backups,
    destination: &'a BackupLocation,
    signal: &'a Signal,
    schedule: &'a Signal,
}

/// The timeline that is being shipped.
struct Timeline {
    id: String,
    capture: CommitCapture,
    /// The commits of the last attempt, if it has failed.
    unshipped: Option<CapturedCommits>,
    /// The destination, and the hour of the last file. A failure closes it, because its credentials may have changed.
    open: Option<(Repository, Option<LogHour>)>,
}

impl Shipper<'_> {
    fn run(&self) {
        let (status, mut timeline) = (&self.backups.shipping, None);
        loop {
            let (began, is_last) = (Instant::now(), self.signal.is_stopped());
            self.signal.take_wake_up();
            if !self.backups.leads() {
                timeline = None;
                status.stand_by();
            } else if self.backups.engine.layout().is_split() {
                timeline = None;
                self.report(&Error::SplitCluster);
            } else if let Some(current) = timeline.take() {
                timeline = self.advance(current, is_last);
            } else if !is_last {
                timeline = self.begin().inspect_err(|error| self.report(error)).ok();
            }
            if is_last {
                return;
            }
            self.signal.wait(INTERVAL.saturating_sub(began.elapsed()));
        }
    }

    fn begin(&self) -> Result<Timeline, Error> {
        let timeline = Timeline {
            id: manifest::new_id(Timestamp::now())?,
            capture: (self.backups.engine.store()).capture_commits(self.signal.clone()),
            unshipped: None,
            open: None,
        };
        self.backups.shipping.begin_timeline(&timeline.id);
        self.schedule.wake();
        Ok(timeline)
    }

    /// Ships the waiting commits, and returns the timeline unless it has ended. The last file is written even without
    /// commits, because it extends the covered period.
    fn advance(&self, mut timeline: Timeline, is_last: bool) -> Option<Timeline> {
        let is_retry = timeline.unshipped.is_some();
        let waiting = timeline.unshipped.take();
        let commits = waiting.or_else(|| timeline.capture.take());
        let oldest = Timestamp::now().minus_ms(OUTAGE_MS_MAX);
        let Some(commits) = commits.filter(|commits| commits.until > oldest) else {
            tracing::warn!("commits were not shipped in time, so the commit log has a gap");
            return None;
        };
        if (is_last || !commits.bytes.is_empty())
            && let Err(error) = self.ship(&mut timeline, &commits)
        {
            self.report(&error);
            timeline.unshipped = Some(commits);
            return Some(timeline);
        }
        self.backups.shipping.record_shipped(commits.until);
        if is_retry {
            drop(commits);
            return self.advance(timeline, is_last);
        }
        Some(timeline)
    }

    fn ship(&self, timeline: &mut Timeline, commits: &CapturedCommits) -> Result<(), Error> {
        // A deposed leader may lack acknowledged writes of this period.
        if !self.backups.confirms_leadership() {
            return Err(Error::NotLeader);
        }
        let (repository, last_hour) = match timeline.open.take() {
            Some(open) => open,
            None => (self.backups.writable_destination(self.destination)?, None),
        };
        let name = LogName::new(&timeline.id, commits);
        let hour = name.hour();
        if last_hour.as_ref() != Some(&hour) {
            repository.create_log_hour(&hour)?;
        }
        let (prefix, engine) = (name.new_part_prefix()?, &self.backups.engine);
        let files = create::copy_new_files(&repository, &prefix, commits, engine)?;
        repository.check_room(engine.store(), commits.bytes.len() as u64)?;
        repository.write_log(&name, files, &commits.bytes)?;
        timeline.open = Some((repository, Some(hour)));
        if last_hour.is_none() {
            // The timeline's first backup may have failed while the destination was missing or unreachable.
            self.schedule.wake();
        }
        Ok(())
    }

    fn report(&self, error: &Error) {
        if self.backups.shipping.record_failure(error.to_string()) {
            tracing::error!(%error, "cannot ship commits to the backup destination");
        }
    }
}
