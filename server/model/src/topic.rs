//! Topics: which changes they keep, the messages that those become, and the commands about both.

use std::fmt;

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash64;

use crate::name::TableId;
use crate::table::TableNumber;
use crate::timestamp::Timestamp;

/// Number of a topic inside all keys; never reused, also after DROP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicNumber(pub u32);

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDef {
    pub number: TopicNumber,
    pub id: TableId,
    /// At least 1. Never changes.
    pub partitions: u16,
    pub retention_hours: u32,
    /// At most one for each table and operation.
    pub sources: Vec<TopicSource>,
    /// 1 for a new topic; rises with every change, so that no change overwrites another.
    pub revision: u32,
    pub created_at: Timestamp,
}

impl TopicDef {
    pub const PARTITIONS_MAX: u16 = 256;
    /// One week.
    pub const RETENTION_HOURS_DEFAULT: u32 = 168;
    pub const SOURCES_MAX: usize = 256;
    /// Sources of all topics on one table: the writer goes through them for each row.
    pub const SOURCES_OF_TABLE_MAX: usize = 64;
    /// Groups that have begun in one partition.
    pub const GROUPS_MAX: usize = 256;
    pub const GROUP_NAME_BYTES_MAX: usize = 128;
    /// Payload of one message: a socket carries it in one frame, escaped.
    pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
    /// Messages of one command together: they are in memory until the commit.
    pub const COMMAND_BYTES_MAX: usize = 128 << 20;

    /// Where the messages of a user go. XXH64 with seed 0 is part of the storage format.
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

    /// Messages from before this time have expired.
    #[must_use]
    pub fn kept_from(&self, now: Timestamp) -> Timestamp {
        now.minus_ms(self.retention_ms())
    }

    /// The next revision, without the sources of a table; `None` if it has none.
    #[must_use]
    pub fn without_table(&self, table: TableNumber) -> Option<Self> {
        let mut next = self.clone();
        next.sources.retain(|source| source.table != table);
        next.revision += 1;
        (next.sources.len() < self.sources.len()).then_some(next)
    }
}

/// One operation on one table whose changes a topic keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSource {
    pub table: TableNumber,
    pub operation: Operation,
    /// SQL text of WHERE.
    pub condition: Option<String>,
    pub payload: Payload,
}

/// What was done to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Insert,
    Update,
    Delete,
}

impl Operation {
    /// As consumers get it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }

    /// The spelling that clients of the HTTP route expect.
    #[must_use]
    pub const fn capitalised(self) -> &'static str {
        match self {
            Self::Insert => "Insert",
            Self::Update => "Update",
            Self::Delete => "Delete",
        }
    }
}

/// How much of a row its message has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    Key,
    #[default]
    Full,
    Diff,
}

impl Payload {
    pub const ALL: [Self; 3] = [Self::Key, Self::Full, Self::Diff];

    /// The SQL spelling.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Full => "full",
            Self::Diff => "diff",
        }
    }
}

/// A part of a topic with offsets of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition {
    pub topic: TopicNumber,
    pub index: u16,
}

/// Name of a group of consumers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupName(String);

/// The text cannot name a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the name of a group has 1 to {} bytes and no control characters",
    TopicDef::GROUP_NAME_BYTES_MAX
)]
pub struct GroupNameError;

impl GroupName {
    pub fn new(name: String) -> Result<Self, GroupNameError> {
        let is_sound = (1..=TopicDef::GROUP_NAME_BYTES_MAX).contains(&name.len())
            && !name.chars().any(char::is_control);
        is_sound.then_some(Self(name)).ok_or(GroupNameError)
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

/// Distinguishes a consumer group, in one partition, from earlier groups with the same topic name and group name. It is the
/// time at which the group started there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub Timestamp);

/// One change as a topic keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub offset: u64,
    pub at: Timestamp,
    pub user: UserId,
    /// Full name of the table.
    pub table: String,
    pub operation: Operation,
    /// The primary key as a JSON object.
    pub key: Option<String>,
    /// A JSON object.
    pub payload: String,
    /// Whether the row is in a shared slice. If not, it belongs to `user`. Messages written in format 4 do not say.
    #[serde(default)]
    pub is_shared: Option<bool>,
}

impl Message {
    /// About what it takes in an answer or a batch. For limits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        const FRAME_BYTES: usize = 128;
        let key = self.key.as_ref().map_or(0, String::len);
        FRAME_BYTES + self.user.as_str().len() + self.table.len() + key + self.payload.len()
    }
}

/// Who made the mutations of a write, from one of them until the next author's first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// Counts from 0 through the mutations of the write.
    pub from: usize,
    /// `None` when the server discards the rows of a damaged segment: they cannot be read, so there are no messages.
    pub user: Option<UserId>,
}

impl Author {
    /// The authors of a write that has only one.
    #[must_use]
    pub fn only(user: Option<UserId>) -> Vec<Self> {
        vec![Self { from: 0, user }]
    }

    /// The user who made a mutation.
    #[must_use]
    pub fn of(authors: &[Self], mutation: usize) -> Option<&UserId> {
        let begun = authors.partition_point(|author| author.from <= mutation);
        authors[..begun].last()?.user.as_ref()
    }
}

/// Where reading begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    /// After the newest message.
    #[default]
    Latest,
    Earliest,
    Offset(u64),
}

/// Which messages of a partition are done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acknowledged {
    /// This one and all before it.
    UpTo(u64),
    Offsets(Vec<u64>),
}

/// What the data group does with one topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TopicCommand {
    /// The definition by which writes become messages. Idempotent.
    Define(Box<TopicDef>),
    /// Forget the definition, the messages and the groups. Idempotent.
    Forget,
    /// Remove all messages.
    Clear,
    /// Remove the oldest messages of each partition as far as they are from before this time.
    Expire {
        before: Timestamp,
    },
    /// The group begins at `start` in those of the partitions where it has not begun.
    Join {
        group: GroupName,
        partitions: Vec<u16>,
        start: Start,
        at: Timestamp,
    },
    /// A group that has not begun does so at the oldest message. Idempotent.
    Acknowledge {
        group: GroupName,
        partition: u16,
        messages: Acknowledged,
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
    },
    DropGroup {
        group: GroupName,
    },
}

/// Why a command was not applied, for the sake of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TopicRejection {
    #[error("offset {offset} has not been given out: the next one is {end}")]
    NoSuchOffset { offset: u64, end: u64 },
    #[error("the topic has no partition {partition}: it has {partitions}, counted from 0")]
    NoSuchPartition { partition: u16, partitions: u16 },
    #[error("a topic has at most {} groups", TopicDef::GROUPS_MAX)]
    TooManyGroups,
    #[error("the consumer group was dropped")]
    GroupDropped,
    #[error(
        "a topic has at most {} sources, and a table is at most {} sources",
        TopicDef::SOURCES_MAX,
        TopicDef::SOURCES_OF_TABLE_MAX
    )]
    TooManySources,
    #[error("the WHERE of a source of topic '{topic}' does not fit the table: {reason}")]
    UnfitCondition { topic: String, reason: String },
    #[error(
        "the statement gives too much to topics: at most {} bytes in one message and {} in all",
        TopicDef::MESSAGE_BYTES_MAX,
        TopicDef::COMMAND_BYTES_MAX
    )]
    MessagesTooLarge,
}
