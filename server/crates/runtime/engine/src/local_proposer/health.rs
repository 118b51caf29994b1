//! [`Health`], which stops all writes after a storage failure and during shutdown.

use std::sync::Arc;

use kalam_state::Error;
use parking_lot::RwLock;

/// The state that decides whether writes are accepted, shared by all threads that write.
#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    state: Arc<RwLock<State>>,
}

/// The state of the proposer. Only `Accepting` allows new writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Accepting,
    Closing,
    /// A commit or fsync has run out of space. Writes resume once RocksDB has recovered.
    OutOfSpace,
    /// The recovery from `OutOfSpace` has failed for another reason than space.
    DiskFull,
    /// A commit or fsync has failed. The contents of the disk are unknown, so no further write can be acknowledged
    /// (I12).
    Failed {
        reason: String,
    },
}

impl Health {
    pub(super) fn check(&self) -> Result<(), Error> {
        match &*self.state.read() {
            State::Accepting => Ok(()),
            State::Closing => Err(Error::ShuttingDown),
            State::OutOfSpace => Err(Error::OutOfSpace),
            State::DiskFull => Err(Error::DiskFull),
            State::Failed { reason } => Err(Error::StorageUnavailable {
                reason: reason.clone(),
            }),
        }
    }

    /// Works like [`check`](Self::check), but succeeds while the engine is closing, because the writer thread still
    /// applies the queued commands then.
    pub(super) fn check_failure(&self) -> Result<(), Error> {
        match self.check() {
            Err(Error::ShuttingDown) => Ok(()),
            other => other,
        }
    }

    /// Returns the error that explains why the writer thread has not completed a commit.
    pub(super) fn stopped_error(&self) -> Error {
        self.check().err().unwrap_or(Error::StorageUnavailable {
            reason: "the writer thread has stopped".to_owned(),
        })
    }

    /// Records a storage failure. Only the first failure is kept.
    pub(super) fn fail(&self, error: &kalam_store::Error) {
        let mut state = self.state.write();
        if matches!(*state, State::Accepting | State::Closing) {
            let cause = std::error::Error::source(error).map(ToString::to_string);
            tracing::error!(%error, cause, "storage failure: the server no longer accepts writes");
            *state = match error {
                kalam_store::Error::DiskFull(_) => State::OutOfSpace,
                other => State::Failed {
                    reason: other.to_string(),
                },
            };
        }
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        *self.state.read() == State::OutOfSpace
    }

    /// Records the outcome of an attempt to resume after the disk was out of space.
    pub(super) fn resume(&self, outcome: Result<(), Error>) {
        *self.state.write() = match outcome {
            Ok(()) => {
                tracing::info!(
                    "the storage has recovered from a full disk, and accepts writes again"
                );
                State::Accepting
            }
            Err(Error::Store(kalam_store::Error::DiskFull(_))) => return,
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(%error, cause, "the storage cannot recover from a full disk: restart the server");
                State::DiskFull
            }
        };
    }

    pub(super) fn fail_because(&self, reason: &str) {
        *self.state.write() = State::Failed {
            reason: reason.to_owned(),
        };
    }

    pub(super) fn close(&self) {
        let mut state = self.state.write();
        if *state == State::Accepting {
            *state = State::Closing;
        }
    }
}
