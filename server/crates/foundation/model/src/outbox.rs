//! The records that pass between the main group and the user groups of a split cluster (I21).
//!
//! A group appends a record to its *outbox* in the commit that causes the record. A [`Relay`] command carries the record
//! to the receiving group, which applies each number once and in order.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::topic::{Message, Partition};
use crate::{
    Command, FileTask, JobStep, LockCommand, LockId, RaftGroup, SchemaCommit, SeqId, UserId,
};

/// A change that one group asks another to apply. Every user group receives all records of the main group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum OutboxRecord {
    /// From the main group: the command that follows a change of a definition, or the purge of an account.
    FollowUp(Box<Command>),
    /// From the main group: the ids of the storages that are buckets.
    Buckets(BTreeSet<String>),
    /// From the main group: a job of EXECUTE FOR ALL USERS is done with the users up to `last_user`.
    JobPosition {
        job: String,
        last_user: Option<UserId>,
    },
    /// From the main group: a job may change no further rows.
    JobFinished { job: String },
    /// From a user group: a job has changed the rows of a user.
    JobStep(JobStep),
    /// From a user group: topic messages, which the main group gives their offsets.
    Messages(Partition, Vec<Message>),
    /// From a user group: work on files for the leader.
    FileTask(FileTask, SeqId),
    /// From the main group: a change to the schema lock.
    SchemaLock(LockId, LockCommand),
    /// From the main group: the follow-up commands of a schema transaction, and its commands for per-user rows. They share one
    /// record with the lock's release, so that no write sees half of them.
    Transaction(Box<SchemaCommit>),
}

/// Consecutive records of another group's outbox. Applying them again has no effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relay {
    pub from: RaftGroup,
    /// The number of the first record. An outbox counts from 0.
    pub first: u64,
    pub records: Vec<OutboxRecord>,
    /// The number of the receiver's own records that `from` has applied, and so no longer needs.
    pub confirmed: u64,
}
