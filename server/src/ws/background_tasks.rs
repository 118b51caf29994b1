//! The tasks that run on behalf of a socket: logins, loads (reads of initial snapshots) and statements. They are
//! aborted when the socket closes.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kalam_engine::Engine;
use kalam_engine::cluster::UserRows;
use kalam_engine::live::{LoadJob, LoadResult};
use kalam_executor::{RequestMemory, Session};
use kalam_model::Timestamp;
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::response::RequestError;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinSet};

use super::query_result::QueryResultFrame;

/// Maximum concurrent statements per socket. At the limit, the socket reads no further messages.
const QUERIES_MAX: usize = 128;

/// Maximum loads per socket that are running or hold rows the socket has not taken yet. Further loads are queued. Each
/// load holds up to one batch in memory.
const LOADS_MAX: usize = 4;

/// Maximum started loads across all sockets. Each occupies a blocking thread, even while it is paused. The limit is far
/// below the size of the runtime's thread pool, so a load with a permit always gets a thread.
const LOADS_STARTED_MAX: usize = 64;

/// Concurrently running loads per CPU. Loads spend more time waiting for the disk than computing.
const LOADS_PER_CPU: usize = 2;

/// Maximum subscriptions of one socket that resume as one load.
const RESUMES_PER_LOAD_MAX: usize = 64;

/// Maximum resumes that compete with other loads for a thread. The rest wait in arrival order, so that a wave of
/// reconnects does not delay the established sockets.
const RESUMES_ADMITTED_MAX: usize = 8;

/// A job that has not started.
type WaitingLoad = (LoadJob, Arc<LoadLimiter>);

/// The server-wide limits on started and running loads.
pub(super) struct LoadLimiter {
    resumes: Arc<Semaphore>,
    started: Arc<Semaphore>,
    running: Arc<Semaphore>,
    memory: Arc<RequestMemory>,
    /// The engine of a cluster member, which must catch up before a subscription starts.
    member: Option<Arc<Engine>>,
}

impl LoadLimiter {
    pub(super) fn new(engine: &Arc<Engine>, memory: &Arc<RequestMemory>) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            resumes: Arc::new(Semaphore::new(RESUMES_ADMITTED_MAX)),
            started: Arc::new(Semaphore::new(LOADS_STARTED_MAX)),
            running: Arc::new(Semaphore::new(LOADS_PER_CPU * processors)),
            memory: Arc::clone(memory),
            member: engine.cluster().map(|_| Arc::clone(engine)),
        }
    }
}

/// Acquires a permit. Waiters are served in FIFO order.
async fn permit(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = Arc::clone(semaphore).acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

/// The outcome of a background task.
pub(super) enum TaskOutcome {
    Authenticated(Result<ConnectionAuth, RequestError>),
    /// The results of a load, and the jobs that it has left for a later one.
    Loaded(Vec<LoadResult>, Vec<WaitingLoad>),
    /// A subscription could not start, because this node could not catch up with its cluster.
    Unavailable(String),
    QueryFinished(QueryResultFrame),
    TurnFinished(FinishedTurn),
    /// The marker of a `sync` was sent, unless this node could not catch up with its cluster.
    MarkerSent(Result<(), String>),
    /// The task panicked, so the connection's state can no longer be trusted.
    Panicked,
}

/// The outcome of a query that belongs to a transaction.
pub(super) struct FinishedTurn {
    pub transaction: String,
    /// `None` if the transaction is closed.
    pub session: Option<Box<Session>>,
    pub result: QueryResultFrame,
}

/// The background tasks of one socket. It allocates nothing while no task is running.
#[derive(Default)]
pub(super) struct BackgroundTasks(Option<Box<RunningTasks>>);

/// The running tasks of a socket, and their counts by kind.
#[derive(Default)]
struct RunningTasks {
    tasks: JoinSet<TaskOutcome>,
    logins: usize,
    queries: usize,
    loads: usize,
    /// Loads queued behind `LOADS_MAX`. There is at most one per subscription.
    waiting: VecDeque<WaitingLoad>,
}

impl BackgroundTasks {
    pub(super) fn login(
        &mut self,
        login: impl Future<Output = Result<ConnectionAuth, RequestError>> + Send + 'static,
    ) {
        let running = self.running();
        running.logins += 1;
        running
            .tasks
            .spawn(async { TaskOutcome::Authenticated(login.await) });
    }

    pub(super) fn query(
        &mut self,
        response: impl Future<Output = QueryResultFrame> + Send + 'static,
    ) {
        self.start_query(response, TaskOutcome::QueryFinished);
    }

    pub(super) fn turn(&mut self, turn: impl Future<Output = FinishedTurn> + Send + 'static) {
        self.start_query(turn, TaskOutcome::TurnFinished);
    }

    pub(super) fn marker(
        &mut self,
        sent: impl Future<Output = Result<(), String>> + Send + 'static,
    ) {
        self.start_query(sent, TaskOutcome::MarkerSent);
    }

    fn start_query<T: 'static>(
        &mut self,
        query: impl Future<Output = T> + Send + 'static,
        outcome: fn(T) -> TaskOutcome,
    ) {
        // The future has several kilobytes, which spawning and joining would copy about ten times.
        let query = Box::pin(query);
        let running = self.running();
        running.queries += 1;
        running.tasks.spawn(async move { outcome(query.await) });
    }

    pub(super) fn load(&mut self, job: LoadJob, limiter: Arc<LoadLimiter>) {
        let running = self.running();
        // Drop obsolete loads. Otherwise a client that keeps resubscribing with the same id could fill the memory with
        // them.
        running.waiting.retain(|(waiting, _)| waiting.is_needed());
        let is_resume = job.is_resume();
        running.waiting.push_back((job, limiter));
        // A resume starts at the next poll, together with the others that the socket has read by then.
        if !is_resume {
            running.start_loads();
        }
    }

    fn running(&mut self) -> &mut RunningTasks {
        self.0.get_or_insert_default()
    }

    /// Returns whether any statement is still running.
    pub(super) fn has_queries(&self) -> bool {
        self.0.as_ref().is_some_and(|running| running.queries > 0)
    }

    /// Returns whether the socket may read another message. It may not during a login, because later
    /// messages depend on its outcome.
    pub(super) fn accepts_messages(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|running| running.logins == 0 && running.queries < QUERIES_MAX)
    }

    /// Polls for the next finished task.
    pub(super) fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<TaskOutcome> {
        let Some(running) = &mut self.0 else {
            return Poll::Pending;
        };
        let done = ready!(running.poll_done(cx));
        if running.tasks.is_empty() {
            self.0 = None;
        }
        Poll::Ready(done)
    }
}

