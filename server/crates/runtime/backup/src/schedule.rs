//! Starts backups at a fixed interval. In a cluster, only the leader does.
//!
//! The time of the last scheduled backup is read from the destination. A restart or a new leader therefore neither
//! repeats nor skips a backup.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kalam_engine::JobStatus;
use kalam_model::{BackupLocation, Timestamp};
use kalam_segment::block_on;
use kalam_store::worker::{Signal, Worker};

use crate::error::Error;
use crate::jobs::Backups;
use crate::prune::Retention;
use crate::shipping;

/// How often a cluster member checks whether it has become the leader.
const LEADERSHIP_CHECK: Duration = Duration::from_secs(5);

/// The time after which a failed backup is repeated, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// The same time for the first backup of a timeline, until which no commit can be restored.
const FIRST_BACKUP_RETRY_DELAY: Duration = Duration::from_secs(15);

/// The shortest downtime after which another history may delete this one's backups.
const LAPSE_MS_MIN: u64 = 3_600_000;

/// The settings of scheduled backups.
#[derive(Clone, Debug)]
pub struct Schedule {
    pub destination: BackupLocation,
    pub interval: Duration,
    /// The number of scheduled backups that are kept. It is at least 1.
    pub keep: usize,
    /// Whether the commits between the backups are shipped too.
    pub is_continuous: bool,
    pub shipping_interval: Duration,
}

/// The threads of a schedule.
pub struct ScheduleWorkers {
    /// Once stopped, it exits when its current backup has ended.
    pub schedule: Worker,
    /// Once stopped, it ships the remaining commits and exits.
    pub shipping: Option<Worker>,
}

impl Schedule {
    /// Starts the threads that follow the schedule.
    pub fn start(self, backups: Arc<Backups>) -> Result<ScheduleWorkers, Error> {
        backups
            .scheduled_destination
            .get_or_init(|| self.destination.clone());
        (backups.is_continuous).store(self.is_continuous, Ordering::Relaxed);
        if backups.engine.layout().is_split() {
            backups.check_split()?;
        }
        let (signal, workers) = (Signal::default(), backups.engine.store().workers().clone());
        let ship = || {
            shipping::start(
                Arc::clone(&backups),
                self.destination.clone(),
                self.shipping_interval,
                signal.clone(),
            )
        };
        let shipping = self.is_continuous.then(ship).transpose();
        let shipping = shipping.map_err(kalam_engine::Error::Thread)?;
        let schedule = workers.spawn("schedule", signal, move |signal| {
            follow(&backups, &self, signal)
        });
        let schedule = schedule.map_err(kalam_engine::Error::Thread)?;
        Ok(ScheduleWorkers { schedule, shipping })
    }

    /// Each timeline adds a backup. A few restarts must not expire those of the last days, so they are kept by their age.
    fn retention(&self) -> Retention {
        let interval_ms = u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX);
        let intervals = if self.is_continuous { self.keep } else { 0 };
        Retention {
            count: self.keep,
            period_ms: interval_ms.saturating_mul(intervals as u64),
            lapse_ms: interval_ms
                .saturating_mul((self.keep as u64).saturating_add(1))
                .max(LAPSE_MS_MIN),
        }
    }
}

fn follow(backups: &Arc<Backups>, schedule: &Schedule, signal: &Signal) {
    let mut pause = Duration::ZERO;
    while signal.wait(pause) {
        signal.take_wake_up();
        let awaits_timeline = schedule.is_continuous
            && backups.shipping.timeline().is_none()
            && !backups.engine.layout().is_split();
        if awaits_timeline || !backups.confirms_leadership() {
            pause = LEADERSHIP_CHECK.min(schedule.interval);
            continue;
        }
        // If the destination cannot be read, the backup fails and reports the cause.
        pause = time_until_due(backups, schedule).unwrap_or_default();
        if !pause.is_zero() {
            continue;
        }
        if signal.is_stopped() {
            return;
        }
        pause = back_up(backups, schedule);
    }
}

fn time_until_due(backups: &Backups, schedule: &Schedule) -> Result<Duration, Error> {
    if backups.shipping.needs_backup() {
        return Ok(Duration::ZERO);
    }
    let (owner, now) = (backups.owner()?, Timestamp::now());
    let repository = backups.destination(&schedule.destination)?;
    let complete = repository.complete_backups()?;
    let last = complete
        .iter()
        .find(|info| info.is_scheduled && info.owner == owner);
    let age_ms = last.map(|last| now.unix_ms().abs_diff(last.created_at.unix_ms()));
    let age = age_ms.map_or(Duration::MAX, Duration::from_millis);
    Ok(schedule.interval.saturating_sub(age))
}

/// Runs one backup, and returns the time until the next one.
fn back_up(backups: &Arc<Backups>, schedule: &Schedule) -> Duration {
    let started =
        backups.start_backup_job(schedule.destination.clone(), Some(schedule.retention()));
    let began = std::time::Instant::now();
    match started.map(|started| block_on(started.job.settled()).status) {
        // A backup that an administrator has cancelled is not repeated before the next one is due.
        Ok(JobStatus::Completed | JobStatus::Cancelled) => {
            return schedule.interval.saturating_sub(began.elapsed());
        }
        Ok(_) => {}
        Err(error) => tracing::error!(%error, "cannot start a scheduled backup"),
    }
    let delay = match backups.shipping.needs_backup() {
        true => (began.elapsed() * 4).clamp(FIRST_BACKUP_RETRY_DELAY, RETRY_DELAY),
        false => RETRY_DELAY,
    };
    delay.min(schedule.interval)
}
