//! Limits the number of query threads that one user's queries occupy.
//!
//! The scheduler is fair between tasks, so a user with a hundred queries would get a hundred turns for each turn of
//! another user. A user's excess tasks therefore wait outside the scheduler's queue.

use std::collections::HashMap;
use std::sync::Arc;

use kalam_model::UserId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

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
