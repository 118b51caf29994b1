//! The messages that nodes exchange. They are encoded as `records` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZero;
use std::time::Duration;

use bytes::Bytes;
use kalam_model::{ClusterId, Generation, MemberId, RaftGroup, Timestamp};
use kalam_state::cluster::Term;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};

use crate::environment::Environment;
use crate::options::Secrets;
use crate::proposal::{Commands, ProposalId};
use crate::records::{AppliedState, EntryRecord, Position, VoteRecord};
use crate::types::{Entry, NodeId, Vote};

/// The advice for a node whose peer has another protocol.
pub(crate) const UPGRADE_STEP: &str =
    "stop all nodes, then start each with the new release; to go back, restore a backup";

/// The first message of a connection. The response is a `Response<()>`, except on a channel.
#[derive(Serialize, Deserialize)]
pub(crate) enum Hello {
    /// The envelope of every other variant, except on a channel. The receiver decodes `hello` only if it has the same protocol.
    /// Nodes up to protocol 21 send no envelope.
    Protocol { number: u32, hello: Bytes },
    /// A connection on which a node that need not be a member sends one [`FormingRequest`].
    Forming,
    /// A connection between members. The receiver rejects it unless it is member `to` of `cluster`, so a node that has
    /// lost its disk cannot respond under its old id.
    Member {
        cluster: ClusterId,
        group: RaftGroup,
        from: MemberId,
        to: MemberId,
        purpose: Purpose,
        /// The generation of the receiver's replica. A later replica must not respond in place of a deleted one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        generation: Option<NonZero<Generation>>,
    },
    /// A stream that becomes a link. `from` has the dialer's address.
    Link {
        cluster: ClusterId,
        from: (MemberId, String),
        to: MemberId,
        class: TrafficClass,
        route: Route,
    },
    /// A stream that the receiver connects to another node. The next message is for that node.
    Proxy { address: String },
    /// A channel on which the receiver sends its [`Route`] to a member. It closes the channel if it has none.
    FindRoute { to: MemberId },
}

/// The addresses of the proxies between two members.
pub(crate) type Route = Vec<String>;

/// The class of a link's traffic. Each has its own TCP connection, so that no heartbeat waits behind data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum TrafficClass {
    /// Small messages with short time limits.
    Control,
    Data,
}

/// The frames that follow [`Hello::Member`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Any number of [`Request`]s, each followed by its [`Response`].
    Requests,
    /// Pipelined [`AppendRequest`]s and their [`AppendResponse`]s, until one is rejected.
    Append,
    /// [`ForwardedProposal`]s, without responses.
    Propose,
    /// A [`SnapshotHeader`], the parts as `Some(bytes)`, and `None`. The response is the receiver's vote.
    Snapshot,
    /// [`Ping`]s, without responses.
    Ping,
    /// A [`SnapshotRequest`]. The response is an `Option<AppliedState>`, and parts as for `Snapshot` follow a `Some`.
    FetchSnapshot,
}

pub(crate) type Response<T> = Result<T, Refusal>;

/// The reason why a node did not carry out a request.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the node is not the leader")]
    NotLeader,
    #[error("the node is starting")]
    Starting,
    #[error("{0}")]
    Failed(String),
    /// The node at the address is not the member that the greeting names.
    #[error("the node at this address {0}")]
    OtherNode(String),
}

impl Refusal {
    pub fn failed(reason: impl ToString) -> Self {
        Self::Failed(reason.to_string())
    }
}

/// A request about the membership of the sender.
#[derive(Serialize, Deserialize)]
pub(crate) enum FormingRequest {
    /// Asks for the receiver's [`NodeKind`]. A member names itself.
    Probe {
        member: Option<(ClusterId, MemberId)>,
    },
    /// Asks a member to add the sender to its cluster. The response is the cluster's id and the sender's new id.
    Join {
        address: String,
        api_address: String,
        token: u64,
    },
}

