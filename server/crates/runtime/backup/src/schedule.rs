//! Starts backups at a fixed interval. In a cluster, only the leader does.
//!
//! The time of the last scheduled backup is read from the destination. A restart or a new leader therefore neither
//! repeats nor skips a backup.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::JobStatus;
use kalam_engine::cluster::UserRows;
use kalam_model::{BackupLocation, Timestamp};
use kalam_segment::block_on;
use kalam_store::worker::{Signal, Worker};

use crate::error::Error;
use crate::jobs::Backups;

/// How often a cluster member checks whether it has become the leader.
const LEADERSHIP_CHECK: Duration = Duration::from_secs(5);

/// The time after which a failed backup is repeated, unless the interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// The settings of scheduled backups.
#[derive(Clone, Debug)]
pub struct Schedule {
    pub destination: BackupLocation,
    pub interval: Duration,
    /// The number of scheduled backups that are kept. It is at least 1.
    pub keep: usize,
}

impl Schedule {
    /// Starts the thread that follows the schedule. Once stopped, it exits when its current backup has ended.
    pub fn start(self, backups: Arc<Backups>) -> std::io::Result<Worker> {
        backups
            .scheduled_destination
            .get_or_init(|| self.destination.clone());
        let workers = backups.engine.store().workers().clone();
        workers.spawn("schedule", Signal::default(), move |signal| {
            follow(&backups, &self, signal)
        })
    }
}

fn follow(backups: &Arc<Backups>, schedule: &Schedule, signal: &Signal) {
    let mut pause = Duration::ZERO;
    while signal.sleep(pause) {
        if !is_leader(backups) {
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

/// Returns whether this node leads, and has every acknowledged write.
fn is_leader(backups: &Backups) -> bool {
    backups.engine.cluster().is_none_or(|cluster| {
        let leads = || {
            let leader = cluster.leader();
            leader.is_some_and(|leader| leader.member == cluster.member())
        };
        leads() && block_on(cluster.catch_up_with(UserRows::All, Duration::ZERO)).is_ok() && leads()
    })
}

fn time_until_due(backups: &Backups, schedule: &Schedule) -> Result<Duration, Error> {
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
    let started = backups.start_backup_job(schedule.destination.clone(), Some(schedule.keep));
    let began = std::time::Instant::now();
    match started.map(|started| block_on(started.job.settled()).status) {
        // A backup that an administrator has cancelled is not repeated before the next one is due.
        Ok(JobStatus::Completed | JobStatus::Cancelled) => {
            return schedule.interval.saturating_sub(began.elapsed());
        }
        Ok(_) => {}
        Err(error) => tracing::error!(%error, "cannot start a scheduled backup"),
    }
    RETRY_DELAY.min(schedule.interval)
}
