//! Runs connectors: webhook sinks, Kafka sinks, Kafka sources and schedules. Their definitions and progress are in the
//! database, so a connector's task can be stopped at any moment.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `supervisor` | Keeps one task running for each active connector, on a single node or the leader. |
//! | `definition` | Validates the options and positions of CREATE and ALTER. |
//! | `schedule` | Runs a statement at each tick or for each batch of messages, exactly once. |
//! | `kafka_source` | Writes the records of a Kafka topic to a table, exactly once. |
//! | `kafka_sink` | Sends the messages of a topic to Kafka. |
//! | `webhook_sink` | Sends each message of a topic as a signed HTTP request. |
//! | `kafka` | A Kafka client for one topic. |
//! | `reconnect_timer` | Decides when a Kafka connector reconnects, while its available partitions continue. |
//! | `on_error` | Decides which failed writes stop a connector, and which are skipped or retried. |
//! | `event` | The JSON forms of a message. |
//! | `task` | The context of a running connector, and its statistics. |
//! | `tls` | The TLS configuration of outgoing connections. |
//! | `options` | Reads options, and encrypts the secret ones. |
//! | `error` | The error type of this crate. |

mod definition;
mod error;
mod event;
mod kafka;
mod kafka_sink;
mod kafka_source;
mod on_error;
mod options;
mod reconnect_timer;
mod schedule;
mod supervisor;
mod task;
mod tls;
mod webhook_sink;

pub use definition::{configure, configure_new, positions};
pub use error::Error;
pub use kafka_source::{RowWrite, SourceBatch, WriteBatch};
pub use on_error::USER_PURGED;
pub use schedule::{BatchRows, RunStatement, ScheduledRun};
pub use supervisor::Supervisor;
