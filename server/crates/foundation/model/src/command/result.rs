//! The results of applying a command.

use std::ops::Range;

use kalam_link_core::{SeqId, UserId};
use serde::{Deserialize, Serialize};

use crate::constraint::ForeignKeyViolation;
use crate::index::IndexDef;
use crate::object_name::TableId;
use crate::segment::PendingSegment;
use crate::table::{TableDef, TableNumber};
use crate::topic::{TopicDef, TopicRejection};

/// The result of applying a command.
#[expect(
    clippy::large_enum_variant,
    reason = "a result is moved once, and never stored"
)]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ApplyResult {
    Written(WriteOutcome),
    /// The request id was seen before, so nothing was written. `answer` is the response stored by the first command.
    Replayed {
        outcome: WriteOutcome,
        answer: Vec<u8>,
    },
    /// The table's definition after CREATE or ALTER.
    Table(TableDef),
    /// The table's indexes after one was changed, oldest first.
    Indexes {
        table: TableNumber,
        indexes: Vec<IndexDef>,
    },
    /// The topic's definition after the change.
    Topic(Box<TopicDef>),
    /// The result of `BeginSegment`.
    Begun(PendingSegment),
    Done,
    /// A removal reached the limit of work for one command. Sending the same command again continues it.
    Unfinished,
    /// Nothing was written.
    Rejected(Rejection),
    /// The numbers that `ReserveSerials` has reserved.
    Serials(Range<u64>),
}

/// The sequence numbers assigned to a write. They are consecutive, one for each mutation in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOutcome {
    /// Zero if the write had no mutations.
    pub first_seq: SeqId,
    pub last_seq: SeqId,
    pub rows: u64,
}

/// The reason why a command was not applied.
///
/// A `mutation` field is the index of the offending mutation, counted across all writes of the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// A live row already has this primary key.
    DuplicateKey { table: TableNumber, mutation: u64 },
    /// The primary key of a row is too long.
    KeyTooLong { table: TableNumber, mutation: u64 },
    /// Two live rows would have the same values in a unique index.
    DuplicateValues { index: String, mutation: u64 },
    /// The indexed values of a row are too long.
    ValuesTooLong { index: String, mutation: u64 },
    /// The row version to be replaced is no longer live (I10), a read is stale, or a segment conflicts with the existing
    /// segments. The sender should read again and retry.
    Stale,
    /// The table's schema version has changed. The sender should read the catalog again and retry.
    SchemaChanged { table: TableNumber },
    /// The table was dropped.
    NoSuchTable { table: TableNumber },
    /// The request id was already used for a different statement.
    RequestMismatch,
    /// An object with this name already exists.
    Exists { name: String },
    /// No object with this name exists.
    Missing { name: String },
    /// The namespace is not empty.
    NamespaceNotEmpty { name: String },
    /// A policy on `table` depends on the table, column or index that the command would change.
    NeededByPolicy { policy: String, table: TableId },
    /// The command violates a rule or limit of topics.
    Topic(TopicRejection),
    /// A list of saved queries, API keys, connectors or unattached uploads is full.
    ListFull,
    /// A refresh token was used twice, or its account has changed. The token's family is now revoked.
    RefreshReused,
    /// A row does not match its table's schema, or a key column is NULL. This is a bug in the code that built the
    /// command.
    Malformed { table: TableNumber },
    /// The write would leave a row of `table` without the parent that one of its foreign keys references.
    ForeignKey {
        table: TableNumber,
        constraint: String,
        violation: ForeignKeyViolation,
    },
    /// A constraint on `table` depends on the table, column or index that the command would change.
    NeededByConstraint { constraint: String, table: TableId },
    /// The write adds too many entries to full-text indexes.
    TooManyPostings,
    /// A new value of this FILE column is not that of a finished and unattached upload to the slice.
    UnusableUpload { column: String },
    /// The write's number is not higher than the last one of its writer.
    WriteNumberUsed,
    /// A trigger on `table` calls the function that the command would drop.
    NeededByTrigger { trigger: String, table: TableId },
    /// A function returns the rows of the table that the command would drop.
    NeededByFunction { function: TableId },
    /// The command would store data of a user whose account is purged.
    UserPurged { user: UserId },
    /// A schema transaction has locked the table, or the definitions if `table` is `None`. The sender should retry after it.
    Locked { table: Option<TableNumber> },
    /// The schema lock that the command names has been released.
    LockLost,
}