/// The response to a probe.
#[derive(Serialize, Deserialize)]
pub(crate) enum NodeKind {
    /// A node that belongs to no cluster. `token` identifies its process.
    Blank { peers: BTreeSet<String>, token: u64 },
    Member {
        cluster: ClusterId,
        secrets: Secrets,
        is_sender_removed: bool,
    },
}

/// A request from one member to another. Each variant names the type of its response.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// A [`VoteReply`].
    Vote(Candidacy),
    /// A [`VoteReply`].
    PreVote(Candidacy),
    /// `()`.
    TransferLeader {
        from: VoteRecord,
        to: NodeId,
        last: Option<Position>,
    },
    /// The index that a linearizable read must wait for.
    ReadIndex,
    /// `()`, once the receiver has applied the entry.
    WaitUntilApplied { index: u64 },
    /// The handler's response, as `Bytes`.
    Call {
        name: String,
        is_for_leader: bool,
        request: Bytes,
    },
    /// An `Option<DraftSlot>`, which is `Some` for a reservation.
    Draft(DraftRequest),
    /// A request on a connection of the main group, which the receiver refuses unless it leads this user group.
    Group(RaftGroup, GroupRequest),
    /// The set of silent members that cannot have a recent read index below `index`.
    ExpiredReaders { index: u64 },
}

impl Request {
    /// The call that reads a member's clocks.
    pub const READ_CLOCK: &str = "read_clock";

    /// Returns the traffic class of the request, or `None` if it needs a dedicated connection.
    pub fn class(&self) -> Option<TrafficClass> {
        match self {
            Self::Group(_, GroupRequest::Tunnel { .. }) => None,
            Self::Call { name, .. } if name == Self::READ_CLOCK => Some(TrafficClass::Control),
            Self::Call { .. } | Self::Draft(_) | Self::Group(..) => Some(TrafficClass::Data),
            Self::Vote(_)
            | Self::PreVote(_)
            | Self::TransferLeader { .. }
            | Self::ReadIndex
            | Self::ExpiredReaders { .. }
            | Self::WaitUntilApplied { .. } => Some(TrafficClass::Control),
        }
    }
}

/// A request to the leader of a user group from any member. `definitions` is the number of the main group's outbox records that
/// the group must have applied first.
#[derive(Serialize, Deserialize)]
pub(crate) enum GroupRequest {
    /// The `ApplyResult` of an encoded command.
    Propose { definitions: u64, command: Bytes },
    /// `()`.
    Wait { definitions: u64 },
    /// The number of those records in a new snapshot. Each following `Some(RemoteRead)` gets a `Page`, until `None` releases
    /// the snapshot.
    Pin { definitions: u64 },
    /// The handler's response, as `Bytes`.
    Call { name: String, request: Bytes },
    /// `()`. The connection is a byte stream afterwards.
    Tunnel { header: Bytes },
}

/// The message that each node of a split cluster sends to every other node once per heartbeat interval.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ping {
    pub stamp: Stamp,
    /// The stamp of each node's last ping. The rest of this ping describes a later moment.
    pub echoes: BTreeMap<MemberId, Stamp>,
    /// In the order of their groups.
    pub replicas: Vec<ReplicaReport>,
    /// Whether the node is stopping, or is cut off from the main group.
    pub declines_leadership: bool,
    /// Whether the node's disk may have data of a user group.
    pub has_user_data: bool,
}

/// A moment on one node's monotonic clock.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    pub run: u64,
    pub uptime: Duration,
}

/// The state of a node's replica of a user group.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    pub group: RaftGroup,
    pub id: NodeId,
    /// The term of the leader that the replica knows.
    pub term: Option<Term>,
    /// Whether the replica is that leader, has contact with a majority, and is not handing over.
    pub is_leading: bool,
    pub last_index: Option<u64>,
    pub applied: Option<u64>,
}

