//! The most recent statements that have failed on this node. They are kept only in memory, and erased with their user.

use std::collections::VecDeque;

use kalam_model::{ErrorCode, Timestamp, UserId};
use parking_lot::Mutex;

/// The number of statements that are kept.
const STATEMENTS_MAX: usize = 1_000;

/// A failed statement, without its literals and parameter values.
#[derive(Clone, Debug)]
pub struct FailedStatement {
    pub at: Timestamp,
    pub user: UserId,
    /// The user that `user` has impersonated.
    pub as_user: Option<UserId>,
    pub sql: String,
    pub code: ErrorCode,
    /// The part of the error that cannot contain a value.
    pub reason: Option<String>,
    pub request_id: Option<String>,
}

impl FailedStatement {
    fn users(&self) -> impl Iterator<Item = &UserId> {
        [&self.user].into_iter().chain(&self.as_user)
    }
}

/// The log: the next id, and the statements with their ids, oldest first.
#[derive(Default)]
pub struct FailedStatements(Mutex<(u64, VecDeque<(u64, FailedStatement)>)>);

impl FailedStatements {
    /// Adds a statement, unless one of its users is purged. That is checked under the lock, so no purge misses it.
    pub fn push(&self, failure: FailedStatement, is_purged: impl Fn(&UserId) -> bool) {
        let (next_id, statements) = &mut *self.0.lock();
        if !failure.users().any(is_purged) {
            if statements.len() == STATEMENTS_MAX {
                statements.pop_front();
            }
            statements.push_back((*next_id, failure));
            *next_id += 1;
        }
    }

    pub fn all(&self) -> Vec<(u64, FailedStatement)> {
        self.0.lock().1.iter().cloned().collect()
    }

    /// Removes the statements of the users who are purged.
    pub fn erase(&self, is_purged: impl Fn(&UserId) -> bool) {
        (self.0.lock().1).retain(|(_, failure)| !failure.users().any(&is_purged));
    }
}
