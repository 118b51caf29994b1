//! Connectors: sinks, which send a topic's messages to another system, sources, which write its records to a table, and
//! schedules, which run a statement.

use std::collections::BTreeMap;
use std::fmt;

use kalam_link_core::{UserId, quote};
use serde::{Deserialize, Serialize};

use crate::object_name::TableId;
use crate::table::TableNumber;
use crate::timestamp::Timestamp;
use crate::topic::{GroupName, StartPosition};

/// The number that identifies a connector's progress. It is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConnectorNumber(pub u64);

/// The definition of a sink, a source or a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorDef {
    pub number: ConnectorNumber,
    pub id: TableId,
    pub kind: ConnectorKind,
    /// The webhook's origin, or the Kafka brokers separated by commas. Empty for a schedule. In older definitions, the
    /// origin is followed by the path, so show [`public_endpoint`](Self::public_endpoint) instead.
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
    /// The maximum number of sinks and sources.
    pub const COUNT_MAX: usize = 64;

    /// Returns the endpoint without a webhook's path, where chat services put their secret.
    #[must_use]
    pub fn public_endpoint(&self) -> &str {
        let path = self.endpoint.match_indices('/').nth(2);
        &self.endpoint[..path.map_or(self.endpoint.len(), |(start, _)| start)]
    }

    /// Returns the topic that a sink or a schedule reads.
    #[must_use]
    pub const fn topic(&self) -> Option<&TableId> {
        match &self.kind {
            ConnectorKind::WebhookSink { topic } | ConnectorKind::KafkaSink { topic } => {
                Some(topic)
            }
            ConnectorKind::KafkaSource { .. } => None,
            ConnectorKind::Schedule(schedule) => schedule.topic.as_ref(),
        }
    }

    #[must_use]
    pub const fn schedule(&self) -> Option<&Schedule> {
        match &self.kind {
            ConnectorKind::Schedule(schedule) => Some(schedule),
            _ => None,
        }
    }

    #[must_use]
    pub const fn direction(&self) -> Direction {
        match self.kind {
            ConnectorKind::WebhookSink { .. } | ConnectorKind::KafkaSink { .. } => Direction::Sink,
            ConnectorKind::KafkaSource { .. } => Direction::Source,
            ConnectorKind::Schedule(_) => Direction::Schedule,
        }
    }

    /// Returns the consumer group that holds a sink's progress, or a schedule's failed messages.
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
    Schedule(Schedule),
}

impl ConnectorKind {
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::WebhookSink { .. } => "webhook_sink",
            Self::KafkaSink { .. } => "kafka_sink",
            Self::KafkaSource { .. } => "kafka_source",
            Self::Schedule(_) => "schedule",
        }
    }
}

/// A statement that runs at each tick, or for each batch of a topic's messages. It has a timing, a topic or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub timing: Option<Timing>,
    pub topic: Option<TableId>,
    /// The SQL text, whose names resolve in the schedule's namespace.
    pub statement: String,
}

impl Schedule {
    pub const COUNT_MAX: usize = 2_000;
    pub const STATEMENT_BYTES_MAX: usize = 16 << 10;
    /// The name of the table in which a run finds its messages.
    pub const BATCH: &str = "batch";
}

/// The clause that defines a schedule's ticks. It displays as SQL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// A tick at each multiple of `micros` since 1970.
    Every {
        text: String,
        micros: i64,
    },
    Cron(String),
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Every { text, .. } => write!(f, "EVERY {}", quote::literal(text)),
            Self::Cron(pattern) => write!(f, "CRON {}", quote::literal(pattern)),
        }
    }
}

/// The keyword by which statements refer to a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Sink,
    Source,
    Schedule,
}

impl Direction {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sink => "sink",
            Self::Source => "source",
            Self::Schedule => "schedule",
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

/// A source's progress in one Kafka partition, or a schedule's progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePosition {
    pub partition: u32,
    /// The offset from which the source continues. A schedule without a topic stores its last tick, in microseconds.
    pub next: u64,
    /// The number of bad records that were skipped.
    pub skipped: u64,
    /// The topic to which `next` belongs, if the broker has topic ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<KafkaTopicId>,
    /// The leader epoch of the record before `next`, if the source has read that record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<u32>,
    /// The number of messages that expired before a schedule read them, if any did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<u64>,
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
