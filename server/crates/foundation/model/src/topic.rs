//! Topics: their definitions and sources, their messages, and the commands that act on them.

use std::collections::BTreeMap;
use std::fmt;

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use crate::connector::ConnectorNumber;
use crate::object_name::TableId;
use crate::sql_version::SqlVersion;
use crate::table::{ColumnId, TableNumber};
use crate::timestamp::Timestamp;

/// The number that identifies a topic in storage keys. It is never reused, even after DROP TOPIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicNumber(pub u32);

/// The definition of a topic: a partitioned, durable log of changes to its source tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDef {
    pub number: TopicNumber,
    pub id: TableId,
    /// The number of partitions, at least 1. It never changes.
    pub partitions: u16,
    pub retention_hours: u32,
    /// Whether a statement has chosen `retention_hours`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_explicit_retention: bool,
    /// The sources, at most one for each combination of table and operation.
    pub sources: Vec<TopicSource>,
    /// Starts at 1 and increases with every change, so that concurrent changes cannot overwrite each other.
    pub revision: u32,
    pub created_at: Timestamp,
    /// The attempt limits by consumer group. A group need not exist to have one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attempts_max: BTreeMap<GroupName, u32>,
}

impl TopicDef {
    pub const PARTITIONS_MAX: u16 = 256;
    /// One week.
    pub const RETENTION_HOURS_DEFAULT: u32 = 168;
    pub const SOURCES_MAX: usize = 256;
    /// The maximum number of sources on one table, across all topics. The writer evaluates each of them for every row.
    pub const SOURCES_OF_TABLE_MAX: usize = 64;
    /// The maximum number of consumer groups in one partition.
    pub const GROUPS_MAX: usize = 256;
    pub const GROUP_NAME_BYTES_MAX: usize = 128;
    /// The maximum payload size of a message. The escaped payload must fit into one WebSocket frame.
    pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
    /// The maximum total size of the messages that one command produces. They are held in memory until the commit.
    pub const COMMAND_BYTES_MAX: usize = 128 << 20;

    /// Returns the partition for a user's messages. The hash function, XXH64 with seed 0, is part of the storage
    /// format.
    #[must_use]
    pub fn partition_of(&self, user: &UserId) -> Partition {
        let hash = XxHash64::oneshot(0, user.as_str().as_bytes()) % u64::from(self.partitions);
        self.partition(u16::try_from(hash).expect("a remainder is below its divisor"))
    }

    #[must_use]
    pub const fn partition(&self, index: u16) -> Partition {
        Partition {
            topic: self.number,
            index,
        }
    }

    pub fn all_partitions(&self) -> impl Iterator<Item = Partition> + '_ {
        (0..self.partitions).map(|index| self.partition(index))
    }

    #[must_use]
    pub fn retention_ms(&self) -> u64 {
        u64::from(self.retention_hours) * 3_600_000
    }

    /// Returns the period of the RETENTION_HOURS clause. Without one, a message stays beyond the default period until it is
    /// consumed. Before storage format 24, only the value shows that the clause was given.
    #[must_use]
    pub fn retention_limit_hours(&self) -> Option<u32> {
        let hours = self.retention_hours;
        (self.has_explicit_retention || hours != Self::RETENTION_HOURS_DEFAULT).then_some(hours)
    }

    /// Returns the start of the retention period.
    #[must_use]
    pub fn retention_cutoff(&self, now: Timestamp) -> Timestamp {
        now.minus_ms(self.retention_ms())
    }

    /// Returns whether no source has ordering keys that depend on the column's type.
    #[must_use]
    pub fn normalizes_keys(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.all(|source| source.normalizes_key || source.ordering_column.is_none())
    }

    /// Returns the next revision of the topic without the sources on `table`, or `None` if there are no such sources.
    #[must_use]
    pub fn without_table(&self, table: TableNumber) -> Option<Self> {
        let mut next = self.clone();
        next.sources.retain(|source| source.table != table);
        next.revision += 1;
        (next.sources.len() < self.sources.len()).then_some(next)
    }
}

/// A source of a topic: one operation on one table, whose changes become messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSource {
    pub table: TableNumber,
    pub operation: Operation,
    /// The SQL text of the WHERE clause.
    pub condition: Option<String>,
    pub payload: Payload,
    /// The version that the condition was written for.
    #[serde(
        rename = "rules",
        default = "SqlVersion::first",
        skip_serializing_if = "SqlVersion::is_first"
    )]
    pub sql_version: SqlVersion,
    /// The column whose value is the ordering key of the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering_column: Option<ColumnId>,
    /// Whether equal values of different types get the same ordering key. A source keeps the rule that it was created with,
    /// because messages with a new key would overtake the pending ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub normalizes_key: bool,
}

