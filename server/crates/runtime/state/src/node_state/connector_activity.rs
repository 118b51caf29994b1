//! The statistics that the node which runs a connector keeps in memory.

use std::collections::BTreeMap;

use kalam_model::Timestamp;
use kalam_model::connector::ConnectorNumber;
use serde::{Deserialize, Serialize};

/// The activity of each connector that this node has run.
pub type Activities = BTreeMap<ConnectorNumber, Activity>;

/// The counters and the last error of a connector, since this node started or became the leader.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The number of messages that were delivered, or of records that were written.
    pub processed: u64,
    pub failures: u64,
    /// The number of failures since the last success.
    pub consecutive_failures: u32,
    pub last_error: Option<(String, Timestamp)>,
    /// The end of each Kafka partition of a source, as of the last fetch.
    pub end_offsets: BTreeMap<u32, u64>,
}
