//! The system records of a cluster: the replicated records of the cluster and its members, and the records that
//! identify this node as a member. [`raft_records`](crate::raft_records) has the Raft log.

use kalam_model::{ClusterDef, ClusterId, Member, MemberId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::cold_tier::storage_owner::DirectoryId;
use crate::db::{Reader, Store};
use crate::error::Error;
use crate::system_records::{AT_RISK, AtRisk, EmptyKey, MetaKey, STORAGE_OWNERS, STORAGES, Space};
use crate::write_batch::Batch;

/// The cluster that this database belongs to.
pub const CLUSTER: Space<EmptyKey, ClusterDef> = Space::new(50, "cluster");
/// The cluster's members by id, including those that have left.
pub const MEMBERS: Space<MemberId, Member> = Space::new(51, "member");
/// This node's identity. Only a cluster member has one.
pub const IDENTITY: Space<EmptyKey, Identity> = Space::new(52, "member identity");
/// The number of this member's latest run. Each start takes a higher number.
pub const RUN: Space<EmptyKey, u64> = Space::new(53, "run");
/// The time after which this member's snowflake ids continue following a restart.
pub const MEMBER_SNOWFLAKE_WATERMARK: Space<EmptyKey, Timestamp> =
    Space::new(54, "snowflake watermark");

/// Returns whether the entry that is being applied belongs to a protocol below `protocol`. Such an entry keeps its old effect,
/// because other members may have applied it before their upgrade (I2).
pub fn predates(reader: &impl Reader, protocol: u32) -> Result<bool, Error> {
    let cluster = CLUSTER.get(reader, &EmptyKey)?;
    Ok(cluster.is_some_and(|cluster| cluster.protocol < protocol))
}

/// The cluster member that a data directory belongs to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The address from which the member joined.
    pub address: String,
    directory: DirectoryId,
}

impl Identity {
    /// Creates the identity of a new member whose database is `store`.
    pub fn new(
        store: &Store,
        cluster: ClusterId,
        member: MemberId,
        address: String,
    ) -> Result<Self, Error> {
        Ok(Self {
            cluster,
            member,
            address,
            directory: DirectoryId::of(store)?,
        })
    }

    /// Returns the identity of a database, or `None` if it does not belong to a cluster member.
    pub fn read(reader: &impl Reader) -> Result<Option<Self>, Error> {
        IDENTITY.get(reader, &EmptyKey)
    }

    /// Stores the identity, which turns the database into a member's.
    pub fn write(&self, batch: &mut Batch) -> Result<(), Error> {
        IDENTITY.put(batch, &EmptyKey, self);
        AT_RISK.put(batch, &EmptyKey, &AtRisk::Applied);
        Ok(())
    }

    /// Deletes the identity and the records of the cluster and its members, which turns the database into a single
    /// node's.
    pub fn delete(&self, batch: &mut Batch) -> Result<(), Error> {
        // A storage that another member created may have no owner here, and a backup must not become its owner.
        for def in STORAGES.all(batch)? {
            if STORAGE_OWNERS.get(batch, &def.id)?.is_none() {
                STORAGE_OWNERS.put(batch, &def.id, &self.directory);
            }
        }
        IDENTITY.delete(batch, &EmptyKey);
        CLUSTER.delete(batch, &EmptyKey);
        MEMBERS.delete_under(batch, &EmptyKey)
    }

    /// Returns whether `store` is a copy of the database for which this identity was created.
    pub fn is_copied_to(&self, store: &Store) -> Result<bool, Error> {
        Ok(!self.directory.matches(DirectoryId::of(store)?))
    }
}

impl MetaKey for MemberId {
    fn push_to(&self, bytes: &mut Vec<u8>) {
        self.0.push_to(bytes);
    }
}
