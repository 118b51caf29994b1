//! The background fsync of `Durability::Relaxed`. A thread syncs the write-ahead log once per window in which something
//! was written, and sleeps otherwise.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kalam_store::Store;
use parking_lot::{Condvar, Mutex};

use super::Health;
use crate::error::Error;

/// The flags that wake the fsync thread.
#[derive(Default)]
struct State {
    dirty: bool,
    closing: bool,
}

/// The state that the fsync thread shares with its handle.
#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

/// The handle of the fsync thread.
pub(super) struct SyncTimer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl SyncTimer {
    pub(super) fn start(store: Store, health: Health, window_ms: u32) -> Result<Self, Error> {
        let shared = Arc::new(Shared::default());
        let window = Duration::from_millis(u64::from(window_ms));
        let thread_shared = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("kalam-sync".to_owned())
            .spawn(move || run(&thread_shared, &store, &health, window))
            .map_err(Error::Thread)?;
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Signals that there is a write that no fsync has covered yet.
    pub(super) fn mark_dirty(&self) {
        let mut state = self.shared.state.lock();
        if !state.dirty {
            state.dirty = true;
            self.shared.changed.notify_one();
        }
    }

    /// Fsyncs any remaining writes and joins the thread.
    pub(super) fn close(&mut self) {
        self.shared.state.lock().closing = true;
        self.shared.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn run(shared: &Shared, store: &Store, health: &Health, window: Duration) {
    let mut state = shared.state.lock();
    loop {
        while !state.dirty && !state.closing {
            shared.changed.wait(&mut state);
        }
        let due = Instant::now() + window;
        while !state.closing && !shared.changed.wait_until(&mut state, due).timed_out() {}
        if state.dirty {
            state.dirty = false;
            parking_lot::MutexGuard::unlocked(&mut state, || {
                if let Err(error) = store.sync_wal() {
                    health.fail(&error);
                }
            });
        }
        if state.closing && !state.dirty {
            return;
        }
    }
}
