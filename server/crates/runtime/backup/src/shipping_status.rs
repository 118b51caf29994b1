//! The progress of continuous backups, which the threads for shipping and for the schedule share with monitoring.

use std::time::Duration;

use kalam_model::Timestamp;
use parking_lot::{Condvar, Mutex};

/// The time for which a restore waits for commits that are not shipped yet.
const SHIPMENT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The progress of this node's continuous backups.
#[derive(Debug, Default)]
pub struct ShippingStatus {
    progress: Mutex<Progress>,
    shipped: Condvar,
}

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
        let (covered_until, now) = (self.progress.lock().covered_until, Timestamp::now());
        let lag_ms = covered_until.map_or(0, |until| now.ms_since(until));
        u64::try_from(lag_ms / 1_000).unwrap_or(0)
    }

    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.progress.lock().error.clone()
    }

    pub(crate) fn timeline(&self) -> Option<String> {
        self.progress.lock().timeline.clone()
    }

    pub(crate) fn needs_backup(&self) -> bool {
        let progress = self.progress.lock();
        progress.timeline.is_some() && !progress.has_backup
    }

    /// Waits until the commits so far are shipped. Returns false if this node does not ship them in time. Blocks.
    pub(crate) fn wait_for_shipment(&self) -> bool {
        let (mut progress, now) = (self.progress.lock(), Some(Timestamp::now()));
        let is_pending = |progress: &mut Progress| {
            progress.has_backup && progress.error.is_none() && progress.covered_until < now
        };
        (self.shipped).wait_while_for(&mut progress, is_pending, SHIPMENT_WAIT_MAX);
        progress.covered_until >= now
    }

    pub(crate) fn begin_timeline(&self, id: &str) {
        let mut progress = self.progress.lock();
        (progress.timeline, progress.has_backup) = (Some(id.to_owned()), false);
        progress.covered_until.get_or_insert_with(Timestamp::now);
    }

    pub(crate) fn record_backup(&self, timeline: Option<&str>) {
        let mut progress = self.progress.lock();
        progress.has_backup |= timeline.is_some() && progress.timeline.as_deref() == timeline;
    }

    pub(crate) fn record_shipped(&self, until: Timestamp) {
        let mut progress = self.progress.lock();
        progress.error = None;
        if progress.has_backup {
            progress.covered_until = Some(until);
        }
        self.shipped.notify_all();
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
