//! The [`Environment`] trait: the network, the clock, threads and disk writes. A real process and the simulation each
//! implement it.

use std::io;
use std::time::Duration;

use kalam_model::Timestamp;
use kalam_store::Batch;
use openraft::type_config::TypeConfigExt as _;
use openraft::{BasicNode, ChangeMembers, RaftTypeConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;

use crate::proposal::Proposal;
use crate::types::{Entry, LeaderId, Membership, NodeId, Payload, Vote};

/// Everything that a node needs and that is not deterministic.
pub trait Environment: Send + Sync + Sized + 'static {
    /// openraft's defaults with [`Proposal`] as the data. The environment chooses the async runtime, whose timers work
    /// only in tasks started with [`spawn`](Self::spawn).
    type Types: RaftTypeConfig<
            D = Proposal,
            R = (),
            NodeId = NodeId,
            Node = BasicNode,
            Term = u64,
            LeaderId = LeaderId,
            Vote = Vote,
            Membership = Membership,
            MembershipEdit = ChangeMembers<NodeId, BasicNode>,
            Payload = Payload,
            Entry = Entry,
        >;

    /// An authenticated connection to another node.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync + 'static;

    fn connect(&self, address: &str) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Returns the time of the [server's clock](kalam_model::clock).
    fn now(&self) -> Timestamp;

    /// Returns the operating system's time, which [`set_time`](Self::set_time) does not change.
    fn system_time(&self) -> Timestamp;

    /// Sets the server's clock.
    fn set_time(&self, time: Timestamp);

    fn random(&self) -> io::Result<u64>;

    /// Starts a task that must not block. The task is dropped when the environment shuts down.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static);

    /// Starts a task that may block but uses no timers. Tasks with the same name take turns on one thread.
    /// The task is dropped when the environment shuts down.
    fn spawn_worker(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()>;

    /// Runs a function that reads or writes the disk, on behalf of a task that must not block.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> + Send;

    /// Commits a batch without an fsync. Blocks.
    fn commit(&self, batch: Batch) -> io::Result<()>;

    /// Commits a batch, and fsyncs it together with all earlier commits. Polling the future may block.
    fn commit_synced(&self, batch: Batch) -> impl Future<Output = io::Result<()>> + Send;

    /// Drops all tasks, and waits for those that are running. Blocks, and is idempotent.
    fn shut_down(&self);

    /// Returns whether the node should have this bug. Only the simulation overrides it, to test its own checks.
    fn injects(&self, _: InjectedBug) -> bool {
        false
    }
}

/// A bug that the simulation cannot inject through its network or its disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A proposal is applied each time that it is in the log.
    ProposalNumbersIgnored,
    /// A write gets the time of the node that applies it.
    ApplyReadsClock,
    /// The records of a relay are applied whatever their numbers.
    RelayNumbersIgnored,
    /// The old replica of a group is deleted while it is still a voter.
    MoveFinishedEarly,
    /// Two nodes that cannot reach each other do not connect through a third.
    NoProxies,
}

/// A point in time on the environment's monotonic clock.
pub(crate) type Instant<E> = openraft::type_config::alias::InstantOf<<E as Environment>::Types>;

/// Returns the time on the environment's monotonic clock. Any thread may call it.
pub(crate) fn instant<E: Environment>() -> Instant<E> {
    E::Types::now()
}

pub(crate) async fn sleep<E: Environment>(duration: Duration) {
    E::Types::sleep(duration).await;
}

/// Returns the future's output, or `None` if it takes longer than `duration`.
pub(crate) async fn timeout<E: Environment, T>(
    duration: Duration,
    future: impl Future<Output = T> + Send,
) -> Option<T> {
    E::Types::timeout(duration, future).await.ok()
}

/// Runs a future in a task of the environment, where timers and sockets work. Dropping the returned future cancels the
/// task. Returns `None` if the environment shuts down first.
pub(crate) fn run_in<E: Environment, T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    environment: &E,
    future: F,
) -> impl Future<Output = Option<T>> + Send + use<E, T, F> {
    let (mut sender, receiver) = oneshot::channel();
    environment.spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            output = future => drop(sender.send(output)),
        }
    });
    async move { receiver.await.ok() }
}
