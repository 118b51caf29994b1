//! Connectors: sinks, which send a topic's messages to another system, and sources, which write its records to a table.

use std::collections::BTreeMap;

use kalam_link_core::UserId;
use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::table::TableNumber;
use crate::timestamp::Timestamp;
use crate::topic::{GroupName, StartPosition};

/// The number that identifies a connector's progress. It is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConnectorNumber(pub u64);

/// The definition of a sink or a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorDef {
    pub number: ConnectorNumber,
    pub id: TableId,
    pub kind: ConnectorKind,
    /// The webhook's URL without its query string, or the Kafka brokers separated by commas.
    pub endpoint: String,
    /// The options that are not secret, by their names in upper case. `kalam-connectors` interprets them.
    pub options: BTreeMap<String, String>,
    /// The secret options, encrypted and bound to the name and the endpoint. Empty if there are none.
    pub sealed_secrets: Vec<u8>,
    /// The account with whose permissions the connector consumes or writes.
    pub owner: UserId,
    pub state: ConnectorState,
    /// Starts at 1 and increases with every change. A task that runs an earlier revision cannot continue.
    pub revision: u32,
    pub created_at: Timestamp,
}

impl ConnectorDef {
    pub const COUNT_MAX: usize = 64;
    /// The cluster level that connectors need.
    pub const LEVEL: u32 = 8;
    /// The cluster level from which a source's positions have a topic id and a leader epoch.
    pub const LOG_IDENTITY_LEVEL: u32 = 9;

    /// Returns the topic of a sink, or `None` for a source.
    #[must_use]
    pub const fn topic(&self) -> Option<&TableId> {
        match &self.kind {
            ConnectorKind::WebhookSink { topic } | ConnectorKind::KafkaSink { topic } => {
                Some(topic)
            }
            ConnectorKind::KafkaSource { .. } => None,
        }
    }

    #[must_use]
    pub const fn direction(&self) -> Direction {
        match self.topic() {
            Some(_) => Direction::Sink,
            None => Direction::Source,
        }
    }

    /// Returns the consumer group that holds a sink's progress.
    #[must_use]
    pub fn group(&self) -> GroupName {
        GroupName::of_sink(self.number)
    }

    /// Returns whether this is a sink that sends whole rows by primary key, which restricts its topic.
    #[must_use]
    pub fn is_upsert(&self) -> bool {
        self.options
            .get("FORMAT")
            .is_some_and(|format| format.eq_ignore_ascii_case("upsert"))
    }

    /// Returns the next revision, in this state.
    #[must_use]
    pub fn revised(&self, state: ConnectorState) -> Self {
        Self {
            state,
            revision: self.revision + 1,
            ..self.clone()
        }
    }
}

/// The type of a connector, and its topic or table. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectorKind {
    WebhookSink { topic: TableId },
    KafkaSink { topic: TableId },
    KafkaSource { table: TableNumber },
}

impl ConnectorKind {
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::WebhookSink { .. } => "webhook_sink",
            Self::KafkaSink { .. } => "kafka_sink",
            Self::KafkaSource { .. } => "kafka_source",
        }
    }
}

/// The keyword by which statements refer to a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Sink,
    Source,
}

impl Direction {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sink => "sink",
            Self::Source => "source",
        }
    }
}

/// Whether a connector should run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectorState {
    Active,
    Paused,
    /// The server has paused the connector, because an administrator must decide how it continues.
    Stopped {
        reason: String,
        at: Timestamp,
    },
}

/// A change to a connector.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ConnectorCommand {
    /// Creates or changes a connector, and moves it to `positions`, which are offsets for a source. Stale unless the stored
    /// revision is `def.revision - 1`. For revision 1, `apply` assigns `def.number`.
    Put {
        def: Box<ConnectorDef>,
        positions: BTreeMap<u32, StartPosition>,
        at: Timestamp,
        /// The Kafka topic to which a source's `positions` belong.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        topic_id: Option<KafkaTopicId>,
    },
    Drop {
        id: TableId,
        number: ConnectorNumber,
    },
}

/// The UUID of a Kafka topic, as its high and low bits. A topic that is re-created under the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaTopicId(pub u64, pub u64);

/// A source's progress in one Kafka partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePosition {
    pub partition: u32,
    /// The offset from which the source continues.
    pub next: u64,
    /// The number of bad records that were skipped.
    pub skipped: u64,
    /// The topic to which `next` belongs, if the broker has topic ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<KafkaTopicId>,
    /// The leader epoch of the record before `next`, if the source has read that record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<u32>,
}

/// The offsets that a source's write covers. They commit together with its rows (I23).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStep {
    pub source: TableId,
    pub number: ConnectorNumber,
    pub revision: u32,
    /// The `next` offset that must be stored. A partition without a position is at 0.
    pub from: u64,
    pub to: SourcePosition,
}

impl SourceStep {
    /// An upper bound on the encoded size.
    pub(crate) const ENCODED_BYTES_MAX: usize = 350;
}
