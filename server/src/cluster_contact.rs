//! Keeps a cluster member's read index recent, and closes its sockets when it has lost contact with the majority.
//!
//! The subscriptions of a member that is cut off would otherwise look idle while they miss changes. Readiness probes
//! and reads with `max_staleness_ms` rely on the same read index.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Engine;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The age of its read index at which a member reports that it is not ready. An election takes much less.
pub(crate) const READY_AGE_MAX: Duration = Duration::from_secs(5);

/// The age of its read index at which a member closes its sockets.
const SOCKETS_AGE_MAX: Duration = Duration::from_secs(10);

/// The age that the read index of a healthy member does not exceed.
const AGE_MAX: Duration = Duration::from_secs(2);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the task is aborted. On a single node it returns immediately.
pub(crate) async fn watch(engine: Arc<Engine>) {
    let Some(cluster) = engine.cluster() else {
        return;
    };

    loop {
        let started = Instant::now();
        let next = started + CHECK_INTERVAL;
        // Only the age below matters, not why an attempt failed.
        let _ = timeout_at(next, cluster.catch_up(AGE_MAX)).await;
        sleep_until(next).await;
        // After a pause of the process, a request may have renewed the read index before this task runs.
        let was_paused = started.elapsed() >= SOCKETS_AGE_MAX;
        if was_paused || !cluster.is_caught_up(SOCKETS_AGE_MAX) {
            engine
                .live()
                .ask_to_reconnect("this node cannot reach a majority of the cluster");
        }
    }
}
