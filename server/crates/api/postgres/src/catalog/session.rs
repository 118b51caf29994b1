//! The connection state that a catalog query reads and changes.

use kalam_model::Timestamp;

use crate::protocol::Error;
use crate::protocol::settings::Scope;

/// The connection on which a query runs.
pub(crate) trait Session {
    fn setting(&self, name: &str) -> Option<String>;
    fn settings(&self) -> Vec<(String, String)>;
    fn set_setting(&mut self, name: &str, value: &str, scope: Scope) -> Result<(), Error>;
    fn backend_pid(&self) -> i32;
    /// Returns the start of the statement.
    fn now(&self) -> Timestamp;
    /// Returns whether the lock was acquired or released.
    fn advisory_lock(&mut self, request: LockRequest) -> Result<bool, Error>;
    /// Queues DDL, which the connection runs before it returns the result.
    fn run_after_query(&mut self, sql: String) -> Result<(), Error>;
    /// Fails if the statement was cancelled or has timed out.
    fn check_interrupt(&self) -> Result<(), Error>;
}

/// One call of an advisory lock function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockRequest {
    Lock(LockKey, Scope),
    TryLock(LockKey, Scope),
    Unlock(LockKey),
    UnlockAll,
}

/// The key of an advisory lock. As in PostgreSQL, the two key spaces do not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum LockKey {
    Single(i64),
    Pair(i32, i32),
}
