//! [`CpuShare`], which slows down an account whose expensive work would delay the requests of other accounts.
//!
//! Work is charged after it has run, as the time that the account needs to earn it. An account that owes more than
//! [`BUSY_DEBT`] runs one piece of work at a time, and one that owes more than [`BURST_DEBT`] waits. Nothing is charged while
//! no other account is active.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Ledger;

const BUSY_DEBT: Duration = Duration::from_secs(1);
const BURST_DEBT: Duration = Duration::from_secs(5);
/// The limit on the debt, which keeps each wait well below the statement timeout.
const DEBT_MAX: Duration = Duration::from_secs(15);

/// The time after a request for which its account counts as active.
const ACTIVE_TIME: Duration = Duration::from_millis(10);

/// The CPU time from which one poll of a request, or one evaluation of a filter, is expensive.
const LONG_WORK: Duration = Duration::from_millis(1);

/// How long work waits for the account's previous work, which may itself be waiting for a lock.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The size from which a commit delays the group commit, and the rate at which an account earns such commits.
const LARGE_COMMIT_BYTES: usize = 64 << 10;
const COMMIT_BYTES_PER_SECOND: f64 = 2e6;

/// The factor by which a development build is slower. Without it, ordinary statements would be expensive there.
const BUILD_SLOWDOWN: u32 = if cfg!(debug_assertions) { 20 } else { 1 };

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

/// A handle to one account's share of the node's CPU time. The default belongs to no account, and has no limit.
#[derive(Clone, Default)]
pub struct CpuShare(pub(crate) Option<Arc<Ledger>>);

/// The node's last request of an account without a debt.
#[derive(Default)]
pub(super) struct Activity {
    until_ns: AtomicU64,
    /// The address of the account's [`CpuDebt`].
    account: AtomicUsize,
}

/// The state of a share.
#[derive(Default)]
pub(super) struct CpuDebt {
    /// The percentage of all cores that the account may use. 0 means no limit.
    percent: usize,
    activity: Arc<Activity>,
    /// The time since [`ORIGIN`] at which the account will have earned its work.
    earned_at_ns: AtomicU64,
    /// Whether any work has taken long. Only then is the thread's clock read, which takes a system call.
    has_long_work: AtomicBool,
    queue: Mutex<()>,
    turn: Arc<Mutex<()>>,
}

/// A guard that keeps a busy account's other work waiting.
#[derive(Default)]
pub struct CpuTurn {
    _turn: Option<OwnedMutexGuard<()>>,
}

/// A guard that charges its thread's CPU time until it is dropped.
pub struct CpuTimer(Option<(Arc<Ledger>, Stopwatch)>);

/// The start of a piece of work on one thread. The elapsed time would include waits and other threads' work.
#[derive(Clone, Copy)]
pub(super) struct Stopwatch {
    pub(super) started: Instant,
    thread_time: Option<Duration>,
}

impl CpuShare {
    /// Records a request, which makes the account active.
    #[inline]
    pub fn note_request(&self) {
        if let Some(ledger) = &self.0 {
            ledger.cpu.note_request(Instant::now());
        }
    }

    /// Returns whether the account must run one piece of work at a time.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.debt() > BUSY_DEBT
    }

    /// Returns how long the account's next work must wait.
    #[must_use]
    pub fn time_behind(&self) -> Duration {
        self.debt().saturating_sub(BURST_DEBT)
    }

    /// Waits until the account may start more work. Hold the turn during that work.
    pub async fn turn(&self) -> CpuTurn {
        let Some(own) = self.limited().filter(|_| self.is_busy()) else {
            return CpuTurn::default();
        };
        let _first = own.cpu.queue.lock().await;
        if !self.is_busy() {
            return CpuTurn::default();
        }
        let turn = Arc::clone(&own.cpu.turn).lock_owned();
        let turn = tokio::time::timeout(TURN_WAIT_MAX, turn).await.ok();
        tokio::time::sleep(self.time_behind()).await;
        CpuTurn { _turn: turn }
    }

    /// Runs a future, and charges its long polls. Those of a busy account run outside the runtime's workers.
    #[inline]
    pub fn run<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let Some(own) = self.limited() else {
                return work.as_mut().poll(context);
            };
            let watch = own.cpu.start();
            let poll = if own.cpu.debt_at(watch.started) > BUSY_DEBT {
                outside_workers(|| work.as_mut().poll(context))
            } else {
                work.as_mut().poll(context)
            };
            if let Some(time) = own.cpu.long_time(watch) {
                own.cpu.charge_cpu(time, watch.started);
            }
            poll
        })
    }

    /// Starts to charge this thread's time, however short it is.
    #[must_use]
    pub fn timer(&self) -> CpuTimer {
        CpuTimer(self.limited().map(|own| {
            let watch = Stopwatch {
                started: Instant::now(),
                thread_time: Some(thread_time()),
            };
            (Arc::clone(own), watch)
        }))
    }

    /// Returns whether a commit of this size is charged.
    #[must_use]
    pub const fn is_large_commit(bytes: usize) -> bool {
        bytes >= LARGE_COMMIT_BYTES
    }

    /// Charges a large commit. One thread commits all writes, so the price does not depend on the cores.
    pub fn charge_commit(&self, bytes: usize) {
        if let Some(own) = self.limited() {
            let price = Duration::from_secs_f64(bytes as f64 / COMMIT_BYTES_PER_SECOND);
            own.cpu.charge(price / BUILD_SLOWDOWN, Instant::now());
        }
    }

    fn limited(&self) -> Option<&Arc<Ledger>> {
        self.0.as_ref().filter(|ledger| ledger.cpu.percent > 0)
    }

    fn debt(&self) -> Duration {
        let own = self.limited();
        own.map_or(Duration::ZERO, |own| own.cpu.debt_at(Instant::now()))
    }
}

