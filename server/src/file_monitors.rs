//! Two threads that watch files outside RocksDB: one reports missing segment files, and one deletes obsolete exports.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_engine::Engine;
use kalam_executor::Exports;
use kalam_segment::{block_on, file_names};
use kalam_serving::metrics::Metrics;
use kalam_store::worker::{Signal, Worker};
use kalam_store::{Store, cold_tier};
use metrics::Gauge;

use crate::error::Error;

const EXPORT_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The shortest pause between two searches for missing files.
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(2);

/// A pause is at least this many times as long as the search before it, which bounds the load on a large database.
const PAUSE_PER_SEARCH: u32 = 20;

/// The number of missing files that are logged by name. If a disk is not mounted, all of its files are missing.
const LOGGED_FILES_MAX: u64 = 100;

/// The handle of the threads. Dropping it stops them without waiting.
pub(crate) struct FileMonitors([Worker; 2]);

impl FileMonitors {
    pub(crate) fn start(
        engine: &Engine,
        exports: Arc<Exports>,
        metrics: &Metrics,
    ) -> Result<Self, Error> {
        let missing_files = metrics.register_gauge(
            "kalamdb_missing_segment_files",
            "Missing, truncated or not yet copied segments",
        );
        let export_bytes =
            metrics.register_gauge("kalamdb_export_bytes", "Size of the exports on this node");
        let (workers, store) = (engine.store().workers(), engine.store().clone());
        let files = workers.spawn("files", Signal::default(), move |stop| {
            if let Err(error) = report_missing_files(&store, &missing_files, stop) {
                tracing::error!(%error, "failed to search for missing segment files");
            }
        });
        let exports = workers.spawn("exports", Signal::default(), move |stop| {
            export_bytes.set(exports.remove_obsolete() as f64);
            while stop.sleep(EXPORT_CHECK_INTERVAL) {
                export_bytes.set(exports.remove_obsolete() as f64);
            }
        });
        Ok(Self([
            files.map_err(Error::Thread)?,
            exports.map_err(Error::Thread)?,
        ]))
    }

    /// Stops the threads and waits for them.
    pub(crate) async fn stop(self) {
        let _ = tokio::task::spawn_blocking(move || self.0.iter().for_each(Worker::close)).await;
    }
}

/// Logs and counts the missing files. The search is repeated until none is missing, so that an alert clears by itself.
fn report_missing_files(
    store: &Store,
    gauge: &Gauge,
    stop: &Signal,
) -> Result<(), kalam_store::Error> {
    let mut is_first = true;
    loop {
        let started = Instant::now();
        let logged_max = if is_first { LOGGED_FILES_MAX } else { 0 };
        let Some(files) = count_missing_files(store, logged_max, stop)? else {
            return Ok(());
        };
        if is_first && files > 0 {
            tracing::warn!(
                files,
                "segment files are missing, and reading their rows can fail; see STORAGE CHECK … EXTENDED"
            );
        } else if !is_first && files == 0 {
            tracing::info!("no segment file is missing any more");
        }
        gauge.set(files as f64);
        let pause = SEARCH_PAUSE_MIN.max(started.elapsed() * PAUSE_PER_SEARCH);
        if files == 0 || !stop.sleep(pause) {
            return Ok(());
        }
        is_first = false;
    }
}

/// Returns the number of missing files, or `None` if the server stops first.
fn count_missing_files(
    store: &Store,
    logged_max: u64,
    stop: &Signal,
) -> Result<Option<u64>, kalam_store::Error> {
    let (mut files, mut cursor) = (0, Vec::new());
    while !stop.is_stopped() {
        // Each page has its own snapshot, because a long-lived one would list files that have been deleted since.
        let snapshot = store.snapshot();
        let Some(page) = block_on(cold_tier::next_missing_files(&snapshot, &mut cursor))? else {
            return Ok(Some(files));
        };
        for segment in page {
            files += 1;
            if files <= logged_max {
                tracing::warn!(
                    storage = segment.place.storage,
                    file = file_names::path(&segment.place, segment.name),
                    rows = segment.rows,
                    "a segment file is missing or truncated"
                );
            }
        }
    }
    Ok(None)
}
