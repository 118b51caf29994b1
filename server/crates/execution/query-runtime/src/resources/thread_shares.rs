//! Limits the number of query threads that one user's queries occupy.
//!
//! The scheduler is fair between tasks, so a user with a hundred queries would get a hundred turns for each turn of
//! another user. A user's excess tasks therefore wait outside the scheduler's queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use kalam_engine::live::{CpuShare, CpuTimer};
use kalam_model::UserId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

/// The number of threads on which one user's queries execute. It is slightly above the number of cores, because an
/// operator may run for a while before it yields.
const EXECUTING_PER_USER: usize = 4;

/// The maximum number of one user's statements that are planned concurrently.
const PLANNING_PER_USER: usize = 6;

/// The number of threads of each kind that remain for other users.
const SPARE_THREADS: usize = 2;

/// The number of threads that execute queries, in addition to the planning threads.
pub(crate) const QUERY_THREADS: usize = EXECUTING_PER_USER + SPARE_THREADS;

/// The maximum number of statements that are planned concurrently.
pub(crate) const PLANNING_THREADS_MAX: usize = PLANNING_PER_USER + SPARE_THREADS;

/// One user's permits for threads.
#[derive(Clone)]
pub(crate) struct UserThreads {
    pub planning: Arc<Semaphore>,
    /// A query holds this semaphore from planning until its last operator has stopped.
    pub executing: Arc<Semaphore>,
}

/// One task's access to its user's threads.
#[derive(Clone)]
pub struct ThreadTurns {
    permits: PollSemaphore,
    cpu: CpuShare,
}

/// A guard that occupies a thread, and charges its time to the user.
pub struct ThreadTurn {
    timer: Option<CpuTimer>,
    permit: Option<OwnedSemaphorePermit>,
    cpu: CpuShare,
}

impl ThreadTurns {
    pub(crate) fn new(threads: &UserThreads, cpu: CpuShare) -> Self {
        let permits = PollSemaphore::new(Arc::clone(&threads.executing));
        Self { permits, cpu }
    }

    /// Waits for a thread. A task of a busy account takes all of its permits, and so runs alone.
    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<ThreadTurn> {
        let count = if self.cpu.is_busy() {
            EXECUTING_PER_USER
        } else {
            1
        };
        let permit = ready!(self.permits.poll_acquire_many(context, count as u32));
        Poll::Ready(ThreadTurn {
            timer: Some(self.cpu.timer()),
            permit,
            cpu: self.cpu.clone(),
        })
    }
}

impl Drop for ThreadTurn {
    /// Returns the permit only once the account has time again. The task that holds it ends within seconds, or with its runtime.
    fn drop(&mut self) {
        drop(self.timer.take());
        let (behind, permit) = (self.cpu.time_behind(), self.permit.take());
        if !behind.is_zero() {
            tokio::spawn(async move {
                tokio::time::sleep(behind).await;
                drop(permit);
            });
        }
    }
}

/// The permits of the users who have running queries.
#[derive(Default)]
pub(crate) struct ThreadShares {
    users: Mutex<HashMap<UserId, UserThreads>>,
}

impl ThreadShares {
    pub fn of(&self, user: &UserId) -> UserThreads {
        let mut users = self.users.lock();
        if let Some(threads) = users.get(user) {
            return threads.clone();
        }
        users.retain(|_, threads| Arc::strong_count(&threads.executing) > 1);
        let threads = UserThreads {
            planning: Arc::new(Semaphore::new(PLANNING_PER_USER)),
            executing: Arc::new(Semaphore::new(EXECUTING_PER_USER)),
        };
        users.insert(user.clone(), threads.clone());
        threads
    }
}