/// The type of change that a source captures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Insert,
    Update,
    Delete,
}

impl Operation {
    /// Returns the name that consumers receive.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }

    /// Returns the spelling that clients of the HTTP route expect.
    #[must_use]
    pub const fn capitalised(self) -> &'static str {
        match self {
            Self::Insert => "Insert",
            Self::Update => "Update",
            Self::Delete => "Delete",
        }
    }
}

/// The part of a row that a message contains: the PAYLOAD option of a source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    Key,
    #[default]
    Full,
    Diff,
}

impl Payload {
    pub const ALL: [Self; 3] = [Self::Key, Self::Full, Self::Diff];

    /// Returns the SQL spelling.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Full => "full",
            Self::Diff => "diff",
        }
    }
}

/// A partition of a topic. Each partition has its own offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition {
    pub topic: TopicNumber,
    pub index: u16,
}

/// The name of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupName(String);

/// The error for an invalid consumer group name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a consumer group name must have 1 to {} bytes and no control characters",
    TopicDef::GROUP_NAME_BYTES_MAX
)]
pub struct GroupNameError;

impl GroupName {
    pub fn new(name: String) -> Result<Self, GroupNameError> {
        let is_valid = (1..=TopicDef::GROUP_NAME_BYTES_MAX).contains(&name.len())
            && !name.chars().any(char::is_control);
        is_valid.then_some(Self(name)).ok_or(GroupNameError)
    }

    /// Returns the consumer group of a sink. Its name has a control character, so no statement can refer to it.
    pub(crate) fn of_sink(sink: ConnectorNumber) -> Self {
        Self(format!("\u{1}sink {}", sink.0))
    }

    #[must_use]
    pub fn is_sink(&self) -> bool {
        self.0.starts_with(char::is_control)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The time at which a consumer group joined a partition. It distinguishes the group from earlier, dropped groups with
/// the same topic name and group name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub Timestamp);

/// A message in a topic, which describes one row change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub offset: u64,
    pub at: Timestamp,
    pub user: UserId,
    /// The qualified name of the table.
    pub table: String,
    pub operation: Operation,
    /// The primary key as a JSON object.
    pub key: Option<String>,
    /// The payload as a JSON object.
    pub payload: String,
    /// True if the row is in a shared slice, and false if it belongs to `user`. `None` for messages written in format
    /// 4.
    #[serde(default)]
    pub is_shared: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering_key: Option<OrderingKey>,
    /// The only consumer group that receives the message, if it is the copy of a failed message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_for: Option<GroupName>,
}

impl Message {
    /// Estimates the message's size in a response or a batch, for enforcing limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const FRAME_BYTES: usize = 128;
        let key = self.key.as_ref().map_or(0, String::len);
        FRAME_BYTES + self.user.as_str().len() + self.table.len() + key + self.payload.len()
    }
}

/// The hash of a value in an ordering column. It has 63 bits, so it fits into a BIGINT. A collision costs only
/// concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OrderingKey(pub u64);

impl OrderingKey {
    /// Hashes the JSON encoding of a value. The function, XXH64 with seed 0, is part of the storage format.
    #[must_use]
    pub fn of(json: &[u8]) -> Self {
        Self(XxHash64::oneshot(0, json) >> 1)
    }
}

/// A queue of messages, which a consumer group receives in order: those of one user with the same ordering key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueueId {
    pub user: UserId,
    pub key: Option<OrderingKey>,
}

/// The user who made a run of mutations in a write. The run extends to the first mutation of the next author.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The index of the run's first mutation in the write.
    pub from: usize,
    /// `None` when the server discards the rows of a corrupt segment. Those rows cannot be read, so they produce no
    /// messages.
    pub user: Option<UserId>,
    /// Whether the mutations belong to a purge. The messages of their command omit the values that it erases.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_purge: bool,
}

impl Author {
    /// Returns the author list for a write with a single author.
    #[must_use]
    pub fn only(user: Option<UserId>) -> Vec<Self> {
        vec![Self {
            from: 0,
            user,
            is_purge: false,
        }]
    }

    /// Returns the user who made the mutation at this index.
    #[must_use]
    pub fn of(authors: &[Self], mutation: usize) -> Option<&UserId> {
        let started = authors.partition_point(|author| author.from <= mutation);
        authors[..started].last()?.user.as_ref()
    }
}

