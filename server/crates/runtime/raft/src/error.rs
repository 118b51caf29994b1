//! The errors that keep a node from starting as a cluster member, or that stop a member.

use std::io;

use kalam_model::MemberId;

/// An error after which the node cannot take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] kalam_store::Error),
    #[error(transparent)]
    Engine(#[from] kalam_state::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot listen on {address} for other nodes: {source}")]
    Listen {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot derive the TLS key from cluster.secret: {reason}")]
    Tls { reason: String },
    #[error(
        "the data directory holds a single node's data, which joining a cluster would discard: to create a cluster from \
         this data, list only this node in cluster.peers; to join a cluster, use an empty data directory"
    )]
    DataWithPeers,
    #[error(
        "the data directory is empty and cluster.peers lists only this node, which could be a member that has lost its \
         disk: list the other nodes too, or start once without the cluster settings to create a database"
    )]
    EmptyAndAlone,
    #[error("cluster.peers lists nodes of two different clusters: {first} and {second}")]
    TwoClusters { first: String, second: String },
    #[error(
        "the data directory belongs to node {member} at {stored}, but cluster.address is {configured}: restore the \
         address, or use an empty data directory to join as a new node"
    )]
    AddressChanged {
        member: MemberId,
        stored: String,
        configured: String,
    },
    #[error(
        "the data directory is a copy of node {member}'s, and may lack writes that the node has acknowledged: use an \
         empty data directory to join the cluster again, or --recover-single to turn the copy into a single node"
    )]
    CopiedDirectory { member: MemberId },
    #[error(
        "node {member} was removed from its cluster: use an empty data directory to join as a new node"
    )]
    Removed { member: MemberId },
    #[error(
        "the recovery of node {member}'s data directory was interrupted: run --recover-single again to finish it, or \
         use an empty data directory to join the cluster again"
    )]
    RecoveryUnfinished { member: MemberId },
    #[error(
        "node {member} has not received the data of its cluster yet: recover the data directory of another node"
    )]
    NothingToRecover { member: MemberId },
    #[error(
        "node {member} has no replica of Raft group {group}, so it lacks the rows of some users: restore a backup instead"
    )]
    GroupMissing { member: MemberId, group: u16 },
    #[error(
        "the disk is full, so this node cannot store the writes of its cluster: free disk space, then start the node \
         again"
    )]
    DiskFull,
    #[error("replication has stopped: {reason}")]
    Stopped { reason: String },
}

impl Error {
    pub(crate) fn stopped(reason: impl ToString) -> Self {
        Self::Stopped {
            reason: reason.to_string(),
        }
    }
}

pub(crate) fn invalid_data(
    error: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
