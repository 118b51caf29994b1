//! The serialized forms of log entries, votes and the applied state, on disk and on the wire.
//!
//! A record is a version byte followed by MessagePack without field names, which would double the size of a small
//! entry. A field can be added only at the end of a struct, with a default, and only with a new protocol number.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use kalam_model::{Generation, GroupLayout, MemberId, RaftGroup};
use kalam_store::raft_records::{GroupKey, RaftKey};
use kalam_store::{Batch, Outbox, Reader, raft_groups};
use openraft::BasicNode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::invalid_data;
use crate::proposal::{Proposal, ProposalId};
use crate::types::{
    Entry, LeaderId, LogId, Membership, NodeId, Payload, SnapshotMeta, StoredMembership, Vote,
    member_id,
};

/// The first byte of every record (I11).
const VERSION: u8 = 1;

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(VERSION);
    rmp_serde::encode::write(&mut bytes, record)
        .expect("records are plain data, and writing to memory does not fail");
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    match bytes.split_first() {
        Some((&VERSION, body)) => rmp_serde::from_slice(body).map_err(invalid_data),
        _ => Err(invalid_data("a Raft record has an unknown version")),
    }
}

/// Reads and decodes a record of the `raft` column family.
pub(crate) fn read<T: DeserializeOwned>(
    reader: &impl Reader,
    key: GroupKey,
) -> io::Result<Option<T>> {
    key.get(reader)
        .map_err(io::Error::other)?
        .map(|bytes| decode(&bytes))
        .transpose()
}

/// Returns the generation of this node's replica of a group, or `None` if the replica was deleted.
pub(crate) fn stored_generation(
    reader: &impl Reader,
    group: RaftGroup,
) -> io::Result<Option<Generation>> {
    Ok(read(reader, RaftKey::Generation.of(group))?.unwrap_or(Some(0)))
}

/// A log id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub term: u64,
    pub leader: NodeId,
    pub index: u64,
}

impl Position {
    /// Returns the position at which a new group's log starts.
    pub const fn first(leader: NodeId) -> Self {
        Self {
            term: 1,
            leader,
            index: 1,
        }
    }
}

impl From<LogId> for Position {
    fn from(id: LogId) -> Self {
        Self {
            term: id.leader_id.term,
            leader: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<Position> for LogId {
    fn from(
        Position {
            term,
            leader,
            index,
        }: Position,
    ) -> Self {
        Self::new(
            LeaderId {
                term,
                node_id: leader,
            },
            index,
        )
    }
}

/// A vote. It is committed once a majority has granted it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    term: u64,
    candidate: NodeId,
    is_committed: bool,
}

impl From<Vote> for VoteRecord {
    fn from(vote: Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.node_id,
            is_committed: vote.committed,
        }
    }
}

impl From<VoteRecord> for Vote {
    fn from(record: VoteRecord) -> Self {
        Self {
            leader_id: LeaderId {
                term: record.term,
                node_id: record.candidate,
            },
            committed: record.is_committed,
        }
    }
}

/// A Raft membership.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// One set of voters, or two during a change (joint consensus).
    pub voters: Vec<BTreeSet<NodeId>>,
    /// The addresses of all voters and learners.
    pub addresses: BTreeMap<NodeId, String>,
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            addresses: membership
                .nodes()
                .map(|(id, node)| (*id, node.addr.clone()))
                .collect(),
        }
    }
}

impl TryFrom<MembershipRecord> for Membership {
    type Error = io::Error;

    fn try_from(record: MembershipRecord) -> io::Result<Self> {
        let nodes = record
            .addresses
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }));
        Self::new(record.voters, BTreeMap::from_iter(nodes)).map_err(invalid_data)
    }
}

/// A log entry.
#[derive(Serialize, Deserialize)]
pub(crate) struct EntryRecord {
    pub position: Position,
    payload: PayloadRecord,
}

#[derive(Serialize, Deserialize)]
enum PayloadRecord {
    Blank,
    Normal(Proposal),
    Membership(MembershipRecord),
}

