//! Supervised background threads. A [`Worker`] is restarted after a panic, and [`Workers`] records the panic for the
//! health check and the metrics.
//!
//! The threads that apply commands are not workers. Their state is unknown after a panic, so the node stops writing.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The delay before a restart. It doubles while the worker keeps failing.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(100);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);

/// A worker counts as failing for this long after a panic. The time spans several restarts, so that the status of a
/// worker that keeps panicking does not flap.
const FAILING_TIME: Duration = Duration::from_secs(120);

/// The registry of a node's workers. Clones share it.
#[derive(Clone, Default)]
pub struct Workers(Arc<Mutex<BTreeMap<&'static str, PanicHistory>>>);

/// The panics of one worker.
#[derive(Default)]
struct PanicHistory {
    count: u64,
    last_at: Option<Instant>,
    restart_delay: Duration,
}

/// The handle of a supervised thread. Dropping it stops the thread without waiting.
pub struct Worker {
    signal: Signal,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// The means to wake or stop a worker. Clones share it.
#[derive(Clone, Default)]
pub struct Signal(Arc<SignalState>);

/// The state behind a [`Signal`].
#[derive(Default)]
struct SignalState {
    flags: Mutex<SignalFlags>,
    changed: Condvar,
}

/// The requests that a worker has received.
#[derive(Default)]
struct SignalFlags {
    is_woken: bool,
    is_stopped: bool,
}

impl Workers {
    /// Runs `work` on the thread `kalam-<name>`, and calls it again after each panic. `work` must return once `signal`
    /// is stopped. A restart wakes the signal, because the failed call may have taken a wake-up.
    pub fn spawn(
        &self,
        name: &'static str,
        signal: Signal,
        mut work: impl FnMut(&Signal) + Send + 'static,
    ) -> io::Result<Worker> {
        self.register(name);
        let (workers, own) = (self.clone(), signal.clone());
        let supervise = move || {
            while catch_unwind(AssertUnwindSafe(|| work(&own))).is_err()
                && own.sleep(workers.record_panic(name))
            {
                own.wake();
            }
        };
        let builder = thread::Builder::new().name(format!("kalam-{name}"));
        let thread = Mutex::new(Some(builder.spawn(supervise)?));
        Ok(Worker { signal, thread })
    }

    /// Adds a worker, so that its count of panics is reported from zero.
    pub fn register(&self, name: &'static str) {
        lock(&self.0).entry(name).or_default();
    }

    /// Records a panic, and returns the delay before the worker's restart.
    #[must_use]
    pub fn record_panic(&self, name: &'static str) -> Duration {
        tracing::error!(
            worker = name,
            "a background worker panicked and will be restarted"
        );
        lock(&self.0).entry(name).or_default().add(Instant::now())
    }

    /// Returns each worker's number of panics since startup.
    #[must_use]
    pub fn panics(&self) -> Vec<(&'static str, u64)> {
        Vec::from_iter(
            lock(&self.0)
                .iter()
                .map(|(name, history)| (*name, history.count)),
        )
    }

    /// Returns whether a worker has panicked recently.
    #[must_use]
    pub fn is_any_failing(&self) -> bool {
        let now = Instant::now();
        lock(&self.0)
            .values()
            .any(|history| history.is_failing(now))
    }
}

impl PanicHistory {
    fn add(&mut self, now: Instant) -> Duration {
        self.restart_delay = if self.is_failing(now) {
            RESTART_DELAY_MAX.min(self.restart_delay * 2)
        } else {
            RESTART_DELAY_MIN
        };
        self.count += 1;
        self.last_at = Some(now);
        self.restart_delay
    }

    fn is_failing(&self, now: Instant) -> bool {
        self.last_at.is_some_and(|at| now < at + FAILING_TIME)
    }
}

impl Worker {
    #[must_use]
    pub fn signal(&self) -> &Signal {
        &self.signal
    }

    /// Stops the thread and waits for it. Blocks, and is idempotent.
    pub fn close(&self) {
        self.signal.stop();
        if let Some(thread) = lock(&self.thread).take() {
            // The thread has recorded its panics itself.
            let _ = thread.join();
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.signal.stop();
    }
}

impl Signal {
    /// Reports new work. The wake-up is pending until the worker takes it.
    pub fn wake(&self) {
        if !std::mem::replace(&mut lock(&self.0.flags).is_woken, true) {
            self.0.changed.notify_all();
        }
    }

    /// Clears a pending wake-up, and returns whether there was one. Call it before looking for work.
    pub fn take_wake_up(&self) -> bool {
        std::mem::take(&mut lock(&self.0.flags).is_woken)
    }

    pub fn stop(&self) {
        lock(&self.0.flags).is_stopped = true;
        self.0.changed.notify_all();
    }

    #[must_use]
    pub fn is_stopped(&self) -> bool {
        lock(&self.0.flags).is_stopped
    }

    /// Waits until a wake-up is pending, for at most `timeout`. Returns false as soon as the worker must stop.
    pub fn wait(&self, timeout: Duration) -> bool {
        self.block_while(timeout, |flags| !flags.is_stopped && !flags.is_woken)
    }

    /// Waits for `pause`, regardless of wake-ups. Returns false as soon as the worker must stop.
    pub fn sleep(&self, pause: Duration) -> bool {
        self.block_while(pause, |flags| !flags.is_stopped)
    }

    fn block_while(&self, timeout: Duration, condition: fn(&mut SignalFlags) -> bool) -> bool {
        let waited = self
            .0
            .changed
            .wait_timeout_while(lock(&self.0.flags), timeout, condition);
        let (flags, _) = waited.unwrap_or_else(PoisonError::into_inner);
        !flags.is_stopped
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restart_delay_grows_until_the_worker_has_recovered() {
        let (mut history, now) = (PanicHistory::default(), Instant::now());
        let delays = Vec::from_iter((0..12).map(|_| history.add(now).as_millis()));
        assert_eq!([delays[0], delays[1], delays[11]], [100, 200, 30_000]);
        assert!(history.is_failing(now + RESTART_DELAY_MAX));
        assert!(!history.is_failing(now + FAILING_TIME));
        assert_eq!(history.add(now + FAILING_TIME), RESTART_DELAY_MIN);
    }
}