/// A step in drafting a large write.
#[derive(Serialize, Deserialize)]
pub(crate) enum DraftRequest {
    /// Asks the leader for the time of a write, whose proposal will have `bytes` bytes.
    Reserve { rows: u64, bytes: usize },
    /// Asks a member to draft the write. The member responds when the draft is ready.
    Start { commands: Commands, slot: DraftSlot },
    /// Tells the leader the index at which the write was applied, or 0 if that is unknown.
    Release { time: Timestamp, index: u64 },
}

/// The place of a large write among the other writes.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct DraftSlot {
    pub time: Timestamp,
    /// The log index that a member must have applied before it starts the draft.
    pub after_index: u64,
}

/// A request for a vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct Candidacy {
    vote: VoteRecord,
    last: Option<Position>,
    is_transfer: bool,
}

impl Candidacy {
    pub fn new<E: Environment>(request: VoteRequest<E::Types>) -> Self {
        Self {
            vote: request.vote.into(),
            last: request.last_log_id.map(Into::into),
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the request for a receiver whose vote is `current`. A transfer overrides only the lease of the previous term's
    /// leader, so a delayed request cannot depose a later one.
    pub fn into_raft<E: Environment>(self, current: Vote) -> VoteRequest<E::Types> {
        let vote = Vote::from(self.vote);
        let is_next_term = vote.leader_id.term == current.leader_id.term + 1;
        VoteRequest {
            vote,
            last_log_id: self.last.map(Into::into),
            leadership_transfer_from: (self.is_transfer && is_next_term).then_some(current),
        }
    }
}

/// The response to a [`Candidacy`].
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteReply {
    vote: VoteRecord,
    last: Option<Position>,
    is_granted: bool,
}

impl VoteReply {
    pub fn new<E: Environment>(response: VoteResponse<E::Types>) -> Self {
        Self {
            vote: response.vote.into(),
            last: response.last_log_id.map(Into::into),
            is_granted: response.vote_granted,
        }
    }

    pub fn into_raft<E: Environment>(self) -> VoteResponse<E::Types> {
        VoteResponse {
            vote: self.vote.into(),
            last_log_id: self.last.map(Into::into),
            vote_granted: self.is_granted,
        }
    }
}

/// Raft's AppendEntries request. Without entries it is a heartbeat.
#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    vote: VoteRecord,
    previous: Option<Position>,
    committed: Option<Position>,
    entries: Vec<EntryRecord>,
}

impl AppendRequest {
    pub fn new<E: Environment>(request: &AppendEntriesRequest<E::Types>) -> Self {
        Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            committed: request.leader_commit.map(Into::into),
            entries: request.entries.iter().map(EntryRecord::from).collect(),
        }
    }

    pub fn into_raft<E: Environment>(self) -> io::Result<AppendEntriesRequest<E::Types>> {
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.previous.map(Into::into),
            leader_commit: self.committed.map(Into::into),
            entries: self
                .entries
                .into_iter()
                .map(Entry::try_from)
                .collect::<io::Result<_>>()?,
        })
    }
}

/// The response to an [`AppendRequest`].
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Matched(Option<Position>),
    Conflict(Position),
    HigherVote(VoteRecord),
}

impl AppendResponse {
    pub fn new<E: Environment>(result: AppendResult<E::Types>) -> Self {
        match result {
            Ok(matched) => Self::Matched(matched.map(Into::into)),
            Err(AppendError::Conflict { log_id, hint: _ }) => Self::Conflict(log_id.into()),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote.into()),
        }
    }

    pub fn into_raft<E: Environment>(self) -> AppendResult<E::Types> {
        match self {
            Self::Matched(matched) => Ok(matched.map(Into::into)),
            Self::Conflict(position) => Err(AppendError::Conflict {
                log_id: position.into(),
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        }
    }
}

/// A proposal on its way from a follower to the leader.
pub(crate) type ForwardedProposal = (ProposalId, Commands);

/// A request for a snapshot of a node's replica, if the replica has this generation and has applied `index`.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotRequest {
    pub group: RaftGroup,
    pub generation: Generation,
    pub index: u64,
}

/// The first frame of a snapshot transfer.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub vote: VoteRecord,
    pub state: AppliedState,
}