/// The position at which a new consumer group starts to consume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartPosition {
    /// After the newest message.
    #[default]
    Latest,
    Earliest,
    Offset(u64),
}

impl StartPosition {
    /// Returns the position for a consumer that names none. A new group must not miss the messages that precede its first request.
    #[must_use]
    pub const fn default_for(group: Option<&GroupName>) -> Self {
        match group {
            Some(_) => Self::Earliest,
            None => Self::Latest,
        }
    }
}

/// The messages of a partition that an acknowledgement covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckedOffsets {
    /// This offset and all earlier ones.
    UpTo(u64),
    Offsets(Vec<u64>),
}

/// A command for one topic, applied by the data group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TopicCommand {
    /// Stores the data group's copy of the definition, which it uses to turn writes into messages. Idempotent.
    Define(Box<TopicDef>),
    /// Deletes the definition, the messages and the consumer groups. Idempotent.
    Forget,
    /// Deletes all messages.
    Clear,
    /// Deletes messages from the start of each partition, up to the first that is not older than `before`.
    Expire {
        before: Timestamp,
        /// Whether failed messages stay stored, although the partition's start moves past them.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_failed: bool,
    },
    /// Starts the consumer group at `start` in each listed partition where it has no position yet.
    Join {
        group: GroupName,
        partitions: Vec<u16>,
        start: StartPosition,
        at: Timestamp,
    },
    /// Acknowledges messages. A consumer group without a position starts at the oldest message. Idempotent.
    Acknowledge {
        group: GroupName,
        partition: u16,
        messages: AckedOffsets,
        at: Timestamp,
        /// If given, the command is rejected unless the group still has this incarnation.
        #[serde(default)]
        incarnation: Option<Incarnation>,
    },
    /// Acknowledges and counts messages that a consumer of the group may not read. Idempotent.
    Skip {
        group: GroupName,
        partition: u16,
        incarnation: Incarnation,
        offsets: Vec<u64>,
        /// If given, the messages are also listed as failed at this time, so that another consumer can retry them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        failed_at: Option<Timestamp>,
    },
    DropGroup {
        group: GroupName,
    },
    /// Acknowledges messages and records them as failed, unless they are acknowledged already. Idempotent.
    Fail {
        group: GroupName,
        partition: u16,
        incarnation: Incarnation,
        /// Each offset with its number of deliveries.
        attempts: Vec<(u64, u32)>,
        error: String,
        at: Timestamp,
    },
    /// Deletes the records of failed messages. Idempotent.
    ResolveFailed {
        group: GroupName,
        partition: u16,
        offsets: Vec<u64>,
        resolution: Resolution,
        at: Timestamp,
    },
    /// Records that an HTTP response has messages below `end` without all earlier unacknowledged ones. Idempotent.
    RecordGap {
        group: GroupName,
        partition: u16,
        incarnation: Incarnation,
        end: u64,
    },
}

/// The action that an administrator takes on a failed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// Appends a copy of the message for its consumer group.
    Retry,
    Drop,
}

/// The reason why a command violates a rule or limit of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TopicRejection {
    #[error("offset {offset} does not exist yet: the next offset is {end}")]
    NoSuchOffset { offset: u64, end: u64 },
    #[error("the topic has no partition {partition}: it has {partitions}, numbered from 0")]
    NoSuchPartition { partition: u16, partitions: u16 },
    #[error("a topic can have at most {} consumer groups", TopicDef::GROUPS_MAX)]
    TooManyGroups,
    #[error("the consumer group was dropped")]
    GroupDropped,
    #[error(
        "a topic can have at most {} sources, and a table can be used in at most {} sources",
        TopicDef::SOURCES_MAX,
        TopicDef::SOURCES_OF_TABLE_MAX
    )]
    TooManySources,
    #[error("the WHERE clause of a source of topic '{topic}' is not valid for the table: {reason}")]
    UnfitCondition { topic: String, reason: String },
    #[error(
        "the statement produces too much topic data: the limit is {} bytes per message and {} in total",
        TopicDef::MESSAGE_BYTES_MAX,
        TopicDef::COMMAND_BYTES_MAX
    )]
    MessagesTooLarge,
    #[error("sink '{sink}' has FORMAT = 'upsert', which {reason}")]
    UnfitForUpsert { sink: String, reason: String },
    #[error("the column is the ordering key of a source of topic '{topic}': drop the source first")]
    OrderingColumnDropped { topic: String },
}
