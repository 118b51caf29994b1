//! The progress of continuous backups, which the threads for shipping, checking and the schedule share with monitoring.

use std::fmt;
use std::time::Duration;

use kalam_model::Timestamp;
use kalam_store::worker::Signal;
use parking_lot::{Condvar, Mutex};

use crate::manifest::{BackupInfo, iso_8601};

/// The time for which a restore waits for commits that are not shipped yet.
const SHIPMENT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The progress of this node's continuous backups.
#[derive(Default)]
pub struct ShippingStatus {
    progress: Mutex<Progress>,
    shipped: Condvar,
    /// The signal of the thread that ships.
    pub(crate) signal: Signal,
}

/// A period between two backups that cannot be restored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BackupGap {
    pub from: Timestamp,
    pub until: Timestamp,
}

/// The files of the current timeline that the destination must have.
pub(crate) struct ShippedLog {
    /// The newest backup.
    pub backup: BackupInfo,
    /// The end of the last log file.
    pub until: Timestamp,
}

/// The state behind a [`ShippingStatus`]. It is empty on a node that does not ship.
#[derive(Debug, Default)]
struct Progress {
    timeline: Option<TimelineProgress>,
    /// The time after which commits cannot be restored yet.
    covered_until: Option<Timestamp>,
    /// The error of the last attempt, if it has failed.
    error: Option<String>,
    gaps: Vec<BackupGap>,
}

/// The state of the timeline that is being shipped.
#[derive(Debug, Default)]
struct TimelineProgress {
    id: String,
    /// The newest complete backup, without which the log cannot be restored.
    backup: Option<BackupInfo>,
    /// The end of the last log file.
    written_until: Timestamp,
    /// Whether the destination has lost the backup or one of the log files after it.
    is_broken: bool,
}

impl ShippingStatus {
    /// Returns the length of the recent period that cannot be restored, or 0 on a node that does not ship.
    #[must_use]
    pub fn lag_seconds(&self) -> u64 {
        let (covered_until, now) = (self.progress.lock().covered_until, Timestamp::now());
        let lag_ms = covered_until.map_or(0, |until| now.ms_since(until));
        u64::try_from(lag_ms / 1_000).unwrap_or(0)
    }

    /// Returns the total length of the earlier periods that cannot be restored, rounded up.
    #[must_use]
    pub fn gap_seconds(&self) -> u64 {
        let progress = self.progress.lock();
        let micros = (progress.gaps.iter()).map(|gap| gap.until.0.abs_diff(gap.from.0));
        micros.sum::<u64>().div_ceil(1_000_000)
    }

    /// Lists the earlier periods that cannot be restored.
    #[must_use]
    pub fn describe_gaps(&self) -> String {
        let describe =
            |gap: &BackupGap| format!("{} to {}", iso_8601(gap.from), iso_8601(gap.until));
        Vec::from_iter(self.progress.lock().gaps.iter().map(describe)).join(", ")
    }

    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.progress.lock().error.clone()
    }

    pub(crate) fn timeline(&self) -> Option<String> {
        Some(self.progress.lock().timeline.as_ref()?.id.clone())
    }

    pub(crate) fn needs_backup(&self) -> bool {
        (self.progress.lock().timeline.as_ref()).is_some_and(|timeline| timeline.backup.is_none())
    }

    pub(crate) fn is_broken(&self) -> bool {
        (self.progress.lock().timeline.as_ref()).is_some_and(|timeline| timeline.is_broken)
    }

    /// Returns `None` unless this node ships a timeline that has a backup.
    pub(crate) fn shipped(&self) -> Option<ShippedLog> {
        let progress = self.progress.lock();
        let timeline = progress.timeline.as_ref()?;
        Some(ShippedLog {
            backup: timeline.backup.clone()?,
            until: timeline.written_until,
        })
    }

    /// Waits until the commits so far are shipped. Returns false if this node does not ship them in time. Blocks.
    pub(crate) fn wait_for_shipment(&self) -> bool {
        let (mut progress, now) = (self.progress.lock(), Some(Timestamp::now()));
        self.signal.wake();
        let is_pending = |progress: &mut Progress| {
            progress.is_restorable() && progress.error.is_none() && progress.covered_until < now
        };
        (self.shipped).wait_while_for(&mut progress, is_pending, SHIPMENT_WAIT_MAX);
        progress.covered_until >= now
    }

    pub(crate) fn begin_timeline(&self, id: &str) {
        let mut progress = self.progress.lock();
        progress.timeline = Some(TimelineProgress {
            id: id.to_owned(),
            ..TimelineProgress::default()
        });
        progress.covered_until.get_or_insert_with(Timestamp::now);
    }

    pub(crate) fn record_backup(&self, backup: &BackupInfo) {
        if let Some(timeline) = &mut self.progress.lock().timeline
            && backup.timeline.as_ref() == Some(&timeline.id)
        {
            timeline.backup = Some(backup.clone());
        }
    }

    pub(crate) fn record_written(&self, until: Timestamp) {
        if let Some(timeline) = &mut self.progress.lock().timeline {
            timeline.written_until = until;
        }
    }

    pub(crate) fn record_shipped(&self, until: Timestamp) {
        let mut progress = self.progress.lock();
        progress.error = None;
        if progress.is_restorable() {
            progress.covered_until = Some(until);
        }
        self.shipped.notify_all();
    }

    /// Records that the times after `end` cannot be restored from a backup. Returns false if that is no longer the newest backup,
    /// and may therefore have expired, or if the damage is already known.
    pub(crate) fn record_broken(&self, backup_id: &str, end: Timestamp) -> bool {
        let mut progress = self.progress.lock();
        let is_current = |timeline: &&mut TimelineProgress| {
            !timeline.is_broken && (timeline.backup.as_ref()).is_some_and(|own| own.id == backup_id)
        };
        let Some(timeline) = progress.timeline.as_mut().filter(is_current) else {
            return false;
        };
        timeline.is_broken = true;
        progress.covered_until = Some(end);
        self.signal.wake();
        true
    }

    pub(crate) fn record_gaps(&self, gaps: Vec<BackupGap>) {
        let mut progress = self.progress.lock();
        if progress.timeline.is_some() {
            progress.gaps = gaps;
        }
    }

    /// Records an error, and returns whether the attempt before had succeeded.
    pub(crate) fn record_failure(&self, error: String) -> bool {
        let mut progress = self.progress.lock();
        progress.covered_until.get_or_insert_with(Timestamp::now);
        progress.error.replace(error).is_none()
    }

    pub(crate) fn stand_by(&self) {
        *self.progress.lock() = Progress::default();
    }
}

impl Progress {
    fn is_restorable(&self) -> bool {
        (self.timeline.as_ref()).is_some_and(|own| own.backup.is_some() && !own.is_broken)
    }
}

impl fmt::Debug for ShippingStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.progress.fmt(f)
    }
}
