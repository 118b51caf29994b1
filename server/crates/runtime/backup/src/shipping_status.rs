//! The progress of continuous backups, which the threads for shipping and for the schedule share with monitoring.

use kalam_model::Timestamp;
use parking_lot::Mutex;

/// The progress of this node's continuous backups.
#[derive(Debug, Default)]
pub struct ShippingStatus(Mutex<Progress>);

/// The state behind a [`ShippingStatus`]. It is empty on a node that does not ship.
#[derive(Debug, Default)]
struct Progress {
    timeline: Option<String>,
    /// Whether the timeline has a complete backup, without which its log cannot be restored.
    has_backup: bool,
    /// The time after which commits cannot be restored yet.
    covered_until: Option<Timestamp>,
    /// The error of the last attempt, if it has failed.
    error: Option<String>,
}

impl ShippingStatus {
    /// Returns the length of the recent period that cannot be restored, or 0 on a node that does not ship.
    #[must_use]
    pub fn lag_seconds(&self) -> u64 {
        let (covered_until, now) = (self.0.lock().covered_until, Timestamp::now());
        let lag_ms = covered_until.map_or(0, |until| now.ms_since(until));
        u64::try_from(lag_ms / 1_000).unwrap_or(0)
    }

    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.0.lock().error.clone()
    }

    pub(crate) fn timeline(&self) -> Option<String> {
        self.0.lock().timeline.clone()
    }

    pub(crate) fn needs_backup(&self) -> bool {
        let progress = self.0.lock();
        progress.timeline.is_some() && !progress.has_backup
    }

    pub(crate) fn begin_timeline(&self, id: &str) {
        let mut progress = self.0.lock();
        (progress.timeline, progress.has_backup) = (Some(id.to_owned()), false);
        progress.covered_until.get_or_insert_with(Timestamp::now);
    }

    pub(crate) fn record_backup(&self, timeline: Option<&str>) {
        let mut progress = self.0.lock();
        progress.has_backup |= timeline.is_some() && progress.timeline.as_deref() == timeline;
    }

    pub(crate) fn record_shipped(&self, until: Timestamp) {
        let mut progress = self.0.lock();
        progress.error = None;
        if progress.has_backup {
            progress.covered_until = Some(until);
        }
    }

    /// Records an error, and returns whether the attempt before had succeeded.
    pub(crate) fn record_failure(&self, error: String) -> bool {
        let mut progress = self.0.lock();
        progress.covered_until.get_or_insert_with(Timestamp::now);
        progress.error.replace(error).is_none()
    }

    pub(crate) fn stand_by(&self) {
        *self.0.lock() = Progress::default();
    }
}
