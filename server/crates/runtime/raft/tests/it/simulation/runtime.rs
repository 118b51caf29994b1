//! Simulated processes. Every task belongs to the process that spawned it, including openraft's own tasks, so a crash or
//! a pause stops them all at the same instant.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, mem};

use futures::FutureExt as _;
use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use openraft_rt::deterministic_rng::DeterministicRng;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};
use tokio::time;
use tracing_subscriber::fmt::format::Writer;

use super::ordered_watch::OrderedWatch;
use super::random;
use super::report::{self, Check};

/// A group of tasks on one host.
#[derive(Clone)]
pub struct Process {
    pub host: usize,
    state: Arc<Mutex<(Status, Vec<Waker>)>>,
}

/// The state of a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Running,
    Paused,
    Killed,
}

thread_local! {
    /// The process whose task is being polled.
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
    /// The virtual time at which the run started.
    static START: Cell<Option<time::Instant>> = const { Cell::new(None) };
    /// The polls so far, while [`trace`] records them.
    static TRACE: RefCell<Option<Vec<TracedPoll>>> = const { RefCell::new(None) };
}

/// The time of a poll, the number of polls before its task was spawned, and the task's host.
pub type TracedPoll = (Duration, usize, Option<usize>);

/// A timer that can be polled without pinning.
pub type Sleep = Pin<Box<time::Sleep>>;

impl Process {
    pub fn new(host: usize) -> Self {
        let state = Arc::new(Mutex::new((Status::Running, Vec::new())));
        Self { host, state }
    }

    pub fn status(&self) -> Status {
        self.state.lock().0
    }

    /// Pauses, resumes or kills the process. A killed process drops its tasks without polling them again.
    pub fn set_status(&self, status: Status) {
        let mut state = self.state.lock();
        if state.0 != Status::Killed {
            state.0 = status;
            state.1.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        drop(tokio::spawn(supervise(Some(self.clone()), task)));
    }
}

/// Starts a task that belongs to no process.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(tokio::spawn(supervise(None, task)));
}

/// Polls a task while its process is running, and reports its panic.
fn supervise<F: Future>(process: Option<Process>, task: F) -> impl Future<Output = F::Output> {
    let (mut task, mut is_registered) = (Some(Box::pin(task)), false);
    let spawned_after = TRACE.with_borrow(|trace| trace.as_ref().map_or(0, Vec::len));
    poll_fn(move |context| {
        if let Some(process) = &process
            && !mem::replace(&mut is_registered, true)
        {
            process.state.lock().1.push(context.waker().clone());
        }
        let running = match (process.as_ref().map(Process::status), &mut task) {
            (Some(Status::Paused), _) | (_, None) => return Poll::Pending,
            (Some(Status::Killed), task) => {
                *task = None;
                return Poll::Pending;
            }
            (Some(Status::Running) | None, Some(running)) => running,
        };
        TRACE.with_borrow_mut(|trace| {
            if let Some(trace) = trace {
                trace.push((
                    now(),
                    spawned_after,
                    process.as_ref().map(|process| process.host),
                ));
            }
        });
        CURRENT.set(process.clone());
        let polled = catch_unwind(AssertUnwindSafe(|| running.as_mut().poll(context)));
        CURRENT.set(None);
        polled.unwrap_or_else(|panic| {
            report_panic(&*panic);
            task = None;
            Poll::Pending
        })
    })
}

/// Returns every poll of a task during `run`.
pub fn trace(run: impl FnOnce()) -> Vec<TracedPoll> {
    TRACE.set(Some(Vec::new()));
    run();
    TRACE.take().unwrap()
}

pub fn report_panic(panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    report::violation(
        Check::NoFailure,
        format!("panic: {}", text.unwrap_or_default()),
    );
}

/// Returns the virtual time since the start of the run.
pub fn now() -> Duration {
    let start = START.get().filter(|_| Handle::try_current().is_ok());
    start.map_or(Duration::ZERO, |start| start.elapsed())
}

pub fn sleep(duration: Duration) -> Sleep {
    Box::pin(time::sleep(duration))
}

/// Prints the log if `KALAMDB_SIMULATION_LOG` is set. Each line starts with the virtual time and the host.
pub fn enable_log() {
    fn prefix(line: &mut Writer<'_>) -> fmt::Result {
        let host = CURRENT.with_borrow(|process| process.as_ref().map(|process| process.host));
        let host = host.map(|host| format!("host{host}")).unwrap_or_default();
        write!(line, "{:9.4} {host:5}", now().as_secs_f64())
    }
    if let Ok(filter) = std::env::var("KALAMDB_SIMULATION_LOG") {
        let log = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .with_timer(prefix as fn(&mut Writer<'_>) -> fmt::Result);
        // Another test may have installed the same subscriber.
        let _ = log.try_init();
    }
}

/// A single-threaded Tokio runtime on a paused clock, which jumps to the next timer when no task can run. Timers have a
/// resolution of one millisecond. New tasks inherit the process of the spawning task.
#[derive(Debug)]
pub struct ProcessRuntime(pub Runtime);

type SeededRuntime = DeterministicRng<TokioRuntime>;

impl AsyncRuntime for ProcessRuntime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = time::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = time::Timeout<T>;
    type ThreadLocalRng = <SeededRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tokio::spawn(supervise(CURRENT.with_borrow(Clone::clone), future))
    }

    fn sleep(duration: Duration) -> time::Sleep {
        time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> time::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        let seeding = SeededRuntime::scope(random::next(), async { SeededRuntime::thread_rng() });
        seeding.now_or_never().unwrap()
    }

    fn new(_threads: usize) -> Self {
        let mut builder = Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        START.set(Some(runtime.block_on(async { time::Instant::now() })));
        Self(runtime)
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