impl RunningTasks {
    fn start_loads(&mut self) {
        while self.loads < LOADS_MAX
            && let Some((job, limiter)) = self.waiting.pop_front()
        {
            self.loads += 1;
            let mut jobs = vec![job];
            while jobs[0].is_resume()
                && jobs.len() < RESUMES_PER_LOAD_MAX
                && let Some(at) = self.waiting.iter().position(|(job, _)| job.is_resume())
            {
                jobs.extend(self.waiting.remove(at).map(|(job, _)| job));
            }
            self.tasks.spawn(load(jobs, limiter));
        }
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<TaskOutcome> {
        self.start_loads();
        let joined = ready!(self.tasks.poll_join_next(cx)).expect("at least one task is running");
        let mut done = joined.unwrap_or_else(|error: JoinError| {
            debug_assert!(
                error.is_panic(),
                "tasks are only aborted when their set is dropped"
            );
            TaskOutcome::Panicked
        });
        if let TaskOutcome::Loaded(_, rest) = &mut done {
            for waiting in rest.drain(..).rev() {
                self.waiting.push_front(waiting);
            }
        }
        match done {
            TaskOutcome::Authenticated(_) => self.logins -= 1,
            TaskOutcome::QueryFinished(_)
            | TaskOutcome::TurnFinished(_)
            | TaskOutcome::MarkerSent(_) => self.queries -= 1,
            TaskOutcome::Loaded(..) | TaskOutcome::Unavailable(_) => {
                self.loads -= 1;
                self.start_loads();
            }
            TaskOutcome::Panicked => {}
        }
        Poll::Ready(done)
    }
}

/// Runs one job, or several resumes, behind one read barrier and on one thread.
async fn load(mut jobs: Vec<LoadJob>, limiter: Arc<LoadLimiter>) -> TaskOutcome {
    let (user, is_resume) = (jobs[0].user().clone(), jobs[0].is_resume());
    let member = limiter.member.clone();
    if let Some(engine) = &member
        && jobs[0].starts_subscription()
        && let Err(error) = engine
            .catch_up_with(UserRows::of(&user), Duration::ZERO)
            .await
    {
        return TaskOutcome::Unavailable(error.to_string());
    }
    let (turn, cpu) = (jobs[0].turn(), jobs[0].cpu_share());
    let turn = (turn.await, cpu.turn().await);
    // The load ends with its first large query, because a second reservation could wait for the first.
    let (mut memory, mut rejected, mut admitted) = (None, Vec::new(), 0);
    while memory.is_none() && admitted < jobs.len() {
        let (sql, params) = jobs[admitted].query().unwrap_or_default();
        let reserved = limiter.memory.reserve_syntax(&user, sql, params).await;
        match reserved {
            Ok(reserved) => {
                memory = reserved;
                admitted += 1;
            }
            Err(error) => rejected.push(jobs.remove(admitted).reject(error.to_string())),
        }
    }
    let postponed = jobs.split_off(admitted);
    let admission = match is_resume {
        true => Some(permit(&limiter.resumes).await),
        false => None,
    };
    // A load keeps running for a while after its socket closes, so the blocking task owns the permits.
    let started_permit = permit(&limiter.started).await;
    let running_permit = permit(&limiter.running).await;
    drop(admission);
    let load = tokio::task::spawn_blocking(move || {
        let _held = (cpu.timer(), started_permit, memory, turn);
        let running_permit = Cell::new(Some(running_permit));
        let runtime = Handle::current();
        let pause = |while_paused: &mut dyn FnMut()| {
            drop(running_permit.take());
            while_paused();
            running_permit.set(Some(runtime.block_on(permit(&limiter.running))));
        };
        let (mut results, rest) = LoadJob::run_together(jobs, &pause, &Timestamp::now);
        results.extend(rejected);
        let rest = rest.into_iter().chain(postponed);
        let rest = Vec::from_iter(rest.map(|job| (job, Arc::clone(&limiter))));
        TaskOutcome::Loaded(results, rest)
    });
    let outcome = load.await.unwrap_or(TaskOutcome::Panicked);
    // A load reads only this node's replica, which may have been deleted meanwhile.
    if member.is_some_and(|engine| engine.store().remote_group_of(&user).is_some()) {
        return TaskOutcome::Unavailable("the user's rows are now on other nodes".to_owned());
    }
    outcome
}

#[cfg(test)]
mod tests;
