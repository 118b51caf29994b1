//! The [`Cluster`] trait, through which the engine and the crates above it reach the other nodes. `kalam-raft`
//! implements it. A single node has no implementation.

mod call;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::{
    ApplyResult, Caller, Command, GroupLayout, MemberId, RaftGroup, Role, Slot, UserId,
};
use kalam_store::Snapshot;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};

pub use call::{Call, CallHandler, Target};
pub use status::{Availability, FollowerProgress, RaftRole, ReplicaStatus};

use crate::error::Error;

/// A boxed future, as the methods of a trait object return it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// How old the read index of an authentication may be. In return, a change of permissions is acknowledged only when
/// every member has applied it or this time has passed.
pub const PERMISSIONS_AGE_MAX: Duration = Duration::from_secs(1);

/// The result of a background job's command, and a snapshot of the rows as of that command if one was requested.
pub type JobResult = (ApplyResult, Option<Snapshot>);

/// A Raft term. A single node always has the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Term(pub u64);

/// A member in the term in which it leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    pub member: MemberId,
    pub term: Term,
}

/// The users whose rows an operation may read. A split cluster must catch up with their Raft groups too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserRows {
    None,
    InSlot(Slot),
    All,
}

impl UserRows {
    #[must_use]
    pub fn of(user: &UserId) -> Self {
        Self::InSlot(Slot::of_user(user))
    }

    /// Returns the rows that a caller can read, directly or by impersonation.
    #[must_use]
    pub fn reachable_by(caller: &Caller) -> Self {
        if caller.may_act_as(Role::User) {
            Self::All
        } else {
            Self::of(&caller.user)
        }
    }
}

/// The state of this node as of a log entry that contains `MemberCommand::Mark`.
pub struct MarkedSnapshot {
    pub log_index: u64,
    pub snapshot: Snapshot,
}

/// The call that a leader makes to itself before it changes the voters, after adding them to
/// [`voter_sets`](Cluster::voter_sets). It succeeds once a majority of the new voters has every file.
#[derive(Serialize, Deserialize)]
pub struct PrepareVoters {
    pub group: RaftGroup,
    pub voters: BTreeSet<MemberId>,
}

impl Call for PrepareVoters {
    const NAME: &'static str = "prepare_voters";

    type Response = Result<(), String>;
}

/// The call that a member makes to itself after deleting its replicas of user groups. It succeeds once no file has their data.
#[derive(Serialize, Deserialize)]
pub struct EraseGroups {
    pub groups: BTreeSet<RaftGroup>,
    /// RocksDB's sequence number after the deletion.
    pub deleted_at: u64,
}

impl Call for EraseGroups {
    const NAME: &'static str = "erase_groups";
    type Response = Result<(), String>;
}

/// An authenticated and encrypted byte stream between two members.
pub trait Tunnel: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Tunnel for T {}

/// A tunnel, and the member at its other end.
pub type OpenTunnel = (Box<dyn Tunnel>, MemberId);

/// A function that takes over a tunnel and its header. It must not block.
pub type TunnelHandler = Arc<dyn Fn(Box<dyn Tunnel>, &[u8]) + Send + Sync>;

/// This node's view of its cluster. The futures need no particular runtime, so threads may block on them. A method concerns
/// the main Raft group unless it says otherwise.
pub trait Cluster: Send + Sync {
    /// Returns this node's id.
    fn member(&self) -> MemberId;

    /// Returns the number of this run of the node. Each start has a higher number.
    fn run(&self) -> u64;

    /// Returns the leader that this node last heard of. That node may have failed since.
    fn leader(&self) -> Option<Leader>;

    /// Returns the time since this node learned of the last leader.
    fn leader_age(&self) -> Duration;

    /// Returns the state of each user group, as the other nodes' pings show it.
    fn availability(&self) -> BTreeMap<RaftGroup, Availability>;

    /// Returns the user groups that have lost their majority.
    fn lost_groups(&self) -> BTreeSet<RaftGroup> {
        let groups = self.availability().into_iter();
        groups
            .filter_map(|(group, state)| (state == Availability::Lost).then_some(group))
            .collect()
    }

    /// Waits until [`leader`](Self::leader) returns something other than `known`.
    fn leader_changed(&self, known: Option<Leader>) -> BoxFuture<'_, ()>;