impl From<&Entry> for EntryRecord {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            Payload::Blank => PayloadRecord::Blank,
            Payload::Normal(proposal) => PayloadRecord::Normal(proposal.clone()),
            Payload::Membership(membership) => PayloadRecord::Membership(membership.into()),
        };
        Self {
            position: entry.log_id.into(),
            payload,
        }
    }
}

impl TryFrom<EntryRecord> for Entry {
    type Error = io::Error;

    fn try_from(record: EntryRecord) -> io::Result<Self> {
        let payload = match record.payload {
            PayloadRecord::Blank => Payload::Blank,
            PayloadRecord::Normal(proposal) => Payload::Normal(proposal),
            PayloadRecord::Membership(membership) => Payload::Membership(membership.try_into()?),
        };
        Ok(Self {
            log_id: record.position.into(),
            payload,
        })
    }
}

/// The state machine's Raft state. It is committed in the same batch as the entries' effects (I3).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AppliedState {
    pub last: Option<Position>,
    /// The last applied proposal of each node in the membership.
    pub proposals: BTreeMap<MemberId, ProposalId>,
    /// The last applied membership, and its entry.
    pub membership: Option<(Position, MembershipRecord)>,
    /// The context that the receiver of a snapshot needs in a split cluster. Only [`read`](Self::read) sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<SplitState>,
}

/// The place of a group's state in a split cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SplitState {
    pub layout: GroupLayout,
    /// The number of the main group's outbox records that a user group has applied.
    pub received: u64,
}

impl AppliedState {
    pub fn read(reader: &impl Reader, group: RaftGroup) -> io::Result<Self> {
        let layout = raft_groups::layout(reader).map_err(io::Error::other)?;
        let received = if group.is_main() {
            0
        } else {
            Outbox::read(reader, group)
                .map_err(io::Error::other)?
                .received_from(RaftGroup::MAIN)
        };
        let (last, proposals) = read(reader, RaftKey::Applied.of(group))?.unwrap_or_default();
        Ok(Self {
            last,
            proposals,
            membership: read(reader, RaftKey::Membership.of(group))?,
            split: layout.is_split().then_some(SplitState { layout, received }),
        })
    }

    /// Writes the Raft state of a new group whose data exists already. That data is in no log, so the log starts out as
    /// purged, and a node without the data gets a snapshot.
    pub fn write_initial(
        batch: &mut Batch,
        group: RaftGroup,
        first: Position,
        membership: MembershipRecord,
    ) {
        let state = Self {
            last: Some(first),
            membership: Some((first, membership)),
            ..Self::default()
        };
        state.write_position(batch, group);
        state.write_membership(batch, group);
        RaftKey::Purged.of(group).put(batch, encode(&first));
        RaftKey::Vote.of(group).put(
            batch,
            encode(&VoteRecord::from(Vote::new(first.term, first.leader))),
        );
    }

    /// Writes everything except the membership, which rarely changes.
    pub fn write_position(&self, batch: &mut Batch, group: RaftGroup) {
        RaftKey::Applied
            .of(group)
            .put(batch, encode(&(self.last, &self.proposals)));
    }

    pub fn write_membership(&self, batch: &mut Batch, group: RaftGroup) {
        if let Some(membership) = &self.membership {
            RaftKey::Membership.of(group).put(batch, encode(membership));
        }
    }

    /// Returns whether the node is a voter or a learner.
    pub fn includes(&self, member: MemberId) -> bool {
        self.membership.as_ref().is_some_and(|(_, membership)| {
            membership
                .addresses
                .keys()
                .any(|node| member_id(*node) == member)
        })
    }

    pub fn snapshot_meta(&self) -> io::Result<SnapshotMeta> {
        let last_membership = match self.membership.clone() {
            Some((position, membership)) => {
                StoredMembership::new(Some(position.into()), membership.try_into()?)
            }
            None => StoredMembership::default(),
        };
        Ok(SnapshotMeta {
            last_log_id: self.last.map(LogId::from),
            last_membership,
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
