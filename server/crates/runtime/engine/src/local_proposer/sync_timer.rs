//! The background fsync of `Durability::Relaxed`. A thread syncs the write-ahead log once per window in which something
//! was written, and sleeps otherwise.

use std::time::Duration;

use kalam_state::Error;
use kalam_store::Store;
use kalam_store::worker::{Signal, Worker};

use super::health::Health;

/// The handle of the fsync thread.
pub(super) struct SyncTimer(Worker);

impl SyncTimer {
    pub(super) fn start(store: Store, health: Health, window_ms: u32) -> Result<Self, Error> {
        let (workers, window) = (
            store.workers().clone(),
            Duration::from_millis(u64::from(window_ms)),
        );
        let started = workers.spawn("sync", Signal::default(), move |signal| {
            run(signal, &store, &health, window)
        });
        started.map(Self).map_err(Error::Thread)
    }

    /// Signals that there is a write that no fsync has covered yet.
    pub(super) fn mark_dirty(&self) {
        self.0.signal().wake();
    }

    /// Fsyncs any remaining writes and joins the thread.
    pub(super) fn close(&mut self) {
        self.0.close();
    }
}

fn run(signal: &Signal, store: &Store, health: &Health, window: Duration) {
    let mut is_running = true;
    while is_running {
        is_running = signal.wait(Duration::MAX) && signal.sleep(window);
        if signal.take_wake_up()
            && let Err(error) = store.sync_wal()
        {
            health.fail(&error);
        }
    }
}
