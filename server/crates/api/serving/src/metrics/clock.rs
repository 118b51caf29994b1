//! The metrics that show a wrong system clock.

use kalam_engine::Engine;
use kalam_model::{Timestamp, clock};
use metrics::{describe_gauge, gauge};

/// Registers the help texts. A recorder must be in scope.
pub(super) fn describe() {
    describe_gauge!(
        "kalamdb_clock_offset_seconds",
        "How far the system clock is ahead of the time that the server uses"
    );
    describe_gauge!(
        "kalamdb_purges_postponed",
        "1 while the expiry of data ignores a forward jump of the clock"
    );
}

/// Updates the metrics at scrape time. A recorder must be in scope.
pub(super) fn measure(engine: &Engine) {
    let offset_ms = clock::system_time().ms_since(Timestamp::now());
    gauge!("kalamdb_clock_offset_seconds").set(offset_ms as f64 / 1_000.0);
    gauge!("kalamdb_purges_postponed").set(f64::from(u8::from(engine.are_purges_postponed())));
}
