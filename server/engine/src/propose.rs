//! The [`Proposer`] trait, through which every command is ordered and applied.
//!
//! The single-node implementation, [`LocalProposer`], uses group commit. One thread takes all queued commands, applies
//! each in its own savepoint of one batch, commits the batch with a single fsync and then returns all results.

mod local;
mod sync_timer;

use std::pin::Pin;
use std::sync::Arc;

use kalam_model::{ApplyResult, Command, GroupId, Rejection};
use parking_lot::RwLock;

use crate::error::Error;

pub(crate) use local::LocalOptions;
pub use local::LocalProposer;

/// The future result of a proposed command.
pub type Proposing<'a> = Pin<Box<dyn Future<Output = Result<ApplyResult, Error>> + Send + 'a>>;

/// The interface for submitting a command to a group. `propose` returns once the command is applied and durable.
/// Dropping the future does not cancel the command.
pub trait Proposer: Send + Sync {
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_>;
}

/// Converts any result other than `Done` into an error.
pub(crate) fn expect_done(applied: ApplyResult) -> Result<(), Error> {
    match applied {
        ApplyResult::Done => Ok(()),
        other => Err(unexpected(other)),
    }
}

/// Converts a result that the caller does not handle itself into an error.
pub(crate) fn unexpected(applied: ApplyResult) -> Error {
    match applied {
        ApplyResult::Rejected(Rejection::NeededByPolicy { policy, table }) => {
            Error::NeededByPolicy { policy, table }
        }
        other => Error::UnexpectedResult(Box::new(other)),
    }
}

/// The state that decides whether writes are accepted, shared by all threads that write.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    state: Arc<RwLock<State>>,
}

/// The state of the proposer. Only `Accepting` allows new writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Accepting,
    Closing,
    DiskFull,
    /// A commit or fsync has failed. The contents of the disk are unknown, so no further write can be acknowledged
    /// (I12).
    Failed {
        reason: String,
    },
}

impl Health {
    pub(crate) fn check(&self) -> Result<(), Error> {
        match &*self.state.read() {
            State::Accepting => Ok(()),
            State::Closing => Err(Error::ShuttingDown),
            State::DiskFull => Err(Error::DiskFull),
            State::Failed { reason } => Err(Error::StorageUnavailable {
                reason: reason.clone(),
            }),
        }
    }

    /// Works like [`check`](Self::check), but succeeds while the engine is closing, because the writer thread still
    /// applies the queued commands then.
    pub(crate) fn check_failure(&self) -> Result<(), Error> {
        match self.check() {
            Err(Error::ShuttingDown) => Ok(()),
            other => other,
        }
    }

    /// Records a storage failure. Only the first failure is kept.
    pub(crate) fn fail(&self, error: &kalam_store::Error) {
        let mut state = self.state.write();
        if matches!(*state, State::Accepting | State::Closing) {
            let cause = std::error::Error::source(error).map(ToString::to_string);
            tracing::error!(%error, cause, "storage failure: the server no longer accepts writes");
            *state = match error {
                kalam_store::Error::DiskFull(_) => State::DiskFull,
                other => State::Failed {
                    reason: other.to_string(),
                },
            };
        }
    }

    fn fail_because(&self, reason: &str) {
        *self.state.write() = State::Failed {
            reason: reason.to_owned(),
        };
    }

    fn close(&self) {
        let mut state = self.state.write();
        if *state == State::Accepting {
            *state = State::Closing;
        }
    }
}
