//! What runs beside a socket: logins, loads and statements. All of it ends with the socket.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use kalam_engine::live::{LoadJob, Loaded};
use kalam_model::Timestamp;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinSet};

use super::query_result::Answered;
use crate::auth::Proof;
use crate::http::Failure;

/// Statements of one socket that run at the same time. While there are as many, no more messages are read.
const QUERIES_MAX: usize = 128;

/// Loads of one socket that run at the same time, or have read rows that the socket has not taken; more wait. Each holds
/// up to a batch in memory.
const LOADS_MAX: usize = 4;

/// Loads of all sockets that have begun. Each has a thread, also while others go first; far fewer than the runtime has,
/// so that one whose turn it is always gets its thread.
const LOADS_BEGUN_MAX: usize = 64;

/// Loads that run at the same time, for each processor: they wait for the disk more than they compute.
const LOADS_PER_PROCESSOR: usize = 2;

/// Who may load. All sockets of a server share it.
pub(super) struct Turns {
    begun: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

impl Turns {
    pub(super) fn new() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            begun: Arc::new(Semaphore::new(LOADS_BEGUN_MAX)),
            running: Arc::new(Semaphore::new(LOADS_PER_PROCESSOR * processors)),
        }
    }
}

/// In the order in which they ask.
async fn permit(of: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = Arc::clone(of).acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

/// What a job gave.
pub(super) enum Done {
    Authenticated(Result<Proof, Failure>),
    Loaded(Loaded),
    Answered(Answered),
    /// A defect of the server, after which the connection has no right state.
    Panicked,
}

/// The jobs of a socket.
#[derive(Default)]
pub(super) struct Jobs(Option<Box<Running>>);

/// There is none while nothing runs.
#[derive(Default)]
struct Running {
    jobs: JoinSet<Done>,
    logins: usize,
    queries: usize,
    loads: usize,
    /// Loads that wait for others of the socket: at most one for each subscription.
    waiting: VecDeque<(LoadJob, Arc<Turns>)>,
}

impl Jobs {
    pub(super) fn login(
        &mut self,
        login: impl Future<Output = Result<Proof, Failure>> + Send + 'static,
    ) {
        let running = self.running();
        running.logins += 1;
        running
            .jobs
            .spawn(async { Done::Authenticated(login.await) });
    }

    pub(super) fn query(&mut self, answer: impl Future<Output = Answered> + Send + 'static) {
        let running = self.running();
        running.queries += 1;
        running.jobs.spawn(async { Done::Answered(answer.await) });
    }

    pub(super) fn load(&mut self, job: LoadJob, turns: Arc<Turns>) {
        let running = self.running();
        // Else a client that subscribes with one id again and again fills the memory with what it asked for before.
        running.waiting.retain(|(waiting, _)| waiting.is_wanted());
        running.waiting.push_back((job, turns));
        running.begin_loads();
    }

    fn running(&mut self) -> &mut Running {
        self.0.get_or_insert_default()
    }

    /// Whether answers to statements are still to come.
    pub(super) fn has_queries(&self) -> bool {
        self.0.as_ref().is_some_and(|running| running.queries > 0)
    }

    /// Whether another message can be taken. After a login, messages may be written in another form.
    pub(super) fn takes_more(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|running| running.logins == 0 && running.queries < QUERIES_MAX)
    }

    /// Waits for the next job that is done.
    pub(super) fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Done> {
        let Some(running) = &mut self.0 else {
            return Poll::Pending;
        };
        let done = ready!(running.poll_done(cx));
        if running.jobs.is_empty() {
            self.0 = None;
        }
        Poll::Ready(done)
    }
}

impl Running {
    fn begin_loads(&mut self) {
        while self.loads < LOADS_MAX
            && let Some((job, turns)) = self.waiting.pop_front()
        {
            self.loads += 1;
            self.jobs.spawn(load(job, turns));
        }
    }

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Done> {
        let joined = ready!(self.jobs.poll_join_next(cx)).expect("something runs");
        let done = joined.unwrap_or_else(|error: JoinError| {
            debug_assert!(error.is_panic(), "jobs are aborted with their set only");
            Done::Panicked
        });
        match done {
            Done::Authenticated(_) => self.logins -= 1,
            Done::Answered(_) => self.queries -= 1,
            Done::Loaded(_) => {
                self.loads -= 1;
                self.begin_loads();
            }
            Done::Panicked => {}
        }
        Poll::Ready(done)
    }
}

async fn load(job: LoadJob, turns: Arc<Turns>) -> Done {
    // A load goes on for a while when its socket is gone; so its permits are its own.
    let begun = permit(&turns.begun).await;
    let turn = permit(&turns.running).await;
    let load = tokio::task::spawn_blocking(move || {
        let _begun = begun;
        let turn = Cell::new(Some(turn));
        let runtime = Handle::current();
        let pause = |meanwhile: &mut dyn FnMut()| {
            drop(turn.take());
            meanwhile();
            turn.set(Some(runtime.block_on(permit(&turns.running))));
        };
        job.run_with(&pause, &Timestamp::now)
    });
    load.await.map_or(Done::Panicked, Done::Loaded)
}

#[cfg(test)]
mod tests;