impl CpuDebt {
    pub(super) fn new(percent: usize, activity: &Arc<Activity>) -> Self {
        Self {
            percent,
            activity: Arc::clone(activity),
            ..Self::default()
        }
    }

    pub(super) fn debt_at(&self, now: Instant) -> Duration {
        let earned_at_ns = self.earned_at_ns.load(Ordering::Relaxed);
        Duration::from_nanos(earned_at_ns.saturating_sub(nanos(now)))
    }

    pub(super) fn start(&self) -> Stopwatch {
        Stopwatch {
            started: Instant::now(),
            thread_time: self.has_long_work.load(Ordering::Relaxed).then(thread_time),
        }
    }

    /// Returns the CPU time of the work if that was expensive, and other accounts were active.
    pub(super) fn long_time(&self, watch: Stopwatch) -> Option<Duration> {
        if self.percent == 0 || watch.started.elapsed() < LONG_WORK * BUILD_SLOWDOWN {
            return None;
        }
        self.has_long_work.store(true, Ordering::Relaxed);
        let time = watch.cpu_time()?;
        (time >= LONG_WORK && self.has_active_neighbour(watch.started)).then_some(time)
    }

    /// Accounts with a debt are not active, so that they do not slow each other down on an otherwise idle node.
    fn note_request(&self, now: Instant) {
        if self.debt_at(now).is_zero() {
            let Activity { until_ns, account } = &*self.activity;
            until_ns.store(nanos(now + ACTIVE_TIME), Ordering::Relaxed);
            account.store(self.address(), Ordering::Relaxed);
        }
    }

    fn charge_cpu(&self, time: Duration, started: Instant) {
        let cores = self.percent as f64 * *CORES as f64 / 100.0;
        self.charge(time.div_f64(cores), started);
    }

    fn charge(&self, price: Duration, started: Instant) {
        if self.has_active_neighbour(started) {
            let earned_at_ns = &self.earned_at_ns;
            earned_at_ns.fetch_max(nanos(started), Ordering::Relaxed);
            earned_at_ns.fetch_add(price.as_nanos() as u64, Ordering::Relaxed);
            earned_at_ns.fetch_min(nanos(Instant::now() + DEBT_MAX), Ordering::Relaxed);
        }
    }

    fn has_active_neighbour(&self, since: Instant) -> bool {
        let Activity { until_ns, account } = &*self.activity;
        until_ns.load(Ordering::Relaxed) > nanos(since)
            && account.load(Ordering::Relaxed) != self.address()
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Stopwatch {
    fn cpu_time(self) -> Option<Duration> {
        let start = self.thread_time?;
        Some(thread_time().saturating_sub(start) / BUILD_SLOWDOWN)
    }
}

impl Drop for CpuTimer {
    fn drop(&mut self) {
        if let Some((ledger, watch)) = &self.0
            && let Some(time) = watch.cpu_time()
        {
            ledger.cpu.charge_cpu(time, watch.started);
        }
    }
}

/// Runs `work` on this thread, while another thread takes over its duties as a worker of the runtime.
pub fn outside_workers<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

fn nanos(at: Instant) -> u64 {
    at.saturating_duration_since(*ORIGIN).as_nanos() as u64
}

fn thread_time() -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for writes.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    assert_eq!(status, 0, "every supported system has this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_charged_only_while_another_account_without_a_debt_is_active() {
        let activity = Arc::default();
        let [greedy, other] = [10, 10].map(|percent| CpuDebt::new(percent, &activity));
        let (start, price) = (*ORIGIN, Duration::from_secs(2));
        let debt_after_work = |account: &CpuDebt, at: Instant| {
            account.charge(price, at);
            account.debt_at(start)
        };
        greedy.note_request(start);
        assert_eq!(debt_after_work(&greedy, start), Duration::ZERO);
        other.note_request(start);
        assert_eq!(debt_after_work(&greedy, start), price);
        assert_eq!(debt_after_work(&greedy, start + ACTIVE_TIME), price);
        greedy.note_request(start);
        assert_eq!(debt_after_work(&other, start), Duration::ZERO);
        assert_eq!(debt_after_work(&greedy, start), 2 * price);
    }
}
