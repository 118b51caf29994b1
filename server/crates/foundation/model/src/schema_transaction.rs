//! The schema lock, and the command that commits a schema transaction (I26).

use std::collections::BTreeSet;

use kalam_link_core::{SeqId, UserId};
use serde::{Deserialize, Serialize};

use crate::command::{Command, RequestRecord};
use crate::index::IndexNumber;
use crate::table::TableNumber;
use crate::timestamp::Timestamp;

/// The id of one acquisition of the schema lock. The proposer chooses it, and so can release a lock whose result was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LockId(pub u64);

/// The schema lock, of which a database has one. While it is held, definitions change only through its [`SchemaCommit`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaLock {
    pub id: LockId,
    pub holder: LockHolder,
    /// The tables that accept no writes.
    pub tables: BTreeSet<TableNumber>,
    /// The indexes that have staged entries in this group.
    pub staged_indexes: BTreeSet<(TableNumber, IndexNumber)>,
}

/// The session that holds the schema lock. The errors of waiting statements name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    pub user: UserId,
    /// The id for KILL SESSION, or `None` for an HTTP request.
    pub session: Option<String>,
    /// Whether the holder is no administrator, so that an administrator's DDL may release the lock.
    pub is_preemptible: bool,
}

/// A change to the schema lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockCommand {
    /// Takes the lock, unless it is held with another id. Idempotent.
    Acquire(LockHolder),
    /// Locks further tables, and abandons their pending segments. Idempotent.
    LockTables(BTreeSet<TableNumber>),
    /// Shows that the holder is alive.
    Heartbeat,
    /// Frees the lock and drops the staged data, if the lock has this id. Idempotent.
    Release,
}

/// The commands of a schema transaction. They are applied atomically, and the lock is then released.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SchemaCommit {
    pub lock: LockId,
    /// The time from which all rows get their sequence numbers.
    pub time: Timestamp,
    pub commands: Vec<RecordedCommand>,
    pub request: Option<RequestRecord>,
}

/// A command that a schema transaction has applied to its overlay, with the numbers that it got there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordedCommand {
    pub command: Command,
    /// The number of the first table or index that the command creates. Staged data is stored under it.
    pub next_number: u64,
    /// The provisional sequence number of a write's first mutation, by which later commands refer to its rows.
    pub first_seq: SeqId,
}
