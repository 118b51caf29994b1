//! The [`Proposer`] trait, through which every command is ordered and applied.
//!
//! `kalam-engine` has the implementation for a single node, and `kalam-raft` has the one for a cluster.

mod drafter;

use kalam_model::{ApplyResult, Command, GroupId, Rejection};

use crate::cluster::{BoxFuture, Cluster, JobResult, Term};
use crate::error::Error;

pub use drafter::{APPLY_STACK_BYTES, DraftTimes, Drafter};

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
pub fn expect_done(applied: ApplyResult) -> Result<(), Error> {
    match applied {
        ApplyResult::Done => Ok(()),
        other => Err(unexpected(other)),
    }
}

/// Converts a result that the caller does not handle itself into an error.
pub fn unexpected(applied: ApplyResult) -> Error {
    match applied {
        ApplyResult::Rejected(Rejection::NeededByPolicy { policy, table }) => {
            Error::NeededByPolicy { policy, table }
        }
        ApplyResult::Rejected(Rejection::NeededByConstraint { constraint, table }) => {
            Error::NeededByConstraint { constraint, table }
        }
        ApplyResult::Rejected(Rejection::NeededByTrigger { trigger, table }) => {
            Error::NeededByTrigger { trigger, table }
        }
        ApplyResult::Rejected(Rejection::NeededByFunction { function }) => {
            Error::NeededByFunction { function }
        }
        ApplyResult::Rejected(Rejection::UserPurged { user }) => Error::WriteForPurgedUser(user),
        ApplyResult::Rejected(Rejection::Locked { .. }) => Error::Locked { holder: None },
        ApplyResult::Rejected(Rejection::LockLost) => Error::SchemaLockLost,
        other => Error::UnexpectedResult(Box::new(other)),
    }
}