    /// Waits until this node has applied and published every command that was acknowledged more than `age_max` ago.
    /// With an age of zero, a read that follows is linearizable. Returns the actual age, which is zero if the leader had
    /// to be asked.
    fn catch_up(&self, age_max: Duration) -> BoxFuture<'_, Result<Duration, Error>> {
        self.catch_up_with(UserRows::None, age_max)
    }

    /// Works like [`catch_up`](Self::catch_up), and includes the user groups that own `rows`. With an age of zero,
    /// those groups also have every definition that the catalog had. Groups that this node reads from other nodes are skipped,
    /// because those reads are always linearizable.
    fn catch_up_with(
        &self,
        rows: UserRows,
        age_max: Duration,
    ) -> BoxFuture<'_, Result<Duration, Error>>;

    /// Brings this node's own replica of a group up to date, even if it does not serve reads yet. Fails if there is none.
    fn catch_up_in(&self, group: RaftGroup) -> BoxFuture<'_, Result<(), Error>>;

    /// Makes the user groups that this node leads keep their new outbox records for `duration`, instead of relaying them to the
    /// main group. A later call replaces the pause, so a duration of zero ends it.
    fn pause_relays(&self, duration: Duration);

    /// Returns whether [`catch_up`](Self::catch_up) would return without waiting.
    fn is_caught_up(&self, age_max: Duration) -> bool;

    /// Returns the Raft state of this node.
    fn status(&self) -> ReplicaStatus;

    /// Returns the layout that this node has applied.
    fn layout(&self) -> GroupLayout;

    /// Returns the leader of a group, as far as this node knows.
    fn leader_of(&self, group: RaftGroup) -> Option<MemberId>;

    /// Returns the groups that this node leads, each once the node has applied the commands of its earlier terms.
    fn leading_terms(&self) -> BTreeMap<RaftGroup, Term>;

    /// Submits a job's commands to one group. They have no effect unless this node still leads that group in `term`. Each
    /// result comes with a snapshot.
    fn propose_in(
        &self,
        group: RaftGroup,
        term: Term,
        commands: Vec<Command>,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>>;

    /// Returns the time since another member last responded. Until the cluster is split, only the leader knows that.
    fn silence_of(&self, member: MemberId) -> Option<Duration>;

    /// Returns the members that this node reaches only through other nodes.
    fn proxied_members(&self) -> BTreeSet<MemberId>;

    /// Returns the Raft state of each of this node's replicas of user groups.
    fn user_group_statuses(&self) -> BTreeMap<RaftGroup, ReplicaStatus>;

    /// Returns every set of voters whose majority must store a new segment file: the voters, both sets during a change,
    /// and on the leader the set that it is about to change to.
    fn voter_sets(&self, group: RaftGroup) -> Vec<BTreeSet<MemberId>>;

    /// Sends an encoded [`Call`]. Use [`call`](#method.call) instead.
    fn call_encoded(
        &self,
        target: Target,
        name: &'static str,
        request: Vec<u8>,
    ) -> BoxFuture<'_, Result<Vec<u8>, Error>>;

    /// Registers the handler of an encoded [`Call`]. Use [`serve`](#method.serve) instead.
    fn serve_encoded(&self, name: &'static str, handler: CallHandler);

    /// Opens a tunnel to the leader of a user group, whose handler receives `header`.
    fn open_tunnel(
        &self,
        group: RaftGroup,
        header: Vec<u8>,
    ) -> BoxFuture<'_, Result<OpenTunnel, Error>>;

    fn serve_tunnels(&self, handler: TunnelHandler);

    /// Hands over the user groups that this node leads, and has other nodes hand none to it, because it is about to stop.
    fn hand_over_user_groups(&self) -> BoxFuture<'_, ()>;

    /// Hands the leadership of this node to the voter `to`, or to the voter that is most up to date. Returns the new
    /// leader.
    fn transfer_leadership(&self, to: Option<MemberId>) -> BoxFuture<'_, Result<Leader, Error>>;

    /// Starts an election with Pre-Vote, which has no effect while a majority hears from a leader.
    fn start_election(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns the snapshot that was pinned for a recently applied `MemberCommand::Mark`, and releases the pin.
    fn take_marked_snapshot(&self, group: RaftGroup, token: u64) -> Option<MarkedSnapshot>;

    /// Deletes as much of this node's applied logs as possible. A member that needs those entries gets a snapshot.
    fn purge_log(&self) -> BoxFuture<'_, Result<(), Error>>;
}
