//! Simulated processes. Every task belongs to the process that spawned it, including openraft's own tasks, so a crash or
//! a pause stops them all at the same instant.

use std::any::Any;
use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, mem};

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_sim::{SimInstant, SimRuntime, SimSleep};
use parking_lot::Mutex;
use tracing_subscriber::fmt::format::Writer;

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
}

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
        drop(SimRuntime::spawn(supervise(Some(self.clone()), task)));
    }
}

/// Starts a task that belongs to no process.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    drop(SimRuntime::spawn(supervise(None, task)));
}

/// Polls a task while its process is running, and reports its panic.
fn supervise<F: Future>(process: Option<Process>, task: F) -> impl Future<Output = F::Output> {
    let (mut task, mut is_registered) = (Some(Box::pin(task)), false);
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
    SimInstant::try_now().map_or(Duration::ZERO, SimInstant::elapsed_since_start)
}

pub fn sleep(duration: Duration) -> SimSleep {
    SimRuntime::sleep(duration)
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

/// openraft's simulated runtime, whose new tasks inherit the process of the spawning task.
#[derive(Debug)]
pub struct ProcessRuntime(SimRuntime);

impl AsyncRuntime for ProcessRuntime {
    type JoinError = <SimRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <SimRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = SimSleep;
    type Instant = SimInstant;
    type TimeoutError = <SimRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = openraft_rt_sim::SimTimeout<T>;
    type ThreadLocalRng = <SimRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <SimRuntime as AsyncRuntime>::Mpsc;
    type Watch = <SimRuntime as AsyncRuntime>::Watch;
    type Oneshot = <SimRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <SimRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        SimRuntime::spawn(supervise(CURRENT.with_borrow(Clone::clone), future))
    }

    fn sleep(duration: Duration) -> SimSleep {
        SimRuntime::sleep(duration)
    }

    fn sleep_until(deadline: SimInstant) -> SimSleep {
        SimRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        SimRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: SimInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        SimRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        SimRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        SimRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(SimRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
