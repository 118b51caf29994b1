//! The metrics for free disk space and for writes that were rejected for lack of space.

use std::sync::atomic::Ordering;

use kalam_engine::Engine;
use metrics::{counter, describe_counter, describe_gauge, gauge};

/// Registers the help texts. A recorder must be in scope.
pub(super) fn describe() {
    describe_gauge!(
        "kalamdb_disk_free_bytes",
        "Free space on the file system of the database, including the reserve"
    );
    describe_gauge!(
        "kalamdb_disk_total_bytes",
        "Size of the file system of the database"
    );
    describe_gauge!(
        "kalamdb_disk_reserve_bytes",
        "Free space at which writes that add data are rejected"
    );
    describe_gauge!(
        "kalamdb_disk_full",
        "1 while writes are rejected for lack of disk space on this node or on a voter"
    );
    describe_counter!(
        "kalamdb_writes_rejected_total",
        "Rejected writes, by reason (disk or quota)"
    );
}

/// Updates the metrics at scrape time. A recorder must be in scope.
pub(super) fn measure(engine: &Engine) {
    if let Some(space) = engine.store().disk_space() {
        gauge!("kalamdb_disk_free_bytes").set(space.free_bytes as f64);
        gauge!("kalamdb_disk_total_bytes").set(space.total_bytes as f64);
        gauge!("kalamdb_disk_reserve_bytes").set(space.reserve_bytes as f64);
    }
    gauge!("kalamdb_disk_full").set(f64::from(u8::from(engine.is_disk_full())));
    let rejected = engine.rejected_writes();
    for (reason, count) in [("disk", &rejected.disk), ("quota", &rejected.quota)] {
        counter!("kalamdb_writes_rejected_total", "reason" => reason)
            .absolute(count.load(Ordering::Relaxed));
    }
}
