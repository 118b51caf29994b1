//! The [`Proposer`] trait, through which every command is ordered and applied.
//!
//! The single-node implementation, [`LocalProposer`], uses group commit. One thread takes all queued commands, applies
//! each in its own savepoint of one batch, commits the batch with a single fsync and then returns all results.
//! `kalam-raft` has the implementation for a cluster.

pub(crate) mod audit_scope;
mod drafter;
mod job_proposer;
mod local;
mod sync_timer;

use std::sync::Arc;

use kalam_model::{ApplyResult, Command, GroupId, Rejection};
use parking_lot::RwLock;

use crate::cluster::{BoxFuture, Cluster, Term};
use crate::error::Error;

pub use drafter::{DraftTimes, Drafter};
pub(crate) use job_proposer::{JobProposer, Terms};
pub(crate) use local::LocalOptions;
pub use local::LocalProposer;

pub use crate::cluster::JobResult;

/// The future result of a proposed command.
pub type Proposing<'a> = BoxFuture<'a, Result<ApplyResult, Error>>;

/// The choice of whether each result comes with a snapshot of the rows as of its command. Only commands that change no
/// rows may request one, because several commands share a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinSnapshots {
    Yes,
    No,
}

/// The component that orders commands and applies them.
pub trait Proposer: Send + Sync {
    /// Submits a command to a group. Returns once the command is durable, and applied and published on this node. The
    /// command is applied at most once. Dropping the future does not cancel it.
    ///
    /// A split cluster sends a data command to the groups that own its slices, whichever data group is named.
    fn propose(&self, group: GroupId, command: Command) -> Proposing<'_>;

    /// Returns the term in which this node leads, once the node has applied all commands of earlier terms. A single
    /// node always leads. In a split cluster, this is the term of the main group.
    fn leading_term(&self) -> Option<Term>;

    /// Submits the commands of a background job, in order. They have no effect unless this node still leads in `term`.
    /// The future needs no async runtime.
    ///
    /// In a split cluster, the parts for user groups are sent once the term is confirmed, and can be applied after its end.
    /// They come without snapshots.
    fn propose_as_leader(
        &self,
        term: Term,
        commands: Vec<Command>,
        pin: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>>;

    /// Returns the cluster, or `None` on a single node.
    fn cluster(&self) -> Option<&dyn Cluster>;

    /// Fsyncs all commits so far, regardless of the durability setting. Blocks.
    fn sync(&self) -> Result<(), Error>;

    /// Returns false after the storage has failed or while the proposer is closing.
    fn is_accepting(&self) -> bool;

    /// Returns whether commands fail until the disk has space again. A cluster member exits instead.
    fn is_out_of_space(&self) -> bool {
        false
    }

    /// Stops accepting commands, fsyncs and joins the threads. Blocks, and is idempotent.
    fn close(&self);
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
        ApplyResult::Rejected(Rejection::NeededByConstraint { constraint, table }) => {
            Error::NeededByConstraint { constraint, table }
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
    pub(crate) fn check(&self) -> Result<(), Error> {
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
                kalam_store::Error::DiskFull(_) => State::OutOfSpace,
                other => State::Failed {
                    reason: other.to_string(),
                },
            };
        }
    }

    fn is_out_of_space(&self) -> bool {
        *self.state.read() == State::OutOfSpace
    }

    /// Records the outcome of an attempt to resume after the disk was out of space.
    fn resume(&self, outcome: Result<(), Error>) {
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
