//! The openraft types of this crate. None of them is stored or sent: `records` has their serialized forms.

use kalam_model::{Generation, MemberId};
use openraft::BasicNode;

use crate::proposal::Proposal;

/// A Raft node id. Its lower 32 bits are the member id, and its upper 32 bits are the replica's generation, which is zero
/// in the main group.
pub(crate) type NodeId = u64;

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Payload = openraft::EntryPayload<Proposal, Membership>;
pub(crate) type Entry = openraft::Entry<LeaderId, Payload>;
pub(crate) type Membership = openraft::Membership<NodeId, BasicNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;

/// Returns a member's id in the main group.
pub(crate) fn node_id(member: MemberId) -> NodeId {
    replica_id(member, 0)
}

pub(crate) fn replica_id(member: MemberId, generation: Generation) -> NodeId {
    NodeId::from(generation) << 32 | NodeId::from(member.0)
}

pub(crate) const fn generation_of(node: NodeId) -> Generation {
    (node >> 32) as Generation
}

pub(crate) const fn member_id(node: NodeId) -> MemberId {
    MemberId(node as u32)
}

/// Returns the approximate size of an entry in bytes.
pub(crate) fn entry_bytes(entry: &Entry) -> usize {
    size_of::<Entry>()
        + match &entry.payload {
            Payload::Normal(proposal) => proposal.commands.bytes(),
            Payload::Blank | Payload::Membership(_) => 0,
        }
}
